//! The rules that say what a problem is, for `stead status`, its `--check` and the webhook. `stead_diagnosis` has those
//! about single objects, whose findings are problems, too.

use k8s_openapi::api::core::v1::Node;
use stead_api::Object;
use stead_backup_format::schedules;
use stead_client::routes::network::PATH_BROKEN;
use stead_client::routes::problems::Problem;
use stead_control::duties::Duty;
use stead_control::facts::state::is_node_ready;
use stead_control::names::{NODE, VOLUME};
use stead_io::etcd_status::MemberState;
use stead_kinds::machine::{WIREGUARD, WIREGUARD_ERROR, is_server};
use stead_kinds::persistentvolume::directory::DIRECTORY_ERROR;
use stead_kinds::persistentvolume::identity::NOTICE;
use stead_kinds::persistentvolume::moves::{self, Move, MoveSpec};
use stead_pki::validity::Validity;
use stead_store::Snapshot;

use super::duties::{self, Assigned};
use super::facts;
use crate::Server;
use crate::alerts::{CANNOT_WRITE, Rules};
use crate::machines::paths::Faults;
use crate::machines::paths::report::Report;

const EXPIRY_WARNING_SECONDS: i64 = 14 * 86400;
/// Three quarters of the quota that Stead gives etcd.
const ETCD_BYTES_MAX: u64 = 6 << 30;

pub(crate) const RULES: Rules = Rules {
    machine_name: facts::own_name,
    of_machine,
    is_site_overdue: duties::is_site_overdue,
    of_cluster: |server| {
        crate::sightings::renew_old_listings(server);
        [of_cluster(server), super::findings::as_problems(server)].concat()
    },
};

/// All but the findings, which have a route of their own because RBAC filters them.
pub(super) fn for_status(server: &Server) -> Vec<Problem> {
    let mut all = of_machine(server);
    if let Some(why) = server.alerts.webhook_failure.load_full() {
        all.push(Problem::new("WebhookFailing", &facts::own_name(server), why.as_str()));
    }
    if server.role.is_server() {
        all.extend(of_cluster(server));
        // Each server sends its own alerts.
        let own = facts::own_name(server);
        all.extend(reported_paths(&server.plane.head().store.snapshot, |node| {
            is_server(node) && *node.key.name != own
        }));
    }
    all
}

/// What only this machine can see.
fn of_machine(server: &Server) -> Vec<Problem> {
    let own = facts::own_name(server);
    let mut all = Vec::new();
    let mut add = |name: &str, text: Option<String>| all.extend(text.map(|text| Problem::new(name, &own, text)));
    let outage = server.plane.outage().map(|why| why.to_string());
    let no_quorum = (!facts::has_quorum(server)).then(|| "reaches no quorum, or no server leads".to_owned());
    add(CANNOT_WRITE, outage.or(no_quorum));
    add("StoreFull", server.plane.shortage());
    add("ListenAddressLost", crate::site::lost_listen_address(server));
    add("HeartbeatFailing", server.alerts.heartbeat_failure.load().as_deref().cloned());
    if let Some(etcd) = server.role.own_etcd() {
        let status = etcd.status.borrow().clone();
        add("EtcdMembership", status.trouble);
        add("EtcdMaintenance", status.maintenance);
        let size = etcd.database_bytes().filter(|bytes| *bytes > ETCD_BYTES_MAX);
        add(
            "EtcdNearlyFull",
            size.map(|bytes| format!("etcd has {} MiB, near its quota; delete objects", bytes >> 20)),
        );
    }
    all.extend(broken_paths(&own, &server.machines.paths.faults.load_full().unwrap_or_default()));
    all.extend(duties::of_machine(server).iter().filter_map(Assigned::problem));
    // What an ordinary user's machine lacks is optional.
    for (topic, text) in super::notes(server).into_iter().filter(|(topic, _)| *topic != "rootless") {
        all.push(Problem::new("Note", &format!("{topic} on {own}"), text));
    }
    for (name, validity) in facts::own_certificates(server) {
        all.extend(expiry(&format!("certificate {name} on {own}"), validity, "see `stead logs`"));
    }
    // Without objects, only this machine's archives are listed.
    for archive in schedules::all(&Snapshot::default(), server.admin.data_dir.get()) {
        let subject = format!("backup to {} on {own}", archive.name);
        let way_out = format!(
            "back up to it again, or if you have given that place up, remove {} from the data directory",
            schedules::FILE
        );
        all.extend(archive.trouble.map(|why| Problem::new("BackupFailing", &subject, format!("{why}; {way_out}"))));
    }
    all
}

/// What all servers see alike.
fn of_cluster(server: &Server) -> Vec<Problem> {
    let mut all = of_servers(server);
    for (address, one) in server.site.holders.borrow().iter() {
        // An address that is being probed needs nobody.
        if one.state.is_none() || one.rival().is_some() {
            let text = crate::site::describe(one);
            all.push(Problem::new("AddressNotServed", &format!("address {address}"), text));
        }
    }
    all.extend(duties::of_nodes(server).iter().filter_map(Assigned::problem));
    all.extend(duties::faults_of_nodes(server));
    let snapshot = &server.plane.head().store.snapshot;
    all.extend(of_objects(snapshot));
    for question in stead_safety::replacements::questions(snapshot, "", &crate::sightings::last_listings(server)) {
        let application = &question.application;
        let text = format!("{}; {}", question.what(), question.next());
        all.push(Problem::new("ClaimReplaced", &application.name, text).in_namespace(&application.namespace));
    }
    all
}

fn of_servers(server: &Server) -> Vec<Problem> {
    let mut all = Vec::new();
    let servers = facts::servers(server);
    for (name, _) in servers.iter().filter(|(_, is_up)| !**is_up) {
        let text = "this server is down or cut off; start it, or run `stead recover` if it is lost";
        all.push(Problem::new("ServerDown", name, text));
    }
    let Some(etcd) = server.role.own_etcd().map(|etcd| etcd.status.borrow().clone()) else { return all };
    for member in &etcd.members {
        if member.state != MemberState::Voter && servers.get(&member.name) != Some(&false) {
            let text =
                "its member of etcd does not vote, or TCP 12379 is closed; see etcd/etcd.log in its data directory";
            all.push(Problem::new("EtcdMemberDown", &member.name, text));
        }
    }
    all.extend(stead_io::etcd_status::lack_of_spare(&etcd).map(|why| Problem::new("NoSpareServer", "etcd", why)));
    all
}

fn broken_paths(machine: &str, faults: &Faults) -> Vec<Problem> {
    faults.iter().map(|(step, text)| Problem::new(PATH_BROKEN, &format!("{machine} to {step}"), text)).collect()
}

/// The report of a machine that is not Ready is outdated.
fn reported_paths(snapshot: &Snapshot, is_wanted: impl Fn(&Object) -> bool) -> Vec<Problem> {
    let mut all = Vec::new();
    for node in snapshot.list(NODE, "").filter(|node| is_wanted(node) && is_node_ready(&node.view::<Node>())) {
        all.extend(broken_paths(&node.key.name, &Report::of(node).unwrap_or_default().faults));
    }
    all
}

fn of_objects(snapshot: &Snapshot) -> Vec<Problem> {
    let mut all = reported_paths(snapshot, |node| !is_server(node));
    let system = snapshot.find("namespaces", "", "kube-system");
    if system.is_some_and(|namespace| namespace.meta.annotation(WIREGUARD) == Some("true")) {
        for node in snapshot.list(NODE, "") {
            if let Some(why) = node.meta.annotation(WIREGUARD_ERROR) {
                all.push(Problem::new(
                    "NoRoutes",
                    &node.key.name,
                    format!("has no WireGuard, and so no routes: {why}"),
                ));
            }
        }
    }
    for volume in snapshot.list(VOLUME, "") {
        for (name, annotation) in [("VolumeFailing", DIRECTORY_ERROR), ("VolumeCopyInDoubt", NOTICE)] {
            let Some(why) = volume.meta.annotation(annotation) else { continue };
            // It counts against its tenant's share of the messages.
            let claim = &volume.value()["spec"]["claimRef"];
            let namespace = claim["namespace"].as_str().unwrap_or_default();
            all.push(Problem::new(name, &volume.key.name, why).in_namespace(namespace));
        }
    }
    for object in snapshot.list(moves::KIND, "") {
        if is_failing(&Move::of(object))
            && let Ok(spec) = MoveSpec::of(object)
        {
            let text = format!("its move keeps failing; see `kubectl describe volumemove {}`", object.key.name);
            all.push(Problem::new("MoveFailing", &spec.claim, text).in_namespace(&spec.namespace));
        }
    }
    // A schedule whose backups fail has a finding.
    for schedule in schedules::all(snapshot, None) {
        if let Some(why) = schedule.drills.and_then(|drills| drills.trouble) {
            let text = format!("the drill has failed: {why}");
            all.push(Problem::new("DrillFailing", &schedule.name, text).in_namespace(&schedule.namespace));
        }
    }
    for (backup, why) in stead_safety::failed_single_drills(snapshot) {
        let text = format!("the drill has failed: {why}");
        all.push(Problem::new("DrillFailing", &backup.name, text).in_namespace(&backup.namespace));
    }
    for (secret, validity) in facts::served_certificates(snapshot) {
        let problem = expiry(&secret.key.name, validity, "put a new one into this Secret");
        all.extend(problem.map(|problem| problem.in_namespace(&secret.key.namespace)));
    }
    all
}

/// Whether a move is under way, and its last attempt has failed.
pub(super) fn is_failing(state: &Move) -> bool {
    !state.has_ended() && state.job.failure.is_some()
}

/// A certificate of a few days is late only in its last fifth.
pub(super) fn renewal(Validity { from, until }: Validity) -> Duty {
    let warning = EXPIRY_WARNING_SECONDS.min(until.duration_since(from).as_secs() / 5);
    Duty { name: "renewal", last_success: Some(from), overdue_at: stead_control::facts::after(until, -warning) }
}

fn expiry(subject: &str, validity: Validity, advice: &str) -> Option<Problem> {
    renewal(validity).lapse(stead_io::clock::now())?;
    let text = format!("the certificate is valid only until {}; {advice}", validity.until);
    Some(Problem::new("CertificateExpires", subject, text))
}
