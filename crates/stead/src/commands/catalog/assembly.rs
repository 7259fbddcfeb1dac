//! Puts the points of a plan together, so that they read like one backup.
//!
//! The newest backup of the whole namespace or cluster is the base. An application whose data is newer than that also
//! gets its objects of that later moment, because its data may need their image and their password.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use jiff::Timestamp;
use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_backup_format::manifest::{Gap, Manifest, Volume};
use stead_backup_restic::{Backup, Member};
use stead_control::facts::list;
use stead_control::facts::matching::NEEDS_SOURCE;
use stead_control::names::{DIRECTORY_PROVISIONER, POD, REPOSITORY, SERVICE, STATEFUL_SET, VOLUME};
use stead_control::resumption;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::directory::EXCLUDE_FROM_BACKUP;
use stead_kinds::stead::repository::RepositoryStatus;
use stead_planner::application::objects_of;
use stead_planner::claims::{Claims, join_application, key_of};
use stead_planner::history::RESTORED;
use stead_planner::plan::{Doubt, PassedOver, Plan, Source, claims_of, plan};
use stead_planner::point::{Form, MIXED, Point};
use stead_planner::replacements::{is_open_alone, outdated_answer};
use stead_planner::selection::{Objects, controller, uses_claim};
use stead_planner::start::Start;
use stead_planner::target::Target;
use stead_transfer::saved::{Saved, is_whole, node_of, overlay, volume_key};

use super::entry::{Entry, Holder};
use super::{Catalog, notes};
use crate::commands::restore::addresses;
use crate::complain;

pub struct Assembly<'a> {
    pub catalog: &'a Catalog,
    pub claims: Claims,
    pub plan: Plan<'a>,
    pub base: Option<&'a Entry>,
    pub contents: Contents,
    /// The entry of each volume that does not come from the base, by the volume's name.
    pub origins: BTreeMap<String, &'a Entry>,
    /// What a restore of the whole cluster cannot bring back, each with what to do about it.
    pub obstacles: BTreeSet<String>,
    /// The nodes that have joined after the base.
    later_nodes: Vec<String>,
}

impl Catalog {
    pub fn base(&self) -> Option<&Entry> {
        let is_allowed =
            |entry: &&Entry| self.base_places.as_ref().is_none_or(|places| places.contains(&entry.place()));
        self.entries
            .iter()
            .filter(is_allowed)
            .find(|entry| entry.point.damage.is_none() && entry.has_objects_of(&self.query.target))
    }

    pub fn require_base(&self, place: &str) -> Result<&Entry> {
        self.base().with_context(|| {
            let damage: String = self.remarks(&Plan::default()).iter().map(|why| format!("; {why}")).collect();
            format!("{place} has no such backup of a whole cluster{damage}; `stead backup --list {place}` shows what --backup can name")
        })
    }

    pub fn assemble(&self) -> Assembly<'_> {
        let points = self.points();
        let mut claims = claims_of(&points, &self.query.target);
        // A workload whose claims were only backed up one by one is in no backup.
        for point in points.iter().filter(|point| point.scope.is_claim() && self.query.target.is_wide()) {
            for (name, live) in point.held.keys().filter_map(|name| self.live.get_key_value(name)) {
                join_application(&mut claims, name, live);
            }
        }
        self.histories().add_to(&mut claims);
        self.traces.add_to(&mut claims);
        // The owner may have answered since the backup.
        for (name, claim) in &mut claims {
            if let Some(live) = self.live.get(name).filter(|live| live.created == claim.created) {
                claim.beginning = live.beginning;
            }
        }
        let plan = plan(&points, &claims, &|_| true);
        let base = self.base();
        let empty = Saved { objects: Objects::new(), manifest: Manifest::new(true, Vec::new()) };
        let Saved { objects, manifest } = base.and_then(|base| base.saved.clone()).unwrap_or(empty);
        let contents = Contents { objects, manifest, ..Contents::default() };
        let mut assembly = Assembly {
            catalog: self,
            claims,
            plan,
            base,
            contents,
            origins: BTreeMap::new(),
            obstacles: BTreeSet::new(),
            later_nodes: Vec::new(),
        };
        assembly.add_later_nodes();
        assembly.add_objects();
        for (claim, source) in assembly.plan.sources.clone() {
            assembly.add_data(&claim, source);
        }
        for claim in assembly.plan.lost.clone() {
            assembly.leave_out(&claim);
        }
        assembly
    }

    /// Why a plan may not give the data that its user counts on. Only one who has seen it can agree to that.
    pub fn risk(&self, plan: &Plan) -> Option<&'static str> {
        if plan.sources.values().any(|source| source.point.form == Form::Undo && source.point.any_damage().is_some()) {
            Some("a part of the undo cannot be read")
        } else if self.query.backup.is_some() {
            // Whoever names a backup has chosen.
            None
        } else if plan.takes_given_up_data() {
            Some("a replica would get data of a time that you have given up")
        } else if plan.takes_earlier_claim {
            Some("a backup is from before its claim was made anew")
        } else if !self.emptied_claims(plan).is_empty() {
            Some("a claim may be empty in its backup")
        } else if self.successor.is_some() {
            Some("the cluster that has replaced this one has newer backups")
        } else if self.damaged_notes.is_some() {
            Some(notes::RISK_OF_DAMAGE)
        } else {
            None
        }
    }

    /// What a person has to know of a plan besides its sources.
    pub fn remarks(&self, plan: &Plan) -> Vec<String> {
        let emptied = self.emptied_claims(plan);
        let histories = self.histories();
        let may_be_wanted = |earlier: &Point| {
            let given_up = histories.given_up_at(earlier.time);
            let mut in_need = emptied.keys().copied().chain(&plan.lost);
            in_need.any(|claim| earlier.held.contains_key(claim) && !given_up.contains(&claim))
        };
        let mut remarks = Vec::new();
        for (claim, why) in &emptied {
            let point = plan.sources[*claim].point;
            remarks.push(format!("claim {claim} may be EMPTY in {point}: it had replaced a deleted claim, and {why}"));
        }
        for one in &plan.passed_over {
            // An undo counts only by its name, so nothing goes before it.
            let is_choice = one.point.form != Form::Undo || plan.sources.is_empty();
            if is_choice && (one.why != Doubt::OfEarlierClaim || may_be_wanted(one.point)) {
                // The restored cluster may not know where its archives are.
                let from = match &self.entry_of(one.point).holder {
                    Holder::Archive(file) if self.query.target.is_cluster() => {
                        format!(", if you add `--from {}`", stead_client::profile::quoted(&file.display().to_string()))
                    }
                    _ => String::new(),
                };
                remarks.push(format!("{one}{from}"));
            }
        }
        remarks.extend(plan.splits.iter().map(ToString::to_string));
        remarks.extend(self.damaged_notes.as_deref().map(notes::warning_of_damage));
        if let Some(Backup { cluster, time, .. }) = &self.successor {
            let cluster = cluster.label();
            remarks.push(format!(
                "cluster {cluster} has replaced this one, and has NEWER backups, up to {time:.0}; --cluster {cluster} takes those"
            ));
        }
        remarks.extend(self.remark_on_namesakes());
        remarks.extend(self.remarks_on_other_backups(plan));
        for (claim, Source { point, doubt }) in &plan.sources {
            // An undo is meant to bring back what was given up.
            let is_given_up = matches!(doubt, Some(Doubt::Undone | Doubt::UndoneForPeer));
            let doubt = doubt.filter(|_| !is_given_up || point.form != Form::Undo);
            remarks.extend(doubt.map(|doubt| format!("claim {claim} comes from {point}, {doubt}")));
        }
        let undos = plan.sources.values().filter(|source| source.point.form == Form::Undo);
        if let Some(name) = undos.map(|source| &source.point.name).find(|name| name.ends_with(MIXED)) {
            remarks.push(format!(
                "{name} may have claims of DIFFERENT moments, because an interrupted restore with --no-undo came before it"
            ));
        }
        // Without its record, the planner cannot know whose data such a backup has.
        let oldest =
            plan.sources.values().map(|source| source.point.time).min().or(self.base().map(|base| base.point.time));
        let age = if oldest.is_some() { " is newer, but" } else { "" };
        for Entry { point, .. } in
            self.entries.iter().filter(|one| one.point.held.is_empty() && Some(one.point.time) > oldest)
        {
            remarks.extend(point.damage.as_ref().map(|why| format!("{point}{age} cannot be read: {why}")));
        }
        remarks
    }

    /// The claims that may be empty in their backup, and why.
    fn emptied_claims<'p>(&self, plan: &'p Plan) -> BTreeMap<&'p String, &'static str> {
        let mut claims = BTreeMap::new();
        for (claim, source) in &plan.sources {
            let has_earlier = |one: &PassedOver| one.why == Doubt::OfEarlierClaim && one.point.held.contains_key(claim);
            let was_emptied = self.entry_of(source.point).start_of(claim) == Start::Emptied;
            if plan.passed_over.iter().any(has_earlier)
                && let Some(saved) = &self.entry_of(source.point).saved
                && saved.has_started_empty(claim)
                && saved.has_unready_pod(claim)
            {
                claims.insert(claim, "its pod was not ready");
            } else if plan.replacements.contains(claim) || was_emptied || self.is_snapshot_of_empty(claim, source.point)
            {
                claims.insert(claim, "has only what it got since");
            }
        }
        claims
    }

    /// The planner does not know how the data in a snapshot had started.
    fn is_snapshot_of_empty(&self, claim: &str, point: &Point) -> bool {
        let is_answered = self.live.get(claim).is_some_and(|live| !is_open_alone(live, || false));
        let empty_at = self.entry_of(point).start_of(claim).empty_at();
        point.form == Form::Snapshot
            && !is_answered
            && self.traces.first(claim).is_some_and(|first| Some(first) < empty_at)
    }

    /// Restored objects take a backup again that was under way when they were saved.
    fn remark_on_namesakes(&self) -> Option<String> {
        let name = self.query.backup.as_ref()?;
        let newest = &self.entries.first()?.point;
        let older = self
            .entries
            .iter()
            .map(|entry| &entry.point)
            .find(|point| point.scope == newest.scope && point.form == Form::Backup && point.time < newest.time)?;
        Some(format!("a backup of {:.0} also has the name {name}; --backup {} takes that", older.time, older.id))
    }
}

impl<'a> Assembly<'a> {
    /// Whether the objects become a store as they are. Otherwise they are created through the API.
    fn is_store(&self) -> bool {
        self.catalog.query.target.is_cluster() && self.base.is_some()
    }

    /// A later archive of the lost cluster has data that this restore lacks, and that its plan has not seen.
    pub fn known_until(&self) -> Option<Timestamp> {
        let oldest = self.plan.sources.values().map(|source| source.point.time).min();
        let archives = self.catalog.entries.iter().filter(|entry| matches!(entry.holder, Holder::Archive(_)));
        let last_archive = archives.map(|entry| entry.point.time).max();
        oldest.or(self.base.map(|base| base.point.time)).max(last_archive)
    }

    fn is_base(&self, entry: &Entry) -> bool {
        self.base.is_some_and(|base| std::ptr::eq(base, entry))
    }

    pub fn comes_from(&self, volume: &str, entry: &Entry) -> bool {
        self.origins.get(volume).copied().or(self.base).is_some_and(|origin| std::ptr::eq(origin, entry))
    }

    /// Makes directories on this machine, each from the backup of the volume that it is named with.
    pub fn read(&self, mut members: Vec<(&String, Member)>) -> Result<()> {
        for entry in &self.catalog.entries {
            let own = members.extract_if(.., |(volume, _)| self.comes_from(volume, entry));
            let own: Vec<Member> = own.map(|(_, member)| member).collect();
            if !own.is_empty() {
                entry.holder.read(own)?;
            }
        }
        Ok(())
    }

    /// The entries that each application gets data from, the oldest first.
    pub fn applications(&self) -> BTreeMap<Target, Vec<&'a Entry>> {
        let mut all = BTreeMap::<Target, Vec<&Entry>>::new();
        for (claim, source) in &self.plan.sources {
            let entries = all.entry(self.claims[claim].application.clone()).or_default();
            if !entries.iter().any(|entry| std::ptr::eq(&entry.point, source.point)) {
                entries.push(self.catalog.entry_of(source.point));
                entries.sort_by_key(|entry| entry.point.time);
            }
        }
        all
    }

    /// A line for each application that has other data than that of the base.
    pub fn departures(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (application, entries) in self.applications() {
            let part = if entries.len() > 1 { "a part of " } else { "" };
            for Entry { point, .. } in entries.into_iter().filter(|entry| !self.is_base(entry)) {
                lines.push(format!(
                    "{part}{} comes from {point}, as it was at {:.0}",
                    application.arguments(),
                    point.time
                ));
            }
        }
        lines
    }

    pub fn remarks(&self) -> Vec<String> {
        let mut remarks = self.catalog.remarks(&self.plan);
        remarks.extend(self.remarks_on_retained());
        for node in &self.later_nodes {
            remarks.push(format!("node {node} joined after the backup, and may have newer data"));
        }
        let pods = self.contents.objects.iter().filter(|(key, _)| key.kind == POD).map(|(_, pod)| pod.clone());
        let loaded = &self.contents.manifest.loaded_images;
        let images = Vec::from_iter(stead_planner::application::loaded_images(pods, &|image| loaded.contains(image)));
        if !images.is_empty() && self.catalog.query.own.as_ref().is_none_or(|own| own.id != self.catalog.cluster.id) {
            remarks.push(format!(
                "no registry and no backup has {}: use `stead image load` where a machine lacks it",
                images.join(", ")
            ));
        }
        remarks
    }

    /// A restore of the whole cluster brings back the retained volumes of its base.
    fn remarks_on_retained(&self) -> Vec<String> {
        let volumes = self.contents.objects.iter().filter(|(key, _)| key.kind == VOLUME && self.is_store());
        let is_saved = |volume: &Value| {
            let saved = volume["metadata"]["name"].as_str().and_then(|name| self.contents.manifest.find(name));
            saved.is_some_and(|saved| saved.member.is_some())
        };
        let of_base = super::retained::by_claim(volumes.map(|(_, volume)| volume), is_saved);
        let mut remarks = Vec::new();
        for (name, claim) in &self.claims {
            let retained = self.catalog.retained.get(name).or(of_base.get(name));
            remarks.extend(
                retained.into_iter().flat_map(|volumes| super::retained::remarks(volumes, name, &claim.history)),
            );
        }
        remarks
    }

    /// For the commands that ask nothing.
    pub fn announce(&self) {
        if let Some(Entry { point, .. }) = self.base {
            complain!("restoring {} ({:.0}) of cluster {}", point.name, point.time, self.catalog.cluster.label());
        }
        for line in self.departures().iter().chain(&self.remarks()).chain(&self.obstacles) {
            complain!("stead: {line}");
        }
    }

    fn add_later_nodes(&mut self) {
        if let Some(base) = self.base
            && let Some(note) = self.catalog.machines_after(base.point.time, &[&self.catalog.cluster])
        {
            self.later_nodes = note.add_to(&mut self.contents.objects, &self.contents.manifest.own_nodes);
        }
    }

    /// Only the job of a BackupRepository notes machines.
    pub fn remark_on_unknown_nodes(&self) -> Option<String> {
        let id = self.base?.repository().and_then(|access| access.id.clone());
        let mut repositories = self.contents.objects.iter().filter(|(key, _)| key.kind == REPOSITORY);
        if id.is_some() && repositories.any(|(_, object)| RepositoryStatus::of_value(object).id == id) {
            return None;
        }
        let remark =
            "if a machine joined after this backup, it may have newer data; join it again, and Stead lets you choose";
        Some(remark.into())
    }

    fn add_objects(&mut self) {
        let target = &self.catalog.query.target;
        let mut layers = Vec::new();
        for (application, sources) in self.applications() {
            let shows_it = |entry: &Entry| {
                let is_shown =
                    |name: &str| entry.saved.iter().any(|saved| saved.objects.get(&key_of(name)).is_some_and(is_whole));
                entry.point.claims.iter().any(|(name, claim)| claim.application == application && is_shown(name))
            };
            let part = if target.is_wide() { application.clone() } else { target.clone() };
            // A snapshot has no objects, and a local backup only some.
            if !sources.iter().any(|entry| shows_it(entry))
                && let Some(entry) = self.catalog.entries.iter().find(|entry| shows_it(entry)).or_else(|| {
                    self.catalog.entries.iter().find(|entry| entry.point.scope == application && entry.saved.is_some())
                })
            {
                // The backup of a claim has no workload, which may be younger than the base.
                let is_later_claim =
                    |source: &&Entry| source.point.is_backup_of_claim() && entry.point.time < source.point.time;
                if self.is_store() && sources.iter().all(is_later_claim) {
                    layers.push((entry, part.clone()));
                } else {
                    self.add_layer(entry, &part, false);
                }
            }
            layers.extend(sources.into_iter().map(|entry| (entry, part.clone())));
        }
        layers.sort_by_key(|(entry, _)| entry.point.time);
        for (entry, part) in layers {
            let is_newer = self.base.is_none_or(|base| base.point.time < entry.point.time);
            self.add_layer(entry, &part, is_newer && entry.point.form == Form::Backup);
        }
    }

    fn add_layer(&mut self, entry: &Entry, part: &Target, is_newer: bool) {
        let Some(saved) = entry.saved.as_ref().filter(|_| !self.is_base(entry)) else { return };
        let scope = &entry.point.scope;
        let is_all = is_newer && !scope.is_cluster() && self.catalog.query.target.contains(scope);
        // A snapshot has only its claims, which name no application.
        let is_snapshot = self.catalog.query.reads_snapshots && entry.point.form != Form::Backup;
        let mut layer = if is_all || is_snapshot || entry.point.is_backup_of_claim() {
            saved.objects.clone()
        } else {
            objects_of(&saved.objects, part, &|key| saved.objects.get(key).cloned())
        };
        self.contents.manifest.loaded_images.extend(saved.manifest.loaded_images.iter().cloned());
        if !is_newer {
            // What the base lacks of an application that it has was deleted on purpose.
            let shows_it = |base: &Entry| base.point.claims.values().any(|claim| claim.application == *part);
            layer.retain(|key, _| !self.contents.objects.contains_key(key) && !self.base.is_some_and(shows_it));
        } else if self.is_store() {
            self.fit_into_store(&mut layer, entry, part);
        }
        for (key, object) in &layer {
            if is_whole(object) || !self.is_store() || self.contents.objects.contains_key(key) {
                overlay(&mut self.contents.objects, key, object);
            }
        }
    }

    fn fit_into_store(&mut self, layer: &mut Objects, entry: &Entry, part: &Target) {
        let objects = &mut self.contents.objects;
        let mut has_other_pods = layer.keys().any(|key| key.kind == POD);
        for (key, set) in layer.iter_mut().filter(|(key, set)| key.kind == STATEFUL_SET && !is_whole(set)) {
            let Some(known) = objects.get(key) else { continue };
            // The claims of further replicas are not in the store, and would start empty.
            set["spec"]["replicas"] = known["spec"]["replicas"].clone();
            has_other_pods |= set["spec"]["template"] != known["spec"]["template"];
        }
        // A pod of the base would start its older image on the newer data.
        let claims =
            Vec::from_iter(entry.point.held.keys().map(|claim| key_of(claim)).filter(|key| layer.contains_key(key)));
        objects.retain(|key, pod| {
            let is_user =
                || claims.iter().any(|claim| claim.namespace == key.namespace && uses_claim(pod, &claim.name));
            !(has_other_pods && key.kind == POD && controller(pod).is_some() && is_user())
        });
        // The volumes of claims that were made anew would be read only to be deleted.
        for key in claims.iter().filter(|key| is_whole(&layer[key])) {
            if let Some(old) = objects.get(key).map(volume_key).filter(|old| *old != volume_key(&layer[key]))
                && objects.get(&old).is_some_and(|volume| volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete")
            {
                objects.remove(&old);
                self.contents.manifest.volumes.retain(|volume| volume.name != *old.name);
            }
        }
        let others = objects.iter().filter(|(key, _)| key.kind == SERVICE && !layer.contains_key(key));
        let taken: Vec<&Value> = others.flat_map(|(_, service)| allocations(service)).collect();
        let collides = |key: &Key, service: &mut Value| {
            key.kind == SERVICE && allocations(service).any(|one| taken.contains(&one))
        };
        for (key, _) in layer.extract_if(.., collides) {
            let way = format!("`stead restore {}` gives it another", part.arguments());
            self.obstacles.insert(format!("an older Service has the address or port of service {}; {way}", key.name));
        }
    }

    fn has_second_hook(&self, claim: &Key) -> bool {
        self.contents.objects.iter().any(|(key, set)| {
            key.kind == STATEFUL_SET
                && key.namespace == claim.namespace
                && set["metadata"]["annotations"][resumption::HOOK].is_string()
                && uses_claim(set, &claim.name)
        })
    }

    fn add_data(&mut self, name: &str, Source { point, .. }: Source<'a>) {
        let entry = self.catalog.entry_of(point);
        if let Some(saved) = &entry.saved {
            let of_users = addresses::saved_for(&saved.objects, &saved.manifest, &key_of(name));
            self.contents.manifest.addresses.extend(of_users);
            // The other objects of an undo come from a backup, whose leader may be another.
            for (key, object) in saved.objects.iter().filter(|_| point.form == Form::Undo) {
                if stead_planner::coordination::has_state(key.kind, object) {
                    overlay(&mut self.contents.objects, key, object);
                }
            }
        }
        let is_store = self.is_store();
        // The objects of a cluster's own backup have a SetBackup that runs this hook.
        let needs_hook = is_store && !self.is_base(entry) && self.has_second_hook(&key_of(name));
        let Some(claim) = self.contents.objects.get_mut(&key_of(name)) else {
            let application = self.claims[name].application.arguments();
            self.obstacles.insert(format!(
                "{point} is of an earlier release, and has more claims: run `stead restore {application}`"
            ));
            return;
        };
        if needs_hook {
            claim["metadata"]["annotations"][resumption::RESUMED] = json!(resumption::DUE);
        }
        if entry.repository().is_some() {
            claim["metadata"]["annotations"][stead_planner::point::RESTORED_FROM] =
                json!(format!("{} {}", point.name, point.time));
        }
        let mut history = self.claims[name].history.clone();
        if !is_store {
            let left = self.catalog.retained.get(name).and_then(|all| Some(all.last()?.token.clone()));
            let start = entry.start_of(name);
            history = history.with(notes::change_to(Some(point.time), left, start));
            for answer in outdated_answer(claim, start) {
                put(&mut claim["metadata"]["annotations"], answer, None);
            }
        }
        if !history.is_empty() {
            claim["metadata"]["annotations"][RESTORED] = json!(history.to_string());
        }
        if let Holder::Snapshots(snapshots) = &entry.holder
            && !self.catalog.query.reads_snapshots
        {
            claim["metadata"]["annotations"][NEEDS_SOURCE] = json!("true");
            for field in ["volumeName", "selector", "dataSourceRef"] {
                put(&mut claim["spec"], field, None);
            }
            let snapshot = &snapshots.of_claims[name].name;
            claim["spec"]["dataSource"] =
                json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": snapshot});
            return;
        }
        let key = volume_key(claim);
        let Some(saved) = entry.saved.as_ref().and_then(|saved| saved.volume_of(name)) else { return };
        if self.is_base(entry) && saved.name == *key.name {
            return;
        }
        let home = self.contents.objects.get(&key).and_then(node_of).filter(|_| saved.path.is_none()).or(saved.home());
        let volume = Volume { name: key.name.to_string(), node: home.map(str::to_owned), ..saved.clone() };
        self.origins.insert(volume.name.clone(), entry);
        self.contents.manifest.volumes.retain(|known| known.name != volume.name);
        self.contents.manifest.volumes.push(volume);
    }

    fn leave_out(&mut self, name: &str) {
        let is_store = self.is_store();
        let Contents { objects, manifest, .. } = &mut self.contents;
        let Some(claim) = objects.get(&key_of(name)) else { return };
        let key = volume_key(claim);
        if manifest.find(&key.name).is_some() || !manifest.has_volumes {
            return;
        }
        let provisioner =
            objects.get(&key).map(|volume| &volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"]);
        let is_excluded = claim["metadata"]["annotations"][EXCLUDE_FROM_BACKUP] == "true";
        if !is_store && !is_excluded && provisioner.is_some_and(|name| name == DIRECTORY_PROVISIONER) {
            objects.remove(&key_of(name));
            return;
        }
        let mut volume = Volume { name: key.name.to_string(), of: format!("claim {name}"), ..Volume::default() };
        volume.leave_out(Gap::ByDesign, "no backup has it");
        manifest.volumes.push(volume);
    }
}

/// The addresses and node ports of a Service, which no other may have.
fn allocations(service: &Value) -> impl Iterator<Item = &Value> {
    let ports = list(&service["spec"]["ports"]).iter().map(|port| &port["nodePort"]);
    list(&service["spec"]["clusterIPs"]).iter().chain(ports).filter(|one| !one.is_null() && **one != "None")
}
