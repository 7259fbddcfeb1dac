//! `stead recover`: looks (`look.rs`), prints the plan (`show.rs`), asks, and takes the steps (`steps.rs`).
//!
//! Guarantees: each run plans from what is there, so one that was interrupted is run again. After a step that brings
//! the objects back it looks again, and asks again unless the user has already agreed to all further steps. The
//! command that it prints agrees only to the steps above it.

mod backups;
mod look;
pub mod lost_volumes;
pub mod objects;
mod show;
mod site;
mod static_replicas;
mod steps;

use std::fs::File;

use anyhow::{Result, bail, ensure};
use stead_cli::flags::Recover;
use stead_client::{Client, kubeconfig, rights};
use stead_recovery::findings::Here;
use stead_recovery::plan::{Plan, Wishes, plan};
use stead_recovery::step::Step;
use stead_serve::recovery::survey::saved_snapshot;

use self::look::Look;
use self::objects::Objects;
use crate::tell;
use crate::terminal::confirm::Consent;

const NONE_LOST: &str = "none";

pub fn run(mut asked: Recover) -> Result<()> {
    asked.cluster.data_dir = std::path::absolute(&asked.cluster.data_dir)?;
    asked.from = asked.from.map(|place| super::restore::arguments::place(&place, &asked.cluster.data_dir));
    let dir = &asked.cluster.data_dir;
    rights::check(dir)?;
    // The restore onto an empty machine has a lock of its own.
    let turn = File::open(dir.join(stead_client::RUN)).ok().filter(|_| !asked.dry_run);
    ensure!(turn.iter().all(|turn| turn.try_lock().is_ok()), "another `stead recover` is under way on this machine");
    let mut wishes = wishes_of(&asked)?;
    let mut agreed = Vec::new();
    let mut taken = Vec::new();
    let mut left_over = Vec::new();
    let mut is_resumed = false;
    loop {
        let mut look = Look::take(&asked, &wishes)?;
        // After a step for the server, --backup has named the objects, and its user has not heard of any orphan.
        if taken.is_empty() && asked.backup.is_some() {
            look.found.volumes.iter_mut().for_each(|volume| volume.orphan = None);
        }
        if taken.is_empty() && site::has_taken_over(&asked, &look, &mut wishes) {
            tell!("An earlier run has restored the site on this machine.");
            is_resumed = true;
        }
        if look.found.here == Here::Works && !asked.dry_run {
            // A run that names no lost machine cannot tell that it follows an interrupted one.
            if is_resumed || asked.from.is_some() && kubeconfig::context(dir).is_none() {
                super::context::merge(None, dir)?;
            }
            if is_resumed {
                site::keep_keys(&asked, &look.catalog)?;
            }
        }
        if !taken.is_empty() {
            if look.found.here == Here::Node {
                return Ok(());
            }
            // A restore gives this server the name of a lost one, and may have dropped the others.
            if let Some(lost) = &mut wishes.lost {
                lost.retain(|name| look.found.machines.iter().any(|machine| machine.name == *name && !machine.is_own));
            }
        }
        let mut plan = plan(&look.found, &wishes);
        left_over.extend_from_slice(&look.obstacles);
        plan.obstacles.extend_from_slice(&left_over);
        if taken.is_empty() && !is_resumed && plan.steps.is_empty() {
            plan.obstacles.extend(look.advice_on_other_clusters(&asked));
        }
        if taken.is_empty() || plan.steps.iter().any(|step| !agreed.contains(step)) {
            show::findings(&look);
            if taken.is_empty() && is_plain_call_of_script(&asked) && steps::go_on_as_scripts_expect(&asked, &look)? {
                return Ok(());
            }
            show::plan(&plan);
            if asked.dry_run || !is_agreed(&asked, &look, &plan)? {
                return end_without_steps(&asked, &look, &wishes, &plan);
            }
            agreed.clone_from(&plan.steps);
        }
        match plan.steps.first().filter(|step| step.is_for_server()) {
            Some(step) if taken.contains(step) => bail!("the step has not helped; see `stead status` and `stead logs`"),
            Some(step) => {
                steps::take(&asked, &look, step)?;
                taken.push(step.clone());
                wishes.snapshot = None;
            }
            None => return finish(&asked, &look, plan, &taken),
        }
    }
}

fn wishes_of(asked: &Recover) -> Result<Wishes> {
    let named = asked.lost.iter().map(|name| name.trim().to_lowercase()).filter(|name| name != NONE_LOST);
    Ok(Wishes {
        lost: (!asked.lost.is_empty()).then(|| named.collect()),
        onto: asked.onto.clone(),
        snapshot: asked.snapshot.as_deref().map(saved_snapshot).transpose()?,
        are_from_plan: asked.plan.is_some(),
    })
}

/// Whether the command was called as earlier releases allowed it, where it asked nothing.
fn is_plain_call_of_script(asked: &Recover) -> bool {
    let has_later_flag = asked.dry_run
        || !asked.lost.is_empty()
        || asked.credentials.is_some()
        || [&asked.from, &asked.backup, &asked.of_cluster, &asked.onto].iter().any(|flag| flag.is_some());
    !has_later_flag && Consent::of(asked.yes) == Consent::Unattended
}

fn is_agreed(asked: &Recover, look: &Look, plan: &Plan) -> Result<bool> {
    if plan.steps.is_empty() {
        return Ok(false);
    }
    Consent::for_plan(asked.yes, asked.plan.as_deref(), &show::id_of(plan), look.found.risk).ask("Take these steps?")
}

fn end_without_steps(asked: &Recover, look: &Look, wishes: &Wishes, plan: &Plan) -> Result<()> {
    if plan.steps.is_empty() {
        ensure!(plan.obstacles.is_empty() || asked.dry_run, "nothing was changed");
        return Ok(());
    }
    tell!("\nTo take these steps, run:\n{}", show::command(asked, look, wishes, plan));
    ensure!(asked.dry_run, "these steps were not taken");
    Ok(())
}

/// One volume that fails does not hold up the others.
fn finish(asked: &Recover, look: &Look, mut plan: Plan, taken: &[Step]) -> Result<()> {
    steps::await_silence(asked, look, &plan.steps)?;
    for step in &plan.steps {
        match (steps::take(asked, look, step), step) {
            (Err(error), Step::RestoreVolume(restore)) => plan.obstacles.push(format!(
                "claim {} is not restored on node {}: {error:#}; run `stead recover` again, if need be with --onto or --backup",
                restore.claim, restore.onto
            )),
            (outcome, _) => outcome?,
        }
    }
    if plan.steps.iter().any(|step| matches!(step, Step::RestoreVolume(_))) {
        super::catalog::notes::spread(Client::new(&asked.cluster.data_dir), asked.credentials.as_deref())?;
    }
    let pending = Objects::of_running(&asked.cluster.data_dir)?.pending_restores();
    for remark in plan.remarks.iter().filter(|remark| !pending.contains(remark) && !look.notices.contains(remark)) {
        tell!("Note: {remark}.");
    }
    plan.obstacles.extend(pending);
    steps::invite(asked, look, &[taken, &plan.steps].concat())?;
    ensure!(plan.obstacles.is_empty(), "this is left to do:\n  {}", plan.obstacles.join("\n  "));
    tell!("All steps are taken. Pods may need two minutes to start; `stead status` shows them.");
    Ok(())
}
