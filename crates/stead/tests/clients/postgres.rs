//! PostgreSQL on a claim that belongs to a group of the pod's: it wants its directory to itself, and `fsGroup` opens
//! it.
//!
//! As on every Kubernetes: with `fsGroupChangePolicy: Always` each new pod finds the directory open to the group, which
//! PostgreSQL refuses unless somebody closes it first, as the entrypoints of its images do. What runs is left alone,
//! whatever happens around it.

use serde_json::json;

use crate::cluster::Cluster;
use crate::debian;

fn database(name: &str, policy: &str, before: &str) -> String {
    let script = format!(
        "[ -e /data/pg/PG_VERSION ] || initdb -D /data/pg --auth=trust; {before} exec postgres -D /data/pg -k /tmp -c listen_addresses="
    );
    format!(
        "apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 20
      securityContext: {{runAsUser: 999, runAsGroup: 999, fsGroup: 2000, fsGroupChangePolicy: {policy}}}
      containers:
      - name: pg
        image: test/postgres:1
        command: [bash, -c, {script:?}]
        readinessProbe: {{exec: {{command: [pg_isready, -h, /tmp]}}, periodSeconds: 1}}
        volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}
"
    )
}

#[test]
fn a_database_finds_its_directory_as_kubernetes_leaves_it() {
    let cluster = Cluster::up("postgres");
    let path = format!("PATH=/usr/sbin:/usr/bin:{}/bin", crate::images::postgres_home());
    let settings = json!({"Env": [path, "LANG=C.UTF-8", "HOME=/tmp"]});
    debian::load(&cluster, "test/postgres:1", &["postgresql"], settings);
    cluster.apply(&database("mismatch", "OnRootMismatch", ""));
    cluster.apply(&database("always", "Always", ""));
    cluster.apply(&database("closing", "Always", "chmod 0700 /data/pg;"));
    let all = ["mismatch-0", "always-0", "closing-0"];
    let ready = |pod: &str| cluster.wait(&format!("pod/{pod}"), "condition=Ready");
    let query = |pod: &str, sql: &str| {
        cluster.kubectl(&format!("exec {pod} -- psql -qAt -h /tmp -U service -d postgres -c \"{sql}\"")).ok()
    };
    let mode = |pod: &str| cluster.kubectl(&format!("exec {pod} -- stat -c %a:%g /data /data/pg")).ok();
    for pod in all {
        ready(pod);
        query(pod, "create table kept as select 7 as number");
        assert_eq!(mode(pod), "2777:2000\n2700:2000\n", "{pod}");
    }

    // Another life of the server and of the container, but the same pod: its volumes are as they were.
    cluster.stead("down --keep-containers").ok();
    cluster.start("").ok();
    for pod in all {
        // The command ends with the container, which is waited for.
        cluster.kubectl(&format!("exec {pod} -- pg_ctl stop -D /data/pg -m fast"));
        cluster.wait(&format!("pod/{pod}"), "jsonpath={.status.containerStatuses[0].restartCount}=1");
        ready(pod);
        assert_eq!((query(pod, "select number from kept"), mode(pod)), ("7\n".into(), "2777:2000\n2700:2000\n".into()));
    }

    // A new pod on the same claim.
    cluster.kubectl(&format!("delete pod {}", all.join(" "))).ok();
    for (pod, modes) in [("mismatch-0", "2777:2000\n2700:2000\n"), ("closing-0", "2777:2000\n2700:2000\n")] {
        ready(pod);
        assert_eq!((query(pod, "select number from kept"), mode(pod)), ("7\n".into(), modes.into()));
    }
    cluster.wait("pod/always-0", "jsonpath={.status.containerStatuses[0].lastState.terminated.exitCode}=1");
    let log = cluster.kubectl("logs always-0 --previous").ok();
    assert!(log.contains("data directory \"/data/pg\" has invalid permissions"), "{log}");
}
