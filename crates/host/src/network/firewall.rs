//! Adds rules for the cluster's traffic to the machine's own firewall, where that would drop it.
//!
//! A packet that our nftables table accepts still passes the chains of other programs. Docker, ufw, firewalld or a
//! plain `nftables.conf` drop unknown traffic there, which cuts pods off from each other, from DNS and from the API
//! server. So rules for this cluster's traffic are inserted where such a chain drops everything else, and nowhere else.
//!
//! Contract: rules that others have made for specific traffic take precedence over ours. If another program reloads its
//! rules, the kernel notifies us and ours are inserted again. They are removed when they are no longer needed. A
//! firewall that drops nothing is not changed. Chains of the legacy iptables (`iptables-legacy`) are invisible to
//! nftables; [`Firewall`] reports if there are any.

mod accept;
mod attributes;
mod chains;
mod monitor;

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use nlink::netlink::nftables::{ChainInfo, ChainType, Family};
use nlink::netlink::{Connection, Nftables};

use super::config::{NetworkConfig, NetworkError};
use super::links::current_thread_runtime;
use accept::{ClusterRules, Hook, Syntax, message};
use chains::{Chains, End, ForeignRule, chains, end};
use monitor::{Event, Monitor};

/// The prefix of the tables of all clusters.
const OUR_TABLES: &str = "stead-";
const POLICY_DROP: u32 = 0;
/// Waits for the remaining changes of a reload before the rules are checked.
const RELOAD_TIME: Duration = Duration::from_millis(100);
/// The delay before another attempt if the rules could not be changed, for instance because of a concurrent change.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Keeps the cluster's rules in the firewall. Dropping it ends that, but the rules stay for the containers that keep
/// running.
pub struct Firewall {
    /// Closed on drop, which wakes the thread.
    stop: Option<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

/// The file that describes, one sentence a line, what the cluster changed in the firewall. It does not exist if that
/// was nothing.
pub fn notes(run_dir: &Path) -> PathBuf {
    run_dir.join("firewall")
}

impl Firewall {
    /// Inserts the rules for a cluster with this API server port, in the network namespace of the calling thread.
    /// `changed` is called on a separate thread after another program has changed the machine's rules.
    pub fn start(
        config: &NetworkConfig,
        api_port: u16,
        changed: impl Fn() + Send + 'static,
    ) -> Result<Firewall, NetworkError> {
        let failed = |e: std::io::Error| NetworkError::new("watch", "the machine's firewall", e);
        let monitor = Monitor::new().map_err(failed)?;
        let (hold, stop) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).map_err(|e| failed(e.into()))?;
        let own = ClusterRules {
            name: name(&config.cluster_id),
            link_prefix: config.link_prefix(),
            api_port,
            has_ipv6: config.ipv6.is_some(),
            ranges: [config.pod_range.into(), config.service_range.into()]
                .into_iter()
                .chain(config.ipv6.map(|ranges| ranges.pods.into()))
                .collect(),
        };
        let notes = notes(&config.run_dir);
        // On this thread, so that the rules exist when the call returns.
        let first = check(&own, &notes);
        let thread = std::thread::Builder::new().name("stead-firewall".into());
        let thread =
            thread.spawn(move || watch_rules(&own, &notes, &monitor, &hold, first, &changed)).map_err(failed)?;
        Ok(Firewall { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Firewall {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// Removes all rules of a cluster from the chains of others.
pub async fn close(cluster_id: &str) -> Result<(), NetworkError> {
    let failed = |e| NetworkError::new("take rules out of", "the machine's firewall", e);
    let nft = Connection::<Nftables>::new().map_err(failed)?;
    let own = ClusterRules {
        name: name(cluster_id),
        link_prefix: String::new(),
        api_port: 0,
        has_ipv6: true,
        ranges: Vec::new(),
    };
    update(&nft, &own, false).await.map(drop).map_err(failed)
}

fn name(cluster_id: &str) -> String {
    format!("{OUR_TABLES}{cluster_id}")
}

fn watch_rules(
    own: &ClusterRules,
    notes: &Path,
    monitor: &Monitor,
    stop: &OwnedFd,
    mut is_open: bool,
    changed: &dyn Fn(),
) {
    let mut retry = RETRY;
    loop {
        let event = monitor.wait(stop, (!is_open).then_some(retry));
        retry = if event == Event::Nothing { (retry * 2).min(RETRY_MAX) } else { RETRY };
        if event == Event::Stop || is_stopped_within(stop, RELOAD_TIME) {
            return;
        }
        is_open = check(own, notes);
        if event == Event::Changed {
            changed();
        }
    }
}

fn is_stopped_within(stop: &OwnedFd, time: Duration) -> bool {
    let mut stop = [rustix::event::PollFd::new(stop, rustix::event::PollFlags::IN)];
    let time = rustix::event::Timespec::try_from(time).ok();
    rustix::event::poll(&mut stop, time.as_ref()).is_ok_and(|ready| ready > 0)
}

/// Inserts missing rules and writes the notes. Returns false if it has to be tried again.
fn check(own: &ClusterRules, notes: &Path) -> bool {
    let work = || -> Result<Vec<String>, Box<dyn std::error::Error>> {
        let runtime = current_thread_runtime()?;
        Ok(runtime.block_on(async { update(&Connection::<Nftables>::new()?, own, true).await })?)
    };
    let found = work();
    let is_open = found.is_ok();
    let mut lines = found.unwrap_or_else(|error| vec![format!("could not be opened for this cluster: {error}")]);
    lines.extend(legacy(own));
    let _ = match lines.is_empty() {
        true => fs::remove_file(notes),
        false => fs::write(notes, lines.join("\n") + "\n"),
    };
    is_open
}

/// A hint for machines with rules in legacy iptables. nftables does not show these rules; only the existence of tables
/// is visible.
fn legacy(own: &ClusterRules) -> Option<String> {
    let tables = fs::read_to_string("/proc/thread-self/net/ip_tables_names").ok()?;
    let links = &own.link_prefix;
    tables.lines().any(|table| table == "filter").then(|| {
        format!(
            "iptables-legacy has rules, which Stead does not change: if they refuse what pods send, run \
             `iptables-legacy -I FORWARD -i {links}+ -j ACCEPT; iptables-legacy -I FORWARD -o {links}+ -j ACCEPT; \
             iptables-legacy -I INPUT -i {links}+ -j ACCEPT`"
        )
    })
}

/// Inserts the cluster's rules into the chains that need them and removes them from all others; if `opens` is false,
/// from all. Returns the notes.
async fn update(nft: &Connection<Nftables>, own: &ClusterRules, opens: bool) -> nlink::Result<Vec<String>> {
    let mut found: BTreeMap<(String, String), Vec<(ChainInfo, Hook)>> = BTreeMap::new();
    for chain in nft.list_chains().await? {
        let is_ip = matches!(chain.family, Family::Ip | Family::Inet) || own.has_ipv6 && chain.family == Family::Ip6;
        let hook = chain.hook.and_then(Hook::of_number).filter(|_| chain.chain_type == Some(ChainType::Filter));
        if let Some(hook) = hook.filter(|_| is_ip && !chain.table.starts_with(OUR_TABLES)) {
            found.entry((chain.family.to_string(), chain.table.clone())).or_default().push((chain, hook));
        }
    }
    let (mut open, mut notes) = (Vec::new(), Vec::new());
    for ((_, table), bases) in found {
        let (mut change, known) = (Change { batch: nft.transaction(), is_any: false }, open.len());
        let Some((first, _)) = bases.first() else { continue };
        let rules = chains(nft.list_rules(&first.table, first.family).await?);
        for (chain, hook) in bases {
            let at = end_for(own, &rules, &chain).filter(|_| opens);
            if at.is_some() {
                open.push(format!("{} {} {}", chain.family, chain.table, chain.name));
            }
            change = change.of(own, &rules, &chain, hook, at);
        }
        match if change.is_any { change.batch.commit(nft).await } else { Ok(()) } {
            Err(error) if error.is_permission_denied() => {
                open.truncate(known);
                notes.push(owned(own, &table));
            }
            outcome => outcome?,
        }
    }
    if !open.is_empty() {
        notes.insert(0, format!("refuses what it does not know; opened for this cluster in {}", open.join(", ")));
    }
    Ok(notes)
}

/// The kernel lets only its owner change a table that has one, as that of firewalld has since 2.2.
fn owned(own: &ClusterRules, table: &str) -> String {
    let links = &own.link_prefix;
    let remedy = match table {
        "firewalld" => format!(
            "run `firewall-cmd --permanent --zone=trusted {} && firewall-cmd --reload`",
            own.ranges.iter().map(|range| format!("--add-source={range}")).collect::<Vec<_>>().join(" ")
        ),
        _ => format!("let that program accept the traffic of the interfaces {links}*"),
    };
    format!(
        "another program owns the table {table}, which refuses what it does not know; unless you have done so, {remedy}"
    )
}

fn end_for(own: &ClusterRules, rules: &Chains, chain: &ChainInfo) -> Option<End> {
    end(rules, &chain.name, chain.policy == Some(POLICY_DROP), |rule| is_ours(own, rule))
}

fn is_ours(own: &ClusterRules, rule: &ForeignRule) -> bool {
    let comment = rule.comment.as_deref().and_then(|comment| comment.strip_prefix(&own.name));
    comment.is_some_and(|rest| rest.starts_with(' '))
}

/// The changes to send in one transaction.
struct Change {
    batch: nlink::netlink::nftables::Transaction,
    is_any: bool,
}

impl Change {
    /// Adds the changes that one chain needs, if any.
    fn of(mut self, own: &ClusterRules, rules: &Chains, chain: &ChainInfo, hook: Hook, at: Option<End>) -> Change {
        let all = rules.get(&chain.name).map(Vec::as_slice).unwrap_or_default();
        let ours: Vec<&ForeignRule> = all.iter().filter(|rule| is_ours(own, rule)).collect();
        let wanted = if at.is_some() { own.rules(hook) } else { Vec::new() };
        let comments = ours.iter().filter_map(|rule| rule.comment.as_deref());
        let is_in_place = match at {
            Some(End::Before(handle)) => {
                let place = all.iter().position(|rule| rule.handle == handle);
                all.iter().rposition(|rule| is_ours(own, rule)) < place
            }
            _ => true,
        };
        if is_in_place && comments.eq(wanted.iter().map(|rule| rule.comment.as_str())) {
            return self;
        }
        self.is_any = true;
        let (table, name, family) = (&chain.table, &chain.name, chain.family);
        for rule in ours {
            self.batch = self.batch.del_rule(table, name, family, rule.handle);
        }
        let before = if let Some(End::Before(handle)) = at { Some(handle) } else { None };
        for rule in &wanted {
            self.batch = self.batch.raw(message(rule, family, table, name, syntax(chain), before));
        }
        self
    }
}

/// The tables and chains that iptables shows have these names.
fn syntax(chain: &ChainInfo) -> Syntax {
    let is_table = ["filter", "mangle", "raw", "security"].contains(&chain.table.as_str());
    let is_chain = ["INPUT", "FORWARD", "OUTPUT"].contains(&chain.name.as_str());
    if chain.family != Family::Inet && is_table && is_chain { Syntax::Iptables } else { Syntax::Nft }
}

#[cfg(test)]
mod tests;
