//! The pod network of one machine: a network namespace and an address for each pod, routes, and the nftables rules of
//! Services and NetworkPolicies.
//!
//! Every pod has a network namespace, pinned at `<run_dir>/netns/<uid>`, and a veth pair whose other end is on the
//! host. There is no bridge: a pod has a /32 address and sends everything to a link-local gateway, and the host has one
//! route per pod. So all traffic is routed and passes the same rules, whether it goes to the pod itself, to another pod
//! or out of the machine. One interface per cluster, a bridge without ports, has the nodes' addresses and the route of
//! the Service range. The DNS server has a network namespace like a pod.
//!
//! Guarantees: all calls are idempotent. There is no state file: a restarted server reads what exists from the kernel
//! and adopts it. Only interfaces, routes and the nftables table with this cluster's id are ever changed.
//! Assumes: root, and one [`Network`] per cluster id at a time.
//! Everything uses netlink; no other program is run.
//!
//! Routing needs neither hairpin mode nor bridge netfilter. The cluster's interface is a bridge because not every
//! kernel has dummy interfaces.

mod config;
mod firewall;
pub mod floating;
mod ipam;
mod leftovers;
mod links;
pub mod probe;
pub mod resolver;
mod rules;
mod trial;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, OnceLock};
use std::thread::JoinHandle;

use nlink::netlink::namespace::Netns;
use stead_api::{Cidr, IpFamily};
use stead_net::policy::PolicyRules;
use stead_net::proxy::Ruleset;
use tokio::runtime::Handle;

pub use self::trial::try_out;
pub use config::{Ipv6Ranges, NetworkConfig, NetworkError, NodeRange, PodNet, Use};

use config::ID_LEN;
use firewall::Firewall;
pub use firewall::FirewallState;
pub use links::peers::{Peer, VXLAN_PORT, Way};
pub use links::upkeep::Detour;
pub use links::wireguard::{PORT as WIREGUARD_PORT, PublicKey};
use links::{Links, current_thread_runtime};
use probe::ProbePod;
use rules::Rules;

type Job = Box<dyn FnOnce(&mut State) + Send>;
type Prepare = Box<dyn Fn(&str, Ipv4Addr) -> Result<(), NetworkError> + Send + Sync>;

/// The network of one cluster on this machine. May be called from any thread: a separate thread executes the calls in
/// order.
pub struct Network {
    /// `None` once dropped. Closing the channel ends the thread. It needs no limit: a caller waits for its answer, so
    /// there is never more than one job of each thread.
    jobs: Option<Mutex<Sender<Job>>>,
    thread: Option<JoinHandle<()>>,
    prepare: OnceLock<Prepare>,
}

/// The state of the network thread.
struct State {
    runtime: tokio::runtime::Runtime,
    links: Links,
    rules: BTreeMap<IpFamily, Rules>,
    firewall: Option<Firewall>,
    config: NetworkConfig,
    is_removed: bool,
}

impl Network {
    /// Creates the cluster's interface, routes and nftables table, or adopts the existing ones.
    pub fn open(config: NetworkConfig) -> Result<Network, NetworkError> {
        check_config(&config)?;
        let (jobs, inbox) = channel::<Job>();
        let (opened, result) = channel();
        let thread = std::thread::Builder::new()
            .name("stead-network".into())
            .spawn(move || {
                let mut state = match State::open(config) {
                    Ok(state) => state,
                    Err(error) => return drop(opened.send(Err(error))),
                };
                if opened.send(Ok(())).is_err() {
                    return;
                }
                while let Ok(job) = inbox.recv() {
                    job(&mut state);
                }
            })
            .map_err(|e| NetworkError::new("start", "network thread", e))?;
        result.recv().unwrap_or_else(|_| Err(thread_gone("open network")))?;
        Ok(Network { jobs: Some(Mutex::new(jobs)), thread: Some(thread), prepare: OnceLock::new() })
    }

    /// Gives the pod a network namespace and an address from the node's range: `wanted` if that is free, else the next
    /// free one. If the pod has them already, returns them.
    pub fn ensure_pod(&self, node: &str, uid: &str, wanted: Option<Ipv4Addr>) -> Result<PodNet, NetworkError> {
        let (node, owned) = (node.to_owned(), uid.to_owned());
        let pod = self.call("ensure network of pod", move |state| {
            let State { runtime, links, .. } = state;
            runtime.block_on(links.ensure_pod(&node, &owned, wanted))
        })?;
        self.prepare.get().map_or(Ok(()), |prepare| prepare(uid, pod.ip))?;
        Ok(pod)
    }

    /// Keeps these addresses for the pods that ask for them.
    pub fn reserve(&self, is_reserved: impl Fn(Ipv4Addr) -> bool + Send + Sync + 'static) -> Result<(), NetworkError> {
        self.call("reserve addresses", move |state| {
            state.links.is_reserved = Box::new(is_reserved);
            Ok(())
        })
    }

    /// Calls this with the uid and the address of each pod before anything of it runs; without success it does not
    /// start.
    pub fn before_start(&self, prepare: impl Fn(&str, Ipv4Addr) -> Result<(), NetworkError> + Send + Sync + 'static) {
        // Only one thread keeps the rules.
        let _ = self.prepare.set(Box::new(prepare));
    }

    /// Removes the pod's interface and network namespace and releases its address. It is no error if there are none.
    pub fn remove_pod(&self, uid: &str) -> Result<(), NetworkError> {
        let op = "remove network of pod";
        let owned = uid.to_owned();
        let removal = self.call(op, move |state| state.links.remove_pod(&owned))?;
        links::finish_removal(removal)?;
        let owned = uid.to_owned();
        self.call(op, move |state| {
            state.links.release(&owned);
            Ok(())
        })
    }

    /// All pods with an interface or a network namespace, by uid. The address is `None` if the interface is missing or
    /// incomplete.
    pub fn observe(&self) -> Result<Vec<(String, Option<Ipv4Addr>)>, NetworkError> {
        self.call("observe network", |state| {
            let State { runtime, links, .. } = state;
            runtime.block_on(links.observe())
        })
    }

    /// Lets the cluster's traffic pass the machine's own firewall, and keeps it so (see `firewall`). Whether other
    /// machines reach the API server is left to that firewall. `changed` is called after another program has changed
    /// the machine's rules, which may have removed those of Services; [`Network::apply`] restores them.
    pub fn open_firewall(&self, api_port: u16, changed: impl Fn() + Send + 'static) -> Result<(), NetworkError> {
        self.call("open the machine's firewall", move |state| {
            state.firewall = None;
            state.firewall = Some(Firewall::start(&state.config, api_port, changed)?);
            Ok(())
        })
    }

    pub fn firewall_state(&self) -> Result<FirewallState, NetworkError> {
        self.call("read the firewall", |state| Ok(state.firewall.as_ref().map(Firewall::state).unwrap_or_default()))
    }

    /// Creates a network namespace with the address of the DNS Service, for the sockets of the DNS server; it exists as
    /// long as they do. Replaces the namespace of an earlier server.
    pub fn dns_namespace(&self) -> Result<Netns, NetworkError> {
        self.call("make the DNS server's network", |state| {
            let State { runtime, links, .. } = state;
            runtime.block_on(links.dns_namespace())
        })
    }

    /// Sets what NetworkPolicies allow. It takes effect with the next [`Network::apply`], in the same transaction:
    /// after a restart pods are never open in between.
    pub fn isolate(&self, family: IpFamily, policies: &PolicyRules) -> Result<(), NetworkError> {
        let policies = policies.clone();
        self.call("set the rules of policies", move |state| {
            rules_of(&mut state.rules, family)?.policies = policies;
            Ok(())
        })
    }

    /// Makes the kernel forward Service traffic according to the ruleset, in one transaction. Sends only the
    /// differences to the last ruleset, if the kernel still has that one.
    pub fn apply(&self, family: IpFamily, rules: &Ruleset) -> Result<(), NetworkError> {
        let wanted = rules.clone();
        self.call("apply service rules", move |state| {
            let State { runtime, rules, firewall, config, .. } = state;
            if let Some(firewall) = firewall {
                firewall.publish(config, family, &wanted);
            }
            runtime.block_on(rules_of(rules, family)?.apply(wanted))
        })
    }

    /// Sets the routes to other machines. Returns for each of them how it is reached, or why it is not. With `encrypt`,
    /// a machine is reached through the interface of [`Network::ensure_wireguard`] or not at all.
    pub fn route_peers(&self, peers: Vec<Peer>, encrypt: bool) -> Result<Vec<Result<Way, String>>, NetworkError> {
        self.call("route to other machines", move |state| {
            state.runtime.block_on(state.links.route_peers(&peers, encrypt))
        })
    }

    /// Returns `known` if it still has its link, or else a new one, which answers probes on `runtime`.
    pub fn ensure_probe_pod(&self, known: Option<ProbePod>, runtime: &Handle) -> Result<ProbePod, NetworkError> {
        let responder = runtime.clone();
        self.call_unless_removed("set up the probes", move |State { runtime, links, config, .. }| match known {
            Some(pod) if runtime.block_on(links.has_probe_link())? => Ok(pod),
            _ => {
                ProbePod::start(runtime.block_on(links.probe_namespace(config))?, config.probe_addresses(), &responder)
                    .map_err(|e| NetworkError::new("listen for", "probes", e))
            }
        })
    }

    /// Puts back the routes and settings that other programs have removed, and names them.
    pub fn repair(&self) -> Result<Vec<String>, NetworkError> {
        self.call_unless_removed("repair", |state| state.runtime.block_on(state.links.repair(&state.config)))
    }

    /// The same for the rules of Services. It reads all of them, so it is for when a Service has failed.
    pub fn repair_rules(&self) -> Result<(), NetworkError> {
        self.call_unless_removed("repair", |state| {
            state.rules.values_mut().try_for_each(|rules| state.runtime.block_on(rules.repair()))
        })
    }

    /// The interface of another program, such as a VPN, to which the machine routes the cluster's addresses.
    pub fn detour(&self) -> Result<Option<Detour>, NetworkError> {
        self.call("look up routes", |State { runtime, links, config, .. }| {
            let own = [config.probe_addresses().main, config.dns_ip];
            Ok(own.into_iter().find_map(|ip| runtime.block_on(links.detour(ip))))
        })
    }

    /// Creates the WireGuard interface, unless it exists.
    pub fn ensure_wireguard(&self) -> Result<PublicKey, NetworkError> {
        self.call("set up WireGuard", |state| state.runtime.block_on(state.links.ensure_wireguard()))
    }

    /// Removes that interface with its key and its routes. It is no error if there is none.
    pub fn remove_wireguard(&self) -> Result<(), NetworkError> {
        self.call("remove WireGuard", |state| state.runtime.block_on(state.links.remove_wireguard()))
    }

    /// Removes everything of this cluster: pods, interface, routes and nftables table. For `stead delete`.
    pub fn remove_all(&self) -> Result<(), NetworkError> {
        self.call("remove network", |state| {
            state.firewall = None;
            state.is_removed = true;
            let State { runtime, links, rules, config, .. } = state;
            runtime.block_on(async {
                links.remove_all().await?;
                for table in rules.values_mut() {
                    table.remove_all().await?;
                }
                firewall::close(&config.cluster_id).await
            })?;
            drop(std::fs::remove_file(firewall::notes(&config.run_dir)));
            Ok(())
        })
    }

    fn call_unless_removed<T: Send + 'static>(
        &self,
        op: &'static str,
        work: impl FnOnce(&mut State) -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        self.call(op, move |state| match state.is_removed {
            true => Err(NetworkError::new(op, "network", "it was removed")),
            false => work(state),
        })
    }

    fn call<T: Send + 'static>(
        &self,
        op: &'static str,
        work: impl FnOnce(&mut State) -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        let (answer, result) = channel();
        let job: Job = Box::new(move |state| drop(answer.send(work(state))));
        let jobs = self.jobs.as_ref().ok_or_else(|| thread_gone(op))?;
        jobs.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).send(job).map_err(|_| thread_gone(op))?;
        result.recv().unwrap_or_else(|_| Err(thread_gone(op)))
    }
}

impl Drop for Network {
    /// Ends the thread. Interfaces, namespaces and rules stay for the containers that keep running.
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// All IPv4 ranges in the machine's routes and addresses, except the default route, so that a new cluster can choose
/// others.
pub fn ranges_in_use() -> Result<Vec<Cidr>, NetworkError> {
    let mut ranges: Vec<Cidr> = uses()?.into_iter().map(|known| known.range).collect();
    ranges.dedup();
    Ok(ranges)
}

/// The same ranges, with the interfaces that they belong to.
pub fn uses() -> Result<Vec<Use>, NetworkError> {
    on_separate_thread(|runtime| runtime.block_on(links::uses()))
}

/// The IPv6 ranges that the machine routes, each with its interface.
pub fn ipv6_routes() -> Result<Vec<(stead_api::Ipv6Net, String)>, NetworkError> {
    on_separate_thread(|runtime| runtime.block_on(links::ipv6::routes()))
}

/// The names of the firewalls that may refuse the traffic of pods, and that Stead cannot change.
pub fn unchangeable_firewalls() -> Result<Vec<String>, NetworkError> {
    on_separate_thread(|runtime| runtime.block_on(firewall::unchangeable()))
}

/// Whether a server of this cluster is running: the link of its DNS server exists exactly as long.
pub fn is_served(cluster_id: &str) -> bool {
    let link = format!("s{}dns", cluster_id.get(..ID_LEN).unwrap_or(cluster_id));
    uses().is_ok_and(|uses| uses.iter().any(|known| known.link.as_ref() == Some(&link)))
}

/// Removes what is left on the machine of a cluster whose data directory was deleted, including its containers. Only
/// the cluster's id and the path of its data directory are still known.
pub fn forget(cluster_id: &str, data_dir: &Path) -> Result<(), NetworkError> {
    on_separate_thread(|runtime| runtime.block_on(leftovers::remove(cluster_id, data_dir)))
}

/// Runs `work` on a separate thread, because the caller may be inside an async runtime.
fn on_separate_thread<T: Send>(
    work: impl FnOnce(tokio::runtime::Runtime) -> Result<T, NetworkError> + Send,
) -> Result<T, NetworkError> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| work(current_thread_runtime()?));
        thread.join().unwrap_or_else(|_| Err(thread_gone("look at the machine's network")))
    })
}

impl State {
    fn open(config: NetworkConfig) -> Result<State, NetworkError> {
        let runtime = current_thread_runtime()?;
        let (links, rules) = runtime.block_on(async {
            let links = Links::open(&config).await?;
            let rules = Rules::open_all(&config).await?;
            Ok::<_, NetworkError>((links, rules))
        })?;
        Ok(State { runtime, links, rules, firewall: None, config, is_removed: false })
    }
}

fn rules_of(all: &mut BTreeMap<IpFamily, Rules>, family: IpFamily) -> Result<&mut Rules, NetworkError> {
    all.get_mut(&family)
        .ok_or_else(|| NetworkError::new("set rules for", family.name(), "the cluster has no such range"))
}

fn thread_gone(op: &'static str) -> NetworkError {
    NetworkError::new(op, "network", "the network thread ended")
}

fn check_config(config: &NetworkConfig) -> Result<(), NetworkError> {
    let refuse = |why: String| Err(NetworkError::new("open", "network", why));
    let id = &config.cluster_id;
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if id.len() < ID_LEN || id.len() > 63 || !id.chars().all(is_plain) {
        return refuse(format!("cluster id {id:?} is not 6 to 63 lower-case letters and digits"));
    }
    if config.pod_range.overlaps(config.service_range) {
        return refuse(format!("pod range {} and service range {} overlap", config.pod_range, config.service_range));
    }
    for (index, node) in config.nodes.iter().enumerate() {
        if !config.pod_range.contains(node.range.first()) || node.range.prefix_len() < config.pod_range.prefix_len() {
            return refuse(format!(
                "range {} of node {} is not in the pod range {}",
                node.range, node.name, config.pod_range
            ));
        }
        let earlier = &config.nodes[..index];
        if let Some(other) = earlier.iter().find(|o| o.range.overlaps(node.range)) {
            return refuse(format!("ranges of nodes {} and {} overlap", other.name, node.name));
        }
    }
    if config.nodes.is_empty() {
        return refuse("there is no node".into());
    }
    Ok(())
}

/// Tells this machine from a copy of its disk: hypervisors give a clone another UUID and other MAC addresses.
pub fn hardware_id() -> Result<String, NetworkError> {
    let read = async || nlink::Connection::<nlink::Route>::new()?.get_links().await;
    let links =
        on_separate_thread(|runtime| runtime.block_on(read()).map_err(|e| NetworkError::new("read", "interfaces", e)))?;
    // Bridges and tunnels get random addresses. In a container the uplink is a veth, and older than those of pods.
    let cards = links.iter().filter(|link| matches!(link.kind(), None | Some("veth" | "macvlan")));
    let cards = cards.filter_map(|link| {
        Some((
            link.kind().map(|_| link.ifindex()),
            link.address().filter(|mac| mac.len() == 6 && *mac != [0; 6] && *mac != links::HOST_MAC)?,
        ))
    });
    let uuid = std::fs::read("/sys/class/dmi/id/product_uuid").unwrap_or_default();
    Ok(format!("{:016x}", stead_api::fnv1a(&[&uuid, cards.min().unwrap_or_default().1].concat())))
}

#[cfg(test)]
mod tests;
