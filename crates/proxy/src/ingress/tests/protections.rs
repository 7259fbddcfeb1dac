//! No client gets past a protection of an Ingress.

use rcgen::{CertificateParams, CertifiedIssuer, IsCa, KeyPair, SerialNumber};

use super::*;

impl Stage {
    /// A further Ingress with one path of a host.
    pub(super) fn path(&mut self, name: &str, place: &str, annotations: &[(&str, &str)]) {
        let (host, path) = place.split_at(place.find('/').unwrap());
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths = json!([{"path": path, "pathType": "ImplementationSpecific", "backend": backend}]);
        self.ingress(name, annotations, json!({"rules": [{"host": host, "http": {"paths": paths}}]}));
    }

    pub(super) fn secret(&mut self, name: &str, files: &[(&str, &str)]) {
        let encoded = |text: &str| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, text);
        let data: Value = files.iter().map(|(name, text)| (*name, json!(encoded(text)))).collect();
        self.cluster.put("secrets", "default", name, json!({"data": data}));
        self.show();
    }

    #[track_caller]
    pub(super) fn answers(&self, expected: &[(&str, u16)]) {
        for (place, status) in expected {
            let (host, path) = place.split_at(place.find('/').unwrap());
            assert_eq!(self.status(host, &format!("GET {path}"), ""), *status, "{place}");
        }
    }
}

fn authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn issue(authority: &CertifiedIssuer<KeyPair>, name: &str, serial: u64) -> (rcgen::Certificate, KeyPair) {
    let (mut params, key) = (CertificateParams::new([name.to_owned()]).unwrap(), KeyPair::generate().unwrap());
    params.serial_number = Some(serial.into());
    (params.signed_by(&key, authority).unwrap(), key)
}

#[test]
fn a_rule_that_cannot_be_applied_leaves_no_request_to_a_more_open_one() {
    let mut stage = Stage::new();
    let nobody = ("whitelist-source-range", "203.0.113.1");
    stage.ingress("a.test", &[], json!({}));
    stage.path("snippet", "a.test/snippet", &[("configuration-snippet", "access_by_lua_file a;")]);
    stage.path("lookahead", "a.test/admin/(?!login.+", &[("use-regex", "true"), nobody]);
    stage.path("pattern-of-host", "a.test/v[0-9]/.*/secret", &[nobody]);
    stage.path("chosen-server", "/", &[("auth-url", "http://$host/auth")]);
    stage.secret("users", &[("auth", "user:{PLAIN}word")]);
    let either = [
        ("satisfy", "any"),
        ("denylist-source-range", "203.0.113.1"),
        ("auth-type", "basic"),
        ("auth-secret", "users"),
    ];
    stage.path("either", "a.test/either", &either);
    stage.answers(&[
        ("a.test/", 200),
        ("a.test/snippet", 503),
        ("a.test/Admin/users", 503),
        ("a.test/v1/%0A/secret", 403),
        ("a.test/either", 401),
        ("other.test/", 503),
    ]);
    stage.path("server", "a.test/server", &[("server-snippet", "location /metrics { auth_basic a; }")]);
    stage.answers(&[("a.test/metrics", 503)]);
    let told = stage.router.table().unserved().iter().find(|(ingress, _)| &*ingress.name == "a.test").unwrap();
    assert!(told.1.contains("Ingress default/server wants for the host"), "{told:?}");
}

#[test]
fn tls_belongs_to_the_host() {
    let mut stage = Stage::new();
    stage.ingress("a.test", &[], json!({"tls": [{"hosts": ["a.test"]}]}));
    stage.path("login", "a.test/login", &[]);
    stage.path("plain", "a.test/plain", &[("ssl-redirect", "false")]);
    stage.answers(&[("a.test/login", 308), ("a.test/plain", 200), ("a.test/.well-known/acme-challenge/x", 200)]);
    stage.path("clients", "a.test/clients", &[("auth-tls-secret", "ca")]);
    assert_eq!(ask_with(&stage, "a.test", None).0, 503, "the Secret is missing");
    stage.secret("ca", &[("ca.crt", &authority().pem())]);
    assert_eq!(ask_with(&stage, "a.test", None).0, 400);
}

#[test]
fn a_revoked_certificate_is_refused() {
    let (mut stage, authority) = (Stage::new(), authority());
    let clients = [issue(&authority, "good", 1), issue(&authority, "revoked", 2)];
    let list = |until: i32| {
        let since = rcgen::date_time_ymd(2020, 1, 1);
        let revoked = rcgen::RevokedCertParams {
            serial_number: SerialNumber::from(2),
            revocation_time: since,
            reason_code: None,
            invalidity_date: None,
        };
        let params = rcgen::CertificateRevocationListParams {
            this_update: since,
            next_update: rcgen::date_time_ymd(until, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        params.signed_by(&authority).unwrap().pem().unwrap()
    };
    stage.ingress("a.test", &[("auth-tls-secret", "ca")], json!({}));
    for (list, expected) in [(list(3000), [200, 400]), (list(2021), [400, 400]), ("text".into(), [503, 503])] {
        stage.secret("ca", &[("ca.crt", &authority.pem()), ("ca.crl", &list)]);
        assert_eq!(clients.each_ref().map(|(own, key)| ask_with(&stage, "a.test", Some((own, key))).0), expected);
    }
}

#[test]
fn a_backend_is_verified_and_shown_a_certificate() {
    // The backend is a second proxy, which wants a client certificate.
    let (mut front, mut back, trusted) = (Stage::new(), Stage::new(), authority());
    let (own, key) = issue(&trusted, "back.test", 1);
    let files = [("ca.crt", &*trusted.pem()), ("tls.crt", &*own.pem()), ("tls.key", &*key.serialize_pem())];
    back.secret("all", &files);
    back.ingress("back.test", &[("auth-tls-secret", "all")], json!({"tls": [{"secretName": "all"}]}));
    front.port = back.https.port();
    front.pods(&[("back", "127.0.0.1")]);
    front.secret("all", &files);
    front.secret("anonymous", &files[..1]);
    front.secret("other", &[("ca.crt", &authority().pem()), files[1], files[2]]);
    back.ingress("alias.test", &[], json!({"tls": [{"secretName": "all"}]}));
    for (secret, verify, name, expected) in [
        ("all", "on", "back.test", 200),
        ("anonymous", "on", "back.test", 400),
        ("other", "off", "back.test", 200),
        ("other", "on", "back.test", 502),
        ("all", "on", "alias.test", 502),
        ("missing", "on", "back.test", 503),
    ] {
        let annotations = [
            ("backend-protocol", "HTTPS"),
            ("proxy-ssl-server-name", "on"),
            ("proxy-ssl-secret", secret),
            ("proxy-ssl-verify", verify),
            ("proxy-ssl-name", name),
        ];
        front.ingress("back.test", &annotations, json!({}));
        assert_eq!(front.status("back.test", "GET /", ""), expected, "{annotations:?}");
    }
}

#[test]
fn the_pod_gets_the_request_that_the_rules_have_seen() {
    let mut stage = Stage::new();
    stage.path("public", "a.test/public", &[]);
    stage.path("files", "b.test/files(.*)", &[("rewrite-target", "/static/$1")]);
    for host in ["a.test:80/public?", "a.test:x", "user@a.test", "a..test", "a.test#", "[a.test]", ""] {
        assert_eq!(stage.status(host, "GET /public", ""), 400, "{host}");
    }
    stage.answers(&[
        ("A.test.:80/public", 200),
        ("[::1]:80/", 404),
        ("a.test/public/%00", 400),
        ("b.test/files../secret", 400),
    ]);
    let forged = ["X_User", "X.Real.IP", "Forwarded", "ssl-client-verify", "X-Original-Forwarded-For"]
        .map(|name| format!("{name}: forged\n"));
    let headers = forged.concat() + "cookie: a=1\ncookie: b=2\nconnection: x-real-ip, upgrade";
    for (method, more) in [("GET", ""), ("POST", "\nupgrade: h2c")] {
        for (path, expected) in [
            ("/admin/../public?a", "/public?a"),
            ("/admin/%2e%2e%2fpublic", "/public"),
            ("/public%2Fa", "/public/a"),
            ("/public/%2F//a", "/public/%2F//a"),
        ] {
            let answer = stage.ask("a.test", &format!("{method} {path}"), &format!("{headers}{more}"));
            let wanted = [&format!("{method} {expected} HTTP"), "cookie: a=1; b=2\r", "x-real-ip: 127."];
            assert!(
                wanted.iter().all(|part| answer.contains(part))
                    && !answer.contains("forged")
                    && !answer.contains("h2c"),
                "{answer}"
            );
        }
    }
}
