//! Makes the objects of volumes follow the disks: finds the newest copy of each, and has superseded copies deleted.
//!
//! Guarantees (Intact):
//! - Only reports of the current epoch count, so restored objects open and delete nothing.
//! - A closed copy is opened only if its token was seen open in this epoch, or all nodes have reported nothing newer.
//! - A volume is never taken from a node that has it open. Another node gets it only by knowing its token, or its uid
//!   if no token was recorded.
//! - Only the volume's own node can show that a copy is superseded. Copies that have diverged are kept and named.
//! - A copy that the cluster has left is marked on its own disk, so that no restored objects start pods on it.
//! - The claim's history gets the note of an adoption in the step that begins it, and calls no copy in use left.
//! - A node that lies about its copy has none deleted but the one that was sent to it, or a restored one.

#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::machine::{ROLL_CALL, epoch, has_joined};
use stead_kinds::persistentvolume::disks::disk_of;
use stead_kinds::persistentvolume::identity::{
    self, ADOPT, DISMISSED, HELD, Identity, LEFT_BY, NEWEST, NOTICE, RECORD, Record, Report, SUPERSEDED, State,
};
use stead_kinds::persistentvolume::moves::{self, Move, SEALED};
use stead_kinds::persistentvolume::reservation::RESERVATION;
use stead_planner::copies::{Age, Disposal, compare, judge_stale};
use stead_planner::history::{History, RESTORED};
use stead_store::Event;

use super::directory;
use super::users::{self, ready_node};
use crate::controllers::cluster::garbage::pods::is_out_of_service;
use crate::facts::matching::claim_uid;
use crate::facts::names::{CLAIM, LEASE, NAMESPACE, NODE, NODE_LEASES, VOLUME, VOLUME_MOVE};
use crate::facts::state::is_node_ready;
use crate::facts::volume::{claim_of, volume_name};
use crate::index::links::Link;
use crate::plan::lookup::claim_of_volume;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "volume-identity-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: VOLUME, keys: woken_by_volume },
        Watch {
            kind: CLAIM,
            keys: |view, event| view.index.links.with(&Link::ReleasedBy(event.key().clone())).cloned().collect(),
        },
        Watch { kind: VOLUME_MOVE, keys: |view, event| keys_of_move(view, &event.object) },
        Watch { kind: LEASE, keys: woken_by_lease },
        Watch { kind: NODE, keys: woken_by_node },
        Watch { kind: NAMESPACE, keys: woken_by_namespace },
    ],
    group_watches: &[],
    reconcile,
};

/// A volume, and the Leases of the nodes that report a copy of it.
fn keys_of_volume(view: &View, name: &str) -> Vec<Key> {
    let mut keys = vec![Key::new(VOLUME, "", name)];
    keys.extend(view.index.links.with(&Link::HoldsCopy(name.to_owned())).cloned());
    keys
}

fn keys_of_move(view: &View, object: &Object) -> Vec<Key> {
    Move::of(object).volumes.iter().flat_map(|name| keys_of_volume(view, name)).collect()
}

/// Everything that can depend on the state of a node. It is empty in a cluster at rest.
fn unsettled_keys(view: &View) -> Vec<Key> {
    let mut keys: Vec<Key> = view.index.links.with(&Link::CopyInDoubt).cloned().collect();
    for lease in view.linked(&Link::HoldsCopies) {
        keys.push(lease.key.clone());
        keys.extend(Report::of(lease, HELD).unwrap_or_default().into_volumes().map(|name| Key::new(VOLUME, "", &name)));
    }
    for object in view.list(VOLUME_MOVE, "") {
        keys.extend(keys_of_move(view, object));
    }
    keys
}

fn woken_by_volume(view: &View, event: &Event) -> Vec<Key> {
    let is_marked = |volume: &Object| [RECORD, ADOPT].iter().any(|name| volume.meta.annotation(name).is_some());
    if is_marked(&event.object) || event.old.as_deref().is_some_and(is_marked) {
        keys_of_volume(view, &event.key().name)
    } else {
        Vec::new()
    }
}

fn woken_by_lease(view: &View, event: &Event) -> Vec<Key> {
    let lease = &event.object;
    if &*lease.key.namespace != NODE_LEASES {
        return Vec::new();
    }
    let has_changed =
        |name| event.old.as_ref().and_then(|old| old.meta.annotation(name)) != lease.meta.annotation(name);
    if event.deleted || has_changed(HELD) || has_changed(SUPERSEDED) {
        unsettled_keys(view)
    } else if lease.meta.annotation(HELD).is_none() {
        // A renewal is all the answer that an earlier release gives.
        view.index.links.with(&Link::CopyInDoubt).cloned().collect()
    } else {
        Vec::new()
    }
}

fn woken_by_node(view: &View, event: &Event) -> Vec<Key> {
    let node = &event.object;
    let state = |node: &Object| (is_node_ready(&node.view()), is_out_of_service(&node.view()));
    let is_same = |old: &Object| moves::transfers(old) && state(old) == state(node);
    if moves::transfers(node) && (event.deleted || !event.old.as_deref().is_some_and(is_same)) {
        unsettled_keys(view)
    } else {
        Vec::new()
    }
}

fn woken_by_namespace(view: &View, event: &Event) -> Vec<Key> {
    if &*event.key().name == NODE_LEASES { unsettled_keys(view) } else { Vec::new() }
}

fn reconcile(view: &View, key: &Key) -> Plan {
    match view.at(key) {
        Some(lease) if key.kind == LEASE => list_superseded(view, lease),
        Some(volume) if moves::is_movable(volume) || disk_of(&key.name).is_some() => {
            carry_out(view, volume, decide(view, volume))
        }
        _ => Plan::none(),
    }
}

enum Decision<'a> {
    Nothing,
    /// Only a report from another node or an administrator can settle this.
    Notice(String),
    /// This token names the newest data.
    Confirm(String),
    /// The volume gets the copy on this node, which has no known identity if an administrator has chosen it.
    Follow(&'a Object, Option<Identity>),
}

/// A copy on another node than that of the volume.
struct Rival<'a> {
    node: &'a Object,
    identity: Identity,
}

fn report_of(view: &View, node: &str) -> Option<Report> {
    Report::in_epoch(view.get(LEASE, NODE_LEASES, node)?, HELD, epoch(view.snapshot))
}

/// Whether the record shows the disk of the volume's node as it is in this epoch.
fn is_current(view: &View, volume: &Object, record: &Record) -> bool {
    directory::node_of(view, volume).is_some_and(|home| *home.key.name == record.node)
        && report_of(view, &record.node).is_some_and(|report| !report.undecided.contains(&*volume.key.name))
}

fn is_moving(view: &View, volume: &Object) -> bool {
    let is_running = |object: &Object| object.key.kind == VOLUME_MOVE && Move::of(object).end_time.is_none();
    volume.meta.annotation(SEALED).is_some() || view.linked(&Link::To(volume.key.clone())).any(|one| is_running(one))
}

fn rivals<'a>(view: &View<'a>, volume: &Object) -> Vec<Rival<'a>> {
    let home = directory::node_of(view, volume).map(|home| &home.key);
    let dismissed = identity::dismissed(volume.meta.annotation(DISMISSED));
    let given_up = Record::of(volume).map(|record| record.given_up).unwrap_or_default();
    let mut all = Vec::new();
    for lease in view.linked(&Link::HoldsCopy(volume.key.name.to_string())) {
        if let Some(node) = view.get(NODE, "", &lease.key.name).filter(|node| Some(&node.key) != home)
            && let Some(mut report) = report_of(view, &node.key.name)
            && let Some(mut identity) = report.copies.remove(&*volume.key.name)
            && dismissed.get(&*node.key.name) != Some(&identity.token)
        {
            identity.is_given_up |= given_up.contains(&identity.token);
            all.push(Rival { node, identity });
        }
    }
    all
}

/// The volume's node, if that waits for a choice about its copy.
pub(super) fn undecided_node<'a>(view: &View<'a>, volume: &Object) -> Option<&'a str> {
    let home = &*directory::node_of(view, volume)?.key.name;
    report_of(view, home)?.undecided.contains(&*volume.key.name).then_some(home)
}

/// Why nothing may copy or move the volume yet.
pub fn open_question<'a>(view: &View, volume: &'a Object) -> Option<&'a str> {
    let home = directory::node_of(view, volume).map(|node| &*node.key.name);
    stead_kinds::persistentvolume::identity::open_question(view.snapshot, volume, home)
}

struct Place {
    node: String,
    directory: String,
}

/// A copy that was not given up: one of the volume, or else an orphan that the claim may have got since the objects
/// were saved.
fn other_copy(view: &View, volume: &Object, claim: &str) -> Option<Place> {
    if let Some(rival) = rivals(view, volume).iter().find(|rival| !rival.identity.is_given_up) {
        return Some(Place { node: rival.node.key.name.to_string(), directory: volume.key.name.to_string() });
    }
    let given_up = Record::of(volume).map(|record| record.given_up).unwrap_or_default();
    for lease in view.linked(&Link::HoldsCopies) {
        for (directory, copy) in report_of(view, &lease.key.name).unwrap_or_default().copies {
            let is_left = copy.is_given_up || given_up.contains(&copy.token);
            if copy.claim == claim && copy.is_open() && !is_left && view.get(VOLUME, "", &directory).is_none() {
                return Some(Place { node: lease.key.name.to_string(), directory });
            }
        }
    }
    None
}

fn ask_about_own_copy(view: &View, volume: &Object, node: &str) -> String {
    let name = &*volume.key.name;
    let own = report_of(view, node).and_then(|mut report| report.copies.remove(name));
    let Some(own) = own.filter(|own| own.is_given_up) else {
        return format!(
            "its pods wait, because nothing shows whether the copy on the disk of node {node} is current; \
             `stead volume adopt {name} --node {node}` starts them on it, or \
             `stead volume dismiss {name} --node {node}` sets it aside and says how to restore a backup"
        );
    };
    let remedy = match other_copy(view, volume, &own.claim) {
        Some(Place { directory, node: other }) => {
            format!("`stead volume adopt {directory} --node {other}` starts them on the other copy")
        }
        None => format!(
            "adopt the other if `stead volume list` shows it, or else start or join its machine (if that is lost, \
             `stead volume dismiss {name} --node {node}` says how to restore a backup)"
        ),
    };
    format!(
        "its pods wait, because the copy on node {node} was given up for another; {remedy}, or \
         `stead volume adopt {name} --node {node}` goes back to the given-up copy"
    )
}

fn decide<'a>(view: &View<'a>, volume: &Object) -> Decision<'a> {
    let name = &volume.key.name;
    if let Some(chosen) = volume.meta.annotation(ADOPT) {
        return adopt(view, volume, chosen);
    }
    if let Some(node) = undecided_node(view, volume) {
        return Decision::Notice(ask_about_own_copy(view, volume, node));
    }
    let Some(record) = Record::of(volume) else { return Decision::Nothing };
    let own = &record.identity;
    let is_current = is_current(view, volume, &record);
    if is_moving(view, volume) {
        // With this confirmation either end of the move can open the volume while other machines are down.
        return if is_current && own.is_open() { Decision::Confirm(own.token.clone()) } else { Decision::Nothing };
    }
    let rivals = rivals(view, volume);
    if !is_current {
        return decide_without_report(view, volume, &rivals, own);
    }
    if own.is_closed() && identity::newest(volume, epoch(view.snapshot)) == Some(&own.token) {
        return Decision::Nothing;
    }
    if !own.is_open()
        && let follow @ Decision::Follow(..) = follow_newest(&rivals, own, true)
    {
        return follow;
    }
    for rival in rivals.iter().filter(|rival| rival.identity.uid == own.uid) {
        let standing = compare(&rival.identity, own);
        // An older copy keeps no pod waiting. It is named once the volume is open.
        if standing.is_covered || own.is_closed() && standing.age == Age::Older {
            continue;
        }
        let node = &rival.node.key.name;
        return Decision::Notice(format!(
            "node {node} has another copy, which may have writes that node {} lacks; \
             `stead volume adopt {name} --node {node}` restarts the pods on it, or \
             `stead volume dismiss {name} --node {node}` goes on without it; both keep both copies",
            record.node
        ));
    }
    if !own.is_closed() {
        return Decision::Nothing;
    }
    match awaited_node(view, own) {
        None => Decision::Confirm(own.token.clone()),
        Some(node) => Decision::Notice(format!(
            "node {node} may have newer data, and has not reported; it has to run with all its disks mounted, or \
             `stead volume adopt {} --node {}` goes on without it",
            volume.key.name, record.node
        )),
    }
}

/// The volume's node has not reported. An administrator may have gone back to its copy since the objects were saved, so
/// another copy is taken only once that node is given up.
fn decide_without_report<'a>(view: &View<'a>, volume: &Object, rivals: &[Rival<'a>], own: &Identity) -> Decision<'a> {
    let home = directory::node_of(view, volume);
    if home.is_some_and(|home| is_node_ready(&home.view())) {
        return Decision::Nothing;
    }
    match (follow_newest(rivals, own, false), home) {
        (Decision::Follow(node, _), Some(home)) if !is_out_of_service(&home.view()) => Decision::Notice(format!(
            "node {other} has a later copy than the cluster knows of, but node {home} has not reported its own; start \
             {home}, or `stead volume adopt {name} --node {other}` goes on without it",
            other = node.key.name,
            home = home.key.name,
            name = volume.key.name
        )),
        (decision, _) => decision,
    }
}

fn follow_newest<'a>(rivals: &[Rival<'a>], own: &Identity, is_own_reachable: bool) -> Decision<'a> {
    let is_ahead = |other: &Identity| {
        let standing = compare(other, own);
        match standing.age {
            Age::Newer => !standing.is_covered || !is_own_reachable,
            Age::Same => !own.is_whole(),
            Age::Older | Age::Replacement | Age::Unknown => false,
        }
    };
    let is_usable = |other: &Identity| other.is_whole() && !other.is_given_up;
    let ahead = rivals.iter().filter(|rival| is_usable(&rival.identity) && is_ahead(&rival.identity));
    match ahead.max_by_key(|rival| (rival.identity.generation, rival.identity.is_open())) {
        Some(rival) => Decision::Follow(rival.node, Some(rival.identity.clone())),
        None => Decision::Nothing,
    }
}

/// A node that may have received the volume, and has not said what it holds.
fn awaited_node(view: &View, own: &Identity) -> Option<String> {
    // The target may have joined after the restored objects were saved.
    if let State::HandedOver { to } = &own.state
        && view.get(NODE, "", to).is_none()
    {
        return Some(to.clone());
    }
    let epoch_began = view.get(NAMESPACE, "", NODE_LEASES).map_or(0, |namespace| namespace.revision());
    let is_earlier_release = |lease: &Object| {
        lease.meta.annotation(HELD).is_none()
            && (lease.revision() > epoch_began || lease.meta.annotation(ROLL_CALL) == Some(epoch(view.snapshot)))
    };
    for node in view.list(NODE, "").filter(|node| moves::transfers(node)) {
        let name = &node.key.name;
        let cannot_report = if has_joined(node) {
            view.get(LEASE, NODE_LEASES, name).is_some_and(|lease| is_earlier_release(lease))
        } else {
            // The server was started without this node of its own.
            !is_node_ready(&node.view())
        };
        if !cannot_report && report_of(view, name).is_none_or(|report| report.is_truncated) {
            return Some(name.to_string());
        }
    }
    None
}

fn adopt<'a>(view: &View<'a>, volume: &Object, chosen: &str) -> Decision<'a> {
    let Some(node) = view.get(NODE, "", chosen) else {
        return Decision::Notice(format!("node {chosen} of the annotation {ADOPT} does not exist"));
    };
    if is_moving(view, volume) {
        return Decision::Nothing;
    }
    // A shared volume has no record, and stays on its node.
    if !moves::is_movable(volume) {
        let is_waiting = undecided_node(view, volume).is_some();
        return if is_waiting { Decision::Nothing } else { Decision::Confirm(String::new()) };
    }
    if directory::node_of(view, volume).is_none_or(|home| home.key != node.key) {
        return Decision::Follow(node, None);
    }
    match Record::of(volume).filter(|record| is_current(view, volume, record)) {
        Some(record) => Decision::Confirm(record.identity.token),
        None => Decision::Nothing,
    }
}

fn annotate(object: &mut Value, name: &str, text: Option<String>) {
    put(&mut object["metadata"]["annotations"], name, text.map(|text| json!(text)));
}

/// A node has set its dismissed copy aside. That may have been an old image, whose real disk has the same token.
fn forget_spent_dismissal(view: &View, volume: &Object, value: &mut Value) {
    let Some(record) = Record::of(volume).filter(|record| record.identity.state == State::Gone) else { return };
    let mut dismissed = identity::dismissed(volume.meta.annotation(DISMISSED));
    if dismissed.remove(&record.node).is_some() && is_current(view, volume, &record) {
        annotate(value, DISMISSED, (!dismissed.is_empty()).then(|| json!(dismissed).to_string()));
    }
}

/// The uid of the deleted claim of a released volume, if a new claim has gone on under its name.
fn replaced_claim(view: &View, volume: &Object) -> Option<String> {
    let is_released = volume.view::<PersistentVolume>().status.as_ref()?.phase.as_deref() == Some("Released");
    // Without a record, there is no identity to mark.
    let uid = claim_uid(volume).filter(|_| is_released && volume.meta.annotation(RECORD).is_some())?;
    let successor = view.at(&claim_of(volume)?).filter(|claim| claim.meta.uid != uid)?;
    volume_name(successor).map(|_| uid)
}

/// Moves the note of an adoption from the volume to its claim, and corrects the notes that the volume disproves.
fn update_history(view: &View, volume: &Object, value: &mut Value, plan: &mut Plan) {
    // Until the volume is bound, the claim of that name may be the one that it is to replace.
    let Some(claim) = claim_of_volume(view, volume).filter(|_| claim_uid(volume).is_some()) else { return };
    if volume.meta.annotation(RESERVATION).is_some() {
        // `reservation` moves that note, with the time of the change.
        return;
    }
    let history_of = |object: &Object| History::parse(object.meta.annotation(RESTORED).unwrap_or_default());
    let known = history_of(claim);
    let mut history = known.clone().with_all(history_of(volume));
    annotate(value, RESTORED, None);
    if history.is_empty() {
        return;
    }
    if volume.meta.annotation(ADOPT).is_none()
        && let Some(record) = Record::of(volume).filter(|record| is_current(view, volume, record))
    {
        history = history.corrected_by(&record);
    }
    let text = history.to_string();
    if text != known.to_string() {
        let mut changed = claim.value();
        annotate(&mut changed, RESTORED, Some(text));
        plan.update(CLAIM, changed);
    }
}

fn carry_out(view: &View, volume: &Object, decision: Decision) -> Plan {
    let mut plan = Plan::none();
    let about = claim_of_volume(view, volume).map_or(&volume.key, |claim| &claim.key);
    let mut value = volume.value();
    annotate(&mut value, NOTICE, None);
    forget_spent_dismissal(view, volume, &mut value);
    update_history(view, volume, &mut value, &mut plan);
    annotate(&mut value, LEFT_BY, replaced_claim(view, volume));
    match decision {
        Decision::Nothing => {}
        Decision::Notice(text) => {
            if volume.meta.annotation(NOTICE) != Some(&text) {
                plan.note(Note::warning(about, "VolumeCopyInDoubt", text.clone()));
            }
            annotate(&mut value, NOTICE, Some(text));
        }
        Decision::Confirm(token) => {
            annotate(&mut value, NEWEST, Some(format!("{}/{token}", epoch(view.snapshot))));
            annotate(&mut value, ADOPT, None);
        }
        Decision::Follow(node, identity) => {
            let name = &*node.key.name;
            // The pods go first, because nothing would retry a refused deletion once the volume has its new node.
            for pod in users::pods_of(view, volume) {
                let is_elsewhere = users::node_name(pod).is_some_and(|own| own != name);
                if is_elsewhere && moves::is_replaced(pod) && !pod.meta.is_deleting() {
                    plan.delete(pod);
                }
            }
            let why = if identity.is_some() { "is the newest" } else { "was adopted" };
            plan.note(Note::normal(about, "VolumeFound", format!("Using the copy on node {name}, which {why}")));
            directory::relocate(&mut value, node);
            annotate(&mut value, NEWEST, None);
            // In an adoption the old record stays, and tells the node which data its copy replaces.
            if let Some(identity) = identity {
                let in_use_until = Record::of(volume).and_then(|record| record.in_use_until);
                annotate(&mut value, RECORD, Some(Record { in_use_until, ..Record::new(name, identity) }.text()));
            }
        }
    }
    if value != volume.value() {
        plan.update(VOLUME, value);
    }
    plan
}

/// Whether an administrator has dismissed the copy on this node, or the volume's node has gone on from it.
fn is_left_behind(view: &View, node: &str, name: &str, copy: &Identity) -> bool {
    let Some(volume) = view.get(VOLUME, "", name) else { return false };
    let Some(record) = Record::of(volume).filter(|record| record.node != node) else { return false };
    let standing = compare(copy, &record.identity);
    let is_replaced = standing.age == Age::Older && record.identity.is_open() && is_current(view, volume, &record);
    let is_dismissed = identity::dismissed(volume.meta.annotation(DISMISSED)).get(node) == Some(&copy.token);
    (is_replaced || is_dismissed) && !standing.is_covered
}

/// The node gets back its own identities, and so learns no token by which it could claim the volume.
fn list_superseded(view: &View, lease: &Object) -> Plan {
    let disposal = |name: &str, copy: &Identity| {
        let volume = view.get(VOLUME, "", name)?;
        let record = Record::of(volume)?;
        let is_superseded = record.node != *lease.key.name
            && record.identity.is_open()
            && compare(copy, &record.identity).is_stale()
            && is_current(view, volume, &record)
            && ready_node(view, &record.node).is_some()
            && directory::error(volume).is_none()
            && !is_moving(view, volume);
        is_superseded.then(|| judge_stale(copy, &record.node))
    };
    let held = report_of(view, &lease.key.name).unwrap_or_default();
    let mut report = Report { epoch: held.epoch, is_truncated: held.is_truncated, ..Report::default() };
    for (name, copy) in held.copies {
        if !copy.is_given_up && is_left_behind(view, &lease.key.name, &name, &copy) {
            report.given_up.insert(name.clone(), copy.token.clone());
        }
        let Some(disposal) = disposal(&name, &copy) else { continue };
        if disposal == Disposal::SetAside {
            report.kept.insert(name.clone());
        }
        report.copies.insert(name, copy);
    }
    let text = (!report.copies.is_empty() || !report.given_up.is_empty()).then(|| report.text());
    let mut plan = Plan::none();
    if lease.meta.annotation(SUPERSEDED) != text.as_deref() {
        let mut value = lease.value();
        annotate(&mut value, SUPERSEDED, text);
        plan.update(LEASE, value);
    }
    plan
}
