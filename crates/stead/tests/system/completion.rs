//! The completion script of bash offers the names of a running cluster's objects, and still completes flags.

use crate::cluster::Cluster;

fn offers(cluster: &Cluster, line: &str) -> String {
    let script = format!(
        r#"export STEAD_DATA_DIR=$PWD/data; source <(stead completion bash)
        COMP_LINE='{line}'; COMP_POINT=${{#COMP_LINE}}; COMP_WORDS=($COMP_LINE); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
        _stead stead "${{COMP_WORDS[-1]}}" "${{COMP_WORDS[-2]}}" 2>&1; printf %s "${{COMPREPLY[*]}}""#
    );
    cluster.sh(&script).ok()
}

#[test]
fn bash_completes_names_and_flags() {
    let cluster = Cluster::new("completion");
    assert_eq!(offers(&cluster, "stead why svc/k"), "");
    cluster.start("--no-node").ok();
    cluster.eventually("kubectl get service kubernetes");
    assert_eq!(offers(&cluster, "stead why svc/k"), "svc/kubernetes");
    assert_eq!(offers(&cluster, "stead why --namespace=kube-s"), "kube-system");
    assert_eq!(offers(&cluster, "stead why --names"), "--namespace");
}
