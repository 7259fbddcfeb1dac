//! Adds rules for the cluster's traffic to the machine's own firewall, where that would drop it.
//!
//! A packet that our nftables table accepts still passes the chains of other programs. Docker, ufw, firewalld or a
//! plain `nftables.conf` drop unknown traffic there, which cuts pods off from each other, from DNS and from the API
//! server. So rules for this cluster's traffic are inserted where such a chain drops everything else, and nowhere else.
//!
//! Contract: rules that others have made for specific traffic take precedence over ours, also for published
//! ports (see `denials`). Other hosts get nothing but those ports: no ClusterIP and no address of a pod.
//! If another program reloads its
//! rules, the kernel notifies us and ours are inserted again. They are removed when they are no longer needed. A
//! firewall that drops nothing is not changed. Chains of the legacy iptables (`iptables-legacy`) are invisible to
//! nftables; [`Firewall`] reports if there are any.

mod accept;
mod attributes;
mod chains;
mod copy;
mod denials;
mod foreign_rule;
mod monitor;
mod published;
mod sets;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use nlink::netlink::nftables::Family;
use nlink::netlink::{Connection, Nftables};
use stead_api::IpFamily;
use stead_net::proxy::Ruleset;

use super::config::{NetworkConfig, NetworkError};
use super::links::current_thread_runtime;
use super::rules::connect;
use accept::{ClusterRules, Hook, Syntax, message};
use chains::{End, ForeignChain, ForeignTable, foreign_tables};
use foreign_rule::{ForeignRule, OUR_TABLES};
use monitor::{Event, Monitor};
use published::PublishedPort;
use sets::FollowedSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Waits for the remaining changes of a reload before the rules are checked.
const RELOAD_TIME: Duration = Duration::from_millis(100);
/// How soon a failed change is tried again, and a sender that a rule has added to a ban list is denied.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Keeps the cluster's rules in the firewall. Dropping it ends that, but the rules stay for the containers that keep
/// running.
pub struct Firewall {
    /// Closed on drop, which wakes the thread.
    stop: Option<OwnedFd>,
    thread: Option<JoinHandle<()>>,
    keeper: Arc<Mutex<Keeper>>,
}

/// Shared by the thread that watches the firewall and the one that applies the rules of Services.
struct Keeper {
    own: ClusterRules,
    notes: PathBuf,
    /// Empty until the first rules are applied. Until then the denials of an earlier process stay.
    published: BTreeMap<IpFamily, BTreeSet<PublishedPort>>,
    followed: Vec<FollowedSet>,
    state: FirewallState,
}

#[derive(Clone, Debug, Default)]
pub struct FirewallState {
    /// Why the last attempt to change the rules has failed.
    pub error: Option<String>,
    /// For each firewall that Stead cannot change, what the administrator has to do.
    pub remedies: Vec<String>,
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
            proxy_ports: BTreeSet::new(),
            has_ipv6: config.ipv6.is_some(),
            service_ranges: config.service_ranges(),
            ranges: [config.pod_range.into(), config.service_range.into()]
                .into_iter()
                .chain(config.ipv6.map(|ranges| ranges.pods.into()))
                .collect(),
        };
        let mut keeper = Keeper {
            own,
            notes: notes(&config.run_dir),
            published: BTreeMap::new(),
            followed: Vec::new(),
            state: FirewallState::default(),
        };
        // On this thread, so that the rules exist when the call returns.
        keeper.check();
        let keeper = Arc::new(Mutex::new(keeper));
        let shared = Arc::clone(&keeper);
        let thread = std::thread::Builder::new().name("stead-firewall".into());
        let thread = thread.spawn(move || watch_rules(&shared, &monitor, &hold, &changed)).map_err(failed)?;
        Ok(Firewall { stop: Some(stop), thread: Some(thread), keeper })
    }

    /// To be called before the ruleset is applied, so that a denied port is never open.
    pub fn publish(&self, config: &NetworkConfig, family: IpFamily, rules: &Ruleset) {
        let ports = published::of(config, rules);
        let mut keeper = lock(&self.keeper);
        if keeper.published.get(&family) != Some(&ports) {
            keeper.published.insert(family, ports);
            keeper.check();
        }
    }

    pub fn state(&self) -> FirewallState {
        let mut keeper = lock(&self.keeper);
        // The kernel does not announce the tables of legacy iptables.
        if legacy(&keeper.own).is_some_and(|hint| !keeper.state.remedies.contains(&hint)) {
            keeper.check();
        }
        keeper.state.clone()
    }
}

fn lock(keeper: &Mutex<Keeper>) -> MutexGuard<'_, Keeper> {
    keeper.lock().unwrap_or_else(PoisonError::into_inner)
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
    let nft = connect()?;
    let own = ClusterRules { name: name(cluster_id), ..ClusterRules::default() };
    let work = async || -> Result<(), Error> {
        for mut table in foreign_tables(&nft, true).await?.into_iter().filter(|table| !table.has_owner) {
            table.chains.iter_mut().for_each(|chain| chain.end = None);
            update(&nft, &own, &table).await?;
        }
        denials::update(&nft, &own, &BTreeSet::new(), &[]).await.map(drop)
    };
    work().await.map_err(|e| NetworkError::new("take rules out of", "the machine's firewall", e))
}

/// The names of the firewalls that may refuse the traffic of pods, and that Stead cannot change.
pub async fn unchangeable() -> Result<Vec<String>, NetworkError> {
    let tables = foreign_tables(&connect()?, false).await;
    let tables = tables.map_err(|e| NetworkError::new("read", "the machine's firewall", e))?;
    let owned = tables.into_iter().filter(|table| table.has_owner && table.refuses_by_default());
    Ok(owned.map(|table| table.name).chain(has_legacy_rules().then(|| "iptables-legacy".to_owned())).collect())
}

fn name(cluster_id: &str) -> String {
    format!("{OUR_TABLES}{cluster_id}")
}

fn watch_rules(keeper: &Mutex<Keeper>, monitor: &Monitor, stop: &OwnedFd, changed: &dyn Fn()) {
    loop {
        match monitor.wait(stop, LOOK_EVERY) {
            Event::Nothing => lock(keeper).follow_sets(),
            Event::Changed if !is_stopped_within(stop, RELOAD_TIME) => {
                lock(keeper).check();
                changed();
            }
            Event::Changed | Event::Stop => return,
        }
    }
}

fn is_stopped_within(stop: &OwnedFd, time: Duration) -> bool {
    let mut stop = [rustix::event::PollFd::new(stop, rustix::event::PollFlags::IN)];
    let time = rustix::event::Timespec::try_from(time).ok();
    rustix::event::poll(&mut stop, time.as_ref()).is_ok_and(|ready| ready > 0)
}

impl Keeper {
    /// Brings the cluster's rules up to date, and writes the notes.
    fn check(&mut self) {
        self.state = FirewallState { error: None, remedies: Vec::from_iter(legacy(&self.own)) };
        let outcome = current_thread_runtime().map_err(Error::from).and_then(|runtime| runtime.block_on(self.update()));
        self.state.error = outcome.as_ref().err().map(ToString::to_string);
        let mut lines = outcome.unwrap_or_else(|error| vec![format!("could not be opened for this cluster: {error}")]);
        lines.extend(self.state.remedies.iter().cloned());
        let _ = match lines.is_empty() {
            true => fs::remove_file(&self.notes),
            false => fs::write(&self.notes, lines.join("\n") + "\n"),
        };
    }

    fn follow_sets(&mut self) {
        let follow =
            || current_thread_runtime()?.block_on(async { denials::follow(&connect()?, &self.followed).await });
        if self.state.error.is_some() || !self.followed.is_empty() && follow().is_err() {
            self.check();
        }
    }

    /// Returns the notes.
    async fn update(&mut self) -> Result<Vec<String>, Error> {
        let nft = connect()?;
        let tables = foreign_tables(&nft, self.own.has_ipv6).await?;
        let published: BTreeSet<PublishedPort> = self.published.values().flatten().cloned().collect();
        let knows_ports = self.published.len() == self.own.service_ranges.len();
        // Denials come first, but pods need their rules even if these fail.
        let denied =
            if knows_ports { denials::update(&nft, &self.own, &published, &tables).await } else { Ok(Vec::new()) };
        self.own.proxy_ports.clear();
        if knows_ports && denied.is_ok() {
            self.own.proxy_ports.extend(published.iter().filter_map(|one| Some((one.protocol, one.proxy_port?))));
        }
        let mut opened = Vec::new();
        let mut is_input_closed = false;
        for table in &tables {
            is_input_closed |= table.family != Family::Ip6
                && table.chains.iter().any(|chain| chain.hook == Hook::Input && table.refuses_translated(chain));
            if !table.has_owner {
                update(&nft, &self.own, table).await?;
                let closed = table.chains.iter().filter(|chain| chain.end.is_some());
                opened.extend(closed.map(|chain| format!("{} {} {}", table.family, table.name, chain.name)));
            } else if table.refuses_by_default() {
                self.state.remedies.push(owned(&self.own, &table.name));
            }
        }
        self.followed = denied.map_err(|error| format!("its denials may not hold for published ports: {error}"))?;
        let mut notes = Vec::new();
        if !opened.is_empty() {
            notes.push(format!("refuses what it does not know; opened for this cluster in {}", opened.join(", ")));
        }
        if !tables.is_empty() || has_legacy_rules() {
            notes.extend(published::note(&published, is_input_closed));
        }
        Ok(notes)
    }
}

/// nftables does not show the rules of legacy iptables; only the existence of tables is visible.
fn has_legacy_rules() -> bool {
    let tables = fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default();
    tables.lines().any(|table| table == "filter")
}

fn legacy(own: &ClusterRules) -> Option<String> {
    let links = &own.link_prefix;
    let services = own.service_ranges.first()?;
    has_legacy_rules().then(|| {
        format!(
            "iptables-legacy has rules, which Stead does not read, so only those in FORWARD apply to published ports. \
             If they refuse what pods send, run `iptables-legacy -I FORWARD -i {links}+ -j ACCEPT; \
             iptables-legacy -I FORWARD -o {links}+ -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT; \
             iptables-legacy -A FORWARD -o {links}+ -m conntrack --ctstate DNAT ! --ctorigdst {services} -j ACCEPT; \
             iptables-legacy -I INPUT -i {links}+ -j ACCEPT`"
        )
    })
}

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

fn is_ours(own: &ClusterRules, rule: &ForeignRule) -> bool {
    let comment = rule.comment.as_deref().and_then(|comment| comment.strip_prefix(&own.name));
    comment.is_some_and(|rest| rest.starts_with(' '))
}

/// Inserts the cluster's rules into the chains that end in a refusal, and removes them from all others.
async fn update(nft: &Connection<Nftables>, own: &ClusterRules, table: &ForeignTable) -> nlink::Result<()> {
    let mut batch = nft.transaction();
    let mut has_changes = false;
    for chain in &table.chains {
        let all = table.rules_of(chain);
        let wanted = if chain.end.is_some() { own.rules(chain.hook, table.family) } else { Vec::new() };
        let before = if let Some(End::Before(handle)) = chain.end { Some(handle) } else { None };
        let end = all.iter().position(|rule| Some(rule.handle) == before).unwrap_or(all.len());
        // A denial that was appended after the cluster's rules has to come before them.
        let last_rules = all[..end].iter().rev().take_while(|rule| rule.is_of_a_cluster());
        let is_in_place = last_rules.filter(|rule| is_ours(own, rule)).count() == wanted.len();
        let ours = || all.iter().filter(|rule| is_ours(own, rule));
        if is_in_place && ours().filter_map(|rule| rule.comment.as_ref()).eq(wanted.iter().map(|rule| &rule.comment)) {
            continue;
        }
        has_changes = true;
        for rule in ours() {
            batch = batch.del_rule(&table.name, &chain.name, table.family, rule.handle);
        }
        for rule in &wanted {
            batch = batch.raw(message(rule, table.family, &table.name, &chain.name, syntax(table, chain), before));
        }
    }
    if has_changes { batch.commit(nft).await } else { Ok(()) }
}

/// The tables and chains that iptables shows have these names.
fn syntax(table: &ForeignTable, chain: &ForeignChain) -> Syntax {
    let is_table = ["filter", "mangle", "raw", "security"].contains(&table.name.as_str());
    let is_chain = ["INPUT", "FORWARD", "OUTPUT"].contains(&chain.name.as_str());
    if table.family != Family::Inet && is_table && is_chain { Syntax::Iptables } else { Syntax::Nft }
}

#[cfg(test)]
mod tests;
