//! Users of an OIDC provider. OpenSSL serves its documents and signs its tokens.

use serde_json::{Value, json};

use crate::rack::Rack;

const ISSUER: &str = "https://192.168.1.2:8443";
const TOOLS: &str = r#"b64() { basenc --base64url -w0 | tr -d =; }
publish() { echo '{"keys": [{"kty": "RSA", "kid": "'$1'", "e": "AQAB", "n": "'$(openssl rsa -in $1.key -noout -modulus | cut -d= -f2 | basenc -d --base16 | b64)'"}]}' > keys; }
token() { text=$(printf '{"alg": "%s", "kid": "%s"}' $3 $2 | b64).$(b64); printf $text.; printf $text | openssl dgst -sha${3#?S} -sign $1.key | b64; }"#;

struct Provider(std::process::Child);

impl Provider {
    /// Starts a server on the machine `b`.
    fn start(rack: &Rack, command: &str) -> Provider {
        let mut server = std::process::Command::new("nsenter");
        server.arg("--net=net-b").args(command.split(' ')).current_dir(&rack.cluster.dir);
        Provider(server.stdin(std::process::Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn tokens_of_a_provider_name_users_by_flags_and_by_file() {
    let rack = Rack::bare("oidc");
    let cluster = &rack.cluster;
    let discovery = json!({"issuer": ISSUER, "jwks_uri": format!("{ISSUER}/keys")});
    cluster.sh(&format!("{TOOLS}; for key in one two; do openssl genrsa -out $key.key; done; publish one; mkdir .well-known; echo '{discovery}' > .well-known/openid-configuration")).ok();
    let flags = [
        ("issuer-url", ISSUER),
        ("client-id", "shop"),
        ("ca-file", "ca.crt"),
        ("username-claim", "email"),
        ("groups-claim", "roles"),
        ("groups-prefix", "sso:"),
    ];
    cluster
        .sh(&rack
            .up("a", &format!("--no-node {}", flags.map(|(name, value)| format!("--oidc-{name} {value}")).join(" "))))
        .ok();
    cluster.eventually("stead status --data-dir a | grep 'oidc .*connection refused'");
    let _provider = Provider::start(&rack, "openssl s_server -quiet -WWW -accept 8443 -cert etcd.crt -key etcd.key");

    let now: i64 = cluster.sh("date +%s").ok().trim().parse().unwrap();
    let token = |how: &str, (claim, value): (&str, Value)| {
        let mut claims = json!({"iss": ISSUER, "aud": ["other", "shop"], "exp": now + 3600, "email": "dev@shop.test", "roles": ["ops"]});
        claims[claim] = value;
        cluster.feed(&format!("{TOOLS}; token {how}"), &claims.to_string()).ok()
    };
    let (whoami, plain) = (|token: &str| format!("kubectl auth whoami --token {token}"), ("sub", json!("7")));
    let good = token("one one RS256", plain.clone());
    cluster.eventually(&format!(
        "{} | xargs | grep 'Username dev@shop.test Groups .sso:ops system:authenticated'",
        whoami(&good)
    ));
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": good}});
    cluster.feed("kubectl create -f - -o yaml", &review.to_string()).says("username: dev@shop.test");
    let claims = [
        ("exp", json!(now - 5)),
        ("exp", json!(null)),
        ("nbf", json!(now + 900)),
        ("aud", json!("other")),
        ("iss", json!("https://192.168.1.3")),
        ("email_verified", json!(false)),
    ];
    let forged = ["two one RS256", "one one HS256", "one one RS512"].map(|how| token(how, plain.clone()));
    for bad in claims.map(|claim| token("one one RS256", claim)).iter().chain(&forged) {
        assert!(cluster.sh(&whoami(bad)).fails().contains("Unauthorized"), "{bad}");
    }
    cluster.sh(&format!("{TOOLS}; publish two")).ok();
    cluster.eventually(&whoami(&token("two two RS256", plain.clone())));
    cluster.sh(&whoami(&good)).fails();

    let issuer = json!({"url": ISSUER, "audiences": ["shop"], "certificateAuthority": cluster.sh("cat ca.crt").ok()});
    let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": [{"issuer": issuer, "claimMappings": {"username": {"expression": "'staff-' + claims.sub"}}}],
        "anonymous": {"enabled": true, "conditions": [{"path": "/livez"}]}});
    cluster.feed("cat > users.yaml && stead down --data-dir a", &file.to_string()).ok();
    let start = rack.up("a", "--authentication-config users.yaml");
    assert!(cluster.sh(&start).fails().contains("mutually exclusive"));
    cluster.sh(&format!("{start} {}", flags.map(|(name, _)| format!("--oidc-{name} none")).join(" "))).ok();
    cluster.sh(&whoami(&token("two two RS512", plain))).says("staff-7");
    cluster.sh("for path in livez version; do on d curl -sko /dev/null -w '%{http_code} ' https://192.168.1.1:6443/$path; done").says("200 401");
}

#[test]
fn keys_are_fetched_through_the_proxy_and_after_redirects() {
    let rack = Rack::bare("oidc-proxy");
    let cluster = &rack.cluster;
    let discovery = json!({"issuer": ISSUER, "jwks_uri": format!("{ISSUER}/moved")});
    let redirect =
        |to: &str| cluster.feed("cat > moved", &format!("HTTP/1.0 302 Found\r\nLocation: {to}\r\n\r\n")).ok();
    cluster
        .sh(&format!(
            r"{TOOLS}; openssl genrsa -out one.key; publish one; mkdir .well-known
            echo '{discovery}' > .well-known/openid-configuration
            sed -i '1i HTTP/1.0 200 OK\r\n\r' keys .well-known/openid-configuration"
        ))
        .ok();
    redirect("http://192.168.1.2:8443/keys");
    let _provider = Provider::start(&rack, "openssl s_server -quiet -HTTP -accept 8443 -cert etcd.crt -key etcd.key");
    let _proxy = Provider::start(&rack, "ncat --listen --proxy-type http --proxy-auth me:p@ss 192.168.1.2 3128");
    // Only the proxy reaches the provider.
    let rule = "type filter hook input priority 0; iif != lo tcp dport 8443 drop;";
    cluster.sh(&format!("on b nft 'table ip provider {{ chain input {{ {rule} }}; }}'")).ok();
    let up = rack.up("a", &format!("--no-node --oidc-issuer-url {ISSUER} --oidc-client-id shop --oidc-ca-file ca.crt"));
    cluster.sh(&format!("export HTTPS_PROXY=http://me:p%40ss@192.168.1.2:3128 NO_PROXY= no_proxy=; {up}")).ok();
    let claims = json!({"iss": ISSUER, "aud": "shop", "exp": u32::MAX, "sub": "anna"});
    let token = cluster.feed(&format!("{TOOLS}; token one one RS256"), &claims.to_string()).ok();
    let whoami = format!("kubectl auth whoami --token {token}");
    cluster.eventually(&format!("! {whoami} && stead status --data-dir a | grep 'oidc .*https only'"));
    redirect("/keys");
    cluster.eventually(&format!("{whoami} | grep '#anna'"));
}
