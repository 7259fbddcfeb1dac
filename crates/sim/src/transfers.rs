//! The five rules for volume data: the real control plane, node agents and jobs on a model of disks and of a
//! repository.
//!
//! The data of a volume is the list of its writes, which are numbered across the cluster. Pods write between any two
//! orders. Users drain nodes, move volumes, back sets up and restore them. Meanwhile containers start slowly, machines
//! are lost, leaders are deposed while their jobs run on, and the objects go back in time.

mod checks;
mod events;
mod machine;
mod moves;
pub mod promises;
mod repository;
mod runner;
mod sessions;
pub mod years;

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use stead_api::{Request, Status, Verb};
use stead_apiserver::Head;
use stead_control::Work;
use stead_json::Value;
use stead_plane::Plane;
use stead_store::Snapshot;

use self::checks::History;
use self::machine::Machine;
use self::repository::Repository;
use self::runner::Runner;
use crate::parts::{admin, start_of_time};
use crate::rng::Rng;
use crate::server::{cluster, facts, flat};

const MACHINES: usize = 3;
const REPLICAS: usize = 2;
const SECONDS_WITH_FAULTS: u64 = 240;
/// This is longer than any timeout that a job or a controller waits for.
const RECOVERY_SECONDS: u64 = 4000;
/// Each second has so many turns of jobs, machines and pods.
const TURNS: usize = 4;

/// A defect, to show that the check of its rule finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// A machine whose upload fails answers that it has no volumes.
    HideFailedUpload,
    /// A machine answers before its snapshots are on disk.
    SkipSync,
    /// The clean-up of a move deletes the source by its name.
    DeleteByName,
    /// Pods write on while their machine says that they are frozen.
    SkipFreeze,
    /// A machine waits for the next order for ever.
    NoPauseTimeout,
    /// A restore passes over the backups of sets.
    OnlyClusterBackups,
    /// A recovery restores a lost claim without the others of its pod.
    EachClaimAlone,
    /// A restore does not read the results of drills.
    IgnoreDrills,
    /// A restore does not read which backups an earlier one has given up.
    IgnoreRestores,
    /// Retention cannot tell a claim from its successor.
    ForgetClaims,
    /// Status reports errors, and not the absence of success.
    OnlyErrors,
    /// The processes keep their timers when the clock is set back.
    KeepTimers,
}

pub const SABOTAGES: [(Sabotage, &str); 5] = [
    (Sabotage::HideFailedUpload, "Complete"),
    (Sabotage::SkipSync, "Truthful"),
    (Sabotage::DeleteByName, "Intact"),
    (Sabotage::SkipFreeze, "OneMoment"),
    (Sabotage::NoPauseTimeout, "Tidy"),
];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Outcome {
    pub moves: u64,
    pub backups: u64,
    pub restored_volumes: u64,
    pub time_jumps: u64,
}

/// The name of the rule that was broken, and how.
type Checked = Result<(), String>;

struct World {
    rng: Rng,
    sabotage: Option<Sabotage>,
    is_loud: bool,
    has_faults: bool,
    now: Timestamp,
    plane: Plane,
    /// The objects of earlier times, also of those that a restore has undone.
    saved: Vec<Head>,
    machines: Vec<Machine>,
    runner: Runner,
    repository: Repository,
    history: History,
    outcome: Outcome,
}

/// Runs one seed.
///
/// # Errors
/// The rule that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>, is_loud: bool) -> Result<Outcome, String> {
    let mut world = World::new(seed, sabotage, is_loud)?;
    world.run().map_err(|violation| format!("seed {seed}, second {}: {violation}", world.second()))?;
    Ok(world.outcome)
}

impl World {
    fn new(seed: u64, sabotage: Option<Sabotage>, is_loud: bool) -> Result<World, String> {
        let mut world = World {
            rng: Rng::of(seed),
            sabotage,
            is_loud,
            has_faults: false,
            now: start_of_time(),
            plane: Plane::restore(seed, cluster(), 0, Vec::new()).map_err(|error| error.to_string())?,
            saved: Vec::new(),
            machines: (0..MACHINES).map(Machine::new).collect(),
            runner: Runner::default(),
            repository: Repository::default(),
            history: History::default(),
            outcome: Outcome::default(),
        };
        drop(world.plane.bootstrap(world.now, &facts()));
        world.end_faults();
        Ok(world)
    }

    fn run(&mut self) -> Checked {
        self.create_workload();
        self.come_to_rest()?;
        let weights = self.draw_weights();
        self.has_faults = true;
        for _ in 0..SECONDS_WITH_FAULTS * TURNS as u64 {
            self.draw_event(&weights);
            self.turn()?;
        }
        self.end_faults();
        self.come_to_rest()
    }

    fn come_to_rest(&mut self) -> Checked {
        for _ in 0..RECOVERY_SECONDS / 5 {
            for _ in 0..5 * TURNS {
                self.turn()?;
            }
            if self.check_at_rest().is_ok() {
                break;
            }
        }
        self.check_at_rest()
    }

    fn turn(&mut self) -> Checked {
        self.advance()?;
        self.let_pods_write()?;
        self.check_always()
    }

    fn advance(&mut self) -> Checked {
        self.now += SignedDuration::from_secs(1) / TURNS as i32;
        self.go_on_draining();
        if self.plane.wake_at().is_some_and(|at| at <= self.now) {
            self.step_plane(None);
        }
        for index in 0..MACHINES {
            self.run_machine(index)?;
        }
        self.run_jobs()
    }

    fn second(&self) -> i64 {
        self.now.duration_since(start_of_time()).as_secs()
    }

    fn say(&self, text: impl FnOnce() -> String) {
        if self.is_loud {
            println!("{:4} {}", self.second(), text());
        }
    }

    fn objects(&self) -> Snapshot {
        self.plane.head().store.snapshot
    }

    fn step_plane(&mut self, request: Option<Request>) -> Option<Result<Bytes, Status>> {
        let mut batch = self.plane.step(self.now, Vec::from_iter(request.map(|request| (0, request)))).synced();
        for effect in batch.effects {
            if let Work::Transfer(key) = effect.work {
                self.runner.requested.insert(key);
            }
        }
        batch.replies.pop().map(|(_, reply)| flat(reply))
    }

    fn call(&mut self, request: Request) -> Result<Bytes, Status> {
        self.step_plane(Some(request)).unwrap_or_else(|| Err(Status::timeout("no answer came")))
    }

    /// Returns whether the request has succeeded.
    fn administer(&mut self, verb: Verb, path: &str, body: Value) -> bool {
        let stead_api::Target::Resource(resource) = stead_api::request::target(path) else { return false };
        let refusal = self.call(Request::of(admin(), verb, resource, body)).err().map(|status| status.message);
        self.say(|| format!("user: {verb:?} {path} {}", refusal.as_deref().unwrap_or_default()));
        refusal.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_takes_no_stale_copy_after_the_objects_have_gone_back() {
        run(1257, None, false).unwrap();
    }

    #[test]
    fn a_backup_waits_for_no_hook_of_a_pod_without_a_node() {
        run(647, None, false).unwrap();
    }

    #[test]
    fn a_seed_goes_one_way() {
        assert_eq!(run(1, None, false).unwrap(), run(1, None, false).unwrap());
    }
}
