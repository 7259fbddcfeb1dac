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

const BROKERS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: brokers.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Broker, plural: brokers}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

#[test]
fn a_release_is_upgraded_after_a_copy() {
    let source = Cluster::up("helm-source");
    let target = Cluster::up("helm-target");
    let chart = install::sources("helm").join("chart");
    let upgrade = format!("{} upgrade keeper {} --no-hooks --wait", install::helm().display(), chart.display());
    let set_id = |cluster: &Cluster, id: u32| {
        cluster.kubectl(&format!("patch broker one --subresource status --type merge -p 'status: {{id: {id}}}'")).ok()
    };
    source.sh(&format!("{upgrade} --install --set replicas=1")).ok();
    source.apply(BROKERS);
    source.wait("crd/brokers.example.com", "condition=Established");
    source.apply("apiVersion: example.com/v1\nkind: Broker\nmetadata: {name: one}");
    set_id(&source, 7);
    for (cluster, name) in [(&source, "old"), (&target, "new")] {
        let rename = format!("s/: $(kubectl config current-context)$/: {name}/");
        cluster.sh(&format!("kubectl config view --raw | sed \"{rename}\" > {}/{name}", source.dir.display())).ok();
    }
    let copy = |flags: &str| source.sh(&format!("KUBECONFIG=old:new stead copy -n default --from old {flags}")).ok();

    copy("--to new --stop");
    assert_eq!(target.value("broker one", "{.status.id}"), "7");
    set_id(&target, 8);
    copy("--to new --stop");
    assert_eq!(target.value("broker one", "{.status.id}"), "8");
    copy("--start-source");
    for cluster in [&source, &target] {
        let managers = cluster.value("statefulset keeper", "{.metadata.managedFields[*].manager}");
        assert!(managers.contains("helm") && !managers.contains("copy"), "{managers}");
        cluster.sh(&format!("{upgrade} --set motto=second,replicas=2")).says("REVISION: 2");
        cluster.kubectl("exec keeper-0 -- /stead demo env").says("MOTTO=second");
    }
}
