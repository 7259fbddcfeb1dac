//! The steps of the MySQL and ZooKeeper tutorials of kubernetes.io, on our own manifests with the same names and
//! features, and on request on the originals. The images are made of Debian's MariaDB and ZooKeeper, with small scripts
//! in `tutorials/` that offer the commands which the manifests call.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;

use serde_json::json;

use crate::cluster::{Cluster, outside_manifests, own_manifests};
use crate::processor::Processor;
use crate::registry_process::Registry;
use crate::{debian, install};

const PATH: &str = "PATH=/usr/local/bin:/usr/sbin:/usr/bin";

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn mysql_replicas_clone_their_predecessors() {
    mysql(&own_manifests("mysql"));
}

#[test]
#[ignore = "needs STEAD_MANIFESTS"]
fn outside_mysql_tutorial_runs_unchanged() {
    mysql(&outside_manifests("kubernetes-website-mysql-clone"));
}

fn mysql(folder: &Path) {
    let _processor = Processor::take();
    let cluster = Cluster::new("mysql");
    // The four pods of the original ask for more than two processors.
    cluster.start("--nodes 2").ok();
    let names = ["mysql:5.7", "gcr.io/google-samples/xtrabackup:1.0"];
    let packages = ["mariadb-server", "mariadb-backup", "ncat", "hostname"];
    let settings = json!({"Env": [PATH], "Cmd": ["start-mysql"]});
    let image = debian::archive(&cluster.dir, &names, &packages, Some(&install::sources("tutorials")), settings);
    cluster.stead(&format!("image load {}", image.display())).ok();
    cluster.kubectl(&format!("apply -f {}", folder.display())).ok();
    let sql = |host: &str, text: &str| format!("kubectl exec mysql-0 -c mysql -- mysql -h {host} -N -e \"{text}\"");
    let is_ready = |pod: &str| {
        cluster.eventually(&format!("kubectl get pod {pod}"));
        cluster.kubectl(&format!("wait pod/{pod} --for=condition=Ready --timeout=170s")).ok();
    };
    is_ready("mysql-0");
    cluster
        .sh(&sql(
            "mysql-0.mysql",
            "CREATE DATABASE shop; CREATE TABLE shop.orders (item TEXT); INSERT INTO shop.orders VALUES ('tea')",
        ))
        .ok();
    ["mysql-1", "mysql-2"].into_iter().for_each(is_ready);
    cluster.kubectl("scale statefulset mysql --replicas=4").ok();
    is_ready("mysql-3");

    cluster.sh(&sql("mysql-0.mysql", "INSERT INTO shop.orders VALUES ('milk')")).ok();
    let has_all = |ordinal: u32| {
        let read = sql(&format!("mysql-{ordinal}.mysql"), "SELECT @@server_id, GROUP_CONCAT(item) FROM shop.orders");
        cluster.eventually(&format!("{read} | grep -P '^{}\\ttea,milk$'", 100 + ordinal));
    };
    (0..4).for_each(has_all);
    cluster.kubectl("delete pod mysql-2").ok();
    is_ready("mysql-2");
    has_all(2);
    cluster.sh(&sql("mysql-read", "SELECT COUNT(*) FROM shop.orders")).says("2");
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn zookeeper_keeps_its_quorum_and_its_data() {
    zookeeper(&own_manifests("zookeeper"));
}

#[test]
#[ignore = "needs STEAD_MANIFESTS"]
fn outside_zookeeper_tutorial_runs_unchanged() {
    zookeeper(&outside_manifests("kubernetes-website-zookeeper"));
}

fn zookeeper(folder: &Path) {
    let _processor = Processor::take();
    let cluster = Cluster::new("zookeeper");
    // The manifest pulls its image at each start.
    let registry = Registry::start_as(&cluster, "registry.k8s.io");
    let settings = json!({"Env": [PATH]});
    let packages = ["libzookeeper-java", "default-jre-headless", "hostname"];
    let image =
        debian::archive(&cluster.dir, &["zookeeper:1"], &packages, Some(&install::sources("tutorials")), settings);
    let copy = "skopeo copy --quiet --dest-tls-verify=false --dest-compress-level 1";
    cluster
        .sh(&format!(
            "{copy} docker-archive:{} docker://127.0.0.1:{}/kubernetes-zookeeper:1.0-3.4.10",
            image.display(),
            registry.port
        ))
        .ok();
    let proxy = format!("http://127.0.0.1:{}", proxy_to(registry.port));
    cluster
        .sh(&format!("HTTPS_PROXY={proxy} https_proxy={proxy} NO_PROXY= no_proxy= stead up {}", cluster.flags()))
        .ok();
    cluster.sh("mkdir -p data/certs.d/registry.k8s.io && cp ca.crt data/certs.d/registry.k8s.io").ok();

    cluster.kubectl(&format!("apply -f {}", folder.join("zookeeper.yaml").display())).ok();
    let is_whole = || cluster.kubectl("rollout status statefulset/zk --timeout=170s").ok();
    is_whole();
    assert_eq!(
        cluster.sh("for i in 0 1 2; do kubectl exec zk-$i -- cat /var/lib/zookeeper/data/myid; done").ok(),
        "1\n2\n3\n"
    );
    cluster.eventually("kubectl exec zk-0 -- zkCli.sh create /hello world");

    let evict = |pod: &str| {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        cluster.feed(
            &format!("kubectl create --raw /api/v1/namespaces/default/pods/{pod}/eviction -f -"),
            &eviction.to_string(),
        )
    };
    evict("zk-0").ok();
    assert!(evict("zk-1").fails().contains("disruption budget"));
    cluster.eventually("kubectl exec zk-2 -- zkCli.sh get /hello | grep -x world");

    cluster.kubectl("delete statefulset zk --cascade=foreground").ok();
    cluster.kubectl(&format!("apply -f {}", folder.join("zookeeper.yaml").display())).ok();
    is_whole();
    cluster.eventually("kubectl exec zk-1 -- zkCli.sh get /hello | grep -x world");
}

/// Starts an HTTP proxy that connects every client to this port of the loopback, whichever host it asks for. Returns
/// the proxy's port.
fn proxy_to(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap().port();
    let pass = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write));
    };
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
            let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { return };
            let _ = client.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
            std::thread::spawn(move || {
                std::thread::scope(|scope| {
                    scope.spawn(|| pass(&client, &server));
                    pass(&server, &client);
                });
            });
        }
    });
    own
}
