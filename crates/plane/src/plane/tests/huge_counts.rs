//! A controller's work follows the pods that exist, not the number that a spec asks for.

use super::*;

#[test]
fn workloads_with_the_largest_counts_stop_at_their_quota() {
    let most = i32::MAX;
    let ordered = web(most.into())["spec"].clone();
    let mut parallel = ordered.clone();
    parallel["podManagementPolicy"] = json!("Parallel");
    let deployment = json!({"replicas": most, "selector": ordered["selector"], "template": ordered["template"],
        "strategy": {"rollingUpdate": {"maxSurge": most}}});
    let once = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "x"}]}});
    let plain = json!({"completions": most, "parallelism": most, "activeDeadlineSeconds": i64::MAX, "template": once});
    let indexed = json!({"completionMode": "Indexed", "completions": most, "parallelism": 100_000, "template": once,
        "successPolicy": {"rules": [{"succeededIndexes": "0-2147483646"}]}});
    for (group, plural, spec) in [
        ("apps", "statefulsets", ordered),
        ("apps", "statefulsets", parallel),
        ("apps", "deployments", deployment),
        ("batch", "jobs", plain),
        ("batch", "jobs", indexed),
    ] {
        let mut world = World::new();
        world.node("a");
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "2", "persistentvolumeclaims": "2"}}});
        world.create("/api/v1/namespaces/default/resourcequotas", quota);
        let path = format!("/apis/{group}/v1/namespaces/default/{plural}");
        world.create(&path, json!({"metadata": {"name": "web"}, "spec": spec}));
        world.play();
        assert_eq!(world.snapshot().count(POD), 2, "{plural}");
    }
}
