//! Users of an OIDC provider. OpenSSL serves its documents and signs its tokens.

use serde_json::{Value, json};

use crate::rack::Rack;

const ISSUER: &str = "https://192.168.1.2:8443";
const TOOLS: &str = r#"b64() { basenc --base64url -w0 | tr -d =; }
publish() { echo '{"keys": [{"kty": "RSA", "kid": "'$1'", "e": "AQAB", "n": "'$(openssl rsa -in $1.key -noout -modulus | cut -d= -f2 | basenc -d --base16 | b64)'"}]}' > keys; }
token() { text=$(printf '{"alg": "%s", "kid": "%s"}' $3 $2 | b64).$(b64); printf $text.; printf $text | openssl dgst -sha${3#?S} -sign $1.key | b64; }"#;

struct Provider(std::process::Child);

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
    let words = "--net=net-b openssl s_server -quiet -WWW -accept 8443 -cert etcd.crt -key etcd.key".split(' ');
    let _provider = Provider(
        std::process::Command::new("nsenter")
            .args(words)
            .current_dir(&cluster.dir)
            .stdin(std::process::Stdio::null())
            .spawn()
            .unwrap(),
    );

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
