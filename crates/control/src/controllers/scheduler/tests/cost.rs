//! Checks that the cost of scheduling one pod does not depend on the number of pods.

use super::*;
use crate::index::read_count;

const NODES: usize = 40;
const FEW: usize = 100;
const MANY: usize = 10_000;
const QUITE_A_FEW: usize = 1000;

const APART: &str = r#""affinity":{"podAntiAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":[{"labelSelector":{"matchLabels":{"color":"green"}},"topologyKey":"kubernetes.io/hostname"}]}}"#;
const NEAR: &str = r#""affinity":{"podAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":[{"labelSelector":{"matchLabels":{"app":"other"}},"topologyKey":"kubernetes.io/hostname"}]}}"#;
const SPREAD: &str = r#""topologySpreadConstraints":[{"maxSkew":1,"topologyKey":"kubernetes.io/hostname","whenUnsatisfiable":"DoNotSchedule","labelSelector":{"matchLabels":{"app":"other"}}}]"#;

/// A number of scheduled pods and one pending pod, all with the same spec.
fn world(pods: usize, constraints: &str) -> World {
    let spec = |extra: &str| format!(r#"{{"spec":{{"containers":[{{"name":"x"}}]{extra}}}}}"#);
    let spec = if constraints.is_empty() { spec("") } else { spec(&format!(",{constraints}")) };
    let nodes = (0..NODES).map(|node| format!(r#"node n{node:02} {{"status":{{"allocatable":{{"pods":"100000"}}}}}}"#));
    let placed = (0..pods).map(|pod| format!("pod other-{pod} node=n{:02} {spec}", pod % NODES));
    let text: Vec<String> = nodes.chain(placed).chain([format!("pod web-0 {spec}")]).collect();
    World::of(&text.join("\n"))
}

/// The number of entries that were read to schedule the pod.
fn reads_for_one_pod(pods: usize, constraints: &str) -> usize {
    let world = world(pods, constraints);
    let view = world.view();
    read_count::take();
    let plan = reconcile(&view, &Key::new(POD, "default", "web-0"));
    let reads = read_count::take();
    assert!(matches!(plan.actions.as_slice(), [Action::Bind { .. }]), "{}", show(&world, &plan));
    reads
}

#[test]
fn one_pod_is_placed_among_thousands_as_among_a_few() {
    for (constraints, many) in [("", MANY), (APART, QUITE_A_FEW), (NEAR, QUITE_A_FEW), (SPREAD, QUITE_A_FEW)] {
        let (few, many) = (reads_for_one_pod(FEW, constraints), reads_for_one_pod(many, constraints));
        assert!(few >= search::COMPARED_MAX, "nodes are counted: {few}");
        assert_eq!(few, many, "{constraints}");
    }
}

/// Checks that the scheduler reads no pods besides the indexes: the plan is the same if the store contains no other
/// pod.
#[test]
fn other_pods_are_known_by_what_is_kept_of_them() {
    for constraints in ["", APART, NEAR, SPREAD] {
        let (full, empty) = (world(FEW, constraints), world(0, constraints));
        let key = Key::new(POD, "default", "web-0");
        let expected = show(&full, &reconcile(&full.view(), &key));
        let view = View { snapshot: empty.store.snapshot(), ..full.view() };
        assert_eq!(show(&empty, &reconcile(&view, &key)), expected, "{constraints}");
    }
}

#[test]
fn a_pod_that_is_tied_to_a_host_needs_no_search() {
    let nodes = (0..NODES).map(|node| format!("node n{node} label=kubernetes.io/hostname:h{node}\n"));
    let pod = r#"pod web-0 {"spec":{"containers":[{"name":"x"}],"nodeSelector":{"kubernetes.io/hostname":"h7"}}}"#;
    let world = World::of(&(nodes.collect::<String>() + pod));
    let view = world.view();
    read_count::take();
    let plan = reconcile(&view, &Key::new(POD, "default", "web-0"));
    assert_eq!(read_count::take(), 1);
    assert!(matches!(plan.actions.as_slice(), [Action::Bind { node, .. }] if node == "n7"));
}

#[test]
fn a_long_run_of_unfit_nodes_is_not_searched_through() {
    let node = |number| format!(r#"node n{number:04} {{"spec":{{"unschedulable":{}}}}}"#, number < 500);
    let pod = |number| format!(r#"pod web-{number} {{"spec":{{"containers":[{{"name":"x"}}]}}}}"#);
    let world = World::of(&(0..1000).map(node).chain((0..20).map(pod)).collect::<Vec<_>>().join("\n"));
    let view = world.view();
    for number in 0..20 {
        read_count::take();
        let plan = reconcile(&view, &Key::new(POD, "default", &format!("web-{number}")));
        assert!(read_count::take() < 3 * search::COMPARED_MAX);
        assert!(matches!(plan.actions.as_slice(), [Action::Bind { node, .. }] if node.as_str() >= "n0500"));
    }
    let nodes = [0, 500]
        .into_iter()
        .flat_map(|passed| view.index.scheduling.nodes.scattered("uid", passed, 1).take(500))
        .map(|info| &info.name);
    assert_eq!(nodes.collect::<BTreeSet<_>>().len(), 1000, "a search to the end reaches every node");
}

/// Local volumes of 1Gi, 2Gi, and so on on each node, and a pod with claims that wait for it.
fn with_local_volumes(per_node: usize, claims: &[&str]) -> World {
    let class = r#"sc local {"provisioner":"kubernetes.io/no-provisioner","volumeBindingMode":"WaitForFirstConsumer"}"#;
    let mut lines = vec![class.to_owned()];
    for node in (0..NODES).map(|node| format!("n{node:02}")) {
        lines.push(format!("node {node}"));
        let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
        for size in 1..=per_node {
            let spec = json!({"spec": {"storageClassName": "local", "capacity": {"storage": format!("{size}Gi")},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
            lines.push(format!("pv {node}-{size} {spec}"));
        }
    }
    let claim = json!({"spec": {"storageClassName": "local", "resources": {"requests": {"storage": "2Gi"}}}});
    lines.extend(claims.iter().map(|name| format!("pvc {name} {claim}")));
    let volumes: Vec<_> =
        claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect();
    lines.push(format!("pod web-0 {}", json!({"spec": {"volumes": volumes}})));
    World::of(&lines.join("\n"))
}

#[test]
fn the_smallest_local_volumes_are_found_among_thousands_as_among_a_few() {
    let reads = [3, 100].map(|per_node| {
        let world = with_local_volumes(per_node, &["data", "log"]);
        read_count::take();
        let plan = reconcile(&world.view(), &Key::new(POD, "default", "web-0"));
        let reads = read_count::take();
        let sizes = plan.actions.iter().filter_map(|action| match action {
            Action::Update { value, .. } => value["spec"]["capacity"]["storage"].as_str(),
            _ => None,
        });
        assert_eq!(sizes.collect::<Vec<_>>(), ["2Gi", "3Gi"]);
        reads
    });
    assert_eq!(reads[0], reads[1]);
}

#[test]
fn one_volume_does_not_count_for_two_claims() {
    let world = with_local_volumes(2, &["data", "log"]);
    let plan = show(&world, &reconcile(&world.view(), &Key::new(POD, "default", "web-0")));
    assert!(plan.contains("40 node(s) didn't find available persistent volumes to bind"), "{plan}");
}
