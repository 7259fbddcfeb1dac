//! Tests of the volumes that the machine has to mount.

use expect_test::expect;
use stead_json::{Value, json};
use stead_kinds::persistentvolumeclaim::first_mount::{AWAITED, FIRST_MOUNT, report};

use super::lifecycle::{container, ready};
use crate::action::{Action, Volume};

/// The resolved volume, or the message of the FailedMount Event.
fn resolved(volume: &Value, persistent: &Value) -> String {
    let mut world = ready();
    world.shows = super::world::Shows::All;
    let mut persistent = persistent.clone();
    persistent["claimRef"] = json!({"namespace": "ns", "name": "c", "uid": "c1"});
    world.put("persistentvolumes", json!({"metadata": {"name": "pv"}, "spec": persistent}));
    for name in ["c", "p-v"] {
        world.put(
            "persistentvolumeclaims",
            json!({"metadata": {"name": name, "namespace": "ns", "uid": "c1"}, "spec": {"volumeName": "pv"},
                "status": {"phase": "Bound"}}),
        );
    }
    world.held = vec!["volumes".into()];
    let mut main = container("main");
    main["resources"] = json!({"limits": {"memory": "64Mi"}});
    let mut volume = volume.clone();
    volume["name"] = json!("v");
    let security = json!({"fsGroup": 7, "fsGroupChangePolicy": "OnRootMismatch"});
    world.pod("p", "u1", json!({"containers": [main], "securityContext": security, "volumes": [volume]}));
    world.run(1);
    if let Some(Action::EnsureVolumes { volumes, .. }) = world.on_hold.first() {
        let Volume { source, fs_group, .. } = &volumes[0];
        return format!("{source:?}{}", if fs_group.is_some() { " of the group" } else { "" });
    }
    world.log.lines().find_map(|line| line.split_once("FailedMount ")).expect("an event").1.to_owned()
}

#[test]
fn fs_group_applies_to_the_same_volumes_as_upstream() {
    let claim = json!({"persistentVolumeClaim": {"claimName": "c"}});
    let local = json!({"local": {"path": "/mnt/a"}});
    let nfs = json!({"nfs": {"server": "s", "path": "/a"}, "mountOptions": ["nfsvers=4.1"]});
    let elsewhere = json!({"local": {"path": "/mnt/a"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [
        {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n2"]}]}]}}});
    let lines = [
        resolved(&json!({"emptyDir": {}}), &local),
        resolved(&json!({"emptyDir": {"medium": "Memory"}}), &local),
        resolved(&json!({"emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}), &local),
        resolved(&json!({"emptyDir": {"medium": "HugePages"}}), &local),
        resolved(&claim, &local),
        resolved(&json!({"persistentVolumeClaim": {"claimName": "c", "readOnly": true}}), &local),
        resolved(&claim, &json!({"hostPath": {"path": "/mnt/a"}})),
        resolved(&claim, &nfs),
        resolved(&json!({"nfs": {"server": "s", "path": "/a", "readOnly": true}}), &local),
        resolved(&claim, &json!({"nfs": {"server": "s", "path": "/a"}, "volumeMode": "Block"})),
        resolved(&claim, &elsewhere),
        resolved(&json!({"ephemeral": {"volumeClaimTemplate": {"spec": {}}}}), &local),
    ];
    expect![[r#"
        EmptyDir of the group
        Memory { size_bytes: Some(67108864) } of the group
        Memory { size_bytes: Some(1048576) } of the group
        MountVolume.SetUp failed for volume "v" : medium HugePages: hugePages storage requested, but there is no resource request for huge pages
        Local(LocalVolume { path: "/mnt/a", fs_type: None, read_only: false, options: [] }) of the group
        Local(LocalVolume { path: "/mnt/a", fs_type: None, read_only: true, options: [] })
        HostPath { path: "/mnt/a", kind: Any }
        Nfs(NfsExport { server: "s", path: "/a", read_only: false, options: ["nfsvers=4.1"] })
        Nfs(NfsExport { server: "s", path: "/a", read_only: true, options: [] })
        Unable to attach or mount volumes: unmounted volumes=[v]: NFS does not support volumeMode Block
        MountVolume.NodeAffinity check failed for volume "pv" : no matching NodeSelectorTerms
        MountVolume.SetUp failed for volume "v" : PVC ns/p-v was not created for pod ns/p (pod is not owner)
    "#]].assert_eq(&(lines.join("\n") + "\n"));
}

#[test]
fn own_volumes_are_walked_at_each_start_only_if_the_pod_says_always() {
    use crate::action::VolumeSource;
    let is_always = |policy: Option<&str>, source: &VolumeSource| {
        let security = k8s_openapi::api::core::v1::PodSecurityContext {
            fs_group: Some(5),
            fs_group_change_policy: policy.map(str::to_owned),
            ..Default::default()
        };
        !crate::volume::fs_group(&security, source).unwrap().only_on_root_mismatch
    };
    let policies = [None, Some("Always"), Some("OnRootMismatch")];
    let own = VolumeSource::Directory { path: "/a".into(), limit: None };
    assert_eq!(policies.map(|policy| is_always(policy, &own)), [false, true, false]);
    assert_eq!(policies.map(|policy| is_always(policy, &VolumeSource::Local(Default::default()))), [true, true, false]);
}

#[test]
fn containers_wait_until_the_claim_knows_whether_its_volume_has_files() {
    let mut world = ready();
    world.shows = super::world::Shows::All;
    let spec = json!({"hostPath": {"path": "/mnt/a"}, "claimRef": {"namespace": "ns", "name": "c", "uid": "c1"}});
    world.put("persistentvolumes", json!({"metadata": {"name": "pv"}, "spec": spec}));
    let mut claim = json!({"metadata": {"name": "c", "namespace": "ns", "uid": "c1", "annotations": {FIRST_MOUNT: AWAITED}},
        "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
    world.put("persistentvolumeclaims", claim.clone());
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    world.is_api_down = true;
    world.pod("p", "u1", json!({"containers": [container("main")], "volumes": [volume]}));
    world.run(10);
    assert!(world.log.matches(" volumes ").count() > 1, "the report is repeated: {}", world.log);
    world.is_api_down = false;
    world.run(10);
    assert!(world.machine.containers.is_empty(), "{}", world.log);

    let snapshot = world.store.snapshot().clone();
    let stored = snapshot.find("persistentvolumeclaims", "ns", "c").unwrap();
    let allows = |node, patch: &Value| crate::is_report_of_files(&snapshot, stored, node, patch);
    let mut more = report("7", false);
    more["metadata"]["finalizers"] = Value::Null;
    assert!(allows("n1", &report("7", true)) && allows("n1", &report("7", false)));
    assert!(!allows("n2", &report("7", true)) && !allows("n1", &report("", true)) && !allows("n1", &more));

    claim["metadata"]["annotations"] = json!({});
    world.put("persistentvolumeclaims", claim);
    world.run(10);
    assert_eq!(world.machine.containers.len(), 1, "{}", world.log);
}

#[test]
fn a_claim_is_watched_for_the_loss_of_the_files_that_it_has_had_since_its_last_restore() {
    use stead_planner::seen_files::{GONE, SEEN_FILES, Watch};

    let mut world = ready();
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    world.pod("p", "u1", json!({"containers": [container("main")], "volumes": [volume]}));
    let [first, second] = ["2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z"];
    let restore = format!("{first} at {second}");
    let [wish, answer, restored] =
        ["may-start-empty", "accepted-at", "restored-data"].map(|name| format!("stead.local/{name}"));
    let for_loss = Watch::ForLoss { directory: None };
    for (annotations, watch, allowed) in [
        (json!({}), Watch::ForFirstFiles, first),
        (json!({SEEN_FILES: first}), for_loss, GONE),
        (json!({SEEN_FILES: first, &*restored: restore}), Watch::ForFirstFiles, second),
        (json!({SEEN_FILES: second, &*restored: restore}), for_loss, GONE),
        (json!({SEEN_FILES: first, &*wish: "true", &*answer: second}), Watch::ForFirstFiles, second),
        (json!({SEEN_FILES: second, &*wish: "true", &*answer: second}), for_loss, GONE),
        (json!({SEEN_FILES: first, &*wish: "true"}), Watch::Off, ""),
        (json!({SEEN_FILES: GONE}), Watch::Off, ""),
    ] {
        let meta = json!({"name": "c", "namespace": "ns", "creationTimestamp": first, "annotations": annotations});
        world.put("persistentvolumeclaims", json!({"metadata": meta}));
        let snapshot = world.store.snapshot();
        let claim = snapshot.find("persistentvolumeclaims", "ns", "c").unwrap();
        assert_eq!(Watch::of(claim), watch, "{annotations}");
        for value in [first, second, GONE] {
            let patch = json!({"metadata": {"resourceVersion": "7", "annotations": {SEEN_FILES: value}}});
            assert_eq!(crate::is_report_of_files(snapshot, claim, "n1", &patch), value == allowed, "{annotations}");
            assert!(!crate::is_report_of_files(snapshot, claim, "n2", &patch));
        }
    }
}
