//! Prints the findings, the plan, and the command that carries it out.

use stead_cli::flags::Recover;
use stead_recovery::findings::{Here, Saved};
use stead_recovery::plan::{Plan, Wishes};
use stead_recovery::step::Step;

use super::Look;
use crate::commands::status::safety::span;
use crate::tell;
use crate::terminal::confirm;

const CLAIMS_SHOWN_MAX: usize = 4;

pub fn findings(Look { found, catalog, .. }: &Look) {
    tell!("This machine {}.", found.here);
    for machine in &found.machines {
        let role = if machine.is_server { "server" } else { "node" };
        let address = machine.address.map(|address| format!(" at {}", address.ip())).unwrap_or_default();
        let state = match &found.here {
            _ if !machine.is_own => machine.reach.to_string(),
            Here::Empty => "was here".into(),
            _ => "is this machine".into(),
        };
        let held = found.volumes.iter().filter(|volume| volume.node == machine.name);
        let claims: Vec<&str> = held.map(|volume| volume.claim.as_str()).collect();
        let volumes = match claims.len() {
            0 => "none".into(),
            1..=CLAIMS_SHOWN_MAX => claims.join(", "),
            count => format!("{} and {} more", claims[..CLAIMS_SHOWN_MAX].join(", "), count - CLAIMS_SHOWN_MAX),
        };
        tell!("  {role} {}{address} {state}; volumes: {volumes}", machine.name);
    }
    for volume in found.volumes.iter().filter(|volume| volume.is_missing) {
        tell!("  claim {} is missing on node {}; if its disk is only not mounted, mount it", volume.claim, volume.node);
    }
    if found.is_ha && found.here != Here::Empty {
        tell!("  newest snapshot of etcd: {}", with_age(found.snapshot.as_ref()));
    }
    // With --backup, the catalogue has no other.
    if catalog.query.backup.is_none() {
        tell!("  newest backup of the cluster: {}", with_age(found.backup.as_ref()));
    }
    for trouble in &catalog.troubles {
        tell!("  {trouble}");
    }
}

fn with_age(saved: Option<&Saved>) -> String {
    let Some(saved) = saved else { return "none was found".into() };
    format!("{saved}, {} old", span(stead_io::clock::now().duration_since(saved.time)))
}

pub fn plan(plan: &Plan) {
    if !plan.steps.is_empty() {
        tell!("\nPlan:");
    } else if plan.obstacles.is_empty() {
        tell!("\nThere is nothing to recover. What was deleted by mistake comes back with `stead restore`.");
    }
    for (index, step) in plan.steps.iter().enumerate() {
        tell!("  {}. {step}\n     loses: {}", index + 1, step.losses().join("\n            "));
    }
    for remark in &plan.remarks {
        tell!("Note: {remark}.");
    }
    for obstacle in &plan.obstacles {
        tell!("Left to you: {obstacle}.");
    }
    let gives_up = |step: &Step| {
        matches!(step, Step::GiveUp { .. } | Step::GoOnAlone | Step::RestoreSite { .. } | Step::RebuildSite { .. })
    };
    if plan.steps.iter().any(gives_up) {
        tell!("Go on only if the lost machines are switched off. If they can come back, waiting loses nothing.");
    }
}

/// A digest of the steps and their losses, as they are shown.
pub fn id_of(plan: &Plan) -> String {
    let steps = Vec::from_iter(plan.steps.iter().map(|step| format!("{step}: {}", step.losses().join("; "))));
    confirm::plan_id(&steps)
}

/// It names the lost machines, so that it gives up no other one that is silent by then.
pub fn command(asked: &Recover, look: &Look, wishes: &Wishes, plan: &Plan) -> String {
    let lost = look.found.machines.iter().filter(|machine| wishes.counts_as_lost(machine));
    let lost: Vec<&str> = lost.map(|machine| machine.name.as_str()).collect();
    let flags = [
        ("lost", Some(if lost.is_empty() { super::NONE_LOST.into() } else { lost.join(",") })),
        ("from", asked.from.clone()),
        ("credentials", asked.credentials.as_ref().map(|file| file.display().to_string())),
        ("backup", asked.backup.clone()),
        ("cluster", asked.of_cluster.clone()),
        ("onto", asked.onto.clone()),
        ("snapshot", wishes.snapshot.as_ref().map(|saved| saved.place.clone())),
    ];
    confirm::command_for_plan("stead recover", &flags, &id_of(plan))
        + &stead_client::profile::place(&asked.cluster.data_dir)
}
