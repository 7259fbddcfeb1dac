//! Programs what NetworkPolicies allow.
//!
//! Contract: the first packet of a connection from or to a pod that is selected finds its chain by the pod's address,
//! so it costs the same however many policies there are. Later packets and replies pass before that. Pods with the same
//! rules share a chain; a chain never changes, it is replaced. What the node itself sends is not looked at.
//! Packets that no rule allows are refused and not dropped, so that clients need not wait.

use std::collections::{BTreeMap, BTreeSet};

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet, ordset};

use nlink::netlink::nftables::{
    CmpOp, CtDirection, CtState, Expr, LookupExpr, PayloadBase, Register, Rule, Set, SetElement, SetKeyType, Verdict,
};
use stead_net::policy::{Allowance, Allowed, Direction, GroupId, Member, Peer, PolicyRules, PortRange};

use super::base::{Base, address_and_port, load, to_itself, with};
use super::family::{EitherFamily, address_element, octets};
use super::table::{Step, chain_name};

/// The chain that packets pass which are forwarded or meant for this machine.
const POLICIES: &str = "policies";

const DIRECTIONS: [Direction; 2] = [Direction::Egress, Direction::Ingress];

/// What the kernel has of them.
#[derive(Default)]
pub struct Isolation {
    rules: PolicyRules,
    chains: BTreeMap<(Direction, Allowed), Chain>,
    /// The numbers in the names of sets.
    sets: BTreeMap<GroupId, u64>,
    last: u64,
}

/// A chain for all pods with the same rules.
struct Chain {
    /// The number in its name.
    number: u64,
    pods: usize,
}

/// The part that does not depend on policies.
pub fn create(base: &Base, steps: &mut Vec<Step>) {
    for direction in DIRECTIONS {
        steps.push(Step::AddSet(Box::new(pods(base, direction))));
    }
    steps.push(Step::AddChain(Box::new(base.chain(POLICIES))));
    let rule = || base.rule(POLICIES);
    let rules = [
        rule().match_ct_state(CtState::ESTABLISHED | CtState::RELATED).then(Verdict::Return),
        with(rule(), to_itself(&base.layout)).then(Verdict::Return),
        rule().vmap(base.layout.source, map(Direction::Egress)),
        rule().vmap(base.layout.destination, map(Direction::Ingress)),
        base.rule("filter-forward").jump(chain_name(POLICIES)),
        base.rule("filter-input").jump(chain_name(POLICIES)),
    ];
    steps.extend(rules.map(|rule| Step::AddRule(Box::new(rule))));
}

impl Isolation {
    /// Determines the steps to `wanted`. References to a chain or set are removed before it and added after it. Only
    /// what differs is looked at: the cost follows the change and not the number of pods and policies.
    pub fn change(self, base: &Base, wanted: PolicyRules, steps: &mut Vec<Step>) -> Isolation {
        let Isolation { rules: known, mut chains, mut sets, mut last } = self;
        let mut number = || {
            last += 1;
            last
        };
        let pods_of =
            DIRECTIONS.map(|direction| (direction, Difference::of(known.of(direction), wanted.of(direction))));
        let mut left = BTreeSet::new();
        for (direction, pods) in &pods_of {
            for (_, allowed) in &pods.gone {
                let key = (*direction, Allowed::clone(allowed));
                chains.entry(key.clone()).and_modify(|chain| chain.pods -= 1);
                left.insert(key);
            }
            let gone: Vec<_> = pods.gone.iter().map(|(ip, _)| address_element(**ip)).collect();
            if !gone.is_empty() {
                steps.push(Step::DeleteElements(Box::new(self::pods(base, *direction)), gone));
            }
        }
        let mut new = Vec::new();
        for (direction, pods) in &pods_of {
            for (_, allowed) in &pods.fresh {
                let key = (*direction, Allowed::clone(allowed));
                let chain = chains.entry(key.clone()).or_insert_with(|| {
                    new.push(key);
                    Chain { number: number(), pods: 0 }
                });
                chain.pods += 1;
            }
        }
        let is_unused = |key: &(Direction, Allowed)| chains.get(key).is_some_and(|chain| chain.pods == 0);
        let unused: Vec<_> = left.into_iter().filter(is_unused).collect();
        let unused: Vec<_> =
            unused.into_iter().filter_map(|key| chains.remove(&key).map(|old| chain(key.0, old.number))).collect();
        steps.extend(unused.iter().map(|name| Step::FlushChain(name.clone())));
        steps.extend(unused.into_iter().map(Step::DeleteChain));

        let groups = Difference::of(&known.groups, &wanted.groups);
        let has = |list: &[(&GroupId, &OrdSet<Member>)], id: &GroupId| list.iter().any(|(other, _)| *other == id);
        for (id, _) in groups.gone.iter().filter(|(id, _)| !has(&groups.fresh, id)) {
            steps.extend(sets.remove(*id).map(|number| Step::DeleteSet(set(number))));
        }
        let nobody = OrdSet::new();
        for (id, members) in &groups.fresh {
            let is_new = !sets.contains_key(*id);
            let number = *sets.entry((*id).clone()).or_insert_with(&mut number);
            let set = || Box::new(group(base, id, number));
            if is_new {
                steps.push(Step::AddSet(set()));
            }
            let before = if is_new { &nobody } else { known.groups.get(*id).unwrap_or(&nobody) };
            let (mut gone, mut fresh) = (Vec::new(), Vec::new());
            for change in before.diff(members) {
                match change {
                    ordset::DiffItem::Add(member) => fresh.push(element(member)),
                    ordset::DiffItem::Remove(member) => gone.push(element(member)),
                }
            }
            if !gone.is_empty() {
                steps.push(Step::DeleteElements(set(), gone));
            }
            if !fresh.is_empty() {
                steps.push(Step::AddElements(set(), fresh));
            }
        }
        for key in new {
            let (direction, allowed) = &key;
            let name = chain(*direction, chains[&key].number);
            steps.push(Step::AddChain(Box::new(base.chain(&name))));
            let admit = |one: &Allowance| admit(base, base.rule(&name), *direction, one, &sets);
            let refuse = (base.layout.prohibit)(base.rule(&name));
            steps.extend(allowed.iter().map(admit).chain([refuse]).map(|rule| Step::AddRule(Box::new(rule))));
        }
        for (direction, pods) in &pods_of {
            let fresh = pods.fresh.iter().map(|(ip, allowed)| {
                let name = chain(*direction, chains[&(*direction, Allowed::clone(allowed))].number);
                address_element(**ip).verdict(Verdict::JumpTo(chain_name(&name)))
            });
            let fresh: Vec<_> = fresh.collect();
            if !fresh.is_empty() {
                steps.push(Step::AddElements(Box::new(self::pods(base, *direction)), fresh));
            }
        }
        Isolation { rules: wanted, chains, sets, last }
    }
}

/// The entries of two maps that differ. A changed one is both gone and fresh.
struct Difference<'a, K, V> {
    gone: Vec<(&'a K, &'a V)>,
    fresh: Vec<(&'a K, &'a V)>,
}

impl<'a, K: Ord, V: PartialEq> Difference<'a, K, V> {
    fn of(before: &'a OrdMap<K, V>, after: &'a OrdMap<K, V>) -> Difference<'a, K, V> {
        let mut difference = Difference { gone: Vec::new(), fresh: Vec::new() };
        for change in before.diff(after) {
            match change {
                DiffItem::Add(key, value) => difference.fresh.push((key, value)),
                DiffItem::Remove(key, value) => difference.gone.push((key, value)),
                DiffItem::Update { old, new } => {
                    difference.gone.push(old);
                    difference.fresh.push(new);
                }
            }
        }
        difference
    }
}

/// The map from the address of a selected pod to its chain.
fn map(direction: Direction) -> &'static str {
    match direction {
        Direction::Ingress => "policy-ingress",
        Direction::Egress => "policy-egress",
    }
}

fn pods(base: &Base, direction: Direction) -> Set {
    base.set(map(direction), base.layout.key.clone()).vmap()
}

fn chain(direction: Direction, number: u64) -> String {
    format!("{}-{number}", map(direction))
}

fn set(number: u64) -> String {
    format!("policy-peers-{number}")
}

fn group(base: &Base, id: &GroupId, number: u64) -> Set {
    use SetKeyType::{Concat, InetProto, InetService};
    let address = base.layout.key.clone();
    let key = if id.of_ports { Concat(vec![address, InetProto, InetService]) } else { address };
    base.set(&set(number), key)
}

fn element(member: &Member) -> SetElement {
    let ip = address_element(member.ip);
    match member.port {
        Some((protocol, port)) => {
            SetElement::concat([ip, SetElement::inet_proto(protocol.number()), SetElement::port(port)])
        }
        None => ip,
    }
}

/// Lets a packet go on, to the chain of the other pod, or refuses it for [`Peer::Never`] and [`Peer::Only`].
fn admit(base: &Base, rule: Rule, direction: Direction, allowance: &Allowance, sets: &BTreeMap<GroupId, u64>) -> Rule {
    let field = match direction {
        Direction::Ingress => base.layout.source,
        Direction::Egress => base.layout.destination,
    };
    let rule = match &allowance.peer {
        Peer::Never(id) => return (base.layout.prohibit)(rule.match_in_set(field, &set(sets[id]))),
        Peer::Only(id) => {
            return (base.layout.prohibit)(with(rule.match_not_in_set(field, &set(sets[id])), not_to_dns_or_api(base)));
        }
        Peer::Anyone => rule,
        Peer::Range(first, last) => rule.between(field, *first, *last),
        Peer::Group(id) if id.of_ports => {
            with(rule, address_and_port(&base.layout)).expr(Expr::Lookup(LookupExpr::new(set(sets[id]), Register::R0)))
        }
        Peer::Group(id) => rule.match_in_set(field, &set(sets[id])),
    };
    let rule = match allowance.port {
        None => rule,
        Some(PortRange { protocol, first, last }) => {
            let bound = |op, port: u16| Expr::Cmp { sreg: Register::R0, op, data: port.to_be_bytes().to_vec() };
            let port = load(Register::R0, PayloadBase::Transport, 2, 2);
            let bounds = if first == last {
                vec![port, bound(CmpOp::Eq, first)]
            } else {
                vec![port, bound(CmpOp::Gte, first), bound(CmpOp::Lte, last)]
            };
            with(rule.match_l4proto(protocol.number()), bounds)
        }
    };
    rule.then(Verdict::Return)
}

/// It looks at the address that the pod has asked for, because the API's own addresses also have other services.
fn not_to_dns_or_api(base: &Base) -> Vec<Expr> {
    let key = base.layout.original_destination;
    let mut all = vec![Expr::CtDirectional { dreg: Register::R0, key, direction: CtDirection::Original }];
    for address in &base.dns_and_api {
        all.push(Expr::Cmp { sreg: Register::R0, op: CmpOp::Neq, data: octets(*address) });
    }
    all
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use stead_json::json;
    use stead_net::fixture::Cluster;
    use stead_net::policy::Policies;

    use super::*;
    use crate::network::tests::machine::Machine;

    const PODS: u32 = 10_000;
    const POLICIES: u32 = 1_000;
    const NAMESPACES: u32 = 100;

    /// A pod of one of a hundred programs of its namespace.
    fn put_pod(cluster: &mut Cluster, n: u32, app: u32) {
        let body = json!({"metadata": {"labels": {"app": format!("app-{app}")}},
            "spec": {"nodeName": "node-0", "containers": []},
            "status": {"phase": "Running", "podIP": format!("10.244.{}.{}", 1 + n / 250, 1 + n % 250)}});
        cluster.put("pods", &format!("team-{}", n % NAMESPACES), &format!("pod-{n}"), body);
    }

    /// The number of elements in steps, and the chains and sets that come or go.
    fn work(steps: &[Step]) -> (usize, usize) {
        let elements = steps.iter().map(|step| match step {
            Step::AddElements(_, all) | Step::DeleteElements(_, all) => all.len(),
            _ => 0,
        });
        let objects = steps.iter().filter(|step| {
            matches!(step, Step::AddChain(_) | Step::DeleteChain(_) | Step::AddSet(_) | Step::DeleteSet(_))
        });
        (elements.sum(), objects.count())
    }

    /// Prints how long the changes take, for docs/benchmarks.md.
    #[test]
    #[ignore = "needs root"]
    fn a_changed_pod_changes_its_own_sets_alone_among_ten_thousand_pods_and_a_thousand_policies() {
        let mut cluster = Cluster::new();
        (0..NAMESPACES).for_each(|n| cluster.put("namespaces", "", &format!("team-{n}"), json!({})));
        (0..PODS).for_each(|n| put_pod(&mut cluster, n, n / NAMESPACES % 10));
        for n in 0..POLICIES {
            let app = |n: u32| json!({"podSelector": {"matchLabels": {"app": format!("app-{}", n % 10)}}});
            let mut spec = app(n / NAMESPACES);
            spec["ingress"] = json!([{"from": [app(n / NAMESPACES + 1)], "ports": [{"port": 80}]}]);
            cluster.put(
                "networkpolicies.networking.k8s.io",
                &format!("team-{}", n % NAMESPACES),
                &format!("policy-{n}"),
                json!({"spec": spec}),
            );
        }
        let base = Base::new(&Machine::new().config("aaaaaa", "10.244.0.0/16", "10.96.0.0/16"));
        let mut policies = Policies::new(stead_api::IpFamily::V4, ["node-0".to_owned()], "10.96.0.10".parse().unwrap());
        let mut isolation = Isolation::default();
        let mut change = |what: &str, cluster: &Cluster| {
            let begin = Instant::now();
            policies.follow(cluster.head());
            let mut steps = Vec::new();
            isolation = std::mem::take(&mut isolation).change(&base, policies.rules().clone(), &mut steps);
            println!("{what}: {:?}", begin.elapsed());
            work(&steps)
        };
        // An element for each pod that is selected and for each that is named as a peer; a chain and a set for each
        // policy.
        assert_eq!(change("all rules", &cluster), (2 * PODS as usize, 2 * POLICIES as usize));
        // It leaves the chain and the set of one program and joins those of another.
        put_pod(&mut cluster, 4_711, 3);
        assert_eq!(change("another label", &cluster), (4, 0));
        cluster.delete("pods", "team-11", "pod-4711");
        assert_eq!(change("a deleted pod", &cluster), (2, 0));
        put_pod(&mut cluster, 4_711, 3);
        assert_eq!(change("a new pod", &cluster), (2, 0));
    }
}
