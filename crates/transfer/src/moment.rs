//! Copies volumes on any number of machines so that all copies show one moment (OneMoment).
//!
//! 1. All machines copy while their pods run, and tell which volumes have lost their files.
//! 2. Each closes its gates, which waits for containers that are starting. The pods still run.
//! 3. All freeze their pods. When the last one has answered, all stand still: that is the moment.
//! 4. Each copies its last changes and thaws.
//!
//! So no pod is frozen while another machine waits for a container. An attempt that fails is repeated, and copies only
//! what has changed since.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_control::names::{CLAIM, NODE, POD, SNAPSHOT_CONTENT, VOLUME};
use stead_json::Value;
use stead_kinds::persistentvolume::directory::{hindrance_to_pods, is_made};
use stead_store::Snapshot;

use crate::context::{Context, Pending, Session, join, order_all};
use crate::limits::FREEZE_TIMEOUT;
use crate::protocol::{Answer, Destination, MemberCopy, Order, Selection, unexpected};
use crate::{Failure, FailureKind, Result};

const RETRIED: &[FailureKind] = &[FailureKind::Busy, FailureKind::Transient];

pub enum Scope {
    /// The members of a group snapshot, by machine.
    Snapshots(BTreeMap<String, Vec<MemberCopy>>),
    All(Destination),
}

pub struct Copier<'a> {
    pub context: &'a Context,
    pub machines: &'a [Session],
    pub scope: Scope,
}

pub struct Moment {
    pub time: Timestamp,
    pub objects: Snapshot,
    /// The longest pause on any machine.
    pub paused: Duration,
}

pub fn volumes_changed() -> Failure {
    FailureKind::Transient.because("volumes are made or deleted faster than they can be copied; try again later")
}

impl Copier<'_> {
    /// Does the slow part ahead: copies most data, and waits for containers that are starting.
    pub async fn prepare(&self) -> Result<()> {
        let attempt = async || {
            self.copy().await?;
            self.close_gates().await?;
            self.release().await
        };
        self.context.retry(RETRIED, attempt).await
    }

    pub async fn take(&self) -> Result<Moment> {
        self.context.retry(RETRIED, async || self.attempt().await).await
    }

    async fn attempt(&self) -> Result<Moment> {
        let copied = self.copy().await?;
        crate::lost_files::report(self.context, self.machines).await?;
        self.close_gates().await?;
        self.freeze().await?;
        let mut moment = Moment { time: self.context.now(), objects: self.context.objects(), paused: Duration::ZERO };
        if self.directories() != copied {
            self.release().await?;
            return Err(volumes_changed());
        }
        for answer in order_all(self.machines, |_| Order::Settle).await? {
            let Answer::Paused(paused) = answer else { return Err(unexpected()) };
            moment.paused = moment.paused.max(paused);
        }
        Ok(moment)
    }

    /// Returns the directories that the machines were told of.
    async fn copy(&self) -> Result<Vec<Directory>> {
        let before = self.directories();
        let outcome = match &self.scope {
            Scope::Snapshots(members) => {
                order_all(self.machines, |machine| Order::Copy(Selection::Snapshots(members[machine].clone()))).await
            }
            Scope::All(destination) => {
                let objects = objects_for_machines(&self.context.objects());
                let order = Order::Copy(Selection::All { objects, destination: destination.clone() });
                order_all(self.machines, |_| order.clone()).await
            }
        };
        match outcome {
            // A volume that is missing may just have been deleted or moved.
            Err(failure) if failure.kind == FailureKind::Damaged && self.directories() != before => {
                Err(volumes_changed())
            }
            Err(failure) => Err(failure),
            Ok(_) => Ok(before),
        }
    }

    /// All jobs go through the machines in the same order, so no two of them wait for each other.
    async fn close_gates(&self) -> Result<()> {
        let mut machines: Vec<&Session> = self.machines.iter().collect();
        machines.sort_by_key(|machine| &machine.node);
        for machine in machines {
            if let Err(failure) = machine.order(Order::CloseGates).await {
                self.release().await?;
                return Err(failure);
            }
        }
        Ok(())
    }

    async fn freeze(&self) -> Result<()> {
        let calls: Vec<Pending> = self.machines.iter().map(|machine| machine.order(Order::Freeze)).collect();
        // The time counts from the first answer. Until then no pod waits for another machine.
        self.context.wait_until(|| calls.is_empty() || calls.iter().any(Pending::has_ended)).await;
        self.context.wait_for(FREEZE_TIMEOUT, || calls.iter().all(Pending::has_ended)).await;
        let Some(slow) = calls.iter().position(|call| !call.has_ended()) else {
            let outcome = join(calls).await;
            if outcome.is_err() {
                self.release().await?;
            }
            return outcome.map(drop);
        };
        let mut frozen: Vec<(&Session, Pending)> = self.machines.iter().zip(calls).collect();
        let mut releases = Vec::new();
        while !frozen.is_empty() {
            self.context.wait_until(|| frozen.iter().any(|(_, call)| call.has_ended())).await;
            for (machine, _) in frozen.extract_if(.., |(_, call)| call.has_ended()) {
                releases.push(machine.order(Order::Release));
            }
        }
        join(releases).await?;
        Err(FailureKind::Busy.because(format!("node {} takes too long to pause its pods", self.machines[slow].node)))
    }

    async fn release(&self) -> Result<()> {
        order_all(self.machines, |_| Order::Release).await?;
        Ok(())
    }

    /// The members of a group are fixed, so only a backup depends on the objects.
    fn directories(&self) -> Vec<Directory> {
        let Scope::All(_) = self.scope else { return Vec::new() };
        let objects = self.context.objects();
        objects.list(VOLUME, "").chain(objects.list(SNAPSHOT_CONTENT, "")).map(|one| Directory::of(one)).collect()
    }
}

/// What decides whether a machine copies the directory of a volume or a snapshot.
#[derive(PartialEq)]
struct Directory {
    key: Key,
    node: Option<String>,
    is_made: bool,
    is_being_reclaimed: bool,
    has_claim: bool,
    is_closed_to_pods: bool,
}

impl Directory {
    fn of(object: &Object) -> Directory {
        Directory {
            key: object.key.clone(),
            node: stead_node::node_of_directory(object),
            is_made: is_made(object),
            is_being_reclaimed: stead_node::is_being_reclaimed(object),
            has_claim: object.key.kind == VOLUME && stead_control::facts::matching::claim_uid(object).is_some(),
            is_closed_to_pods: hindrance_to_pods(object).is_some(),
        }
    }
}

/// The objects that an inventory reads, each with its kind, for a machine that does not have them.
pub(crate) fn objects_for_machines(snapshot: &Snapshot) -> Vec<(String, Value)> {
    let statics = snapshot.list(VOLUME, "").filter(|volume| !stead_control::is_directory(volume));
    let namespaces: BTreeSet<_> = statics
        .filter_map(|volume| stead_control::facts::volume::claim_of(volume))
        .map(|claim| claim.namespace.clone())
        .collect();
    let pods = namespaces.iter().flat_map(|namespace| snapshot.list(POD, namespace));
    let others = [VOLUME, SNAPSHOT_CONTENT, CLAIM, NODE].into_iter().flat_map(|kind| snapshot.list(kind, ""));
    others.chain(pods).map(|object| (object.key.kind.to_owned(), object.value())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Job;
    use crate::job::{Call, Input, Origin, Output};

    /// Runs a copy on machines a and b. The first order of b with this name takes five seconds.
    fn orders_with_slow(slow: &str, outcome: Result<Answer>) -> String {
        let mut job = Job::new(Origin::default(), async |context| {
            let machines = &[context.connect("b").await?, context.connect("a").await?];
            let scope = Scope::Snapshots([("a".into(), vec![]), ("b".into(), vec![])].into());
            Copier { context, machines, scope }.take().await
        });
        let mut outcome = Some(outcome);
        let mut nodes = BTreeMap::new();
        let mut inputs: Vec<(i64, Input)> = (0..20).map(|second| (second, Input::Wake)).collect();
        let mut log = Vec::new();
        while job.take_outcome().transpose().unwrap().is_none() {
            inputs.sort_by_key(|(second, _)| *second);
            let (second, input) = inputs.remove(0);
            for output in job.step(Timestamp::from_second(second).unwrap(), Snapshot::default(), input) {
                let Output::Call(id, call) = output else { continue };
                let mut late = None;
                if let Call::Connect(session, node) = &*call {
                    nodes.insert(*session, node.clone());
                } else if let Call::Order(session, order) = &*call {
                    let name = serde_json::to_value(order).unwrap().as_str().unwrap_or("Copy").to_owned();
                    late = outcome.take_if(|_| nodes[session] == "b" && name == slow);
                    log.extend((nodes[session] == "a").then(|| format!("{second} {name}")));
                }
                let at = if late.is_some() { second + 5 } else { second };
                inputs.push((at, Input::Answer(id, late.unwrap_or(Ok(Answer::Paused(Duration::ZERO))))));
            }
        }
        log.join(", ")
    }

    #[test]
    fn no_pod_is_frozen_while_another_machine_waits_for_a_container() {
        assert_eq!(
            orders_with_slow("CloseGates", Err(FailureKind::Busy.because("slow"))),
            "0 Copy, 0 LookAtFiles, 0 CloseGates, 5 Release, 6 Copy, 6 LookAtFiles, 6 CloseGates, 6 Freeze, 6 Settle"
        );
    }

    #[test]
    fn pods_are_thawed_soon_if_another_machine_is_slow_to_freeze() {
        assert_eq!(
            orders_with_slow("Freeze", Ok(Answer::Done)),
            "0 Copy, 0 LookAtFiles, 0 CloseGates, 0 Freeze, 2 Release, \
             6 Copy, 6 LookAtFiles, 6 CloseGates, 6 Freeze, 6 Settle"
        );
    }
}
