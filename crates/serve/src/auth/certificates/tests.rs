//! A server that lives for years: the moment is a value here.

use jiff::SignedDuration;

use super::*;
use crate::config::{Config, Options};
use crate::plane_parts::{PlaneParts, open_plane};
use crate::server::new_server;

/// Waits until an object in the published head has a text in it.
fn wait_for(server: &Server, namespace: &str, name: &str, text: &str) {
    let until = std::time::Instant::now() + Duration::from_secs(60);
    loop {
        let head = server.plane.head();
        let object = head.store.snapshot.find("configmaps", namespace, name);
        if object.is_some_and(|object| object.value().to_string().contains(text)) {
            return;
        }
        assert!(std::time::Instant::now() < until, "{namespace}/{name} does not tell of {text}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_server_that_is_never_restarted_renews_all_that_ends() {
    let dir = std::env::temp_dir().join(format!("stead-certificates-{}", std::process::id()));
    let options = Options { data_dir: dir.clone(), no_node: true, ..Options::default() };
    std::fs::create_dir_all(&dir).unwrap();
    let config = Config::settle(&options, &[], "abcdef").unwrap();
    let parts = PlaneParts::open(&dir, &config).unwrap();
    let (plane, thread) = open_plane(&config, &parts).unwrap();
    let (pki, front_proxy) = (parts.keys.pki, parts.front_proxy);
    let url = "https://127.0.0.1:6443";
    let (server, _down) =
        new_server(crate::Role::Single, &plane, &pki, front_proxy, url, std::time::Instant::now(), None);
    let certificates = Certificates::open(&dir, &config, &pki, url).unwrap();

    let now = Timestamp::now();
    let after = |days: i64| now + SignedDuration::from_hours(24 * days);
    let (first, identity) = (certificates.tls(None), server.front_proxy.identity());
    assert!(!certificates.look(&server, after(200)).unwrap());
    assert!(Arc::ptr_eq(&first, &certificates.tls(None)), "nothing is due");
    assert!(certificates.look(&server, after(300)).unwrap(), "the administrator's certificate is renewed");
    let second = certificates.tls(None);
    assert!(!Arc::ptr_eq(&first, &second) && identity != server.front_proxy.identity());
    assert!(!certificates.look(&server, after(301)).unwrap());
    assert!(Arc::ptr_eq(&second, &certificates.tls(None)));

    let (authority, front) = (pki.ca_pem(), server.front_proxy.ca_pem());
    assert!(certificates.look(&server, after(9 * 365)).unwrap(), "the authority is renewed");
    assert!(pki.ca_pem().ends_with(&*authority) && pki.ca_pem() != authority);
    let told = |pem: &str| stead_json::Value::from(pem).to_string();
    wait_for(&server, "default", "kube-root-ca.crt", &told(&pki.ca_pem()));
    let delegation = "extension-apiserver-authentication";
    wait_for(&server, "kube-system", delegation, &told(&pki.ca_pem()));
    assert_ne!(server.front_proxy.ca_pem(), front);
    wait_for(&server, "kube-system", delegation, &told(&server.front_proxy.ca_pem()));
    plane.stop();
    thread.join().unwrap();
    std::fs::remove_dir_all(&dir).unwrap();
}
