//! Certificates as OpenSSL's commands make them, with OpenSSL at the other end.

use super::scripted::curl;
use super::*;

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";

impl Stage {
    /// Files and a Secret with a new authority, and its certificate without extensions for `a.test`.
    fn issue(&mut self, name: &str, key: &str, hash: &str) {
        self.sh(&format!(
            "openssl req -x509 -newkey {key} -nodes -subj /CN=authority -keyout {name}.ca.key -out {name}.ca
            openssl req -new -newkey {key} -nodes -subj /CN=a.test -keyout {name}.key |
            openssl x509 -req {hash} -CA {name}.ca -CAkey {name}.ca.key -out {name}"
        ));
        let [own, key, authority] = ["", ".key", ".ca"].map(|end| self.sh(&format!("cat {name}{end}")));
        self.secret(name, &[("tls.crt", &own), ("tls.key", &key), ("ca.crt", &authority)]);
    }

    fn handshake(&self, name: &str, flags: &str) -> String {
        self.sh(&format!("openssl s_client -connect {} -servername {name} {flags} 2>&1 || true", self.https))
    }
}

#[test]
#[ignore = "needs openssl"]
fn they_work_for_servers_and_clients_on_both_sides() {
    let mut stage = Stage::new();
    for (last, (key, hash)) in (30..).zip([("rsa:2048", ""), (P521, ""), (P521, "-sha512"), (P256, "-sha512")]) {
        stage.issue("own", key, hash);
        stage.issue("forged", key, hash);
        let annotations = [
            ("auth-tls-secret", "own"),
            ("backend-protocol", "HTTPS"),
            ("proxy-ssl-secret", "own"),
            ("proxy-ssl-verify", "on"),
            ("proxy-ssl-name", "a.test"),
        ];
        let address = stage.address(last);
        let _pod = stage.spawn(&format!("openssl s_server -accept {address} -www -cert own -key own.key -CAfile own.ca -Verify 1 -verify_return_error 2>&1"), address);
        stage.pods(&[("web-0", &address.ip().to_string())]);
        for version in ["1.2", "1.3"] {
            stage.ingress(
                "a.test",
                &[&annotations[..], &[("proxy-ssl-protocols", &format!("TLSv{version}"))]].concat(),
                json!({"tls": [{"secretName": "own"}]}),
            );
            // The authority's own certificate has `CA:TRUE`.
            for (client, status) in [("own", "200"), ("own.ca", "200"), ("forged", "400"), ("forged.ca", "400")] {
                let client = stage.file(client);
                let response = curl(
                    stage.https,
                    &[
                        "--no-insecure",
                        "--cacert",
                        &stage.file("own.ca"),
                        "--tls-max",
                        version,
                        "--cert",
                        &client,
                        "--key",
                        &format!("{client}.key"),
                        "https://a.test",
                    ],
                );
                assert_eq!(response.head.first().map(String::as_str), Some(status), "{key} {hash} {version} {client}");
                assert!(status != "200" || response.body.contains(&format!("New, TLSv{version}")));
            }
        }
    }
}

#[test]
#[ignore = "needs openssl"]
fn what_stays_refused_is_named() {
    let mut stage = Stage::new();
    stage.issue("short", "rsa:1024", "");
    stage.issue("old", "rsa:2048", "-sha1");
    stage.issue("nameless", P256, "");
    stage.ingress("a.test", &[], json!({"tls": [{"secretName": "short"}]}));
    assert!(
        stage.router.table().find("a.test", "/").unwrap().settings.missing[0]
            .contains("has 1024 bits, and at least 2048")
    );
    for (last, (name, flags, cause)) in (30..).zip([
        ("short", "ALL", "has 1024 bits"),
        ("old", "ALL", "signed with SHA-1"),
        ("old", "ECDHE-RSA-AES128-SHA", "CBC ciphers are not supported"),
        ("nameless", "ALL", "relies on legacy Common Name"),
    ]) {
        let address = stage.address(last);
        let _server = stage.spawn(&format!("openssl s_server -accept {address} -www -tls1_2 -cipher {flags}:@SECLEVEL=0 -cert {name} -key {name}.key 2>&1"), address);
        let config =
            stead_io::tls_client::client_config(&Trust::bundle(stage.sh(&format!("cat {name}.ca")).as_bytes()), None)
                .unwrap();
        let mut client = rustls::ClientConnection::new(config.into(), "a.test".try_into().unwrap()).unwrap();
        let error =
            stead_tls::explained(client.complete_io(&mut TcpStream::connect(address).unwrap()).unwrap_err(), "a.test");
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn ciphers_versions_and_passthrough_are_chosen_by_name() {
    let mut stage = Stage::new();
    stage.issue("own", P256, "");
    let _pod = stage.spawn(
        &format!("openssl s_server -accept {} -www -cert own.ca -key own.ca.key 2>&1", stage.address(30)),
        stage.address(30),
    );
    stage.pods(&[("web-0", "127.0.0.30")]);
    let passthrough = ("ssl-passthrough", "true");
    stage.ingress("a.test", &[("ssl-ciphers", "EECDH+AESGCM:HIGH:!AES256:!aNULL")], json!({}));
    stage.ingress("b.test", &[passthrough], json!({}));
    stage.ingress("c.test", &[passthrough, ("whitelist-source-range", "192.0.2.1")], json!({}));
    stage.ingress("d.test", &[passthrough, ("auth-url", "http://login.test")], json!({}));
    let check = |stage: &Stage, name, flags, expected| {
        assert!(stage.handshake(name, flags).replace(" = ", "=").contains(expected), "{name} {flags}")
    };
    check(&stage, "a.test", "-tls1_2", "Cipher is ECDHE-ECDSA-AES128-GCM-SHA256");
    check(&stage, "a.test", "-groups P-521", "Cipher is TLS_");
    check(&stage, "b.test", "", "subject=CN=authority");
    check(&stage, "c.test", "", "no peer certificate");
    check(&stage, "d.test", "", "Fake Certificate");
    assert!(curl(stage.https, &["http://a.test"]).body.contains("plain HTTP request"));
    stage.settings(&[
        ("ssl-protocols", "TLSv1.3"),
        ("ssl-reject-handshake", "true"),
        ("use-http2", "false"),
        ("default-ssl-certificate", "default/own"),
    ]);
    check(&stage, "a.test", "-tls1_2", "alert protocol version");
    check(&stage, "a.test", "-alpn h2,http/1.1", "ALPN protocol: http/1.1");
    check(&stage, "d.test", "", "subject=CN=a.test");
    check(&stage, "e.test", "", "no peer certificate");
}
