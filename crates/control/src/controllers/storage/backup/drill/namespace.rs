//! The namespace of a drill whose set no sandbox can run. It has the rules of the set's own.

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::{KindName, Object, Quantity};
use stead_apiserver::admission::{DRILL_OF, MAY_COPY, default_storage_class};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};
use stead_kinds::stead::set_restore::RestoreSpec;
use stead_planner::selection::Objects;
use stead_store::Snapshot;

use crate::controllers::storage::backup::configuration;
use crate::controllers::storage::volume::directory;
use crate::facts::list;
use crate::facts::names::{
    LIMIT_RANGE, NAMESPACE, NETWORK_POLICY, NODE, QUOTA, SECRET, SERVICE_ACCOUNT, SET_RESTORE, STORAGE_CLASS,
};
use crate::facts::state::is_node_ready;
use crate::plan::{Plan, View};

pub const POLICY: &str = "drill";

/// No user chooses any part of it.
pub fn name(owner: &Object) -> String {
    format!("drill-{}", owner.meta.uid)
}

/// Creates what is missing. The SetRestore comes last, so no pod exists before the rules do.
pub fn create(view: &View, owner: &Object, backup_name: &str, backup: SetBackup, plan: &mut Plan) {
    let home = &*owner.key.namespace;
    let namespace = name(owner);
    if view.get(NAMESPACE, "", &namespace).is_none() {
        // Pod Security, admission policies and webhooks go by the labels.
        let mut labels =
            view.get(NAMESPACE, "", home).map_or(json!({}), |one| one.value()["metadata"]["labels"].clone());
        put(&mut labels, "kubernetes.io/metadata.name", None);
        let annotations = json!({DRILL_OF: format!("{home}/{}", owner.key.name)});
        let metadata = json!({"name": namespace, "labels": labels, "annotations": annotations});
        plan.create(NAMESPACE, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
    }
    let mut add = |kind: KindName, name: &str, mut value: Value| {
        value["metadata"]["name"] = json!(name);
        value["metadata"]["namespace"] = json!(namespace);
        if view.get(kind, &namespace, name).is_none() {
            plan.create(kind, value);
        }
    };
    let account = backup.status.set_spec()["template"]["spec"]["serviceAccountName"].as_str();
    let account = account.unwrap_or("default");
    let original = view.get(SERVICE_ACCOUNT, home, account).map_or(Value::Null, |one| one.value());
    let pull_secrets = list(&original["imagePullSecrets"]);
    add(
        SERVICE_ACCOUNT,
        account,
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "imagePullSecrets": pull_secrets}),
    );
    for secret in pull_secrets.iter().filter_map(|one| view.get(SECRET, home, one["name"].as_str()?)) {
        let mut copy = configuration::data_of(&secret.value());
        copy["type"] = secret.value()["type"].clone();
        add(SECRET, &secret.key.name, copy);
    }
    add(NETWORK_POLICY, POLICY, isolation());
    for (key, rule) in rules_of(view.snapshot, home).into_iter().filter(|(key, _)| key.kind != NAMESPACE) {
        add(key.kind, &key.name, rule);
    }
    let mut spec = RestoreSpec { backup: backup_name.into(), ..RestoreSpec::default() };
    if backup.spec.repository.is_some() {
        // As after the loss of the cluster, all comes from the repository.
        spec.backup = backup.status.id.unwrap_or_default();
        spec.repository = backup.spec.repository;
        spec.from_namespace = Some(home.into());
    }
    add(SET_RESTORE, &backup.spec.stateful_set, spec.object(json!({"annotations": {MAY_COPY: "configmaps,secrets"}})));
}

/// What limits a drill: the labels of its namespace, its LimitRanges, and what is left of its quotas.
pub fn rules_of(objects: &Snapshot, home: &str) -> Objects {
    let mut rules = Objects::new();
    for object in
        objects.list(LIMIT_RANGE, home).chain(objects.list(QUOTA, home)).chain(objects.find(NAMESPACE, "", home))
    {
        let old = object.value();
        let mut rule = json!({"apiVersion": "v1", "kind": old["kind"], "spec": old["spec"], "metadata": {}});
        for field in ["name", "namespace", "labels"] {
            put(&mut rule["metadata"], field, old["metadata"].get(field).cloned());
        }
        if object.key.kind == QUOTA {
            rule["spec"]["hard"] = rest_of(object);
        }
        rules.insert(object.key.clone(), rule);
    }
    rules
}

fn isolation() -> Value {
    let own = json!([{"podSelector": {}}]);
    let dns = json!({"ports": [{"protocol": "UDP", "port": 53}, {"protocol": "TCP", "port": 53}],
        "to": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
            "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}]});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"],
            "ingress": [{"from": own}], "egress": [{"to": own}, dns]}})
}

fn millis(amount: &Value) -> i64 {
    Quantity::from_value(amount).map_or(0, |quantity| quantity.milli_value())
}

/// What a quota has left for pods and claims. The few other objects of a drill are not counted.
fn rest_of(quota: &Object) -> Value {
    let quota = quota.value();
    let mut rest = json!({});
    for (name, hard) in quota["spec"]["hard"].as_object().into_iter().flatten() {
        let name = name.as_str();
        let is_count = name.starts_with("count/")
            || name.starts_with("services.")
            || matches!(name, "secrets" | "configmaps" | "services" | "resourcequotas");
        if !is_count || matches!(name, "count/pods" | "count/persistentvolumeclaims") {
            let left = millis(hard).saturating_sub(millis(&quota["status"]["used"][name])).max(0);
            rest[name] = json!(Quantity::from_milli(left).to_string());
        }
    }
    rest
}

pub fn has_disk_pressure(node: &Object) -> bool {
    list(&node.value()["status"]["conditions"])
        .iter()
        .any(|one| one["type"] == "DiskPressure" && one["status"] == "True")
}

/// Fails if the objects show that the set of a backup's status will not fit. Nodes measure their disks themselves.
pub fn check_room(view: &View, home: &str, saved: &BackupStatus) -> Result<(), String> {
    let needs = [
        ("requests.storage", json!(saved.size)),
        ("persistentvolumeclaims", json!(saved.volumes.len())),
        ("pods", json!(saved.ordinals.len())),
    ];
    let is_for_all = |quota: &Value| quota["spec"]["scopes"].is_null() && quota["spec"]["scopeSelector"].is_null();
    for quota in view.list(QUOTA, home).filter(|quota| is_for_all(&quota.value())) {
        let rest = rest_of(quota);
        for (name, needed) in &needs {
            if rest.get(*name).is_some_and(|left| millis(left) < millis(needed)) {
                return Err(format!("no room: quota {} has less than {needed} of {name} left", quota.key.name));
            }
        }
    }
    if !view.list(NODE, "").any(|node| is_node_ready(&node.view()) && !has_disk_pressure(node)) {
        return Err("no room: no node is ready and free of disk pressure".into());
    }
    Ok(())
}

/// Other provisioners do not restore across namespaces.
pub fn check_classes(view: &View, saved: &BackupStatus) -> Result<(), String> {
    let of_templates = list(&saved.set_spec()["volumeClaimTemplates"]).iter().filter_map(|claim| claim.get("spec"));
    for spec in of_templates.chain(saved.volumes.iter().filter_map(|volume| volume.spec.as_ref())) {
        let name =
            spec["storageClassName"].as_str().map(str::to_owned).or_else(|| default_storage_class(view.snapshot));
        if let Some(class) = name.and_then(|name| view.get(STORAGE_CLASS, "", &name))
            && !directory::serves(view, &class.view::<StorageClass>().provisioner)
        {
            return Err(format!("storage class {} has a provisioner that drills do not support", class.key.name));
        }
    }
    Ok(())
}
