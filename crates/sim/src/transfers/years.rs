//! Silence means that all is well: work that has stopped is reported (Reported), and once a fault ends, the work
//! resumes and its problem ends without a person (Resumed).
//!
//! Backups of a set and of the cluster, drills, checks and prunings have schedules.
//! One fault follows another, each with a calm after it. Months pass while the
//! cluster is switched off. The checks compare the findings of `stead status` with what arrives in the repository.

use jiff::SignedDuration;
use stead_api::{KindName, Object};
use stead_control::names::{REPOSITORY, SET_BACKUP};
use stead_diagnosis::{Cluster, Greeting, Listener, Observer, Refusal, Reply};
use stead_json::json;
use stead_kinds::stead::set_backup::BackupStatus;

use super::events::BACKUPS;
use super::repository::Hang;
use super::{Checked, MACHINES, Sabotage, TURNS, World};

const DRILL_TIMEOUT_SECONDS: u64 = 120;
/// A drill that has passed in a namespace ends its finding a moment before the repository hears of it.
const NOTED_WITHIN_SECONDS: u64 = 10;
/// This is longer than any timeout that a job or a controller waits for.
const RESUMED_WITHIN_SECONDS: u64 = 4000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Hang(Hang),
    SilentMachine,
    /// The clock is ahead for a while, and is then corrected.
    ClockAhead,
    SwitchedOff,
}

const ALL_FAULTS: [Fault; 7] = [
    Fault::Hang(Hang::AllTasks),
    Fault::Hang(Hang::Checks),
    Fault::Hang(Hang::Prunings),
    Fault::Hang(Hang::Drills),
    Fault::SilentMachine,
    Fault::ClockAhead,
    Fault::SwitchedOff,
];

#[derive(Clone, Copy, Debug)]
enum Duty {
    SetBackups,
    Drills,
    ClusterBackups,
    Checks,
    Prunings,
}

impl Duty {
    /// The kind of the object that has its schedule.
    fn kind(self) -> KindName {
        if matches!(self, Duty::SetBackups | Duty::Drills) { SET_BACKUP } else { REPOSITORY }
    }

    /// Its period, the shortest grace, and 20 seconds for the work.
    fn reported_within_seconds(self) -> u64 {
        match self {
            Duty::SetBackups | Duty::ClusterBackups => 200,
            Duty::Checks | Duty::Prunings => 260,
            Duty::Drills => 200 + DRILL_TIMEOUT_SECONDS,
        }
    }

    /// How often it has succeeded, as the repository sees it.
    fn successes(self, world: &World) -> usize {
        let repository = &world.repository;
        match self {
            Duty::SetBackups => repository.set_backups,
            Duty::Drills => repository.passed_drills,
            Duty::ClusterBackups => repository.cluster_backups,
            Duty::Checks => repository.checks,
            Duty::Prunings => repository.prunings,
        }
    }
}

struct Arrivals {
    duty: Duty,
    count: usize,
    silent_seconds: u64,
    /// For how long a finding has been due and missing.
    unreported_seconds: u64,
}

struct Run {
    world: World,
    schedules: [Arrivals; 5],
}

/// Runs one seed, and returns how many days have passed in it.
///
/// # Errors
/// The rule that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>, is_loud: bool) -> Result<u64, String> {
    let mut world = World::new(seed, sabotage, is_loud)?;
    world.create_workload();
    let spec = json!({"statefulSet": "db", "repository": "main", "schedule": "* * * * *", "keep": 2,
        "drill": {"timeoutSeconds": DRILL_TIMEOUT_SECONDS}});
    assert!(world.create(BACKUPS, "SetBackup", "often", spec));
    let duties = [Duty::SetBackups, Duty::Drills, Duty::ClusterBackups, Duty::Checks, Duty::Prunings];
    let schedules = duties.map(|duty| Arrivals { duty, count: 0, silent_seconds: 0, unreported_seconds: 0 });
    let mut run = Run { world, schedules };
    run.calm().map_err(|violation| format!("seed {seed}: {violation}"))?;
    let mut faults = ALL_FAULTS.to_vec();
    while !faults.is_empty() {
        let fault = faults.swap_remove(run.world.rng.below(faults.len() as u64) as usize);
        run.world.say(|| format!("{fault:?}"));
        run.suffer(fault)
            .and_then(|()| run.calm())
            .map_err(|violation| format!("seed {seed}, {fault:?}: {violation}"))?;
    }
    Ok(run.world.second().unsigned_abs() / 86_400)
}

impl Run {
    fn suffer(&mut self, fault: Fault) -> Checked {
        let lead = self.world.rng.below(60);
        self.pass(lead)?;
        let seconds = self.world.rng.below(500);
        let leap = SignedDuration::from_hours(1 + self.world.rng.below(2 * 365 * 24).cast_signed());
        match fault {
            Fault::Hang(hang) => {
                self.world.repository.hang = Some(hang);
                self.pass(seconds)?;
                self.world.repository.hang = None;
            }
            Fault::SilentMachine => {
                let index = self.world.rng.below(MACHINES as u64) as usize;
                self.world.machines[index].cut_since = Some(self.world.now);
                self.pass(seconds)?;
                self.world.machines[index].cut_since = None;
            }
            Fault::ClockAhead => {
                self.set_clock(leap);
                self.pass(seconds)?;
                self.set_clock(-leap);
            }
            Fault::SwitchedOff => {
                for machine in &mut self.world.machines {
                    machine.lose_power(self.world.now);
                }
                self.set_clock(leap);
            }
        }
        Ok(())
    }

    /// Each process starts anew when its machine's clock is set.
    fn set_clock(&mut self, leap: SignedDuration) {
        let world = &mut self.world;
        world.now += leap;
        if leap.is_negative() && world.sabotage == Some(Sabotage::KeepTimers) {
            return;
        }
        world.runner.jobs.clear();
        world.replace_leader(0, world.plane.head(), false);
        for machine in &mut world.machines {
            machine.kill_process();
            machine.start_process(world.now);
        }
    }

    fn pass(&mut self, seconds: u64) -> Checked {
        for _ in 0..seconds {
            for _ in 0..TURNS {
                self.world.advance()?;
            }
            for Arrivals { duty, count, silent_seconds, unreported_seconds } in &mut self.schedules {
                let now = duty.successes(&self.world);
                *silent_seconds = if now > *count { 0 } else { *silent_seconds + 1 };
                *count = now;
                let is_unreported =
                    *silent_seconds > duty.reported_within_seconds() && findings(&self.world, duty.kind()).is_empty();
                *unreported_seconds = if is_unreported { *unreported_seconds + 1 } else { 0 };
                if *unreported_seconds > NOTED_WITHIN_SECONDS {
                    return Err(format!("Reported: {duty:?} have stopped, and there is no finding"));
                }
            }
        }
        Ok(())
    }

    /// Lasts until each duty has succeeded twice more, since the first may have been under way.
    fn calm(&mut self) -> Checked {
        let before = self.schedules.each_ref().map(|schedule| schedule.count);
        let mut open = Vec::new();
        for _ in 0..RESUMED_WITHIN_SECONDS / 10 {
            self.pass(10)?;
            open.clear();
            for (schedule, before) in self.schedules.iter().zip(before) {
                open.extend(findings(&self.world, schedule.duty.kind()));
                if schedule.count < before + 2 {
                    open.push(format!("{:?} do not succeed", schedule.duty));
                }
            }
            if open.is_empty() {
                return Ok(());
            }
        }
        Err(format!("Resumed: {}", open.join("; ")))
    }
}

fn findings(world: &World, kind: KindName) -> Vec<String> {
    let objects = world.objects();
    let cluster = Cluster::new(&objects, world.now, &Administrator);
    let mut all = Vec::from_iter(objects.list(kind, "").flat_map(|object| cluster.examine(object)));
    if world.sabotage == Some(Sabotage::OnlyErrors) {
        all.retain(|finding| !finding.what.starts_with("is overdue"));
    }
    let mut lines = Vec::from_iter(all.iter().map(|finding| format!("{} {}", finding.name, finding.what)));
    // `stead status` takes this problem from the schedule itself.
    if kind == SET_BACKUP {
        lines.extend(objects.list(kind, "").filter_map(|backup| BackupStatus::of(backup).drill_error));
    }
    lines
}

struct Administrator;

impl Observer for Administrator {
    fn sightings(&self) -> stead_safety::Sightings {
        stead_safety::Sightings::default()
    }

    fn may_list(&self, _: KindName, _: &str) -> bool {
        true
    }

    fn listeners(&self, _: &Object) -> Option<Vec<Listener>> {
        None
    }

    fn connect(&self, _: &Object, _: u16, _: Greeting) -> Reply {
        unreachable!("the rules of backups connect to no pod")
    }

    fn refusals(&self, _: &Object) -> Vec<Refusal> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_found_when_its_fix_is_taken_out() {
        for (fault, rule) in [(Sabotage::OnlyErrors, "Reported"), (Sabotage::KeepTimers, "Resumed")] {
            let found = (0..20).find_map(|seed| run(seed, Some(fault), false).err());
            assert!(found.as_ref().is_some_and(|why| why.contains(rule)), "{fault:?}: {found:?}");
        }
    }
}
