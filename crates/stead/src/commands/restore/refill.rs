//! `stead restore --claim`: puts the data of a backup into a claim that exists.
//!
//! Guarantees: the data is read into a directory beside the volume, and the node lets the two change places in one
//! step. So the claim has all of its old files or all of the backup's, whenever this ends. No pod has it at that step.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use stead_api::{Key, Quantity};
use stead_cli::flags::Restore;
use stead_client::Client;
use stead_control::names::{CLAIM, NODE, VOLUME};
use stead_host::workspace;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::ENFORCE_SIZE;
use stead_kinds::persistentvolume::directory::{DIRECTORY_MADE, RESTORE_RUN, RESTORING};
use stead_kinds::persistentvolume::identity::{NOTICE, Record};
use stead_planner::claims::name_of;
use stead_planner::start::Start;
use stead_transfer::protocol::{Fetch, Order, Refill};
use stead_transfer_io::refill::require_plain_directory;
use stead_transfer_io::session::Session;

use super::claim_data::{ClaimData, Reader};
use super::claims::volume_key;
use super::{apart, read_only};
use crate::commands::backup;
use crate::commands::backup::repository::during;
use crate::commands::catalog::local::Snapshot;
use crate::commands::catalog::notes;
use crate::commands::volume::dismiss::is_undecided;
use crate::complain;

/// On a volume: when `stead restore` has last replaced its files.
const LAST_RESTORE: &str = "stead.local/last-restore";

pub(super) fn run(asked: &Restore, namespace: &str, name: &str) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let into_namespace = asked.into_namespace.as_deref().unwrap_or(namespace);
    let target = Key::new(CLAIM, into_namespace, asked.into_claim.as_deref().unwrap_or(name));
    let workspace = backup::workspace_with_server(client.data_dir)?;
    let receiver = Receiver::find(client, &target)?;
    let _reserved = Reserved::take(client, [&receiver])?;
    let node = &receiver.order.node;
    let mut session = Session::of_command(client.data_dir, node)?;
    session.send(Order::CheckRefill(Refill { may_overwrite: asked.overwrite, ..receiver.order.clone() }))?;
    let answer =
        session.channel()?.frame().with_context(|| format!("node {node} is out of reach or has an earlier release"))?;
    session.answer_in(answer).with_context(|| receiver.shown())?;

    let record = workspace.directory().join(stead_backup_restic::RECORD);
    let source = Key::new(CLAIM, namespace, name);
    let mut data = ClaimData::find(asked, &source, &record)?;
    // No backup of the target's own name has this data.
    if source != target {
        data.time = None;
    }
    receiver.require_fit(client, &data)?;
    let closure = match &data.reader {
        Reader::Repository { access, .. } => read_only::closure_of_claim(client, access, &target)?,
        _ => None,
    };
    let fetched = receiver.fetch(client, data)?;
    receiver.require_unchanged(client)?;
    if let Some(closure) = closure {
        apart::create(client, closure)?;
    }
    receiver.refill(client, fetched, asked.overwrite)?;
    complain!("{} has the data of the backup", receiver.shown());
    notes::spread(client, asked.credentials.as_deref())
}

/// A claim that is to get other files.
pub struct Receiver {
    pub claim: Key,
    pub volume_key: Key,
    pub volume: Value,
    order: Refill,
}

/// Data that waits beside its volume. It is removed when this is dropped.
pub struct Fetched {
    session: Session,
    workspace: Option<workspace::Workspace>,
    time: Option<jiff::Timestamp>,
    start: Start,
}

/// The nodes of some claims admit no other restore of them until this is dropped, or its process ends.
pub struct Reserved {
    sessions: Vec<Session>,
}

impl Reserved {
    pub fn take<'a>(client: Client, receivers: impl IntoIterator<Item = &'a Receiver>) -> Result<Reserved> {
        let mut by_node: BTreeMap<&str, Vec<&Receiver>> = BTreeMap::new();
        for receiver in receivers {
            by_node.entry(&receiver.order.node).or_default().push(receiver);
        }
        let mut sessions = Vec::new();
        for (node, receivers) in by_node {
            let volumes = receivers.iter().map(|receiver| receiver.order.volume.clone()).collect();
            let claims = Vec::from_iter(receivers.iter().map(|receiver| receiver.shown())).join(", ");
            let mut session = Session::of_command(client.data_dir, node)
                .with_context(|| format!("{claims}: node {node} is out of reach"))?;
            session.call(Order::ReserveVolumes(volumes), &mut |_| Ok(())).context(claims)?;
            sessions.push(session);
        }
        Ok(Reserved { sessions })
    }

    /// A node ends the session of a command that has been silent for a while.
    pub fn require_held(&mut self) -> Result<()> {
        for session in &mut self.sessions {
            let answer = session.call(Order::ReserveVolumes(Vec::new()), &mut |_| Ok(()));
            answer.context("this command was suspended or cut off from a node; run it again")?;
        }
        Ok(())
    }
}

impl Receiver {
    pub fn find(client: Client, target: &Key) -> Result<Receiver> {
        let shown = format!("claim {}", name_of(target));
        let claim = client.object(target)?.with_context(|| format!("{shown} does not exist"))?;
        ensure!(
            claim["status"]["phase"] == "Bound",
            "{shown} has no volume yet; it gets one with its first pod, or if you delete it and restore its application"
        );
        // Its pod is all that keeps it.
        ensure!(
            claim["metadata"]["deletionTimestamp"].is_null(),
            "{shown} is being deleted, and goes with its pod: back it up if you need today's data, delete the pod, and run this again"
        );
        let key = volume_key(&claim);
        let value = client.object(&key)?.with_context(|| format!("{shown} has lost its volume"))?;
        let objects = stead_backup_format::inventory::snapshot_of(&[(VOLUME.into(), value.clone())])?;
        let volume = objects.get(&key).context("its volume is malformed")?;
        require_plain_directory(volume).context(shown.clone())?;
        let node = stead_node::node_of_directory(volume).context("its volume has no node")?;
        ensure!(
            client.object(&Key::new(NODE, "", &node))?.is_some_and(|node| super::directories::is_ready(&node)),
            "{shown} is on node {node}, which is out of reach; if that is lost, run `stead recover` first, \
             and delete the claim and its pod if that finds no backup of it"
        );
        // A restore that began now would fail half way, and later replace whichever copy was chosen meanwhile.
        if let Some(why) = volume.meta.annotation(NOTICE) {
            let is_closed = Record::of(volume).is_some_and(|record| record.identity.is_closed());
            ensure!(!is_closed && !is_undecided(client, &node, &key.name)?, "{shown} cannot be restored yet: {why}");
        }
        let claim_uid = claim["metadata"]["uid"].as_str().unwrap_or_default().into();
        let order = Refill { node, volume: key.name.to_string(), claim_uid, may_overwrite: false };
        Ok(Receiver { claim: target.clone(), volume_key: key, volume: value, order })
    }

    /// Reading a backup may take hours.
    pub fn require_unchanged(&self, client: Client) -> Result<()> {
        let now = Receiver::find(client, &self.claim)?;
        let is_same = now.order.node == self.order.node && now.order.claim_uid == self.order.claim_uid;
        ensure!(is_same, "{} was moved or made anew meanwhile; run this again", self.shown());
        let is_refilled = last_restore_of(&now.volume) != last_restore_of(&self.volume);
        ensure!(!is_refilled, "{}", self.overtaken());
        Ok(())
    }

    /// Whether nobody has deleted the claim since it was read.
    pub fn has_same_claim(&self, client: Client) -> Result<bool> {
        let Some(claim) = client.object(&self.claim)? else { return Ok(false) };
        Ok(claim["metadata"]["uid"] == *self.order.claim_uid && claim["metadata"]["deletionTimestamp"].is_null())
    }

    /// Whether no other restore has begun, gone on or ended since the volume was read.
    pub fn has_same_restores(&self, volume: &Value) -> bool {
        let is_same =
            |name: &str| volume["metadata"]["annotations"][name] == self.volume["metadata"]["annotations"][name];
        [RESTORING, RESTORE_RUN, LAST_RESTORE].into_iter().all(is_same)
    }

    pub fn overtaken(&self) -> String {
        format!("another restore has changed {} meanwhile; look at its data before you restore it again", self.shown())
    }

    fn shown(&self) -> String {
        format!("claim {}", name_of(&self.claim))
    }

    pub fn require_fit(&self, client: Client, data: &ClaimData) -> Result<()> {
        let node = &self.order.node;
        let own = workspace::node_names(client.data_dir);
        let shown = self.shown();
        match &data.reader {
            Reader::Repository { .. } | Reader::Nothing => {}
            Reader::Archive(_) => ensure!(
                own.contains(node),
                "{shown} is on node {node}; only a repository can give data to another machine"
            ),
            Reader::Snapshot(Snapshot { node: holder, .. }) => ensure!(
                holder == node || own.contains(holder) && own.contains(node),
                "the snapshot of {shown} is on another machine; run `stead volume move {} --to {holder}` first, or \
                 `stead volume adopt {} --node {holder}` if that has a copy",
                name_of(&self.claim),
                self.order.volume
            ),
        }
        require_fit(data, &self.volume).context(shown)
    }

    pub fn fetch(&self, client: Client, data: ClaimData) -> Result<Fetched> {
        let Refill { node, volume, .. } = self.order.clone();
        let mut fetched = Fetched {
            session: Session::of_command(client.data_dir, &node)?,
            workspace: None,
            time: data.time,
            start: data.start,
        };
        let order = match data.reader {
            Reader::Repository { access, backup } => {
                let directories = [(data.member, volume)].into();
                Order::Fetch(Fetch {
                    access: *access,
                    backup,
                    node,
                    directories,
                    statics: Vec::new(),
                    reports_kept: false,
                })
            }
            Reader::Snapshot(source) => {
                Order::FetchSnapshot { holder: source.node, snapshot: source.directory, node, directory: volume }
            }
            Reader::Nothing => Order::FetchNothing { node, directory: volume },
            Reader::Archive(_) => {
                let workspace = fetched.workspace.insert(backup::workspace_with_server(client.data_dir)?);
                data.read(&workspace.beside_volume(&node, &volume)?.join(&volume), &[])?;
                return Ok(fetched);
            }
        };
        during("reading the backup", |watcher| fetched.session.call(order, watcher)).with_context(|| self.shown())?;
        Ok(fetched)
    }

    pub fn refill(&self, client: Client, mut data: Fetched, may_overwrite: bool) -> Result<()> {
        let refill = Refill { may_overwrite, ..self.order.clone() };
        let workspace = data.workspace.as_ref().map(|workspace| workspace.name().to_owned());
        data.session.call(Order::Refill { refill, workspace }, &mut |_| Ok(())).with_context(|| self.shown())?;
        let now = stead_io::clock::now();
        // A change of the object has its node record the new generation at once, so that the next backup has it.
        let annotations = json!({DIRECTORY_MADE: "true", LAST_RESTORE: now});
        client.patch_object(&self.volume_key, &json!({"metadata": {"annotations": annotations}}))?;
        notes::add_to_claim(client, &self.claim, notes::change_to(data.time, None, data.start))
    }
}

fn last_restore_of(volume: &Value) -> &Value {
    &volume["metadata"]["annotations"][LAST_RESTORE]
}

fn require_fit(data: &ClaimData, volume: &Value) -> Result<()> {
    let is_block = volume["spec"]["volumeMode"] == "Block";
    ensure!(data.is_block != Some(!is_block), "it has another volumeMode than in the backup");
    let bytes = |size: &Value| Quantity::from_value(size).map_or(0, |size| size.value());
    let is_limited = is_block || volume["metadata"]["annotations"][ENFORCE_SIZE].is_string();
    ensure!(
        !is_limited || bytes(&data.size) <= bytes(&volume["spec"]["capacity"]["storage"]),
        "it is smaller than the claim in the backup; enlarge it to {}",
        data.size
    );
    Ok(())
}
