//! Many disruption budgets, role bindings, classes, admission policies or CustomResourceDefinitions, of which a request
//! concerns few.

use stead_api::User;

use super::*;

const BUDGETS: &str = "/apis/policy/v1/namespaces/big/poddisruptionbudgets";

fn create_budget(name: &str, spec: Value) -> (Verb, String, Value) {
    (Verb::Create, BUDGETS.into(), json!({"metadata": {"name": name}, "spec": spec}))
}

fn create_workload(plural: &str, n: usize) -> (Verb, String, Value) {
    let labels = json!({"id": n.to_string()});
    let mut value = workload(json!({"selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"nodeName": "n1"}}}));
    value["metadata"]["name"] = json!(format!("web{n}"));
    (Verb::Create, format!("{APPS}/{plural}"), value)
}

#[test]
fn a_budget_over_many_workloads_reads_none_of_the_unchanged_ones() {
    is_constant(|count| {
        let mut world = World::with([]);
        world.reads((0..count / 3).map(|n| create_workload(["statefulsets", "deployments"][n % 2], n)).collect());
        world.reads(vec![create_budget("all", json!({"selector": {}, "maxUnavailable": 1}))]);
        let changes = [
            ("statefulsets/web0", json!({"replicas": 3}), 2),
            ("deployments/web1", json!({"replicas": 2}), 3),
            ("deployments/web1", json!({"template": {"metadata": {"labels": {"version": "2"}}}}), 3),
        ];
        changes.map(|(path, spec, more)| {
            world.wait(2);
            let reads = world.reads(vec![(PATCH, format!("{APPS}/{path}"), json!({"spec": spec}))]);
            world.wait(2);
            assert_eq!(world.big(DISRUPTION_BUDGET, "all")["status"]["expectedPods"], count / 3 + more);
            reads
        })
    });
}

#[test]
fn a_budget_counts_a_replica_set_that_is_its_own_controller() {
    let mut world = World::with([]);
    world.reads(vec![create_workload("replicasets", 0)]);
    let owner = facts::controller_reference(
        "apps/v1",
        "ReplicaSet",
        world.snapshot().find(REPLICA_SET, "big", "web0").unwrap(),
    );
    world.reads(vec![
        (PATCH, format!("{APPS}/replicasets/web0"), json!({"metadata": {"ownerReferences": [owner]}})),
        create_budget("all", json!({"selector": {}, "maxUnavailable": 1})),
    ]);
    assert_eq!(world.big(DISRUPTION_BUDGET, "all")["status"]["expectedPods"], 1);
}

#[test]
fn an_eviction_reads_only_the_budgets_that_can_select_its_pod() {
    is_constant(|count| {
        let mut world =
            World::with(pods(1, &json!({"metadata": {"labels": {"b": "c", "id": "7", "tier": "db"}}}).to_string()));
        let spec = |n: usize| json!({"selector": {"matchLabels": {"app": "web", "id": n.to_string(), "tier": "db"}}, "minAvailable": 1});
        world.reads((0..count).map(|n| create_budget(&format!("of-{n}"), spec(n))).collect());
        let evict = |world: &mut World| {
            let request = admin_request(
                Verb::Create,
                &format!("{CORE}/pods/web-0/eviction"),
                json!({"metadata": {"name": "web-0"}}),
            );
            format!("{:?}", world.plane.step(world.now, vec![(1, request)]).synced().replies[0].1.status())
        };
        let before = world.snapshot().looked_at();
        assert!(evict(&mut world).contains("of-7 needs 1 healthy pods"));
        let all = world.snapshot().looked_at() - before;
        let any_id = json!({"matchExpressions": [{"key": "id", "operator": "Exists"}]});
        world.reads(vec![create_budget("any", json!({"selector": any_id, "minAvailable": 0}))]);
        assert!(evict(&mut world).contains("more than one PodDisruptionBudget"));
        [Reads { all, at_once: all }]
    });
}

#[test]
fn authorization_reads_only_the_bindings_of_its_user() {
    for path in ["clusterrolebindings", "namespaces/big/rolebindings"] {
        is_constant(|count| {
            let mut world = World::with([]);
            let path = format!("/apis/rbac.authorization.k8s.io/v1/{path}");
            let binding = |n: usize| {
                let name = format!("n{n}");
                json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}, "subjects": [
                    {"kind": "User", "name": format!("cn={n},o=x")}, {"kind": "Group", "name": name},
                    {"kind": "ServiceAccount", "name": name, "namespace": "big"}]})
            };
            world.reads((0..count).map(|n| (Verb::Create, path.clone(), binding(n))).collect());
            world.reads(vec![(PATCH, format!("{path}/n8"), json!({"subjects": [{"kind": "User", "name": "new"}]}))]);
            let is_allowed = |(name, group): (&str, &str)| {
                let mut request = admin_request(Verb::Create, &format!("{CORE}/secrets"), Value::Null);
                request.user = User { name: name.into(), groups: vec![group.into()], ..User::default() }.into();
                stead_apiserver::authorize_request(world.snapshot(), &request).is_ok()
            };
            let before = world.snapshot().looked_at();
            assert_eq!(
                [("cn=9,o=x", ""), ("x", "n9"), ("system:serviceaccount:big:n9", ""), ("new", "")].map(is_allowed),
                [true; 4]
            );
            assert_eq!([("n9", ""), ("x", "n8"), ("system:serviceaccount:other:n9", "")].map(is_allowed), [false; 3]);
            let all = world.snapshot().looked_at() - before;
            [Reads { all, at_once: all }]
        });
    }
}

#[test]
fn a_definition_is_compared_only_with_those_that_have_its_names() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let create = |plural: usize, kind: usize| {
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
        let names = json!({"plural": format!("k{plural}s"), "kind": format!("K{kind}")});
        let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]});
        (
            Verb::Create,
            DEFINITIONS.into(),
            json!({"metadata": {"name": format!("k{plural}s.example.com")}, "spec": spec}),
        )
    };
    is_constant(|count| {
        let mut world = World::with([]);
        world.reads((0..count / 5).map(|n| create(n, n)).collect());
        let served = |world: &World| {
            ["k1s", "k999s"].map(|plural| world.plane.view().registry.find("example.com", "v1", plural).is_some())
        };
        let refused = world.reads(vec![create(999, 1)]);
        assert_eq!(served(&world), [true, false]);
        let freed = world.reads(vec![(Verb::Delete, format!("{DEFINITIONS}/k1s.example.com"), json!({}))]);
        assert_eq!(served(&world), [false, true]);
        [refused, freed]
    });
}

#[test]
fn a_budget_reads_the_sizes_of_custom_controllers_in_parts() {
    is_sliced(|count| {
        let mut world = World::with(pods(count, ""));
        let version = json!({"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            "subresources": {"scale": {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"}}});
        let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"plural": "shards", "kind": "Shard"},
            "versions": [version]});
        let definition = json!({"metadata": {"name": "shards.example.com"}, "spec": spec});
        world.reads(vec![(Verb::Create, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions".into(), definition)]);
        let create = |n: usize| {
            let shard = json!({"apiVersion": "example.com/v1", "kind": "Shard", "metadata": {"name": format!("web-{n}")},
                "spec": {"size": 2}});
            (Verb::Create, "/apis/example.com/v1/namespaces/big/shards".into(), shard)
        };
        world.reads((0..count).map(create).collect());
        let adopt = |shard: &Arc<stead_api::Object>| {
            let owner = facts::controller_reference("example.com/v1", "Shard", shard);
            (PATCH, format!("{CORE}/pods/{}", shard.key.name), json!({"metadata": {"ownerReferences": [owner]}}))
        };
        let adoptions = world.snapshot().list("shards.example.com", "big").map(adopt).collect();
        world.reads(adoptions);
        let counts = |world: &World| {
            let status = world.big(DISRUPTION_BUDGET, "all")["status"].take();
            ["expectedPods", "currentHealthy"].map(|field| status[field].as_i64().unwrap() as usize)
        };
        let created = world.reads(vec![create_budget("all", json!({"selector": {}, "maxUnavailable": 1}))]);
        assert_eq!(counts(&world), [2 * count, count]);
        // The second pod goes while the sizes are read because of the first.
        let delete = |n: usize| (Verb::Delete, format!("{CORE}/pods/web-{n}"), json!({"gracePeriodSeconds": 0}));
        let changed = world.reads(vec![delete(0), delete(99)]);
        assert_eq!(counts(&world), [2 * count - 4, count - 2]);
        [created, changed]
    });
}

#[test]
fn a_write_finds_the_default_class_without_reading_the_others() {
    is_constant(|count| {
        let mut world = World::with([]);
        let classes = [
            ("scheduling.k8s.io/v1/priorityclasses", json!({"value": 1}), json!({"globalDefault": true})),
            (
                "storage.k8s.io/v1/storageclasses",
                json!({"provisioner": "example.com/disks"}),
                json!({"metadata": {"annotations": {"storageclass.beta.kubernetes.io/is-default-class": "true"}}}),
            ),
            (
                "networking.k8s.io/v1/ingressclasses",
                json!({"spec": {"controller": "example.com/proxy"}}),
                json!({"metadata": {"annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}}),
            ),
        ];
        world.wait(1);
        for (path, class, mark) in classes {
            let create = |n: usize| {
                let mut class = class.clone();
                class["metadata"] = json!({"name": format!("c{n}")});
                (Verb::Create, format!("/apis/{path}"), class)
            };
            world.reads((0..count / 5).map(create).chain([(PATCH, format!("/apis/{path}/c7"), mark)]).collect());
        }
        let named = |spec: Value| json!({"metadata": {"name": "new"}, "spec": spec});
        let claim = named(json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}));
        let ingress = named(json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}));
        let ingresses = "/apis/networking.k8s.io/v1/namespaces/big/ingresses".to_owned();
        [
            (format!("{CORE}/pods"), new_pod("new", Value::Null), POD, "priorityClassName"),
            (format!("{CORE}/persistentvolumeclaims"), claim, CLAIM, "storageClassName"),
            (ingresses, ingress, "ingresses.networking.k8s.io", "ingressClassName"),
        ]
        .map(|(path, body, kind, field)| {
            let reads = world.reads(vec![(Verb::Create, path, body)]);
            assert_eq!(world.big(kind, "new")["spec"][field], "c7");
            reads
        })
    });
}

#[test]
fn a_write_reads_each_admission_policy_and_binding_once() {
    const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1";
    let rules = json!({"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}]});
    let [small, large] = [10, 40].map(|count| {
        let mut world = World::with([]);
        for n in 0..count {
            let name = format!("p{n}");
            let patch = format!("[JSONPatch{{op: 'add', path: '/data/{name}', value: 'set'}}]");
            let specs = [
                (
                    "validatingadmissionpolicies",
                    json!({"matchConstraints": rules, "validations": [{"expression": "true"}]}),
                ),
                ("validatingadmissionpolicybindings", json!({"policyName": name, "validationActions": ["Deny"]})),
                (
                    "mutatingadmissionpolicies",
                    json!({"matchConstraints": rules, "reinvocationPolicy": "Never",
                    "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}]}),
                ),
                ("mutatingadmissionpolicybindings", json!({"policyName": name})),
            ];
            let create = |(plural, spec): (&str, Value)| {
                (Verb::Create, format!("{POLICIES}/{plural}"), json!({"metadata": {"name": name}, "spec": spec}))
            };
            world.reads(specs.map(create).into());
        }
        let map = json!({"metadata": {"name": "new"}, "data": {"own": "text"}});
        let reads = world.reads(vec![(Verb::Create, format!("{CORE}/configmaps"), map)]);
        assert_eq!(world.big("configmaps", "new")["data"].as_object().unwrap().len(), count + 1);
        reads.all
    });
    assert!(large <= 4 * small, "{small}, {large}");
}
