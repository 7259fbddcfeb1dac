//! Gathers what is left: the state of this machine, the other machines, the volumes and the backups.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use stead_backup_format::restore_notes::{self, Stored};
use stead_backup_restic::RECORD;
use stead_cli::flags::Recover;
use stead_client::Client;
use stead_control::names::VOLUME;
use stead_host::named_disks::{self, NamedDisk, arrivals};
use stead_host::workspace::Workspace;
use stead_io::etcd_status::{Member, MemberState};
use stead_kinds::persistentvolume::identity::NOTICE;
use stead_planner::copies::Arrival;
use stead_planner::machines::Machines;
use stead_recovery::findings::{Findings, Here, Reach, Volume};
use stead_recovery::plan::Wishes;
use stead_serve::config::Config;
use stead_serve::recovery::renewal::last_cluster;
use stead_serve::recovery::survey::{self, Survey};

use super::objects::{Objects, find_copies};
use super::{backups, site, static_replicas};
use crate::commands::catalog::entry::Entry;
use crate::commands::catalog::{Catalog, RISK_OF_UNREADABLE, RISK_TO_OTHER_REPLICAS, notes};
use crate::commands::lifecycle::data_disk;
use crate::commands::volume::dismiss::is_undecided;
use crate::terminal::progress;

/// An election must not pass for the loss of the quorum.
const READ_ATTEMPTS: usize = 3;

#[derive(Default)]
pub struct Look {
    pub found: Findings,
    pub catalog: Catalog,
    /// What the restore of the site leaves to its user.
    pub obstacles: Vec<String>,
    /// The flags with which the restored server starts.
    pub flags: Vec<String>,
    /// The remarks on why pods wait, which the steps may change.
    pub notices: Vec<String>,
}

impl Look {
    pub fn take(asked: &Recover, wishes: &Wishes) -> Result<Look> {
        let dir = &asked.cluster.data_dir;
        if asked.from.is_some() && dir.join(site::UNFINISHED).exists() {
            return Look::of_empty_machine(asked);
        }
        let Some(config) = Config::read(dir)? else { return Look::of_empty_machine(asked) };
        let members = members_of_etcd(dir);
        let (mut found, objects) = progress::during("asking the machines", |_| survey_machine(dir, &config, &members))?;
        found.volumes = objects.volumes();
        let mut listed = Vec::new();
        if found.here == Here::Works {
            let answering = found.machines.iter().filter(|machine| machine.reach == Reach::Answers);
            let names: Vec<&str> = answering.map(|machine| machine.name.as_str()).collect();
            listed = progress::during("checking the nodes' disks", |_| find_copies(dir, &names, &mut found.volumes))?;
            look_at_static_volumes(dir, &objects, &mut found);
            // Such a server works through the members of the others.
            if members.iter().any(|member| member.is_own && member.state == MemberState::Unreachable)
                && let Some(why) = survey::damage_of_member(dir, &config)?
            {
                found.here = Here::NoObjects(why);
            }
        }
        let workspace = Workspace::create(dir)?;
        let mut catalog = backups::open(asked, &objects, &workspace.directory().join(RECORD))?;
        let is_of_cluster = |entry: &&Entry| entry.point.scope.is_cluster() && entry.point.damage.is_none();
        found.backup = catalog.entries.iter().find(is_of_cluster).map(backups::saved);
        found.unreadable.clone_from(&catalog.unreadable);
        let remains = found.machines.iter().filter(|machine| !wishes.counts_as_lost(machine));
        let remains = BTreeSet::from_iter(remains.map(|machine| machine.name.clone()));
        let lost = found.volumes.iter().filter(|volume| volume.is_missing || !remains.contains(&volume.node));
        let lost = lost.filter(|volume| !volume.is_claim_deleted).map(|volume| volume.claim.clone()).collect();
        backups::choose(&mut catalog, &objects, &mut found, &lost, &remains)?;
        if found.here == Here::Works && asked.backup.is_none() {
            doubt_backups(&mut found, wishes, &listed);
        }
        if matches!(found.here, Here::NoObjects(_)) && !found.is_ha {
            catalog.read_records()?;
            found.remarks.extend(catalog.assemble().remark_on_unknown_nodes());
        }
        if matches!(found.here, Here::NoObjects(_))
            && let Stored::Damaged(file) = restore_notes::read(dir)?
        {
            found.remarks.push(notes::warning_of_damage(&file));
            found.risk = Some(notes::RISK_OF_DAMAGE);
        }
        found.remarks.extend(objects.pending_restores());
        let mut obstacles = Vec::new();
        let mut notices = Vec::new();
        for volume in &found.volumes {
            let object = objects.snapshot.find(VOLUME, "", &volume.name).filter(|_| objects.is_live);
            if let Some(choice) = open_choice(dir, volume) {
                obstacles.push(choice);
            } else if let Some(notice) = object.and_then(|object| object.meta.annotation(NOTICE)) {
                let is_waiting = is_undecided(Client::new(dir), &volume.node, &volume.name)?;
                let list = if is_waiting { &mut obstacles } else { &mut notices };
                list.push(format!("claim {}: {notice}", volume.claim));
            }
        }
        found.remarks.extend_from_slice(&notices);
        Ok(Look { found, catalog, obstacles, flags: Vec::new(), notices })
    }

    /// What to do if the named place has only the backups of other clusters, as after a `stead up` that came too early.
    pub fn advice_on_other_clusters(&self, asked: &Recover) -> Option<String> {
        let place =
            asked.from.as_ref().filter(|_| self.catalog.entries.is_empty() && !self.catalog.troubles.is_empty())?;
        let mut advice =
            format!("to bring back the cluster of {place}, run this again with the --data-dir of an empty directory");
        if self.found.here == Here::Works && self.found.volumes.is_empty() && self.found.machines.len() <= 1 {
            let flags = stead_client::profile::place(&asked.cluster.data_dir);
            advice +=
                &format!(". If the cluster here has nothing that you need, `stead delete{flags}` makes room for it");
        }
        Some(advice)
    }

    fn of_empty_machine(asked: &Recover) -> Result<Look> {
        let missing_disk = data_disk::remark_on_missing_disk(&asked.cluster.data_dir);
        if asked.from.is_none() {
            let found = Findings { remarks: Vec::from_iter(missing_disk), ..Findings::default() };
            return Ok(Look { found, ..Look::default() });
        }
        std::fs::create_dir_all(&asked.cluster.data_dir)?;
        let workspace = Workspace::create(&asked.cluster.data_dir)?;
        let record = workspace.directory().join(RECORD);
        let mut catalog = backups::open(asked, &Objects::default(), &record)?;
        catalog.read_records()?;
        let mut unread = Vec::new();
        if let Some(lost) = catalog.base().and_then(|base| Some(Objects::of_backup(&base.saved.as_ref()?.objects))) {
            unread = backups::add_places_of(&mut catalog, &lost)?;
        }
        let assembly = catalog.assemble();
        let mut found = Findings::default();
        if let Some(base) = assembly.base {
            let objects = Objects::of_backup(&assembly.contents.objects);
            base.holder.unpack_record(&record)?;
            let note = catalog.machines_after(base.point.time, &[&catalog.cluster]);
            let later = Objects::of_backup(&note.map(Machines::objects).unwrap_or_default()).snapshot;
            found = progress::during("asking the machines", |_| survey::of_backup(&record, &objects.snapshot, &later))?;
            found.volumes = objects.volumes();
            found.backup = Some(backups::saved(base));
        }
        found.applications = assembly.departures();
        found.risk = catalog.risk(&assembly.plan);
        found.remarks = Vec::from_iter(missing_disk);
        found.remarks.extend(unread);
        found.remarks.extend(assembly.remarks());
        for remark in static_replicas::remarks(&assembly) {
            found.risk.get_or_insert(RISK_TO_OTHER_REPLICAS);
            found.remarks.push(remark);
        }
        found.remarks.extend(named_disks::usable(&asked.cluster.data_dir).iter().filter_map(remark_on_volumes));
        found.remarks.extend(assembly.remark_on_unknown_nodes());
        found.remarks.extend(assembly.plan.lost.iter().map(|claim| format!("no backup has the data of claim {claim}")));
        // Machines that have kept running have their pods in the old ranges.
        let has_survivors = found.machines.iter().any(|machine| !machine.is_own && machine.reach == Reach::Answers);
        let flags =
            if has_survivors { site::flags_to_keep_ranges(&asked.cluster.data_dir, &record) } else { Vec::new() };
        if !has_survivors {
            found.remarks.extend(site::remark_on_addresses(&asked.cluster.data_dir, &catalog, &record));
        }
        let obstacles = Vec::from_iter(assembly.obstacles);
        Ok(Look { found, catalog, obstacles, flags, notices: Vec::new() })
    }
}

/// A restore gives up all later data of its claim, so its user has to know where Stead could not look for that.
fn doubt_backups(found: &mut Findings, wishes: &Wishes, listed: &[String]) {
    if found.volumes.iter().all(|volume| volume.backup.is_none()) {
        return;
    }
    if !found.unreadable.is_empty() {
        found.risk = Some(RISK_OF_UNREADABLE);
    }
    for machine in &found.machines {
        if !wishes.counts_as_lost(machine) && !listed.contains(&machine.name) {
            let name = &machine.name;
            found.remarks.push(format!("node {name} has not listed its disk, and may have newer data than the backup"));
            found.risk = Some("a machine that you keep may have newer data");
        }
    }
}

fn remark_on_volumes(disk: &NamedDisk) -> Option<String> {
    disk.contents().ok()?.first()?;
    let age = disk.last_use().map(|time| format!(", and was last in use at {time:.0}")).unwrap_or_default();
    Some(format!(
        "disk {} has volumes{age}; those that are newer than their backups stay, and Stead asks if it cannot tell",
        disk.name
    ))
}

/// What is left to do for a volume that a restore has found on its disk, and could not compare with the backup.
fn open_choice(dir: &Path, volume: &Volume) -> Option<String> {
    let Volume { name, claim, node, .. } = volume;
    (arrivals::of(dir, name).ok()? == Some(Arrival::Contested)).then(|| {
        format!(
            "the pods of claim {claim} wait, because the copy on its disk may be older than the backup. To take the backup, \
             run `stead volume dismiss {name} --node {node}` and then `stead recover`; to take that copy, run \
             `stead volume adopt {name} --node {node}`"
        )
    })
}

fn survey_machine(dir: &Path, config: &Config, members: &[Member]) -> Result<(Findings, Objects)> {
    let state = state_of_process(dir, config);
    let works = state == Here::Works;
    let live = if works { Objects::of_running(dir)? } else { Objects::default() };
    let Survey { found, stored_objects } = survey::of_machine(dir, config, state, members, &live.snapshot)?;
    let mut objects = if works { live } else { Objects::of_snapshot(stored_objects) };
    // Its repository may also have the backups of copies. One of several servers may have missed a recovery.
    if objects.identity.is_none() && !found.is_ha {
        objects.identity = last_cluster(dir);
    }
    Ok((found, objects))
}

fn state_of_process(dir: &Path, config: &Config) -> Here {
    if !Client::new(dir).is_up() {
        Here::Stopped
    } else if config.joined.is_some() {
        Here::Node
    } else if (0..READ_ATTEMPTS).any(|_| Client::new(dir).get("/api/v1/namespaces/default").is_ok()) {
        Here::Works
    } else {
        Here::NoQuorum
    }
}

fn members_of_etcd(dir: &Path) -> Vec<Member> {
    let status = Client::new(dir).status().unwrap_or_default();
    status.etcd.unwrap_or_default().members
}

/// Only those on this machine can be seen to be missing.
fn look_at_static_volumes(data_dir: &Path, objects: &Objects, found: &mut Findings) {
    let own_nodes = stead_host::workspace::node_names(data_dir);
    let mut unchecked = Vec::new();
    for one in objects.static_volumes() {
        let here = found.volumes.iter_mut().find(|volume| volume.name == one.name && own_nodes.contains(&volume.node));
        match here {
            Some(volume) if one.path.try_exists().is_ok_and(|exists| !exists) => volume.is_missing = true,
            _ => unchecked.push(one.claim),
        }
    }
    if let Some(first) = unchecked.first() {
        found.remarks.push(format!(
            "this does not check the files on static volumes, such as that of claim {first}; `stead restore` brings \
             back lost ones"
        ));
    }
}
