//! The part of `/metrics` about the site: servers, etcd, addresses, certificates, moves, replicas and disks.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::UNIX_EPOCH;

use stead_control::facts::list;
use stead_control::names::{CLAIM, NODE, VOLUME};
use stead_io::etcd_status::MemberState;
use stead_io::prometheus::Page;
use stead_kinds::persistentvolume::moves::{Move, MoveSpec};
use stead_kinds::persistentvolume::{identity, moves, replicas};
use stead_store::Snapshot;

use super::{facts, problems};
use crate::Server;

const NODE_CONDITIONS: [&str; 4] = ["Ready", "DiskPressure", "VolumeDiskPressure", "MemoryPressure"];

pub fn text(server: &Server) -> String {
    let head = server.plane.head();
    let snapshot = &head.store.snapshot;
    let mut page = Page::default();
    servers(&mut page, server);
    etcd(&mut page, server);
    addresses(&mut page, server);
    certificates(&mut page, server, snapshot);
    volumes(&mut page, snapshot);
    nodes(&mut page, snapshot);
    disks(&mut page, server);
    super::duties::metrics(&mut page, server);
    page.into_text()
}

fn servers(page: &mut Page, server: &Server) {
    page.gauge("stead_server_up", "1 for each server that runs, 0 for one that only has a Node.");
    for (name, is_up) in facts::servers(server) {
        page.flag(&[("server", &name)], is_up);
    }
    page.gauge("stead_server_is_leader", "1 if this server leads.");
    page.flag(&[], !server.plane.is_following());
    page.gauge("stead_server_has_quorum", "1 while this server reaches its store and knows a leader.");
    page.flag(&[], facts::has_quorum(server));
    page.gauge("stead_machine_notes", "Notes of this server in `stead status`, such as that on writes given up.");
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (topic, _) in super::notes(server) {
        *counts.entry(topic).or_default() += 1;
    }
    for (topic, count) in counts {
        page.sample(&[("topic", topic)], count);
    }
}

fn etcd(page: &mut Page, server: &Server) {
    let Some(etcd) = server.role.own_etcd() else { return };
    let status = etcd.status.borrow().clone();
    page.gauge("stead_etcd_members", "Members of Stead's own etcd by state. All are 0 without a quorum.");
    page.sample(&[("state", "voting")], status.count(MemberState::Voter));
    page.sample(&[("state", "learning")], status.count(MemberState::Learner));
    page.sample(&[("state", "unreachable")], status.count(MemberState::Unreachable));
    page.gauge("stead_etcd_size_bytes", "Size of the database of this server's member.");
    page.sample(&[], etcd.database_bytes().unwrap_or(0));
    page.gauge("stead_etcd_snapshot_timestamp_seconds", "Time of this server's newest snapshot of etcd, or 0.");
    page.sample(
        &[],
        etcd.snapshot_time().and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default().as_secs(),
    );
}

fn addresses(page: &mut Page, server: &Server) {
    let all = server.site.holders.borrow().clone();
    page.gauge("stead_address_held", "1 while the node to which a floating address is assigned has it.");
    for (address, one) in &all {
        page.flag(&[("address", &address.to_string()), ("node", &one.node)], one.is_held());
    }
    page.gauge("stead_address_conflict", "1 while another host uses a floating address.");
    for (address, one) in &all {
        page.flag(&[("address", &address.to_string())], one.rival().is_some());
    }
}

fn certificates(page: &mut Page, server: &Server, snapshot: &Snapshot) {
    page.gauge("stead_certificate_expiration_timestamp_seconds", "End of a certificate that this server renews.");
    for (name, validity) in facts::own_certificates(server) {
        page.sample(&[("certificate", name)], validity.until.as_second());
    }
    page.gauge("stead_tls_secret_expiration_timestamp_seconds", "End of the certificate of an Ingress or Gateway.");
    for (secret, validity) in facts::served_certificates(snapshot) {
        page.sample(&[("namespace", &secret.key.namespace), ("secret", &secret.key.name)], validity.until.as_second());
    }
}

fn volumes(page: &mut Page, snapshot: &Snapshot) {
    let all = Vec::from_iter(snapshot.list(moves::KIND, "").map(|object| (object, Move::of(object))));
    page.gauge("stead_volume_moves", "VolumeMoves by phase.");
    let mut counts: BTreeMap<moves::Phase, usize> = [(moves::Phase::Failed, 0)].into();
    for (_, state) in &all {
        *counts.entry(state.phase).or_default() += 1;
    }
    for (phase, count) in counts {
        page.sample(&[("phase", &format!("{phase:?}"))], count);
    }
    let mut of_moves = |name: &'static str, help: &str, value: fn(&Move) -> u64| {
        page.gauge(name, help);
        for (object, state) in all.iter().filter(|(_, state)| !state.has_ended()) {
            let Ok(MoveSpec { namespace, claim, .. }) = MoveSpec::of(object) else { continue };
            page.sample(&[("move", &object.key.name), ("namespace", &namespace), ("claim", &claim)], value(state));
        }
    };
    of_moves("stead_volume_move_remaining_bytes", "What a move has yet to copy.", |state| {
        state.total_bytes.saturating_sub(state.copied_bytes)
    });
    of_moves("stead_volume_move_failing", "1 while a move is retried.", |state| problems::is_failing(state).into());
    page.gauge("stead_volume_copies_in_doubt", "Volumes that have a diverged copy, or wait for a choice or a machine.");
    let in_doubt = snapshot.list(VOLUME, "").filter(|volume| volume.meta.annotation(identity::NOTICE).is_some());
    page.sample(&[], in_doubt.count());
    page.gauge("stead_volume_replicas_in_sync", "1 while both replicas of a replicated claim are current.");
    for claim in snapshot.list(CLAIM, "") {
        if let Some(state) = claim.meta.annotation(replicas::STATE) {
            page.flag(&[("namespace", &claim.key.namespace), ("claim", &claim.key.name)], state == "InSync");
        }
    }
}

fn nodes(page: &mut Page, snapshot: &Snapshot) {
    page.gauge("stead_node_condition", "1 while a condition of a node is True.");
    for node in snapshot.list(NODE, "") {
        let value = node.value();
        let conditions = list(&value["status"]["conditions"]);
        for name in NODE_CONDITIONS {
            let is_true = conditions.iter().any(|one| one["type"] == name && one["status"] == "True");
            page.flag(&[("node", &node.key.name), ("condition", name)], is_true);
        }
    }
}

fn disks(page: &mut Page, server: &Server) {
    let mut all = Vec::new();
    let mut measure =
        |name: &str, path: &Path| all.extend(rustix::fs::statvfs(path).map(|disk| (name.to_owned(), disk)));
    if let Some(dir) = server.admin.data_dir.get() {
        measure("data", dir);
        for disk in stead_host::named_disks::responding(dir) {
            measure(&format!("disk.{}", disk.name), &disk.link());
        }
    }
    if let Some(host) = server.hosts.get().and_then(|hosts| hosts.values().next()) {
        measure("volumes", &host.volumes_directory());
    }
    page.gauge("stead_disk_size_bytes", "Size of the file system of this server's data directory or volumes.");
    for (name, disk) in &all {
        page.sample(&[("disk", name)], disk.f_blocks * disk.f_frsize);
    }
    page.gauge("stead_disk_available_bytes", "Free space on that file system.");
    for (name, disk) in &all {
        page.sample(&[("disk", name)], disk.f_bavail * disk.f_frsize);
    }
}
