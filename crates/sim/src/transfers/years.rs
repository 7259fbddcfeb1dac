//! Silence means that all is well: work that has stopped is reported (Reported), and once a fault ends, the work
//! resumes and its problem ends without a person (Resumed).
//!
//! A set and the cluster have schedules. One fault follows another, each with a calm after it. Months pass while the
//! cluster is switched off. The checks compare the findings of `stead status` with what arrives in the repository.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use stead_api::{KindName, Object};
use stead_control::names::{REPOSITORY, SET_BACKUP};
use stead_diagnosis::{Cluster, Greeting, Listener, Observer, Refusal, Reply};
use stead_json::json;

use super::events::BACKUPS;
use super::{Checked, MACHINES, Sabotage, TURNS, World};

const FAULTS: usize = 5;
/// Both schedules are due each minute. This allows for a missed turn and for the shortest grace.
const REPORTED_WITHIN_SECONDS: u64 = 200;
/// This is longer than any timeout that a job or a controller waits for.
const RESUMED_WITHIN_SECONDS: u64 = 4000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    HungRepository,
    SilentMachine,
    /// The clock is ahead for a while, and is then corrected.
    ClockAhead,
    SwitchedOff,
}

/// A schedule, as the repository sees it.
struct Arrivals {
    kind: KindName,
    seen: BTreeSet<String>,
    silent_seconds: u64,
}

struct Run {
    world: World,
    schedules: [Arrivals; 2],
}

/// Runs one seed, and returns how many days have passed in it.
///
/// # Errors
/// The rule that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>, is_loud: bool) -> Result<u64, String> {
    let mut world = World::new(seed, sabotage, is_loud)?;
    world.create_workload();
    let spec = json!({"statefulSet": "db", "repository": "main", "schedule": "* * * * *", "keep": 2});
    assert!(world.create(BACKUPS, "SetBackup", "often", spec));
    let schedules = [SET_BACKUP, REPOSITORY].map(|kind| Arrivals { kind, seen: BTreeSet::new(), silent_seconds: 0 });
    let mut run = Run { world, schedules };
    run.calm().map_err(|violation| format!("seed {seed}: {violation}"))?;
    for _ in 0..FAULTS {
        let all = [Fault::HungRepository, Fault::SilentMachine, Fault::ClockAhead, Fault::SwitchedOff];
        let fault = all[run.world.rng.below(all.len() as u64) as usize];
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
        let seconds = self.world.rng.below(400);
        let leap = SignedDuration::from_hours(1 + self.world.rng.below(2 * 365 * 24).cast_signed());
        match fault {
            Fault::HungRepository => {
                self.world.repository.hangs = true;
                self.pass(seconds)?;
                self.world.repository.hangs = false;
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
            for schedule in &mut self.schedules {
                schedule.silent_seconds += 1;
                for (id, one) in &self.world.repository.committed {
                    if one.point.scope.is_cluster() == (schedule.kind == REPOSITORY) && schedule.seen.insert(id.clone())
                    {
                        schedule.silent_seconds = 0;
                    }
                }
                if schedule.silent_seconds > REPORTED_WITHIN_SECONDS && findings(&self.world, schedule.kind).is_empty()
                {
                    return Err(format!("Reported: {} has made no backup, and has no finding", schedule.kind));
                }
            }
        }
        Ok(())
    }

    /// Lasts until each schedule has made two more backups, since the first may have been under way.
    fn calm(&mut self) -> Checked {
        let before = self.schedules.each_ref().map(|schedule| schedule.seen.len());
        let mut open = Vec::new();
        for _ in 0..RESUMED_WITHIN_SECONDS / 10 {
            self.pass(10)?;
            open.clear();
            for (schedule, before) in self.schedules.iter().zip(before) {
                open.extend(findings(&self.world, schedule.kind));
                if schedule.seen.len() < before + 2 {
                    open.push(format!("{} makes no backups", schedule.kind));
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
    all.iter().map(|finding| format!("{} {}", finding.name, finding.what)).collect()
}

struct Administrator;

impl Observer for Administrator {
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
