//! Takes the steps of a recovery.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stead_backup_format::schedules;
use stead_cli::flags::{Recover, Restore, Token};
use stead_client::Client;
use stead_io::addresses::is_local;
use stead_json::Value;
use stead_recovery::findings::{Here, Reach, Saved};
use stead_recovery::step::Step;
use stead_recovery::timeline::Approval;
use stead_serve::config::Config;
use stead_serve::own_etcd::commands;
use stead_serve::recovery::rivals::refuse_second_cluster;
use stead_serve::recovery::{survey, timeline};
use stead_serve::store::repair::Repair;

use super::{Look, lost_volumes, site};
use crate::commands::backup::unlisted;
use crate::commands::catalog::Catalog;
use crate::commands::context;
use crate::commands::lifecycle::restart_around;
use crate::commands::machines;
use crate::commands::machines::servers;
use crate::commands::restore;
use crate::terminal::progress;
use crate::{complain, tell};

/// A node renews its Lease every 10 seconds. The pods of a deleted Node go 40 seconds later, which is after its fence.
const SILENCE_MIN: Duration = Duration::from_secs(25);
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The server's refusal may name flags, and `stead recover` does not have those.
const NO_START: &str = "the server does not start; get it running with `stead up`, and then run this command again";

pub fn take(asked: &Recover, look: &Look, step: &Step) -> Result<()> {
    let dir = &asked.cluster.data_dir;
    match step {
        Step::Start => restart_around(dir, &[], || Ok(())).context(NO_START)?,
        Step::RepairStore { .. } => {
            if let Some(repair) = Repair::plan(dir)? {
                tell!("the old files of the store are in {}", repair.perform()?.display());
            }
            restart_around(dir, &[], || Ok(()))?;
        }
        Step::Rejoin(server) => {
            restart_around(dir, &[], || commands::rejoin(dir, *server.ip()))?;
            servers::wait_for_vote(dir)?;
        }
        Step::GoOnAlone => go_on_alone(dir, None, Approval::Confirmed)?,
        Step::RestoreSnapshot(saved) => go_on_alone(dir, Some(Path::new(&saved.place)), Approval::Confirmed)?,
        Step::RestoreObjects(backup) => {
            restore(look, &Restore { keep_volumes: true, ..flags_for(asked, backup) })?;
            site::keep_keys(asked, &look.catalog)?;
        }
        Step::RestoreSite { backup, are_machines_lost, .. } => {
            restore(look, &Restore { machines_lost: *are_machines_lost, ..flags_for(asked, backup) })?;
            site::keep_keys(asked, &look.catalog)?;
        }
        Step::RebuildSite { .. } => site::rebuild(asked, &look.catalog)?,
        Step::GiveUp { node, .. } => {
            Client::new(dir).delete(&format!("/api/v1/nodes/{node}"))?;
        }
        Step::RestoreVolume(restore) => lost_volumes::restore(dir, &look.catalog, restore)?,
    }
    tell!("done: {step}");
    Ok(())
}

fn go_on_alone(dir: &Path, snapshot: Option<&Path>, approval: Approval) -> Result<()> {
    commands::check_quorum_is_lost(dir)?;
    progress::during("recovering", |_| restart_around(dir, &[], || commands::recover(dir, snapshot, approval)))
}

/// Without a terminal and further flags, the command recovers a lost quorum unasked, and gives up nothing else.
/// Returns whether that was the case.
pub fn go_on_as_scripts_expect(asked: &Recover, look: &Look) -> Result<bool> {
    let found = &look.found;
    let is_due = asked.snapshot.is_some() || matches!(found.here, Here::Stopped | Here::NoQuorum);
    if !is_due || !found.is_ha || found.working_server.is_some() {
        return Ok(false);
    }
    go_on_alone(&asked.cluster.data_dir, asked.snapshot.as_deref(), Approval::Unconfirmed)?;
    tell!("this server runs the cluster alone; all nodes and volumes are kept");
    tell!("the other servers come back when they start; another `stead recover` gives up those that are lost");
    tell!("nobody has confirmed this, so this server gives way if the others have kept running");
    Ok(true)
}

fn flags_for(asked: &Recover, backup: &Saved) -> Restore {
    Restore {
        file: backup.place.clone().into(),
        cluster: asked.cluster.clone(),
        backup: backup.id.clone(),
        credentials: asked.credentials.clone().filter(|_| backup.id.is_some()),
        is_for_recovery: true,
        ..Restore::default()
    }
}

fn restore(look: &Look, restore: &Restore) -> Result<()> {
    let dir = &restore.cluster.data_dir;
    // The objects of a single server name no servers, but its replacement has to ask it, too.
    let guard = |record: &Path| {
        let servers = look.found.machines.iter().filter(|machine| machine.is_server);
        let addresses = servers.filter_map(|server| server.address).chain(look.found.later_servers.clone());
        timeline::note_restore(record, Vec::from_iter(BTreeSet::from_iter(addresses)))?;
        refuse_second_cluster(record)
    };
    let mut is_restored = false;
    let started = restart_around(dir, &look.flags, || {
        restore::from_place(restore, Some(&look.catalog), &guard)?;
        drop_foreign_address(dir)?;
        is_restored = true;
        Ok(())
    });
    started.map_err(|error| if is_restored { error.context(NO_START) } else { error })?;
    // Only a single server can get other ranges, which it needs if the old data directory is still on this machine.
    if look.found.is_ha {
        restart_around(dir, &["--ha=true".into()], || Ok(()))?;
    }
    unlisted::note_catalog(dir, &look.catalog);
    remember_archives(dir, &look.catalog);
    context::merge(None, dir)?;
    Ok(())
}

/// A later restore would otherwise take an older backup from a repository.
fn remember_archives(dir: &Path, catalog: &Catalog) {
    for (directory, time) in &catalog.directories {
        if let Err(error) = schedules::record(dir, &directory.display().to_string(), Some(*time), None) {
            complain!("stead: restores need `--from {}` to find the archives there: {error:#}", directory.display());
        }
    }
}

fn drop_foreign_address(dir: &Path) -> Result<()> {
    if let Some(mut config) = Config::read(dir)?
        && let Some(address) = config.listen_address.take_if(|address| !is_local((*address).into()))
    {
        tell!("this machine does not have the --listen-address {address} of the backup; give `stead up` its own");
        config.save(dir)?;
    }
    Ok(())
}

/// Fails if a machine that is to be given up is back, or reaches the cluster although this server cannot call it.
pub fn await_silence(asked: &Recover, look: &Look, steps: &[Step]) -> Result<()> {
    let dir = &asked.cluster.data_dir;
    let is_given_up = |name: &str| steps.iter().any(|step| matches!(step, Step::GiveUp { node, .. } if node == name));
    let machines: Vec<_> = look.found.machines.iter().filter(|machine| is_given_up(&machine.name)).collect();
    let before = machines.iter().map(|machine| last_renewal(dir, &machine.name)).collect::<Result<Vec<_>>>()?;
    let begun = Instant::now();
    progress::during("making sure that the machines are lost", |_| {
        while !machines.is_empty() && begun.elapsed() < SILENCE_MIN {
            for (machine, before) in machines.iter().zip(&before) {
                let is_alive =
                    survey::reach(machine.address) == Reach::Answers || last_renewal(dir, &machine.name)? != *before;
                ensure!(!is_alive, "node {} is alive, so no machine was given up", machine.name);
            }
            std::thread::sleep(POLL_EVERY);
        }
        Ok(())
    })
}

fn last_renewal(dir: &Path, node: &str) -> Result<Value> {
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}");
    Ok(Client::new(dir).find(&path)?.unwrap_or_default()["spec"]["renewTime"].clone())
}

/// Prints the commands with which machines take the places of the lost ones.
pub fn invite(asked: &Recover, look: &Look, steps: &[Step]) -> Result<()> {
    for server in [true, false] {
        let leaves_gap = |step: &Step| match step {
            Step::GiveUp { is_server, .. } => (*is_server && look.found.is_ha) == server,
            Step::RestoreSite { are_machines_lost, .. } => *are_machines_lost && look.found.is_ha,
            _ => false,
        };
        if steps.iter().any(leaves_gap) {
            tell!("To add a {}, run this on it within two hours:", if server { "server" } else { "node" });
            let ttl = crate::commands::machines::servers::INVITATION_TIME;
            let cluster = asked.cluster.clone();
            machines::token(&Token::Create { cluster, print_join_command: true, server, ttl })?;
        }
    }
    Ok(())
}
