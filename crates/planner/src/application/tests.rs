//! A namespace with a chart of two databases, and with an operator's cluster.

use stead_kinds::names::{CRON_JOB, STATEFUL_SET};

use super::*;

fn namespace() -> Objects {
    let mut all = Objects::new();
    let mut put = |storage: KindName, kind: &str, name: &str, mut object: Value| {
        object["kind"] = json!(kind);
        for (field, value) in [("name", name), ("namespace", "shop"), ("uid", &format!("{kind}-{name}"))] {
            object["metadata"][field] = json!(value);
        }
        all.insert(Key::new(storage, "shop", name), object);
    };
    let mounts = |names: &[&str]| {
        Value::from_iter(names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})))
    };
    for name in ["db", "cache"] {
        let container = json!({"name": "c", "envFrom": [{"secretRef": {"name": name}}]});
        let template = json!({"metadata": {"labels": {"app": name}},
            "spec": {"serviceAccountName": name, "containers": [container]}});
        let spec = json!({"replicas": 1, "template": template,
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}, {"metadata": {"name": "wal"}}]});
        put(STATEFUL_SET, "StatefulSet", name, json!({"metadata": {"annotations": {HELM_RELEASE: "a"}}, "spec": spec}));
        put(SECRET, "Secret", name, json!({}));
        put(SERVICE_ACCOUNT, "ServiceAccount", name, json!({}));
        put(SERVICE, "Service", name, json!({"spec": {"selector": {"app": name}}}));
        put(ROLE, "Role", name, json!({}));
        let subjects = json!([{"kind": "ServiceAccount", "name": name}]);
        put(
            ROLE_BINDING,
            "RoleBinding",
            name,
            json!({"subjects": subjects, "roleRef": {"kind": "Role", "name": name}}),
        );
    }
    for name in ["data-db-0", "wal-db-0", "data-db-1", "data-cache-0", "dumps", "pg-1", "pg-1-wal"] {
        put(CLAIM, "PersistentVolumeClaim", name, json!({"spec": {"volumeName": name}}));
    }
    put(SECRET, "Secret", "release", json!({"metadata": {"labels": {"owner": "helm", "name": "a"}}}));
    let job = json!({"spec": {"template": {"spec": {"volumes": mounts(&["data-db-0", "dumps"])}}}});
    put(CRON_JOB, "CronJob", "dump", json!({"spec": {"jobTemplate": job}}));
    put("clusters.a.b", "Cluster", "pg", json!({"apiVersion": "a.b/v1", "spec": {"password": {"name": "admin"}}}));
    put(SECRET, "Secret", "admin", json!({}));
    let owner =
        json!({"apiVersion": "a.b/v1", "kind": "Cluster", "name": "pg", "uid": "Cluster-pg", "controller": true});
    let spec = json!({"volumes": mounts(&["pg-1", "pg-1-wal"])});
    put(POD, "Pod", "pg-1", json!({"metadata": {"ownerReferences": [owner]}, "spec": spec}));
    all
}

fn chosen(target: &str) -> String {
    let objects = objects_of(&namespace(), &Target::parse(target, "shop").unwrap(), &|_| None);
    let names: BTreeSet<String> = objects.values().map(|object| Target::of(object).to_string()).collect();
    Vec::from_iter(names).join(" ")
}

#[test]
fn an_application_has_what_it_needs_and_no_workload_without_its_data() {
    let of_set = "pvc/data-db-0 pvc/data-db-1 pvc/wal-db-0 role/db rolebinding/db secret/db secret/release service/db \
                  serviceaccount/db sts/db";
    assert_eq!(chosen("sts/db"), of_set);
    assert_eq!(chosen("cluster/pg"), "cluster/pg pod/pg-1 pvc/pg-1 pvc/pg-1-wal secret/admin");
    assert_eq!(chosen("pvc/wal-db-0"), "pvc/data-db-0 pvc/wal-db-0");
    assert_eq!(chosen("ns/shop").split(' ').count(), namespace().len());
    assert_eq!(chosen("sts/other"), "");
}

#[test]
fn only_the_claims_of_one_pod_of_one_application_belong_together() {
    let claims = claims_in(&namespace());
    let group = |name: &str| &claims[&format!("shop/{name}")].group;
    assert!(group("data-db-0") == group("wal-db-0") && group("pg-1") == group("pg-1-wal"));
    assert!(group("data-db-0") != group("dumps") && group("data-db-0") != group("data-db-1"));
    assert!(claims["shop/data-db-1"].is_spare && !claims["shop/data-db-0"].is_spare);
}

#[test]
fn the_claim_of_a_reserved_ordinal_is_spare() {
    let mut all = namespace();
    let set = all.get_mut(&Key::new(STATEFUL_SET, "shop", "db")).unwrap();
    set["metadata"]["annotations"]["stead.local/reserve-ordinals"] = json!("0");
    let claims = claims_in(&all);
    assert!(claims["shop/wal-db-0"].is_spare && !claims["shop/data-db-1"].is_spare);
}

#[test]
fn a_resource_has_the_members_of_its_headless_service_also_while_their_pods_are_away() {
    let mut all = namespace();
    let pod = Key::new(POD, "shop", "pg-1");
    let pool = Key::new("clusters.a.b", "shop", "pg");
    let metadata = json!({"namespace": "shop", "name": "f", "uid": "f"});
    all.insert(
        Key::new("fleets.a.b", "shop", "f"),
        json!({"apiVersion": "a.b/v1", "kind": "Fleet", "metadata": metadata}),
    );
    for key in [&pod, &pool, &key_of("shop/pg-1"), &key_of("shop/pg-1-wal")] {
        all.get_mut(key).unwrap()["metadata"]["labels"] = json!({"fleet": "f"});
    }
    let owner = json!({"apiVersion": "a.b/v1", "kind": "Fleet", "name": "f", "uid": "f"});
    let spec = json!({"clusterIP": "None", "selector": {"fleet": "f"}});
    all.insert(Key::new(SERVICE, "shop", "f"), json!({"metadata": {"ownerReferences": [owner]}, "spec": spec}));
    let fleet = Target::new("Fleet", "shop", "f");
    for _ in ["with the pod", "without it"] {
        let claims = part_of(&claims_in(&all), &fleet);
        assert_eq!(Vec::from_iter(claims.keys()), ["shop/pg-1", "shop/pg-1-wal"]);
        assert_eq!(*claims["shop/pg-1"].whole(), fleet);
        assert!(objects_of(&all, &fleet, &|_| None).contains_key(&pool));
        all.remove(&pod);
    }
}
