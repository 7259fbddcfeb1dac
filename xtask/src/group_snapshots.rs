//! `cargo xtask group-snapshots`: the kinds of `groupsnapshot.storage.k8s.io`, which Stead serves without an
//! installation.

use anyhow::Result;
use serde_json::{Value, json};

use crate::openapi::{described, immutable, list, map, object, one_of, policy, text};

pub fn run() -> Result<()> {
    let ready = ("ReadyToUse", "boolean", ".status.readyToUse");
    let class = ("VolumeGroupSnapshotClass", "string", ".spec.volumeGroupSnapshotClassName");
    let of_class = [("Driver", "string", ".driver"), ("DeletionPolicy", "string", ".deletionPolicy")];
    let of_content = [
        ready,
        ("DeletionPolicy", "string", ".spec.deletionPolicy"),
        ("Driver", "string", ".spec.driver"),
        class,
        ("VolumeGroupSnapshotNamespace", "string", ".spec.volumeGroupSnapshotRef.namespace"),
        ("VolumeGroupSnapshot", "string", ".spec.volumeGroupSnapshotRef.name"),
    ];
    let of_group = [
        ready,
        class,
        ("VolumeGroupSnapshotContent", "string", ".status.boundVolumeGroupSnapshotContentName"),
        ("CreationTime", "date", ".status.creationTime"),
    ];
    crate::shipped::write(
        "group-snapshots",
        &[
            definition(("Class", "classes"), &["vgsclass", "vgsclasses"], &of_class, class_schema()),
            definition(("Content", "contents"), &["vgsc", "vgscs"], &of_content, content_schema()),
            definition(("", "s"), &["vgs"], &of_group, group_schema()),
        ],
    )
}

/// The first argument has the ends of the kind's name and of its plural.
fn definition(
    (end, plural): (&str, &str),
    short_names: &[&str],
    columns: &[(&str, &str, &str)],
    mut schema: Value,
) -> (Value, Value) {
    let kind = format!("VolumeGroupSnapshot{end}");
    let columns = columns.iter().chain(&[("Age", "date", ".metadata.creationTimestamp")]);
    let columns: Value = columns.map(|(name, of, path)| json!({"name": name, "type": of, "jsonPath": path})).collect();
    let subresources = if end == "Class" { json!({}) } else { json!({"status": {}}) };
    // A content has another status in v1beta1.
    let versions = ["v1", "v1beta2", "v1beta1"].into_iter().filter(|name| end != "Content" || *name != "v1beta1");
    let version = |name| {
        json!({"name": name, "served": true, "storage": name == "v1", "deprecated": name == "v1beta1",
            "subresources": subresources, "additionalPrinterColumns": columns})
    };
    for (name, of) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        schema["properties"][name] = json!({"type": of});
    }
    let spec = json!({"group": "groupsnapshot.storage.k8s.io", "scope": if end.is_empty() { "Namespaced" } else { "Cluster" },
        "names": {"kind": kind, "listKind": format!("{kind}List"), "plural": format!("volumegroupsnapshot{plural}"),
            "singular": kind.to_lowercase(), "shortNames": short_names},
        "versions": versions.map(version).collect::<Value>()});
    (json!({"spec": spec}), schema)
}

fn class_schema() -> Value {
    let fields =
        json!({"driver": immutable(text()), "deletionPolicy": immutable(policy()), "parameters": immutable(map())});
    described(
        "Says which driver takes group snapshots, and whether their data is deleted with them.",
        object(&["deletionPolicy", "driver"], fields),
    )
}

fn group_schema() -> Value {
    let expression = object(&["key", "operator"], json!({"key": text(), "operator": text(), "values": list(text())}));
    let selector = object(&[], json!({"matchLabels": map(), "matchExpressions": list(expression)}));
    let source = one_of(
        ("selector", described("Selects the claims by label.", selector)),
        ("volumeGroupSnapshotContentName", text()),
    );
    let spec = object(&["source"], json!({"source": source, "volumeGroupSnapshotClassName": text()}));
    let status = status(json!({"boundVolumeGroupSnapshotContentName": text()}));
    described(
        "Asks for snapshots of several claims at one moment.",
        object(&["spec"], json!({"spec": spec, "status": status})),
    )
}

fn content_schema() -> Value {
    let handles = json!({"volumeGroupSnapshotHandle": text(), "volumeSnapshotHandles": list(text())});
    let handles = object(&["volumeGroupSnapshotHandle", "volumeSnapshotHandles"], handles);
    let reference = ["apiVersion", "fieldPath", "kind", "name", "namespace", "resourceVersion", "uid"];
    let spec = json!({"deletionPolicy": policy(), "driver": immutable(text()), "volumeGroupSnapshotClassName": immutable(text()),
        "source": one_of(("volumeHandles", list(text())), ("groupSnapshotHandles", handles)),
        "volumeGroupSnapshotRef": object(&["name", "namespace"], reference.into_iter().map(|name| (name, text())).collect())});
    let spec = object(&["deletionPolicy", "driver", "source", "volumeGroupSnapshotRef"], spec);
    let number = json!({"type": "integer", "format": "int64"});
    let member = json!({"volumeHandle": text(), "snapshotHandle": text(), "readyToUse": {"type": "boolean"},
        "creationTime": number, "restoreSize": number});
    let status =
        status(json!({"volumeGroupSnapshotHandle": text(), "volumeSnapshotInfoList": list(object(&[], member))}));
    described(
        "The data of a VolumeGroupSnapshot, as its driver knows it.",
        object(&["spec"], json!({"spec": spec, "status": status})),
    )
}

fn status(mut fields: Value) -> Value {
    let time = json!({"type": "string", "format": "date-time"});
    fields["readyToUse"] = json!({"type": "boolean"});
    fields["error"] = object(&[], json!({"message": text(), "time": time}));
    fields["creationTime"] = time;
    object(&[], fields)
}
