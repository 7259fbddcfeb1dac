//! Helm with a chart of a StatefulSet, hooks of every moment and a test, waiting for each step.

use crate::cluster::{Cluster, Outcome};
use crate::install;

const PODS: &str = "kubectl get pods -l app.kubernetes.io/instance=keeper --sort-by=.metadata.name \
     -o jsonpath='{range .items[*]}{.metadata.name}={.metadata.uid} {end}'";

#[test]
fn helm_installs_upgrades_rolls_back_tests_and_uninstalls() {
    let cluster = Cluster::up("helm");
    let (program, chart) = (install::helm(), install::sources("helm").join("chart"));
    let helm = |words: &str| -> Outcome {
        let words = words.replace("CHART", &chart.display().to_string());
        cluster.sh(&format!("{} {words}", program.display()))
    };

    helm("install keeper CHART --wait --wait-for-jobs --timeout 2m").says("STATUS: deployed");
    cluster.kubectl("get statefulset keeper -o jsonpath={.status.readyReplicas}").says("2");
    // Hooks ran as Jobs, in their moments: one before and one after what the release is made of.
    let jobs = "get jobs -o jsonpath='{range .items[*]}{.metadata.name}:{.status.succeeded} {end}'";
    assert_eq!(cluster.kubectl(jobs).ok(), "keeper-post-install:1 keeper-pre-install:1 ");
    helm("test keeper --logs").says("planted");

    // Fields with their default value are left out this time: no pod is replaced.
    let before = cluster.sh(PODS).ok();
    helm("upgrade keeper CHART --wait --timeout 2m --set spelledOut=false").says("REVISION: 2");
    assert_eq!(cluster.sh(PODS).ok(), before);

    helm("upgrade keeper CHART --wait --timeout 2m --set motto=second,replicas=3").says("REVISION: 3");
    cluster.kubectl("exec keeper-2 -- /stead demo env").says("MOTTO=second");
    cluster.kubectl("exec keeper-0 -- /stead demo env").says("MOTTO=second");
    helm("test keeper --logs").says("planted");

    helm("rollback keeper 1 --wait --timeout 2m").says("Rollback was a success");
    cluster.kubectl("exec keeper-0 -- /stead demo env").says("MOTTO=first");
    cluster.kubectl("get pod keeper-2").fails();
    let history = helm("history keeper -o json").ok();
    let history: serde_json::Value = serde_json::from_str(&history).expect("it is JSON");
    let statuses: Vec<&str> = history.as_array().unwrap().iter().filter_map(|r| r["status"].as_str()).collect();
    assert_eq!(statuses, ["superseded", "superseded", "superseded", "deployed"]);

    // The release comes back with its history, and takes an upgrade.
    cluster.stead(&format!("repository add disk local:{}/repository", cluster.dir.display())).ok();
    cluster.stead("backup sts/keeper --to disk").ok();
    helm("uninstall keeper --wait --timeout 2m").ok();
    cluster.stead("restore sts/keeper --yes").ok();
    helm("upgrade keeper CHART --wait --timeout 2m --set motto=third").says("REVISION: 5");

    helm("uninstall keeper --wait --timeout 2m").says("release \"keeper\" uninstalled");
    cluster.kubectl("get statefulsets,pods,services -l app.kubernetes.io/instance=keeper -o name").says("");
    // Claims of a StatefulSet outlive it.
    assert_eq!(cluster.kubectl("get pvc -o name").ok().lines().count(), 3);
    built_in_objects_outlast_charts(&cluster, &program);
}

/// A chart installs over what is built in, and leaves it when it goes.
fn built_in_objects_outlast_charts(cluster: &Cluster, program: &std::path::Path) {
    let helm = format!("{} --namespace ingress-nginx", program.display());
    let chart = install::sources("helm").join("built-in");
    let chart = chart.display();
    let by_helm = format!(
        "{helm} install ingress-nginx {chart} --create-namespace && {helm} uninstall ingress-nginx --wait --timeout 1m"
    );
    let by_kubectl = |verb: &str| format!("kubectl {verb} -f {chart}/templates && kubectl delete -f {chart}/templates");
    for round in
        [by_helm.clone(), by_helm, by_kubectl("apply"), by_kubectl("create"), by_kubectl("apply --server-side")]
    {
        cluster.sh(&round).ok();
        cluster.eventually("kubectl get ingressclass/nginx volumesnapshotclass/standard");
    }
    cluster.sh("kubectl delete crd --all && kubectl get volumesnapshotclass/standard").ok();
    cluster.sh("kubectl delete ingressclass nginx && ! kubectl get ingressclass nginx").ok();
}
