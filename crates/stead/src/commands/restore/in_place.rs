//! Gives claims that exist the data of a restore point: stops their pods, keeps their files, and replaces those.
//!
//! Guarantees: all data is read while the pods still run. No file is replaced before all old files are in snapshots.
//! From then until every claim has its data, the volumes take no pod and are in no backup, also if this is killed. No
//! workload is scaled or changed, so no policy deletes a claim and no operator works against the restore. The nodes
//! admit one restore of a volume at a time, and a run that another has overtaken since its plan changes nothing more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use stead_api::Key;
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{NODE, POD, SNAPSHOT};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{DIRECTORY_ERROR, RESTORE_COMMAND, RESTORE_RUN, RESTORING};
use stead_kinds::persistentvolume::identity::Record;
use stead_kinds::pod::placement::tolerates;
use stead_kinds::statefulset::addresses::{POD_ADDRESSES, of_replica};
use stead_planner::claims::{Claims, key_of, name_of};
use stead_planner::history::History;
use stead_planner::point::{MIXED, UNDO};
use stead_planner::selection::{Objects, uses_claim};
use stead_transfer::saved::node_of;

use super::MANAGER;
use super::claim_data::ClaimData;
use super::refill::{Fetched, Receiver, Reserved};
use crate::commands::catalog::entry::Entry;
use crate::commands::catalog::local::{self, COORDINATION, OWNER_STATUS};
use crate::complain;
use crate::terminal::progress;

/// On the snapshot of an undo: which data its volume had. See [`data_in`].
const UNDO_OF: &str = "stead.local/undo-of";
const POLL_EVERY: Duration = Duration::from_millis(100);
/// Besides the grace period of the pods.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

pub struct InPlace<'a> {
    client: Client<'a>,
    claims: Vec<(Receiver, Filling<'a>)>,
    /// The name of the snapshots with today's files, or `None` if those are given up.
    pub undo: Option<String>,
    /// It names this run, and differs from `undo` if this run finishes an interrupted one.
    new_name: String,
    /// What finishes this restore after an interruption.
    pub command: Option<String>,
    /// What an undo has to put back into the status of each claim's custom resource.
    pub owner_statuses: BTreeMap<String, Value>,
    /// For each claim, the objects in which the members of its set coordinate. An undo puts their state back.
    pub coordination: BTreeMap<String, Vec<Key>>,
}

#[derive(Clone, Copy)]
pub enum Filling<'a> {
    From(&'a Entry),
    /// Its member has joined after this time.
    Empty(Timestamp),
}

impl Filling<'_> {
    fn data(self, claim: &str) -> Result<ClaimData> {
        match self {
            Filling::From(entry) => ClaimData::of_entry(entry, claim),
            Filling::Empty(time) => Ok(ClaimData::nothing_at(time)),
        }
    }
}

/// The snapshot with the files that a claim had.
struct Undo<'a> {
    name: &'a str,
    claim: &'a Key,
    data: String,
    /// Whether no interrupted restore has kept its pods away.
    was_in_use: bool,
}

impl Undo<'_> {
    fn key(&self) -> Key {
        Key::new(SNAPSHOT, &self.claim.namespace, &format!("{}-{}", self.name, self.claim.name))
    }

    /// For a snapshot beside that of an interrupted run.
    fn remark_on_later_files(&self) -> String {
        let Undo { name, claim, was_in_use, .. } = self;
        let cause =
            if *was_in_use { "and its pods may have WRITTEN to it" } else { "perhaps only through that restore" };
        format!(
            "claim {} has changed since the interrupted restore began, {cause}. The undo goes back to before that \
             restore, and `stead restore pvc/{} -n {} --backup {name}` to what was there after it",
            name_of(claim),
            claim.name,
            claim.namespace
        )
    }
}

impl<'a> InPlace<'a> {
    /// Changes nothing. Fails if a claim cannot get its data in this way.
    pub fn prepare(client: Client<'a>, sources: &BTreeMap<String, Filling<'a>>) -> Result<InPlace<'a>> {
        ensure!(
            sources.is_empty() || client.status()?.restores_in_place,
            "the server is of an earlier release; `stead down --keep-containers && stead up` replaces it while pods run on"
        );
        let mut claims = Vec::new();
        for (claim, filling) in sources {
            let receiver = Receiver::find(client, &key_of(claim))?;
            receiver.require_fit(client, &filling.data(claim)?)?;
            claims.push((receiver, *filling));
        }
        let now = stead_io::clock::now().strftime("%Y%m%d-%H%M%S");
        let mut new_name = format!("undo-{now}-{:04x}", stead_io::random::number()? as u16);
        if claims.iter().any(|(receiver, _)| mark_of(&receiver.volume) == Some("")) {
            new_name += MIXED;
        }
        // After an interruption, the snapshots of the first run have the files from before it.
        let marks = claims.iter().filter_map(|(receiver, _)| mark_of(&receiver.volume));
        let undo = marks.filter(|name| !name.is_empty()).min().map_or_else(|| new_name.clone(), str::to_owned);
        let work = InPlace {
            client,
            claims,
            undo: Some(undo),
            new_name,
            command: None,
            owner_statuses: BTreeMap::new(),
            coordination: BTreeMap::new(),
        };
        for (key, pod) in work.pods()? {
            let has_owner = pod["metadata"]["ownerReferences"][0].is_object();
            ensure!(
                has_owner,
                "pod {} uses a claim, and nothing would create it again; delete it first",
                name_of(&key)
            );
        }
        Ok(work)
    }

    pub fn replaces_any_files(&self) -> bool {
        self.claims.iter().any(|(receiver, _)| has_files(&receiver.volume))
    }

    /// The command of an interrupted restore of these claims.
    pub fn interrupted(&self) -> Option<&str> {
        self.claims
            .iter()
            .find_map(|(receiver, _)| receiver.volume["metadata"]["annotations"][RESTORE_COMMAND].as_str())
    }

    /// The pods that use the claims.
    pub fn pods(&self) -> Result<Objects> {
        let claims = || self.claims.iter().map(|(receiver, _)| &receiver.claim);
        let mut pods = Objects::new();
        for namespace in BTreeSet::from_iter(claims().map(|claim| &*claim.namespace)) {
            pods.extend(local::read(self.client, namespace, &[POD])?);
        }
        pods.retain(|key, pod| {
            pod["spec"]["nodeName"].is_string()
                && !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
                && claims().any(|claim| claim.namespace == key.namespace && uses_claim(pod, &claim.name))
        });
        Ok(pods)
    }

    /// Names the pods whose nodes let them run, but would not take them back, as under disk pressure.
    pub fn obstacles_to_restart(&self) -> Result<Vec<String>> {
        let mut obstacles = Vec::new();
        for (key, pod) in self.pods()? {
            let name = pod["spec"]["nodeName"].as_str().unwrap_or_default();
            let Some(node) = self.client.object(&Key::new(NODE, "", name))? else { continue };
            let tolerations: Vec<_> = stead_json::from_value(pod["spec"]["tolerations"].clone()).unwrap_or_default();
            for taint in list(&node["spec"]["taints"]) {
                if taint["effect"] == "NoSchedule" && !tolerates(&tolerations, &stead_json::from_value(taint.clone())?)
                {
                    obstacles.push(format!(
                        "pod {} cannot start again on node {name} while that has the taint {}",
                        key.name, taint["key"]
                    ));
                }
            }
        }
        Ok(obstacles)
    }

    /// Fails if another restore has touched a claim since `planned` was read. The volumes are read only after the
    /// backups, so they do not show a restore that has ended in between.
    pub fn require_first(&self, planned: &Claims) -> Result<()> {
        for (receiver, _) in &self.claims {
            if let Some(then) = planned.get(&name_of(&receiver.claim))
                && let Some(now) = self.client.object(&receiver.claim)?
            {
                ensure!(History::of(&now) == then.history, "{}", receiver.overtaken());
            }
        }
        self.require_same_restores()
    }

    fn require_same_restores(&self) -> Result<()> {
        for (receiver, _) in &self.claims {
            let volume = self.client.object(&receiver.volume_key)?;
            ensure!(volume.is_none_or(|volume| receiver.has_same_restores(&volume)), "{}", receiver.overtaken());
        }
        Ok(())
    }

    /// The pods stay down until [`InPlace::release`]. `require_plan` fails if the caller's plan is out of date; it runs
    /// before the pods are stopped, and again before the first file is replaced.
    pub fn replace_files(&self, require_plan: impl Fn() -> Result<()>) -> Result<Reserved> {
        let (reserved, fetched) = self.fetch().context("no file was replaced")?;
        require_plan().context("no file was replaced")?;
        let snapshots = self.snapshots()?;
        let prepare = || {
            self.mark()?;
            let stopped = self.stop_pods()?;
            let kept = self.keep_files(&snapshots, &stopped);
            // A deleted claim gets no snapshot, and that is no reason to give up the undo of the others.
            self.require_same_claims()?;
            kept?;
            require_plan()?;
            self.require_unchanged()
        };
        if let Err(error) = prepare() {
            let is_first_run = self.claims.iter().all(|(receiver, _)| mark_of(&receiver.volume).is_none());
            // A run that has taken this one over uses the same snapshots.
            if is_first_run && self.unmark()?.is_none() {
                snapshots.iter().try_for_each(|snapshot| self.client.delete_object(&snapshot.key()))?;
            }
            return Err(error.context("no file was replaced"));
        }
        for later in snapshots.iter().filter(|snapshot| Some(snapshot.name) != self.undo.as_deref()) {
            complain!("stead: {}", later.remark_on_later_files());
        }
        for ((receiver, _), data) in self.claims.iter().zip(fetched) {
            if let Err(error) = receiver.refill(self.client, data, true) {
                let volume = self.client.object(&receiver.volume_key);
                if volume.is_ok_and(|volume| volume.is_some_and(|volume| !self.has_marked(&volume))) {
                    return Err(error.context(receiver.overtaken()));
                }
                return Err(error.context("the pods wait until this command is run again"));
            }
        }
        Ok(reserved)
    }

    /// Reads all data while the pods still run.
    fn fetch(&self) -> Result<(Reserved, Vec<Fetched>)> {
        let mut reserved = Reserved::take(self.client, self.claims.iter().map(|(receiver, _)| receiver))?;
        self.require_same_restores()?;
        let mut fetched = Vec::new();
        for (receiver, filling) in &self.claims {
            fetched.push(receiver.fetch(self.client, filling.data(&name_of(&receiver.claim))?)?);
        }
        self.require_unchanged()?;
        reserved.require_held()?;
        Ok((reserved, fetched))
    }

    fn require_unchanged(&self) -> Result<()> {
        self.claims.iter().try_for_each(|(receiver, _)| receiver.require_unchanged(self.client))
    }

    fn require_same_claims(&self) -> Result<()> {
        for (receiver, _) in &self.claims {
            ensure!(
                receiver.has_same_claim(self.client)?,
                "claim {} was deleted during the restore; run this again when it is gone or made anew",
                name_of(&receiver.claim)
            );
        }
        Ok(())
    }

    /// Lets the pods start, unless a claim has lost its new data again: a set replaces a deleted claim by an empty one.
    pub fn release(&self, _reserved: Reserved) -> Result<()> {
        self.require_same_claims()?;
        match self.unmark()? {
            Some(receiver) => bail!(receiver.overtaken()),
            None => Ok(()),
        }
    }

    fn mark(&self) -> Result<()> {
        let undo = self.undo.as_deref().unwrap_or_default();
        let annotations = json!({RESTORING: undo, RESTORE_COMMAND: self.command, RESTORE_RUN: self.new_name});
        let patch = json!({"metadata": {"annotations": annotations}});
        for (receiver, _) in &self.claims {
            let change = |now: &Value| receiver.has_same_restores(now).then(|| patch.clone());
            let is_marked = self.client.change_object(&receiver.volume_key, &receiver.volume, change)?;
            ensure!(is_marked, "claim {} is gone, or another restore has it", name_of(&receiver.claim));
        }
        Ok(())
    }

    fn has_marked(&self, volume: &Value) -> bool {
        mark_of(volume).is_some() && volume["metadata"]["annotations"][RESTORE_RUN] == *self.new_name
    }

    /// Removes the marks of this run. Returns a claim that another run has marked or restored, if there is one.
    fn unmark(&self) -> Result<Option<&Receiver>> {
        let patch = json!({"metadata": {"annotations": {RESTORING: null, RESTORE_COMMAND: null, RESTORE_RUN: null}}});
        let mut overtaken = None;
        for (receiver, _) in &self.claims {
            let change = |now: &Value| self.has_marked(now).then(|| patch.clone());
            let was_own = self.client.change_object(&receiver.volume_key, &receiver.volume, change)?;
            if !was_own
                && self.client.object(&receiver.volume_key)?.is_some_and(|now| !receiver.has_same_restores(&now))
            {
                overtaken = Some(receiver);
            }
        }
        Ok(overtaken)
    }

    fn stop_pods(&self) -> Result<Objects> {
        let pods = self.pods()?;
        for key in pods.keys().rev() {
            self.client.delete_object(key)?;
        }
        let begun = Instant::now();
        progress::during("stopping the pods", |_| {
            for (key, pod) in &pods {
                let grace = Duration::from_secs(pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(0));
                while self.client.object(key)?.is_some_and(|now| now["metadata"]["uid"] == pod["metadata"]["uid"]) {
                    ensure!(begun.elapsed() < grace + STOP_TIMEOUT, "pod {} does not end", name_of(key));
                    std::thread::sleep(POLL_EVERY);
                }
            }
            anyhow::Ok(())
        })?;
        Ok(pods)
    }

    fn snapshots(&self) -> Result<Vec<Undo<'_>>> {
        let mut all = Vec::new();
        let Some(name) = &self.undo else { return Ok(all) };
        for (Receiver { claim, volume, volume_key, .. }, _) in &self.claims {
            if !has_files(volume) {
                continue;
            }
            let data = data_in(&self.client.object(volume_key)?.unwrap_or_default());
            let undo = Undo { name, claim, data, was_in_use: mark_of(volume).is_none() };
            // The interrupted run may have released the claim to its pods, or the claim has got other data since.
            if let Some(earlier) = self.client.object(&undo.key())?
                && (mark_of(volume) != Some(name) || earlier["metadata"]["annotations"][UNDO_OF] != *undo.data)
            {
                all.push(Undo { name: &self.new_name, data: undo.data.clone(), ..undo });
            }
            all.push(undo);
        }
        Ok(all)
    }

    fn keep_files(&self, snapshots: &[Undo], stopped: &Objects) -> Result<()> {
        for undo @ Undo { name, claim, data, .. } in snapshots {
            let key = undo.key();
            let mut snapshot = json!({"apiVersion": stead_control::snapshot::API_VERSION, "kind": "VolumeSnapshot",
                "metadata": {"namespace": &*key.namespace, "name": &*key.name, "labels": {UNDO: name},
                    "annotations": {UNDO_OF: data}},
                "spec": {"source": {"persistentVolumeClaimName": &*claim.name}}});
            if let Some(status) = self.owner_statuses.get(&name_of(claim)) {
                snapshot["metadata"]["annotations"][OWNER_STATUS] = json!(status.to_string());
            }
            let mut outlines = Vec::new();
            for key in self.coordination.get(&name_of(claim)).into_iter().flatten() {
                outlines.extend(self.client.object(key)?.as_ref().map(stead_planner::coordination::outline));
            }
            if !outlines.is_empty() {
                snapshot["metadata"]["annotations"][COORDINATION] = json!(json!(outlines).to_string());
            }
            let users =
                stopped.iter().filter(|(key, pod)| key.namespace == claim.namespace && uses_claim(pod, &claim.name));
            let addresses = BTreeMap::from_iter(users.filter_map(|(key, pod)| Some((&*key.name, of_replica(pod)?))));
            snapshot["metadata"]["annotations"][POD_ADDRESSES] = json!(serde_json::to_string(&addresses)?);
            self.client.create_object(SNAPSHOT, &snapshot, MANAGER).context("keep today's files")?;
        }
        progress::during("keeping today's files", |_| {
            snapshots.iter().try_for_each(|snapshot| await_snapshot(self.client, &snapshot.key()))
        })
        .context("today's files cannot be kept; `stead restore --no-undo` gives them up")
    }
}

/// A volume whose directory is missing has no files to keep.
fn has_files(volume: &Value) -> bool {
    volume["metadata"]["annotations"][DIRECTORY_ERROR].is_null()
}

fn mark_of(volume: &Value) -> Option<&str> {
    volume["metadata"]["annotations"][RESTORING].as_str()
}

/// Without pods, the files of a volume change only together with this text.
fn data_in(volume: &Value) -> String {
    let identity = Record::of_value(volume).map(|record| record.identity).unwrap_or_default();
    format!("{}/{}/{}", node_of(volume).unwrap_or_default(), identity.token, identity.generation)
}

fn await_snapshot(client: Client, key: &Key) -> Result<()> {
    let begun = Instant::now();
    loop {
        let status = client.object(key)?.context("its snapshot was deleted")?["status"].take();
        if status["readyToUse"] == true {
            return Ok(());
        } else if let Some(why) = status["error"]["message"].as_str() {
            bail!("{why}");
        }
        ensure!(begun.elapsed() < SNAPSHOT_TIMEOUT, "snapshot {} is not ready", key.name);
        std::thread::sleep(POLL_EVERY);
    }
}
