//! Tests of the volume controllers.

use expect_test::{Expect, expect};

use super::*;
use crate::fixture::{World, show};

fn check(text: &str, key: &str, expected: Expect) {
    let world = World::of(text);
    let (kind, name) = key.split_once('/').expect("a key");
    let key = if kind == "pvc" { Key::new(CLAIM, "default", name) } else { Key::new(VOLUME, "", name) };
    let plan = (CONTROLLER.reconcile)(&world.view(), &key);
    expected.assert_eq(&show(&world, &plan));
}

const OF_CLASS: &str = r#"{"spec":{"storageClassName":"standard"}}"#;
const WAITING: &str = r#"sc standard {"volumeBindingMode":"WaitForFirstConsumer"}"#;
const PVC: &str = "pvc data finalizer=kubernetes.io/pvc-protection";

#[test]
fn the_smallest_matching_volume_is_bound_v07_v08() {
    check(
        &format!(
            r#"pv big {{"spec":{{"capacity":{{"storage":"5Gi"}}}}}}
               pv small {{"spec":{{"capacity":{{"storage":"500Mi"}}}}}}
               pv other {OF_CLASS}
               pv fit {{"spec":{{"capacity":{{"storage":"2Gi"}}}}}}
               {PVC} {{"spec":{{"storageClassName":""}}}}"#
        ),
        "pvc/data",
        expect![[r#"
            update PersistentVolume fit {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes"}},"spec":{"claimRef":{"kind":"PersistentVolumeClaim","namespace":"default","name":"data","uid":"pvc-data","apiVersion":"v1","resourceVersion":"5"}}}
            update PersistentVolumeClaim data {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes","pv.kubernetes.io/bind-completed":"yes"}},"spec":{"volumeName":"fit"}}
        "#]],
    );
}

#[test]
fn a_claim_without_class_gets_the_newest_default_v03() {
    check(
        &format!(
            "sc old annotation=storageclass.kubernetes.io/is-default-class:true created=9\n sc new annotation=storageclass.kubernetes.io/is-default-class:true created=1\n {PVC}"
        ),
        "pvc/data",
        expect![[r#"
            update PersistentVolumeClaim data {"spec":{"storageClassName":"new"}}
        "#]],
    );
    check(
        &format!("sc a\n {PVC}"),
        "pvc/data",
        expect![[r#"
        event persistentvolumeclaims/default/data Normal FailedBinding: no persistent volumes available for this claim and no storage class is set
    "#]],
    );
}

#[test]
fn a_waiting_claim_is_provisioned_on_the_node_of_its_pod_v06_v09() {
    check(
        &format!("{WAITING}\n pv fit {OF_CLASS}\n {PVC} {OF_CLASS}"),
        "pvc/data",
        expect![[r#"
        event persistentvolumeclaims/default/data Normal WaitForFirstConsumer: waiting for first consumer to be created before binding
    "#]],
    );
    let node = "node n1 annotation=stead.local/volumes-directory:/vols";
    let text = format!("{WAITING}\n {node}\n {PVC} annotation=volume.kubernetes.io/selected-node:n1 {OF_CLASS}");
    check(
        &text,
        "pvc/data",
        expect![[r#"
        create PersistentVolume pvc-pvc-data
    "#]],
    );
    let world = World::of(&text);
    let plan = (CONTROLLER.reconcile)(&world.view(), &Key::new(CLAIM, "default", "data"));
    let Some(crate::plan::Action::Create { value, on_success, .. }) = plan.actions.into_iter().next() else {
        panic!("no volume")
    };
    expect![[r#"{"apiVersion":"v1","kind":"PersistentVolume","metadata":{"name":"pvc-pvc-data","annotations":{"pv.kubernetes.io/provisioned-by":"stead.local/directory","stead.local/directory-made":"false"},"finalizers":["kubernetes.io/pv-protection","stead.local/directory"]},"spec":{"capacity":{"storage":"1Gi"},"accessModes":["ReadWriteOnce"],"persistentVolumeReclaimPolicy":"Delete","storageClassName":"standard","volumeMode":"Filesystem","claimRef":{"kind":"PersistentVolumeClaim","namespace":"default","name":"data","uid":"pvc-data","apiVersion":"v1","resourceVersion":"3"},"hostPath":{"path":"/vols/pvc-pvc-data","type":"DirectoryOrCreate"},"nodeAffinity":{"required":{"nodeSelectorTerms":[{"matchExpressions":[{"key":"kubernetes.io/hostname","operator":"In","values":["n1"]}]}]}}}}"#]].assert_eq(&value.to_string());
    expect!["Successfully provisioned volume pvc-pvc-data using stead.local/directory"]
        .assert_eq(&on_success.expect("a note").message);
    check(
        &format!("{WAITING}\n {PVC} annotation=volume.kubernetes.io/selected-node:gone {OF_CLASS}"),
        "pvc/data",
        expect![[r#"
            update PersistentVolumeClaim data {"metadata":{"annotations":{"volume.kubernetes.io/selected-node":null}}}
        "#]],
    );
}

#[test]
fn a_clone_is_copied_on_the_node_of_its_source_before_it_is_bound_v19() {
    let source = r#"pvc old finalizer=kubernetes.io/pvc-protection annotation=pv.kubernetes.io/bind-completed:yes {"spec":{"storageClassName":"standard","volumeName":"pvc-pvc-old"}}"#;
    let volume = r#"pv pvc-pvc-old annotation=pv.kubernetes.io/provisioned-by:stead.local/directory {"spec":{"claimRef":{"namespace":"default","name":"old","uid":"pvc-old"},"nodeAffinity":{"required":{"nodeSelectorTerms":[{"matchExpressions":[{"key":"kubernetes.io/hostname","operator":"In","values":["n1"]}]}]}}}}"#;
    let nodes = "node n1 annotation=stead.local/volumes-directory:/vols\n node n2 annotation=stead.local/volumes-directory:/vols";
    let copy =
        r#"{"spec":{"storageClassName":"standard","dataSourceRef":{"kind":"PersistentVolumeClaim","name":"old"}}}"#;
    let cluster = |selected: &str, more: &str| {
        format!(
            "{WAITING}\n {nodes}\n {source}\n {volume}\n {PVC} annotation=volume.kubernetes.io/selected-node:{selected} {copy}\n {more}"
        )
    };
    let provisioned = cluster("n1", "");
    let world = World::of(&provisioned);
    let plan = (CONTROLLER.reconcile)(&world.view(), &Key::new(CLAIM, "default", "data"));
    let Some(crate::plan::Action::Create { value, on_success, .. }) = plan.actions.into_iter().next() else {
        panic!("no volume")
    };
    assert_eq!(value["metadata"]["annotations"][directory::COPY_OF], "pvc-pvc-old");
    expect![[r#"Volume pvc-pvc-data is being copied from persistentvolumeclaim "old""#]]
        .assert_eq(&on_success.expect("a note").message);
    check(
        &cluster("n2", ""),
        "pvc/data",
        expect![[r#"
        update PersistentVolumeClaim data {"metadata":{"annotations":{"volume.kubernetes.io/selected-node":null}}}
    "#]],
    );
    let made = |made: &str| {
        format!(
            r#"pv pvc-pvc-data annotation=stead.local/copy-of:pvc-pvc-old annotation=stead.local/directory-made:{made} {{"spec":{{"storageClassName":"standard","claimRef":{{"namespace":"default","name":"data","uid":"pvc-data"}}}}}}"#
        )
    };
    check(&cluster("n1", &made("false")), "pvc/data", expect![[r#""#]]);
    check(
        &cluster("n1", &made("true")),
        "pvc/data",
        expect![[r#"
        update PersistentVolumeClaim data {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes","pv.kubernetes.io/bind-completed":"yes"}},"spec":{"volumeName":"pvc-pvc-data"}}
        event persistentvolumeclaims/default/data Normal ProvisioningSucceeded: Successfully provisioned volume pvc-pvc-data using stead.local/directory
    "#]],
    );
    check(
        &provisioned.replace("pvc old", "pvc other"),
        "pvc/data",
        expect![[r#"
        event persistentvolumeclaims/default/data Warning ProvisioningFailed: failed to provision volume with StorageClass "standard": the data source, persistentvolumeclaim "old", does not exist
        retry
    "#]],
    );
}

const BOUND: &str =
    r#"{"spec":{"claimRef":{"namespace":"default","name":"data","uid":"pvc-data"}},"status":{"phase":"Bound"}}"#;
const BOUND_CLAIM: &str = r#"annotation=pv.kubernetes.io/bind-completed:yes {"spec":{"volumeName":"disk"}}"#;

#[test]
fn claim_and_volume_become_bound_and_a_lost_volume_is_recorded() {
    let pv = format!("pv disk finalizer=kubernetes.io/pv-protection {BOUND}");
    check(
        &format!("{pv}\n {PVC} {BOUND_CLAIM}"),
        "pvc/data",
        expect![[r#"
        status PersistentVolumeClaim data {"phase":"Bound","accessModes":["ReadWriteOnce"],"capacity":{"storage":"1Gi"}}
    "#]],
    );
    let available = pv.replace("Bound", "Available");
    check(
        &format!("{available}\n {PVC} {BOUND_CLAIM}"),
        "pv/disk",
        expect![[r#"
        status PersistentVolume disk {"phase":"Bound"}
    "#]],
    );
    check(
        &format!("{PVC} {BOUND_CLAIM}"),
        "pvc/data",
        expect![[r#"
        status PersistentVolumeClaim data {"phase":"Lost"}
        event persistentvolumeclaims/default/data Warning ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!
    "#]],
    );
}

#[test]
fn a_claim_that_is_being_deleted_is_lost_with_its_volume() {
    let claim = r#"pvc data deleting finalizer=example.com/own annotation=pv.kubernetes.io/bind-completed:yes {"spec":{"volumeName":"disk"},"status":{"phase":"Bound"}}"#;
    check(
        claim,
        "pvc/data",
        expect![[r#"
        status PersistentVolumeClaim data {"phase":"Lost"}
        event persistentvolumeclaims/default/data Warning ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!
    "#]],
    );
}

#[test]
fn a_bound_claim_is_left_alone_until_it_differs_from_its_volume() {
    let bound = r#"sc standard {"allowVolumeExpansion":true}
        pv disk annotation=pv.kubernetes.io/provisioned-by:stead.local/directory {"spec":{"claimRef":{"namespace":"default","name":"data","uid":"pvc-data"}}}
        pvc data finalizer=kubernetes.io/pvc-protection annotation=pv.kubernetes.io/bind-completed:yes {"spec":{"volumeName":"disk","storageClassName":"standard"},"status":{"phase":"Bound","accessModes":["ReadWriteOnce"],"capacity":{"storage":"1Gi"}}}"#;
    check(bound, "pvc/data", expect![""]);
    for (from, to, planned) in [
        ("Bound", "Lost", "Bound"),
        ("pvc-data", "", "pvc-data"),
        ("ReadWriteOnce", "ReadOnlyMany", "ReadWriteOnce"),
        ("1Gi", "1Mi", "1Gi"),
        (r#""name":"data""#, r#""name":"other""#, "ClaimMisbound"),
        (r#""volumeName""#, r#""resources":{"requests":{"storage":"2Gi"}},"volumeName""#, "VolumeResizeSuccessful"),
    ] {
        let world = World::of(&bound.replace(from, to));
        let plan = show(&world, &(CONTROLLER.reconcile)(&world.view(), &Key::new(CLAIM, "default", "data")));
        assert!(plan.contains(planned), "{to}: {plan}");
    }
}

#[test]
fn a_released_volume_is_kept_or_deleted_v11() {
    let pv = format!("pv disk finalizer=kubernetes.io/pv-protection {BOUND}");
    check(
        &pv,
        "pv/disk",
        expect![[r#"
        status PersistentVolume disk {"phase":"Released"}
    "#]],
    );
    let released = pv.replace("\"Bound\"", "\"Released\"");
    check(&released, "pv/disk", expect![""]);
    let provisioned = released
        .replace("pv disk", "pv disk annotation=pv.kubernetes.io/provisioned-by:stead.local/directory")
        .replace("\"spec\":{", "\"spec\":{\"persistentVolumeReclaimPolicy\":\"Delete\",");
    check(
        &provisioned,
        "pv/disk",
        expect![[r#"
        delete persistentvolumes/disk
    "#]],
    );
}

#[test]
fn protection_ends_with_the_last_user_v13() {
    let pod = r#"pod web-0 node=n {"spec":{"volumes":[{"name":"data","persistentVolumeClaim":{"claimName":"data"}}]}}"#;
    check(&format!("{PVC} deleting\n {pod}"), "pvc/data", expect![""]);
    check(
        &format!("{PVC} deleting"),
        "pvc/data",
        expect![[r#"
            update PersistentVolumeClaim data {"metadata":{"finalizers":null}}
        "#]],
    );
    check(
        "pvc data",
        "pvc/data",
        expect![[r#"
        update PersistentVolumeClaim data {"metadata":{"finalizers":["kubernetes.io/pvc-protection"]}}
    "#]],
    );
    let pv = format!("pv disk deleting finalizer=kubernetes.io/pv-protection finalizer=stead.local/directory {BOUND}");
    check(&format!("{pv}\n {PVC} {BOUND_CLAIM}"), "pv/disk", expect![""]);
    check(
        &pv,
        "pv/disk",
        expect![[r#"
        update PersistentVolume disk {"metadata":{"finalizers":["stead.local/directory"]}}
    "#]],
    );
}

/// Found by the simulator: a pod that owns its claim (`whenScaled: Delete`) and is deleted in the foreground is removed
/// only after the claim.
#[test]
fn a_terminated_pod_does_not_protect_its_claim_v13() {
    let pod = |words: &str, grace: u8| {
        format!(
            r#"pod web-0 node=n {words} finalizer=foregroundDeletion {{"metadata":{{"deletionGracePeriodSeconds":{grace}}},"spec":{{"volumes":[{{"name":"data","persistentVolumeClaim":{{"claimName":"data"}}}}]}}}}"#
        )
    };
    check(&format!("{PVC} deleting\n {}", pod("deleting", 30)), "pvc/data", expect![""]);
    check(
        &format!("{PVC} deleting\n {}", pod("deleting", 0)),
        "pvc/data",
        expect![[r#"
            update PersistentVolumeClaim data {"metadata":{"finalizers":null}}
        "#]],
    );
}

#[test]
fn a_directory_volume_can_be_expanded_if_its_class_allows_v16() {
    let pv = format!("pv disk finalizer=kubernetes.io/pv-protection annotation=pv.kubernetes.io/provisioned-by:stead.local/directory {BOUND}")
        .replace("\"spec\":{", "\"spec\":{\"storageClassName\":\"standard\",");
    let claim = r#"annotation=pv.kubernetes.io/bind-completed:yes {"spec":{"volumeName":"disk","storageClassName":"standard","resources":{"requests":{"storage":"2Gi"}}}}"#;
    check(
        &format!("sc standard {{\"allowVolumeExpansion\":true}}\n {pv}\n {PVC} {claim}"),
        "pvc/data",
        expect![[r#"
            update PersistentVolume disk {"spec":{"capacity":{"storage":"2Gi"}}}
            event persistentvolumeclaims/default/data Normal VolumeResizeSuccessful: Resize volume disk succeeded
        "#]],
    );
}

#[test]
fn the_annotation_of_early_releases_names_the_class_v03() {
    check(
        &format!(
            r#"sc standard annotation=storageclass.kubernetes.io/is-default-class:true
               pv plain
               pv quick annotation=volume.beta.kubernetes.io/storage-class:fast
               {PVC} annotation=volume.beta.kubernetes.io/storage-class:fast"#
        ),
        "pvc/data",
        expect![[r#"
            update PersistentVolume quick {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes"}},"spec":{"claimRef":{"kind":"PersistentVolumeClaim","namespace":"default","name":"data","uid":"pvc-data","apiVersion":"v1","resourceVersion":"4"}}}
            update PersistentVolumeClaim data {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes","pv.kubernetes.io/bind-completed":"yes"}},"spec":{"volumeName":"quick"}}
        "#]],
    );
}

#[test]
fn an_nfs_class_is_served_unless_its_parameters_are_wrong() {
    let plan_of = |parameters: &str| {
        let world = World::of(&format!(
            "node n1\nsc standard {{\"provisioner\":\"nfs.csi.k8s.io\",\"parameters\":{{{parameters}}}}}\n{PVC} {OF_CLASS}"
        ));
        show(&world, &(CONTROLLER.reconcile)(&world.view(), &Key::new(CLAIM, "default", "data")))
    };
    let all = [
        r#""Server":"nas","share":"exports//k8s/","subDir":"${pvc.metadata.namespace}/${pvc.metadata.name}""#,
        r#""share":"/exports""#,
        r#""server":"nas","subDir":"a/../..""#,
        r#""server":"nas","subDir":"./""#,
        r#""server":"nas","onDelete":"shred""#,
        r#""server":"nas","mountPermissions":"rwx""#,
        r#""server":"nas","path":"/exports""#,
    ];
    expect![[r#"
        create PersistentVolume pvc-pvc-data
        event persistentvolumeclaims/default/data Warning ProvisioningFailed: failed to provision volume with StorageClass "standard": server is a required parameter
        event persistentvolumeclaims/default/data Warning ProvisioningFailed: failed to provision volume with StorageClass "standard": invalid subDir "a/../..": it has to be a directory within the share
        event persistentvolumeclaims/default/data Warning ProvisioningFailed: failed to provision volume with StorageClass "standard": invalid subDir "./": it has to be a directory within the share
        event persistentvolumeclaims/default/data Warning ProvisioningFailed: failed to provision volume with StorageClass "standard": onDelete must be delete, retain or archive, not "shred"
        event persistentvolumeclaims/default/data Warning ProvisioningFailed: failed to provision volume with StorageClass "standard": invalid mountPermissions rwx in storage class
        event persistentvolumeclaims/default/data Warning ProvisioningFailed: failed to provision volume with StorageClass "standard": invalid parameter "path" in storage class
    "#]].assert_eq(&all.map(plan_of).concat());
}

#[test]
fn an_nfs_directory_stays_while_another_volume_uses_it() {
    use stead_kinds::persistentvolume::nfs::{NfsDirectory, OnDelete};
    for (other, stays) in [("shop", true), ("shop/db", true), ("shopping", false)] {
        let mut world = World::of("");
        for (name, subdirectory) in [("v", "shop"), ("other", other)] {
            let mut volume = stead_json::json!({"metadata": {"name": name}});
            let [server, share, subdirectory] = ["nas", "/exports", subdirectory].map(String::from);
            NfsDirectory { server, share, subdirectory, mode: 0o777, on_delete: OnDelete::Delete }
                .write_into(&mut volume);
            world.put(VOLUME, volume);
        }
        let plan = show(&world, &(CONTROLLER.reconcile)(&world.view(), &Key::new(VOLUME, "", "v")));
        assert_eq!(plan.contains("retain"), stays, "{plan}");
    }
}

#[test]
fn the_deletion_of_an_nfs_directory_moves_only_from_a_node_that_is_gone() {
    let moves = |nodes: &str, state: &str| {
        let world = World::of(&format!(
            "node up\n{nodes}\npv v annotation=pv.kubernetes.io/provisioned-by:stead.local/nfs annotation=stead.local/nfs-managed-by:down \
             finalizer=stead.local/directory {state}"
        ));
        show(&world, &(CONTROLLER.reconcile)(&world.view(), &Key::new(VOLUME, "", "v"))).contains(r#"managed-by":"up""#)
    };
    let down = r#"node down {"status":{"conditions":[{"type":"Ready","status":"Unknown"}]}}"#;
    let made = "annotation=stead.local/directory-made:true";
    assert!(moves(down, ""), "the directory is still to be created");
    assert!(!moves("node down", ""));
    assert!(moves(down, &format!(r#"{made} {{"status":{{"phase":"Released"}}}}"#)));
    assert!(!moves(down, &format!("{made} deleting")));
    assert!(moves("node other {\"metadata\":{\"labels\":{\"type\":\"fake\"}}}", &format!("{made} deleting")));
}

#[test]
fn the_members_of_a_csi_group_follow_the_report_of_the_driver_v23() {
    let world = World::of(
        r#"pv disk {"spec":{"csi":{"driver":"d","volumeHandle":"h"},"claimRef":{"namespace":"default","name":"data"}}}"#,
    );
    let object = |kind, namespace, value: stead_json::Value| {
        Object::of_value(Key::new(kind, namespace, "g"), &value, &stead_api::object::Fields::NONE).unwrap()
    };
    let group = object(crate::facts::names::GROUP_SNAPSHOT, "default", stead_json::json!({"metadata": {"uid": "u"}}));
    let plan_for = |handle: &str| {
        let status = stead_json::json!({"volumeSnapshotInfoList": [{"volumeHandle": handle, "snapshotHandle": "s"}]});
        let content = stead_json::json!({"metadata": {}, "spec": {"driver": "d"}, "status": status});
        let mut plan = Plan::none();
        let outcome = csi_group_snapshot::create_members(
            &world.view(),
            &group,
            &object(crate::facts::names::GROUP_CONTENT, "", content),
            &mut plan,
        );
        format!("{outcome:?}\n{}", show(&world, &plan))
    };
    expect![[r#"
        Ok(false)
        create VolumeSnapshot snapshot-beba745afae8503925089cc2f3cc9b87e849e81c07531e83c5c341a63bcaaed9
        Err("no PersistentVolume has the handle other")
    "#]]
    .assert_eq(&(plan_for("h") + &plan_for("other")));
}
