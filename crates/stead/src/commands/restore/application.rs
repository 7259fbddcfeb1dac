//! `stead restore sts/db`: shows the plan for an application or a namespace, asks, and carries it out.
//!
//! Claims that exist get their data in place (`in_place.rs`), and what is missing is created (`part.rs`). Other objects
//! stay as they are, except for the state that belongs to the data (`owner_status.rs`, `coordination.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use anyhow::{Context, Result, bail, ensure};
use stead_api::{Key, LabelSelector};
use stead_cli::flags::Restore;
use stead_client::{Client, profile};
use stead_control::names::{CLAIM, DEPLOYMENT, NAMESPACE, SECRET, SERVICE, SET_BACKUP, STATEFUL_SET};
use stead_json::{Value, json};
use stead_kinds::networkpolicy::separation::Separation;
use stead_kinds::persistentvolume::directory::RESTORE_COMMAND;
use stead_kinds::statefulset::addresses::Addresses;
use stead_planner::application::references;
use stead_planner::claims::{Claim, key_of, name_of, part_of};
use stead_planner::point::{Form, MIXED, RESTORED_FROM, UNDO};
use stead_planner::selection::{self, Objects, fresh};
use stead_planner::target::Target;

use super::claims::volume_key;
use super::coordination::{self, Outdated};
use super::directories::Directories;
use super::in_place::{Filling, InPlace};
use super::owner_status::{self, OwnerStatus};
use super::part::Part;
use super::{MANAGER, addresses, apart, arguments, creation, kept_files, read_only};
use crate::commands::catalog::assembly::Assembly;
use crate::commands::catalog::entry::{Entry, Holder};
use crate::commands::catalog::{Catalog, Query, RISK_OF_UNREADABLE, RISK_TO_OTHER_REPLICAS, local, notes};
use crate::commands::volume::replace_claim::refuse_unfinished_adoption;
use crate::commands::{backups, missing};
use crate::terminal::confirm::{self, Consent};
use crate::{complain, tell};

pub fn run(asked: &Restore, target: Target) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let mut directories = Directories::new(client, &target.namespace)?;
    let before = asked.before.as_deref().map(arguments::time).transpose()?;
    let query = Query { before, ..Query::of(asked, target.clone(), &directories.scratch()) };
    let mut catalog = backups::open(query, asked.from.as_deref())?;
    catalog.read_records()?;
    let _archives = catalog.hold_archives();
    let shown = Work::plan(client, &catalog, asked)?;
    shown.print();
    let id = confirm::plan_id(&shown.steps);
    let consent = Consent::for_plan(asked.yes, asked.plan.as_deref(), &id, shown.risk());
    if asked.dry_run || !consent.ask("Take these steps?")? {
        tell!("\nTo take these steps, run:\n{}", command(asked, &catalog.query, Some(&id)));
        ensure!(asked.dry_run, "nothing was changed");
        return Ok(());
    }
    let turn = File::open(client.data_dir.join(stead_client::RUN))?;
    ensure!(turn.try_lock().is_ok(), "another restore or a recovery is under way on this machine; nothing was changed");
    // The question may have waited for hours.
    let work = Work::plan(client, &catalog, asked)?;
    shown.in_place.require_first(&catalog.live).context("nothing was changed")?;
    ensure!(work.steps == shown.steps, "the plan has changed meanwhile, so nothing was changed; run this again");
    // A kill after the last step must not leave the user without this name.
    if let Some(undo) = work.in_place.undo.as_ref().filter(|_| work.in_place.replaces_any_files()) {
        complain!("today's files go into the undo {undo}");
    }
    let server = client.status()?.pid;
    let unrestored = match work.perform(client, &mut directories) {
        Ok(unrestored) => unrestored,
        Err(error) if client.status().is_ok_and(|status| status.pid == server) => return Err(error),
        Err(_) => bail!(
            "the server has stopped during the restore, and the pods may wait for its end. Start the server with \
             `stead up{}` if it is down, and run `{}` again",
            profile::place(client.data_dir),
            command(asked, &catalog.query, None)
        ),
    };
    notes::spread(client, asked.credentials.as_deref())?;
    let place = profile::place(client.data_dir);
    let mut left_out = Vec::from_iter(work.claims_left_out());
    left_out.extend(directories.kept.keys().map(|volume| format!("volume {volume} (it keeps the files that it had)")));
    let left_out = left_out.join(", ");
    let exception = if left_out.is_empty() { String::new() } else { format!(", EXCEPT for {left_out}") };
    let obstacle = work.obstacle_to_pods(client)?;
    let of_pods = if obstacle.is_none() {
        format!(", and its pods are starting; `stead status{place}` shows them")
    } else {
        String::new()
    };
    tell!("{target} has its data back{exception}{of_pods}.");
    if let Some(undo) = work.in_place.undo.as_ref().filter(|_| work.in_place.replaces_any_files()) {
        // The undo of an interrupted restore is also that of the run that finishes it.
        if asked.backup.as_ref() != Some(undo) {
            tell!("To undo this:       stead restore {} --backup {undo}{place}", target.arguments());
        }
        tell!("To free that room:  kubectl -n {} delete volumesnapshots -l {}={undo}", target.namespace, UNDO);
    }
    if let Some(obstacle) = obstacle {
        bail!(obstacle);
    }
    kept_files::require_none(&unrestored, kept_files::MAY_BE_OTHER)?;
    // Without a named moment, the latest state is wanted.
    if asked.before.is_some() || asked.backup.is_some() {
        let claims = kept_files::claims_of(&work.assembly.contents, &directories.kept);
        kept_files::require_none(&claims, "may have changed since that backup")?;
    }
    Ok(())
}

fn command(asked: &Restore, query: &Query, id: Option<&str>) -> String {
    let flags = [
        ("before", query.before.map(|time| time.to_string())),
        ("backup", asked.backup.clone()),
        ("from", asked.from.clone()),
        ("credentials", asked.credentials.as_ref().map(|file| file.display().to_string())),
        ("cluster", asked.of_cluster.clone()),
    ];
    let start = format!("stead restore {}{}", query.target.arguments(), if asked.no_undo { " --no-undo" } else { "" });
    let command = match id {
        Some(id) => confirm::command_for_plan(&start, &flags, id),
        None => confirm::command(&start, &flags),
    };
    command + &profile::place(&query.data_dir)
}

struct Work<'a> {
    assembly: Assembly<'a>,
    /// The claims that get their data in place.
    existing: BTreeMap<String, &'a Entry>,
    /// The claims of members that did not exist yet.
    emptied: BTreeSet<String>,
    in_place: InPlace<'a>,
    statuses: Vec<OwnerStatus>,
    /// The objects whose annotations have the state of members that are replaced.
    outdated: Vec<Outdated>,
    missing: Vec<Key>,
    /// The StatefulSets and Deployments that exist, and so are not created.
    workloads: Vec<Key>,
    closure: Option<Separation>,
    steps: Vec<String>,
    remarks: Vec<String>,
}

impl<'a> Work<'a> {
    fn plan(client: Client<'a>, catalog: &'a Catalog, asked: &Restore) -> Result<Work<'a>> {
        let assembly = catalog.assemble();
        let mut remarks = [catalog.troubles.clone(), assembly.remarks()].concat();
        let mut existing = BTreeMap::new();
        for (claim, source) in &assembly.plan.sources {
            if client.object(&key_of(claim))?.is_some() {
                existing.insert(claim.clone(), catalog.entry_of(source.point));
            }
        }
        refuse_unfinished_adoption(client, |claim| existing.contains_key(&name_of(claim)))?;
        let emptied = assembly.plan.later_members(&part_of(&catalog.live, &catalog.query.target));
        let mut fillings = BTreeMap::new();
        for (claim, entry) in &existing {
            fillings.insert(claim.clone(), Filling::From(entry));
        }
        fillings.extend(emptied.iter().map(|(claim, time)| (claim.clone(), Filling::Empty(*time))));
        let emptied = BTreeSet::from_iter(emptied.into_keys());
        let mut in_place = InPlace::prepare(client, &fillings)?;
        in_place.command = Some(command(asked, &catalog.query, None));
        remarks
            .extend(in_place.interrupted().map(|command| format!("`{command}` has not ended, and lets no pod start")));
        remarks.extend(in_place.obstacles_to_restart()?);
        if asked.no_undo {
            in_place.undo = None;
        }
        let statuses = owner_status::find(client, &existing, &mut in_place.owner_statuses)?;
        let outdated = coordination::find(client, &assembly, &emptied, &mut in_place.coordination)?;
        let namespace = &catalog.query.target.namespace;
        let mut chosen = selection::select(&assembly.contents.objects, namespace, &LabelSelector::EVERYTHING).chosen;
        let closure = read_only::closure(client, &assembly, &chosen)?;
        if closure.is_some() {
            remarks.extend(read_only::leave_out_schedules(&mut chosen));
        }
        let mut work = Work {
            closure,
            assembly,
            existing,
            emptied,
            in_place,
            statuses,
            outdated,
            missing: Vec::new(),
            workloads: Vec::new(),
            steps: Vec::new(),
            remarks,
        };
        work.compare_objects(client, chosen)?;
        work.list_steps(&work.held_claims(client)?);
        work.remarks.extend(addresses::plan(client, work.old_addresses(), &work.in_place.pods()?)?.refusals);
        if work.assembly.plan.sources.is_empty() && (work.missing.is_empty() || !work.assembly.claims.is_empty()) {
            let Query { target, before, backup, .. } = &catalog.query;
            let named = backup.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
            let age = before.map(|time| format!(" from before {time}")).unwrap_or_default();
            let remarks: String = work.remarks.iter().map(|remark| format!("\n  {remark}")).collect();
            let as_file = if target.has_built_in_kind() { "" } else { ", and no file has that name" };
            let advice = missing::namesakes(client, target).unwrap_or("`stead backups` lists all".into());
            bail!("no backup{named}{age} has data of {}{as_file}; {advice}{remarks}", target.arguments());
        }
        Ok(work)
    }

    /// Finds the objects that are missing, and those that no longer fit the data.
    fn compare_objects(&mut self, client: Client, chosen: Objects) -> Result<()> {
        let namespace = &self.assembly.catalog.query.target.namespace;
        let release = |secret: &Value| {
            let labels = &secret["metadata"]["labels"];
            (labels["owner"] == "helm").then(|| labels["name"].clone())
        };
        // The history of an earlier installation must not get into that of today's.
        let installed: Vec<Value> = client.objects_in(SECRET, namespace)?.iter().filter_map(release).collect();
        let objects = &self.assembly.contents.objects;
        for (key, old) in chosen {
            if selection::reason_to_leave_out(key.kind, &old).is_some()
                || release(&old).is_some_and(|name| installed.contains(&name))
            {
                continue;
            }
            let name = Target::of(&old);
            let Some(now) = client.object_like(&key, &old)? else {
                for (kind, used) in references(&old).into_iter().filter(|(kind, _)| *kind != CLAIM) {
                    let used = Key::new(kind, namespace, &used);
                    if !objects.contains_key(&used) && client.object(&used)?.is_none() {
                        self.remarks.push(format!("{name} names {kind}/{}, which no backup has: create it", used.name));
                    }
                }
                if key.kind == SERVICE && !creation::is_cluster_ip_free(client, &old)? {
                    self.remarks.push(format!("{name} does not get its old address: it is not free"));
                }
                self.missing.push(key);
                continue;
            };
            ensure!(
                now["metadata"]["deletionTimestamp"].is_null(),
                "{name} is being deleted; try again when it is gone"
            );
            if key.kind == SECRET && !selection::is_token(&old) && now["data"] != old["data"] {
                self.remarks.push(format!(
                    "{name} stays as it is, but was different then; if the data needs the old password, delete it first"
                ));
            } else if [STATEFUL_SET, DEPLOYMENT].contains(&key.kind) {
                if outline(&now) != outline(&old) {
                    self.remarks.push(format!("{name} stays as it is, but had {} then", outline(&old)));
                }
                self.workloads.push(key);
            }
        }
        Ok(())
    }

    fn old_addresses(&self) -> Addresses {
        let Assembly { contents, plan, .. } = &self.assembly;
        let of_claim = |claim: &String| addresses::saved_for(&contents.objects, &contents.manifest, &key_of(claim));
        plan.sources.keys().flat_map(of_claim).collect()
    }

    /// The claims that the target has or had, and that get no data.
    fn claims_left_out(&self) -> BTreeSet<String> {
        let Assembly { catalog, plan, .. } = &self.assembly;
        let live = part_of(&catalog.live, &catalog.query.target).into_keys();
        let all = live.filter(|claim| !plan.sources.contains_key(claim)).chain(plan.lost.iter().cloned());
        all.filter(|claim| !self.emptied.contains(claim)).collect()
    }

    fn why_left_out(&self, claim: &str) -> String {
        for point in self.assembly.catalog.points() {
            if let Some(damage) = point.damaged_claims.get(claim) {
                return format!("cannot be read from {point}: {damage}");
            }
            if point.is_backup_of_claim() && point.held.contains_key(claim) {
                return format!("has only {point}, which `stead restore {}` takes", point.scope.arguments());
            }
        }
        "is in no such backup".into()
    }

    /// Whether this restore gives the claim the data of a backup, or empties it.
    fn fills(&self, name: &str) -> bool {
        self.assembly.plan.sources.contains_key(name) || self.emptied.contains(name)
    }

    /// Whether the claim's application needs it, and this restore leaves its files as they are.
    fn leaves_alone(&self, name: &str, claim: &Claim) -> bool {
        !claim.is_spare && !self.fills(name)
    }

    /// Whether another replica of the restored claim's application keeps today's data.
    fn leaves_other_replica(&self, restored: &Claim) -> bool {
        let catalog = self.assembly.catalog;
        let peers = || catalog.live.iter().filter(|(_, other)| other.application == restored.application);
        // People scale a set to 0 for a restore, and then up again.
        let is_stopped = peers().all(|(_, other)| other.is_spare);
        for (name, other) in peers() {
            let is_replica = !other.is_spare || is_stopped && other.is_left_by_scale_down(name);
            if !is_replica || self.fills(name) {
                continue;
            }
            // A claim that the replicas share is a group by itself.
            let is_of_other_pod = other.group != restored.group && other.group != *name;
            if is_of_other_pod || !other.is_part_of(name, &catalog.query.target) {
                return true;
            }
        }
        false
    }

    /// The applications of which some replicas go back in time, while others keep today's data.
    fn partly_restored(&self) -> BTreeSet<&Target> {
        let Assembly { catalog, plan, claims, .. } = &self.assembly;
        let mut seen = BTreeSet::new();
        let mut applications = BTreeSet::new();
        for claim in plan.sources.keys().filter_map(|name| catalog.live.get(name).or(claims.get(name))) {
            if seen.insert(&claim.application) && self.leaves_other_replica(claim) {
                applications.insert(claim.whole());
            }
        }
        applications
    }

    /// The applications whose claims get their data in place.
    fn restored_applications(&self) -> BTreeSet<&Target> {
        let Assembly { catalog, plan, .. } = &self.assembly;
        let restored = plan.sources.keys().filter_map(|name| catalog.live.get(name));
        restored.map(|claim| &claim.application).collect()
    }

    /// A member that joins while the old pods still run copies the data that this restore gives up.
    fn require_no_new_member(&self, client: Client) -> Result<()> {
        let catalog = self.assembly.catalog;
        let target = &catalog.query.target;
        let applications = self.restored_applications();
        for (name, claim) in part_of(&local::live_claims(client, &target.namespace)?, target) {
            let has_joined = match catalog.live.get(&name) {
                // Its member may have left again, and the claim has kept the data.
                None => !claim.is_spare || claim.is_left_by_scale_down(&name),
                Some(planned) => planned.is_spare && !claim.is_spare,
            };
            if has_joined && applications.contains(&claim.application) && !self.fills(&name) {
                bail!("claim {name} has joined {} since the plan was made; run this again", claim.application);
            }
        }
        Ok(())
    }

    /// Why pods do not start although their claims have the data.
    fn obstacle_to_pods(&self, client: Client) -> Result<Option<String>> {
        if let Some((claim, command)) = self.held_claims(client)?.first_key_value() {
            return Ok(Some(format!(
                "pods still wait, because another restore has claim {claim}; if that was interrupted, run `{command}`"
            )));
        }
        for key in &self.workloads {
            if !client.object(key)?.is_some_and(|now| now["metadata"]["deletionTimestamp"].is_null()) {
                let name = Target::new(key.kind, &key.namespace, &key.name);
                return Ok(Some(format!("{name} was deleted during the restore; run this again to create it")));
            }
        }
        Ok(None)
    }

    /// The claims of the restored applications that another restore keeps from their pods, each with its command.
    fn held_claims(&self, client: Client) -> Result<BTreeMap<String, String>> {
        let applications = self.restored_applications();
        let mut held = BTreeMap::new();
        for (name, claim) in &self.assembly.catalog.live {
            if self.leaves_alone(name, claim)
                && applications.contains(&claim.application)
                && let Some(object) = client.object(&key_of(name))?
                && let Some(volume) = client.object(&volume_key(&object))?
                && let Some(command) = volume["metadata"]["annotations"][RESTORE_COMMAND].as_str()
            {
                held.insert(name.clone(), command.to_owned());
            }
        }
        Ok(held)
    }

    fn list_steps(&mut self, held: &BTreeMap<String, String>) {
        let Assembly { catalog, plan, contents, .. } = &self.assembly;
        for (claim, source) in &plan.sources {
            let point = source.point;
            let verb = if self.existing.contains_key(claim) { "replace the files of" } else { "create" };
            let place = catalog.entry_of(point).place();
            self.steps.push(format!("{verb} claim {claim}, from {point} of {:.0} in {place}", point.time));
        }
        self.steps
            .extend(self.emptied.iter().map(|claim| format!("EMPTY claim {claim}, whose member has joined later")));
        if !self.existing.is_empty() {
            let fate =
                if self.in_place.undo.is_some() { "keep today's files for an undo" } else { "GIVE UP today's files" };
            self.steps.insert(0, format!("stop the pods of these claims, and {fate}"));
        }
        if let Some(Separation { copy, .. }) = &self.closure {
            let step = format!(
                "cut the pods of {copy} off from other namespaces and the outside, where the original's buckets are"
            );
            self.steps.insert(0, step);
        }
        self.steps.extend(self.statuses.iter().map(|status| format!("give {} its status of that time", status.owner)));
        self.steps.extend(self.outdated.iter().map(Outdated::step));
        let others = self.missing.iter().filter(|key| key.kind != CLAIM || !plan.sources.contains_key(&name_of(key)));
        let others = Vec::from_iter(others.map(|key| Target::of(&contents.objects[key]).to_string()));
        if !others.is_empty() {
            self.steps.push(format!("create {}", others.join(", ")));
        }
        for claim in self.claims_left_out() {
            if !catalog.live.contains_key(&claim) {
                let such = if catalog.query.backup.is_some() || catalog.query.before.is_some() { " such" } else { "" };
                self.remarks.push(format!("no{such} backup has the data of claim {claim}; a set makes it anew, EMPTY"));
            } else if !held.contains_key(&claim) {
                let advice = if catalog.live[&claim].is_left_by_scale_down(&claim) {
                    ". A scale-up would start a member on that data; if you do not want that, delete the claim"
                } else {
                    ""
                };
                let why = self.why_left_out(&claim);
                self.remarks.push(format!("claim {claim} {why}, and keeps today's data{advice}"));
            }
        }
        for claim in held.keys() {
            self.remarks
                .push(format!("claim {claim} stays as another restore has left it, and its pods go on waiting"));
        }
        if self.in_place.undo.as_ref().is_some_and(|name| name.ends_with(MIXED)) {
            let remark = "the interrupted restore has kept no undo, so today's files may be of DIFFERENT moments";
            self.remarks.push(remark.into());
        }
        for whole in Vec::from_iter(self.partly_restored().into_iter().map(Target::arguments)) {
            self.remarks.push(format!(
                "the other replicas of {whole} keep today's data. If they follow this one, its older data can DAMAGE \
                 theirs, and the undo does not have them: back them up first, or let one of them lead and fill an \
                 empty member instead. To give up their data, let them copy this one anew and then back up, or take \
                 all back with `stead restore {whole}`"
            ));
        }
        let own = catalog.query.own.clone().unwrap_or_default();
        if ![&own.id, &String::new()].into_iter().chain(&own.ancestors).any(|id| *id == catalog.cluster.id) {
            self.remarks.push(format!("these are the backups of ANOTHER cluster, {}", catalog.cluster.label()));
        }
    }

    /// Why the result may lack data that its user counts on. Only one who has seen the plan can agree to that.
    fn risk(&self) -> Option<&'static str> {
        let catalog = self.assembly.catalog;
        if !catalog.troubles.is_empty() && catalog.query.backup.is_none() {
            Some(RISK_OF_UNREADABLE)
        } else if self.outdated.iter().any(Outdated::forgets_leader) {
            Some("the restore point does not say which member led")
        } else if let Some(risk) = catalog.risk(&self.assembly.plan) {
            Some(risk)
        } else {
            (!self.partly_restored().is_empty()).then_some(RISK_TO_OTHER_REPLICAS)
        }
    }

    fn print(&self) {
        let Query { target, before, .. } = &self.assembly.catalog.query;
        tell!("Plan for {}{}:", target.arguments(), before.map(|time| format!(", before {time}")).unwrap_or_default());
        for (index, step) in self.steps.iter().enumerate() {
            tell!("  {}. {step}", index + 1);
        }
        let times = self.existing.values().map(|entry| &entry.point).filter(|point| point.form != Form::Undo);
        if let Some(time) = times.map(|point| point.time).min() {
            let fate = if self.in_place.undo.is_some() { "only the undo keeps them" } else { "they are lost" };
            tell!("This takes back the writes since {time:.0}; {fate}.");
        }
        for remark in &self.remarks {
            tell!("Note: {}.", remark.replace(char::is_control, " "));
        }
    }

    /// Returns [`Part::claims_with_other_data`].
    fn perform(&self, client: Client, directories: &mut Directories) -> Result<Vec<String>> {
        let Assembly { catalog, contents, .. } = &self.assembly;
        let namespace = &catalog.query.target.namespace;
        let mut part = Part::of(
            client,
            contents,
            self.missing.iter().map(|key| (key.clone(), contents.objects[key].clone())).collect(),
        )?;
        directories.fetch(&self.assembly, &contents.manifest, &part.needed_directories(contents)?)?;
        directories.delete_leftovers()?;
        self.adopt_retained(client, namespace)?;
        match self.closure.clone() {
            // Files are replaced before the objects are created, and the namespace may be among those.
            Some(closure) if !self.existing.is_empty() => apart::create(client, closure)?,
            closure => part.closure = closure,
        }
        let reserved = self.in_place.replace_files(|| self.require_no_new_member(client))?;
        if !self.existing.is_empty() {
            addresses::reserve(client, self.old_addresses(), &Objects::new())
                .context("the pods wait until this command is run again")?;
        }
        // `stead status` knows no other trace of a backup whose SetBackup is gone, or of an older one of the cluster.
        for (claim, entry) in self.existing.iter().filter(|(_, entry)| entry.repository().is_some()) {
            let annotations = json!({RESTORED_FROM: format!("{} {}", entry.point.name, entry.point.time)});
            let noted = client.patch_object(&key_of(claim), &json!({"metadata": {"annotations": annotations}}));
            noted.context("the pods wait until this command is run again")?;
        }
        for status in &self.statuses {
            status.write(client).context("the pods wait until this command is run again")?;
        }
        for object in &self.outdated {
            object.put_back(client).context("the pods wait until this command is run again")?;
        }
        let unrestored = part.claims_with_other_data(contents, directories)?;
        let created =
            part.create(contents, directories, namespace).inspect_err(|_| drop(directories.delete_leftovers()));
        // A set whose pods start would make the claims that it lacks, and make them empty.
        for claim in self.assembly.plan.sources.keys().filter(|claim| !self.existing.contains_key(*claim)) {
            if client.object(&key_of(claim))?.is_none() {
                created?;
                bail!("claim {claim} was not created; run this again");
            }
        }
        self.in_place.release(reserved)?;
        created.map(|()| unrestored)
    }

    /// A backup that has outlived its namespace needs its snapshots again before claims can start from them.
    fn adopt_retained(&self, client: Client, namespace: &str) -> Result<()> {
        for entry in self.assembly.applications().into_values().flatten() {
            let Holder::Snapshots(snapshots) = &entry.holder else { continue };
            let Some(mut backup) = snapshots.adoption.clone() else { continue };
            if let Some(old) = self.assembly.contents.objects.get(&Key::new(NAMESPACE, "", namespace)) {
                client.create_object(NAMESPACE, &fresh(NAMESPACE, old), MANAGER)?;
            }
            if !client.create_object(SET_BACKUP, &backup, MANAGER)? {
                backup["metadata"] = json!({"namespace": namespace, "generateName": format!("{}-", entry.point.name)});
                client.create_object(SET_BACKUP, &backup, MANAGER)?;
            }
        }
        Ok(())
    }
}

/// Such as "3 replicas of postgres:16".
fn outline(workload: &Value) -> String {
    let containers = stead_control::facts::list(&stead_planner::claims::pod_spec(workload)["containers"]);
    let images: Vec<&str> = containers.iter().filter_map(|container| container["image"].as_str()).collect();
    format!("{} replicas of {}", workload["spec"]["replicas"], images.join(" and "))
}
