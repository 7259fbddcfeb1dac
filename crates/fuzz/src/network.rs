//! What comes from pods and from outside: DNS messages, and requests to the proxy.

use std::sync::LazyLock;

use http::{HeaderValue, Request, Uri};
use stead_json::json;
use stead_net::dns::{self, Outcome, Transport, Zone, ZoneConfig};
use stead_net::fixture::Cluster;
use stead_net::ingress::{Router, path};
use stead_proxy::ingress::{ClientRequest, Peer};

static ZONE: LazyLock<Zone> = LazyLock::new(|| {
    let mut cluster = Cluster::new();
    cluster.service("db", json!({"clusterIP": "None", "ports": [{"name": "sql", "port": 5432}]}));
    cluster.slice("db", "sql:5432/TCP", "10.244.0.7");
    cluster.service("far", json!({"type": "ExternalName", "externalName": "example.com"}));
    zone_of(&cluster)
});

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let (mut cluster, mut router) = (Cluster::new(), Router::default());
    cluster.put(
        "ingressclasses.networking.k8s.io",
        "",
        "nginx",
        json!({"spec": {"controller": "k8s.io/ingress-nginx"}}),
    );
    for (name, path, target) in [("open", "/a", ""), ("guarded", "/a/b", ""), ("files", "/f(.*)", "/static/$1")] {
        let rules = json!([{"http": {"paths": [{"path": path, "pathType": "Prefix", "backend": {}}]}}]);
        let metadata = json!({"annotations": {"nginx.ingress.kubernetes.io/rewrite-target": target}});
        cluster.put(
            "ingresses.networking.k8s.io",
            "default",
            name,
            json!({"metadata": metadata, "spec": {"ingressClassName": "nginx", "rules": rules}}),
        );
    }
    router.follow(cluster.head());
    router
});

/// An input is the length of a query in two bytes, the query, and the answer of an upstream server.
pub fn dns(input: &[u8]) -> bool {
    let split =
        input.split_first_chunk().and_then(|(length, rest)| rest.split_at_checked(u16::from_be_bytes(*length).into()));
    let Some((query, upstream)) = split else { return false };
    [Transport::Udp, Transport::Tcp].into_iter().all(|transport| {
        let mut answer = Vec::new();
        match ZONE.answer(query, transport, &mut answer) {
            Outcome::Ignore => return false,
            Outcome::Answered => {}
            Outcome::Alias(alias) => alias.finish(query, Some(upstream), transport, &mut answer),
            Outcome::Forward(_) if dns::is_answer_to(query, upstream) => {
                answer = upstream.to_vec();
                dns::fit_forwarded(query, transport, &mut answer);
            }
            Outcome::Forward(_) => dns::server_failure(query, transport, &mut answer),
        }
        assert!(answer[..2] == query[..2] && answer[2] & 0x80 > 0 && answer.len() <= usize::from(u16::MAX));
        dns::is_answer_to(query, &answer)
    })
}

pub fn exchanges() -> Vec<Vec<u8>> {
    let question = |name: &str, kind: u8| -> Vec<u8> {
        let labels =
            name.split('.').flat_map(|label| std::iter::once(u8::try_from(label.len()).unwrap()).chain(label.bytes()));
        labels.chain([0, 0, kind, 0, 1]).collect()
    };
    let records =
        b"\xc0\x0c\0\x05\0\x01\0\0\0\x09\0\x04\x01a\xc0\x0c\xc0\x29\0\x01\0\x01\0\0\0\x09\0\x04\xc0\0\x02\x01";
    let upstream = [b"id\x81\x80\0\x01\0\x02\0\0\0\0", &*question("example.com", 1), records].concat();
    let names = [
        ("_sql._tcp.db.default.svc.cluster.local", 33),
        ("far.default.svc.cluster.local", 1),
        ("10-244-0-7.default.pod.cluster.local", 1),
        ("7.0.244.10.in-addr.arpa", 12),
        ("example.com", 1),
    ];
    let queries = names.map(|(name, kind)| {
        [b"id\x01\0\0\x01\0\0\0\0\0\x01", &*question(name, kind), b"\0\0\x29\x04\0\0\0\0\0\0\0"].concat()
    });
    queries.map(|query| [&u16::try_from(query.len()).unwrap().to_be_bytes(), &*query, &upstream].concat()).into()
}

/// The URL for authentication and the target for the pod mean the path that was routed.
pub fn request(input: &[u8]) -> bool {
    routed(input).is_some()
}

fn routed(input: &[u8]) -> Option<()> {
    let mut headers = [httparse::EMPTY_HEADER; 20];
    let mut head = httparse::Request::new(&mut headers);
    head.parse(input).ok().filter(httparse::Status::is_complete)?;
    let builder = Request::builder().method(head.method?).uri(head.path?);
    let request = head.headers.iter().fold(builder, |builder, header| builder.header(header.name, header.value));
    let peer = Peer::new(([192, 0, 2, 1], 1).into(), HeaderValue::from_static("80"))?;
    let mut asked = ClientRequest::new(&peer.into(), request.body(()).ok()?.into_parts().0)?;
    let matched = asked.path().to_owned();
    let route = stead_proxy::ingress::route(ROUTER.table(), &mut asked)?;
    let url: Uri = format!("http://{}{}", asked.authority(), asked.uri()).parse().unwrap();
    assert_eq!(path::normalize(url.path()).unwrap(), matched);
    assert!(route.matcher.matches(url.path()) && !path::has_dot_segments(url.path()), "{url}");
    if route.settings.options.rewrite_target.is_some() {
        assert!(path::normalize(asked.target()?.path()).unwrap().starts_with("/static/"));
    }
    assert!(
        asked.parts.headers.get_all("cookie").iter().count() <= 1 && !asked.parts.headers.contains_key("x_real_ip")
    );
    Some(())
}

pub fn requests() -> Vec<Vec<u8>> {
    let all = [
        "GET /a/./%62//../c?d HTTP/1.1\r\nHost: A.test.:80\r\nCookie: a=1\r\nCookie: b=2\r\nX_Real_IP: 1\r\n\r\n",
        "POST http://[::1]:80/f/%2e%2Fx HTTP/1.1\r\nConnection: upgrade, a\r\nUpgrade: websocket\r\nA: 1\r\n\r\n",
    ];
    all.map(Vec::from).into()
}

fn zone_of(cluster: &Cluster) -> Zone {
    let ranges = vec!["10.244.0.0/16".parse().unwrap()];
    let mut zone = Zone::new(ZoneConfig {
        machine: [10, 244, 0, 1].into(),
        domain: "cluster.local".into(),
        dns_ip: [10, 96, 0, 10].into(),
        ranges,
    })
    .unwrap();
    zone.follow(cluster.head());
    zone
}

/// Returns whether the configuration answers for `a.test`.
pub fn coredns(input: &[u8]) -> bool {
    let (mut cluster, text) = (Cluster::new(), String::from_utf8_lossy(input));
    cluster.put("configmaps", "kube-system", "coredns-custom", json!({"data": {"a.server": text, "a.override": text}}));
    let query = b"\0\0\x01\0\0\x01\0\0\0\0\0\0\x01a\x04test\0\0\x01\0\x01";
    matches!(zone_of(&cluster).answer(query, Transport::Udp, &mut Vec::new()), Outcome::Answered)
}

pub fn server_blocks() -> Vec<Vec<u8>> {
    let hosts = "test:53 {\nhosts {\n192.0.2.1 a.test\nttl 5\nfallthrough\n}\nforward . 192.0.2.2:53\n}";
    vec![hosts.into(), r"rewrite stop name regex (.*)\.test {1}.cluster.local answer auto".into()]
}
