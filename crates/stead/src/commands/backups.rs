//! `stead backups`: lists every restore point, with its real size and its drill.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde::Serialize;
use stead_backup_format::archive::manifest_of;
use stead_cli::flags::Backups;
use stead_client::Client;
use stead_kinds::stead::drill::DrillResult;
use stead_planner::claims::{key_of, part_of};
use stead_planner::plan::with_earlier_backup;
use stead_planner::point::Form;
use stead_planner::replacements::{in_question, may_be_empty_at};
use stead_planner::start::Start;
use stead_planner::target::Target;
use stead_transfer::protocol::{Answer, Order};
use stead_transfer_io::session::Session;

use super::backup::{identity, repository, workspace_with_server};
use super::catalog::entry::{Entry, Holder};
use super::catalog::{Catalog, Query, read_or_mark};
use super::missing;
use super::restore::arguments;
use crate::terminal::table::Table;
use crate::{complain, tell};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    name: String,
    id: String,
    time: jiff::Timestamp,
    of: String,
    place: String,
    /// The size of its files, unless a machine or a driver does not tell.
    bytes: Option<u64>,
    drill: Option<DrillResult>,
    /// Whether a drill that has passed ran a check.
    was_checked: bool,
    notes: Vec<String>,
}

/// The catalogue of the running cluster: all that it knows of, or one place.
pub fn open(query: Query, from: Option<&str>) -> Result<Catalog> {
    let data_dir = &query.data_dir.clone();
    let client = Client::new(data_dir);
    let mut catalog = Catalog::new(query);
    match from {
        Some(place) => catalog.add_place(&arguments::place(place, data_dir))?,
        None => catalog.add_known_places(&repository::of_cluster(data_dir)?),
    }
    catalog.add_findings(client)?;
    if from.is_none() && catalog.query.cluster.is_none() {
        catalog.add_local(client)?;
    }
    // The cluster's own points go before those that another cluster has in one of its repositories.
    let is_own = |entry: &Entry| entry.is_local() && entry.point.form != Form::Undo;
    match catalog.query.own.clone().filter(|_| catalog.entries.iter().any(is_own)) {
        Some(own) => catalog.keep_lineage(own)?,
        // An archive that the user names may be of any cluster.
        None if from.is_some() && catalog.entries.iter().all(|entry| entry.listing().is_none()) => {}
        None => catalog.choose_cluster()?,
    }
    Ok(catalog)
}

pub fn run(asked: &Backups) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let namespace = asked.namespace.as_deref();
    let target = match asked.target.as_deref().filter(|text| *text != "cluster") {
        Some(text) => arguments::target(text, namespace, data_dir)?,
        None => namespace.map(Target::namespace).unwrap_or_default(),
    };
    let workspace = workspace_with_server(data_dir)?;
    let query = Query {
        target: target.clone(),
        data_dir: data_dir.clone(),
        credentials: asked.credentials.clone(),
        cluster: asked.of_cluster.clone(),
        own: Some(identity::of_running(data_dir)?),
        scratch: workspace.directory().join(stead_backup_restic::RECORD),
        ..Query::default()
    };
    let mut catalog = open(query, asked.from.as_deref())?;
    if !target.is_cluster() {
        catalog.read_records()?;
        for entry in catalog.entries.iter_mut().filter(|entry| entry.point.scope.is_cluster()) {
            read_or_mark(entry, &catalog.query)?;
        }
    }
    let rows = rows(&catalog);
    for trouble in &catalog.troubles {
        complain!("stead: {trouble}");
    }
    if asked.output.is_some() {
        tell!("{}", serde_json::to_string_pretty(&rows)?);
    } else if rows.is_empty()
        && let Some(question) = missing::namesakes(Client::new(data_dir), &target)
    {
        complain!("There are no backups of {}; {question}", target.arguments());
    } else if rows.is_empty() {
        let what = if target.is_cluster() { "sts/NAME".into() } else { target.arguments() };
        complain!("There are no backups; `stead protect {what}` takes them regularly.");
    } else {
        tell!("{}", table(rows).to_string().trim_end());
    }
    anyhow::ensure!(catalog.troubles.is_empty(), "the list is not complete");
    Ok(())
}

/// The oldest comes first.
fn rows(catalog: &Catalog) -> Vec<Row> {
    let target = &catalog.query.target;
    let has_target = |entry: &Entry| !part_of(&entry.point.claims, target).is_empty() || entry.has_objects_of(target);
    let chosen = if target.is_cluster() { BTreeMap::new() } else { catalog.assemble().applications() };
    let histories = catalog.histories();
    let own_claims = own_claims(catalog);
    let replaced = with_earlier_backup(&catalog.points(), &catalog.live);
    let in_question = in_question(&catalog.live, &|claim| replaced.contains(claim));
    // The backup of a claim does not show its application.
    let parts = Vec::from_iter(part_of(&catalog.live, target).keys().map(|name| Target::claim(name)));
    let mut sizes = BTreeMap::new();
    let mut rows = Vec::new();
    for entry in catalog.entries.iter().rev() {
        let point = &entry.point;
        // A record that was not read has the same claims as a newer one.
        let is_alike = |other: &&Entry| {
            other.point.scope == point.scope && other.outline(&target.namespace) == entry.outline(&target.namespace)
        };
        let is_listed = target.contains(&point.scope)
            || has_target(entry)
            || point.scope.is_claim() && parts.contains(&point.scope)
            || entry.saved.is_none() && catalog.entries.iter().filter(is_alike).any(has_target);
        if !is_listed {
            continue;
        }
        let lacks_volumes = match &entry.holder {
            Holder::Repository { backup, .. } => backup.is_incomplete,
            Holder::Archive(file) => manifest_of(file).is_ok_and(|manifest| !manifest.has_volumes),
            Holder::Snapshots(_) => false,
        };
        let is_replaced =
            |(claim, created)| catalog.live.contains_key(claim) && !own_claims.contains(&(claim, created));
        let claims = entry.listing().into_iter().flat_map(|backup| &backup.claims);
        let is_held =
            |claim: &&String| point.held.contains_key(*claim) || claims.clone().any(|(name, _)| name == *claim);
        let mut given_up = histories.given_up_at(point.time);
        given_up.retain(|claim| target.is_cluster() || *key_of(claim).namespace == *target.namespace);
        let is_given_up = point.form != Form::Undo && given_up.iter().any(is_held);
        let may_be_empty = |(name, created): (&String, jiff::Timestamp)| {
            let live = catalog.live.get(name).filter(|live| live.created == Some(created));
            live.is_some_and(|live| may_be_empty_at(point.time, live, in_question.contains(name.as_str())))
                || entry.start_of(name) == Start::Emptied
        };
        let notes = [
            (chosen.values().flatten().any(|one| std::ptr::eq(*one, entry)), "a restore takes it"),
            (point.form == Form::Undo, "what a restore has replaced"),
            (!point.scope.is_cluster() && saved_claims(entry).into_iter().any(is_replaced), "of an earlier claim"),
            (point.form != Form::Undo && saved_claims(entry).into_iter().any(may_be_empty), "a claim may be empty"),
            (is_given_up, "has data that was given up"),
            (lacks_volumes, "lacks volumes"),
            (point.damage.is_some(), "cannot be read"),
            (!point.damaged_claims.is_empty(), "has lost data"),
        ];
        let application = point.claims.values().next().filter(|_| point.form != Form::Backup && point.held.len() > 1);
        rows.push(Row {
            name: point.name.clone(),
            id: point.id.clone(),
            time: point.time,
            of: application.map_or(&point.scope, |claim| &claim.application).arguments(),
            place: entry.place(),
            bytes: size(catalog, entry, &mut sizes),
            drill: point.drill,
            was_checked: point.was_checked,
            notes: notes.iter().filter(|(is_true, _)| *is_true).map(|(_, note)| note.to_string()).collect(),
        });
    }
    rows
}

/// The claims whose data a backup has, each with its creation time.
fn saved_claims(entry: &Entry) -> Vec<(&String, jiff::Timestamp)> {
    if let Some(backup) = entry.listing() {
        return backup.claims.iter().map(|(name, created)| (name, *created)).collect();
    }
    entry.point.held.keys().filter_map(|name| Some((name, entry.point.claims.get(name)?.created?))).collect()
}

/// The names and creation times of today's claims, and of the earlier claims whose data they have got.
fn own_claims(catalog: &Catalog) -> BTreeSet<(&String, jiff::Timestamp)> {
    let mut own = BTreeSet::new();
    for entry in &catalog.entries {
        for (name, created) in saved_claims(entry) {
            let Some(live) = catalog.live.get(name) else { continue };
            if live.owns(entry.point.saved(name)) {
                own.insert((name, created));
            }
        }
    }
    own
}

/// Of a backup of the cluster, only the target's part counts. `measured` has the sizes of each node's snapshots.
fn size(catalog: &Catalog, entry: &Entry, measured: &mut BTreeMap<String, BTreeMap<String, u64>>) -> Option<u64> {
    let Query { target, data_dir, .. } = &catalog.query;
    if let Some(saved) = entry.saved.as_ref().filter(|_| entry.point.scope.is_cluster() && !target.is_cluster()) {
        return Some(
            part_of(&entry.point.claims, target).keys().filter_map(|claim| Some(saved.volume_of(claim)?.bytes)).sum(),
        );
    }
    let snapshots = match &entry.holder {
        Holder::Repository { backup, .. } => return Some(backup.bytes),
        Holder::Archive(file) => return Some(manifest_of(file).ok()?.volumes.iter().map(|volume| volume.bytes).sum()),
        Holder::Snapshots(snapshots) => snapshots,
    };
    let measure = |node: &String| {
        let order = Order::Measure { node: node.clone(), of_snapshots: true };
        match Session::of_command(data_dir, node).and_then(|mut session| session.call(order, &mut |_| Ok(()))) {
            Ok(Answer::Sizes(sizes)) => sizes,
            _ => BTreeMap::new(),
        }
    };
    let mut bytes = 0;
    for snapshot in snapshots.of_claims.values() {
        bytes += measured.entry(snapshot.node.clone()).or_insert_with_key(measure).get(&snapshot.directory)?;
    }
    Some(bytes)
}

fn table(rows: Vec<Row>) -> Table {
    let mut table = Table::new(&["time", "name", "id", "of", "place", "size", "drill", "notes"]);
    for Row { name, id, time, of, place, bytes, drill, was_checked, notes } in rows {
        let size = match bytes {
            None => "unknown".into(),
            Some(bytes) if bytes < 1 << 20 => format!("{}Ki", bytes.div_ceil(1 << 10)),
            Some(bytes) => format!("{}Mi", bytes.div_ceil(1 << 20)),
        };
        let id = if id == name { String::new() } else { id };
        let drill = match drill {
            None => String::new(),
            Some(DrillResult::Passed) if !was_checked => "started".into(),
            Some(result) => format!("{result:?}").to_lowercase(),
        };
        let cells = [format!("{time:.0}"), name, id, of, place, size, drill, notes.join(", ")];
        table.row(cells.map(|cell| cell.replace(char::is_control, " ")));
    }
    table
}
