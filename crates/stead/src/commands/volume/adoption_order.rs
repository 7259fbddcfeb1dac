//! Orders the server to give claims their adopted volumes, and waits until it has.
//!
//! Guarantees: a single write holds the whole order, so an interrupted command has changed all claims or none.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use stead_api::Key;
use stead_client::Client;
use stead_control::facts::volume_start;
use stead_control::names::VOLUME;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::reservation::{Change, DURATION, ORDER, Order, Reservation};
use stead_kinds::persistentvolumeclaim::first_mount::{AWAITED, FIRST_MOUNT};
use stead_planner::claims::name_of;
use stead_planner::history::History;

use super::adopt::POLL_EVERY;
use super::replace_claim::Occupant;
use crate::commands::restore::MANAGER;
use crate::complain;

/// A server takes an order at once, unless it has to ask a webhook.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(30);
const TELL_OF_WAIT_AFTER: Duration = Duration::from_secs(3);
/// A database may take long to shut down.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);

/// A volume with the claim that it is meant for.
pub struct Wanted {
    pub claim: Key,
    pub volume: Value,
    pub occupant: Option<Occupant>,
    /// The merge patch that reserves the volume.
    pub patch: Value,
}

impl Wanted {
    pub fn new(claim: Key, volume: Value) -> Wanted {
        Wanted { claim, volume, occupant: None, patch: json!({}) }
    }

    fn name(&self) -> &str {
        self.volume["metadata"]["name"].as_str().unwrap_or_default()
    }

    fn key(&self) -> Key {
        Key::new(VOLUME, "", self.name())
    }

    pub fn successor(&self) -> Value {
        let mut spec = self.volume["spec"].clone();
        let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": &*self.claim.namespace, "name": &*self.claim.name}});
        if let Some(occupant) = &self.occupant {
            occupant.fit(&mut spec);
            occupant.bequeath_to(&mut claim, volume_start::of(&self.volume));
        }
        claim["metadata"]["annotations"][FIRST_MOUNT] = json!(AWAITED);
        claim["spec"] = json!({
            "accessModes": spec["accessModes"],
            "resources": {"requests": spec["capacity"]},
            "storageClassName": spec["storageClassName"].as_str().unwrap_or_default(),
            "volumeMode": spec["volumeMode"],
            "volumeName": self.name(),
        });
        claim
    }

    fn reservation(&self, until: Timestamp) -> Reservation {
        // An orphan's new volume has the note itself.
        let note = History::of(if self.patch == json!({}) { &self.volume } else { &self.patch });
        let noted_at = self.occupant.as_ref().and_then(|occupant| Some(note.last_beyond(&occupant.history())?.at));
        Reservation::new(&self.volume, self.successor(), until, noted_at)
    }

    fn change(&self, until: Timestamp) -> Change {
        let mut patch = self.patch.clone();
        self.reservation(until).attach(&mut patch);
        Change {
            volume: self.name().to_owned(),
            earlier_uid: self.volume["spec"]["claimRef"]["uid"].as_str().map(str::to_owned),
            patch,
            occupant: self.occupant.as_ref().map(Occupant::uid),
        }
    }
}

/// The first volume gets the order.
pub fn for_volumes(client: Client, all: &[&Wanted]) -> Result<()> {
    let until = Timestamp::now() + DURATION;
    let mut patch = json!({"metadata": {"uid": all[0].volume["metadata"]["uid"]}});
    Order { until, changes: all.iter().map(|one| one.change(until)).collect() }.attach(&mut patch);
    client.patch_object(&all[0].key(), &patch)?;
    await_claims(client, all)
}

/// Creates the volume, which is reserved from the start.
pub fn for_orphan(client: Client, wanted: &Wanted) -> Result<()> {
    let until = Timestamp::now() + DURATION;
    let mut volume = wanted.volume.clone();
    wanted.reservation(until).attach(&mut volume);
    Order { until, changes: vec![wanted.change(until)] }.attach(&mut volume);
    ensure!(client.create_object(VOLUME, &volume, MANAGER)?, "somebody else has adopted it meanwhile");
    await_claims(client, &[wanted])
}

fn await_claims(client: Client, all: &[&Wanted]) -> Result<()> {
    let begin = Instant::now();
    loop {
        let is_late = begin.elapsed() >= BEGIN_TIMEOUT;
        if read(client, all[0])?["metadata"]["annotations"][ORDER].is_null() {
            break;
        }
        ensure!(
            !is_late,
            "the server has not carried out the adoption, and gives it up within a minute. `kubectl get events -A` \
             shows what was refused. If the server is of an earlier release, `stead down --keep-containers && stead \
             up` replaces it while pods run on"
        );
        std::thread::sleep(POLL_EVERY);
    }
    for one in all {
        await_claim(client, one, begin)?;
    }
    for occupant in all.iter().filter_map(|one| one.occupant.as_ref()) {
        occupant.tell_of_volume(client)?;
    }
    Ok(())
}

fn await_claim(client: Client, wanted: &Wanted, begin: Instant) -> Result<()> {
    let name = wanted.name();
    let claim_name = name_of(&wanted.claim);
    let mut was_told = false;
    loop {
        let is_late = begin.elapsed() >= STOP_TIMEOUT;
        let volume = read(client, wanted)?;
        if Reservation::of(&volume).is_none() {
            let claim = client.object(&wanted.claim)?.unwrap_or_default();
            let uid = &volume["spec"]["claimRef"]["uid"];
            ensure!(
                uid.is_string() && *uid == claim["metadata"]["uid"],
                "claim {claim_name} does not use volume {name}, because something else has changed one of them"
            );
            return Ok(());
        }
        ensure!(!is_late, "claim {claim_name} has not got volume {name} yet; `stead status` shows what it waits for");
        if !was_told && begin.elapsed() >= TELL_OF_WAIT_AFTER {
            complain!("waiting until claim {claim_name} has changed; the server goes on if you interrupt this");
            was_told = true;
        }
        std::thread::sleep(POLL_EVERY);
    }
}

fn read(client: Client, wanted: &Wanted) -> Result<Value> {
    client.object(&wanted.key())?.context("the volume was deleted meanwhile")
}
