//! Asks the catalogue and the planner which backups a recovery takes.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use stead_cli::flags::Recover;
use stead_client::Client;
use stead_control::facts::cluster;
use stead_planner::claims::{Claims, key_of};
use stead_planner::clusters::last_successor;
use stead_planner::plan::{Plan, Source, plan};
use stead_recovery::findings::{Findings, Saved, Volume, VolumeKind};

use super::objects::Objects;
use crate::commands::catalog::entry::{Entry, Holder};
use crate::commands::catalog::{Catalog, Query, RISK_TO_OTHER_REPLICAS};

pub fn open(asked: &Recover, objects: &Objects, scratch: &Path) -> Result<Catalog> {
    let mut catalog = Catalog::new(Query {
        data_dir: asked.cluster.data_dir.clone(),
        credentials: asked.credentials.clone(),
        backup: asked.backup.clone(),
        cluster: asked.of_cluster.clone(),
        own: objects.identity.clone(),
        scratch: scratch.into(),
        ..Query::default()
    });
    match &asked.from {
        Some(place) => catalog.add_place(place)?,
        None => catalog.add_known_places(&objects.repositories),
    }
    let first = catalog.entries.first().map(Entry::place);
    match &objects.identity {
        Some(own) if asked.backup.is_none() && asked.of_cluster.is_none() => catalog.keep_lineage(own.clone())?,
        _ => catalog.choose_cluster().context("the repository")?,
    }
    if let Some(place) = first.filter(|_| catalog.entries.is_empty()) {
        let way = "bringing one back takes a data directory without a cluster";
        catalog.troubles.push(format!("{place} has only backups of other clusters; {way}"));
    }
    if let Some(name) = &asked.backup {
        ensure!(!catalog.entries.is_empty(), "no backup {name} was found; see `stead backup --list URL`");
    }
    Ok(catalog)
}

/// The lost cluster may have written newer backups into archives, and into other repositories, whose keys are in its
/// Secrets. So may a cluster that has replaced it. Returns a remark for each directory that this machine lacks.
pub fn add_places_of(catalog: &mut Catalog, lost: &Objects) -> Result<Vec<String>> {
    let known: BTreeSet<String> = catalog.entries.iter().map(Entry::place).collect();
    let ids = Vec::from_iter(catalog.entries.iter().filter_map(|entry| entry.repository()?.id.clone()));
    let mut others = lost.repositories.clone();
    others.retain(|access| access.id.as_ref().is_some_and(|id| !ids.contains(id)));
    let namespace = lost.snapshot.get(&cluster::key()).map(|namespace| namespace.value()).unwrap_or_default();
    let mut directories = cluster::archive_directories(&namespace);
    // Whoever names one archive has chosen among them.
    let is_one_archive =
        catalog.directories.is_empty() && catalog.entries.iter().all(|entry| entry.listing().is_none());
    directories.retain(|directory| !is_one_archive && !catalog.directories.contains_key(Path::new(directory)));
    let mut remarks = Vec::new();
    if others.is_empty() && directories.is_empty() || catalog.query.backup.is_some() {
        return Ok(remarks);
    }
    let named_end = catalog.entries.first().map(|entry| entry.point.time).unwrap_or_default();
    catalog.add_known_places(&others);
    for directory in directories {
        if let Err(error) = catalog.add_place(&directory) {
            remarks.push(format!("the archives in {directory} may be newer, but cannot be read here: {error:#}"));
        }
    }
    // The keys and the settings come from the place that the user has named.
    catalog.base_places = Some(known);
    let saved =
        if catalog.cluster.id.is_empty() { lost.identity.clone().unwrap_or_default() } else { catalog.cluster.clone() };
    let listed = Vec::from_iter(catalog.entries.iter().filter_map(Entry::listing));
    let own_times = listed.iter().filter(|backup| backup.cluster.id == saved.id).map(|backup| backup.time);
    let successor = last_successor(&listed, &saved, own_times.fold(named_end, Ord::max));
    let cluster = successor.filter(|_| catalog.query.cluster.is_none()).cloned().unwrap_or(saved);
    catalog.keep_lineage(cluster)?;
    catalog.read_records()?;
    Ok(remarks)
}

pub fn saved(entry: &Entry) -> Saved {
    Saved { place: entry.place(), id: entry.listing().map(|backup| backup.id.clone()), time: entry.point.time }
}

/// Gives the volumes of these claims their backups, and adds the remarks on that choice. `remains` has the nodes
/// that are not lost.
pub fn choose(
    catalog: &mut Catalog,
    objects: &Objects,
    found: &mut Findings,
    lost: &BTreeSet<String>,
    remains: &BTreeSet<String>,
) -> Result<()> {
    if lost.is_empty() {
        return Ok(());
    }
    let volumes = &mut found.volumes;
    let mut claims: Claims = if objects.is_live {
        catalog.add_findings(Client::new(&catalog.query.data_dir.clone()))?;
        catalog.live.clone()
    } else {
        objects.claims()
    };
    catalog.read_records()?;
    catalog.histories().add_to(&mut claims);
    let chosen = plan(&catalog.points(), &claims, &|claim| lost.contains(claim));
    let mut remarks = catalog.remarks(&chosen);
    let is_plain = |volume: &&Volume| {
        !volume.is_claim_deleted && matches!(volume.kind, VolumeKind::Directory | VolumeKind::Replaced(_))
    };
    let plain: BTreeSet<String> = volumes.iter().filter(is_plain).map(|volume| volume.claim.clone()).collect();
    let mut groups = BTreeSet::new();
    let mut risk = catalog.risk(&chosen);
    for volume in volumes.iter_mut().filter(|volume| lost.contains(&volume.claim) && plain.contains(&volume.claim)) {
        let Some(source) = chosen.sources.get(&volume.claim) else { continue };
        volume.backup = Some(saved(catalog.entry_of(source.point)));
        let own = &claims[&volume.claim];
        // The plan restores no volume that has another copy, so what follows is for the next claim of its pod.
        let has_copy = volume.copy_on.is_some() || volume.moved_to.is_some();
        if has_copy || !groups.insert(&own.group) {
            continue;
        }
        for (name, _) in claims.iter().filter(|(_, claim)| claim.group == own.group) {
            if !plain.contains(name) || !chosen.sources.contains_key(name) {
                remarks.push(format!(
                    "claim {name} cannot go back in time with {}, although one pod has both",
                    volume.claim
                ));
            } else if !lost.contains(name) {
                volume.along.push(name.clone());
            }
        }
        if claims.iter().any(|(name, other)| {
            other.application == own.application && other.group != own.group && !other.is_spare && !lost.contains(name)
        }) {
            risk.get_or_insert(RISK_TO_OTHER_REPLICAS);
            let application = own.whole().arguments();
            let of_pod = claims.iter().filter(|(_, claim)| claim.group == own.group);
            let names = Vec::from_iter(of_pod.map(|(name, _)| key_of(name).name.to_string())).join(" ");
            remarks.push(format!(
                "the other replicas of {application} keep their data. The restored one may fail to catch up with them, \
                 or DAMAGE their data if it leads. If they have all data and fill an empty member, run \
                 `kubectl -n {} delete pvc {names} --wait=false`, delete its pod in the same way, and run \
                 `stead recover` again; `stead restore {application}` takes all back",
                own.application.namespace
            ));
        }
    }
    if objects.is_live {
        // Tenants write these objects, and must not be able to stop a recovery.
        let local = remarks_on_local_backups(catalog, &chosen, lost, remains);
        remarks.extend(local.unwrap_or_else(|error| vec![format!("the local backups cannot be listed: {error:#}")]));
    }
    remarks.dedup();
    found.remarks.extend(remarks);
    found.risk = risk;
    Ok(())
}

/// A recovery takes no snapshot, which is usually lost with its volume. One that is left may be the best there is.
fn remarks_on_local_backups(
    catalog: &Catalog,
    chosen: &Plan,
    lost: &BTreeSet<String>,
    remains: &BTreeSet<String>,
) -> Result<Vec<String>> {
    let mut local = Catalog::new(Query { backup: None, ..catalog.query.clone() });
    local.live.clone_from(&catalog.live);
    local.add_local(Client::new(&catalog.query.data_dir))?;
    // Of a backup whose volumes were on several nodes, a part may be left.
    for Entry { point, holder, .. } in &mut local.entries {
        let Holder::Snapshots(all) = holder else { continue };
        point.held.retain(|claim, _| all.of_claims.get(claim).is_some_and(|one| remains.contains(&one.node)));
    }
    let mut remarks = Vec::new();
    for (claim, source) in plan(&local.points(), &local.live, &|claim| lost.contains(claim)).sources {
        let point = source.point;
        let Holder::Snapshots(snapshots) = &local.entry_of(point).holder else { continue };
        let node = &snapshots.of_claims[&claim].node;
        let is_worse =
            |taken: &Source| source.doubt.is_none() && (taken.doubt.is_some() || taken.point.time < point.time);
        if lost.contains(&claim) && chosen.sources.get(&claim).is_none_or(is_worse) {
            let key = key_of(&claim);
            remarks.push(format!(
                "node {node} may still have {point} of claim {claim}, of {:.0}. To take it, delete the claim and its pod if \
                 their node is lost, and run `stead restore pvc/{} -n {} --backup {}`",
                point.time, key.name, key.namespace, point.id
            ));
        }
    }
    Ok(remarks)
}
