//! `stead restore -n NAMESPACE`: brings back a part of a backup into a running cluster.
//!
//! Guarantees: what exists stays as it is. No workload is created unless every claim has its data, on disk. A restore
//! that was interrupted is completed by running it again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use anyhow::{Context, Result, anyhow, ensure};
use stead_api::{Key, LabelSelector};
use stead_backup_format::archive::{Archive, Contents, name_of};
use stead_backup_format::manifest;
use stead_backup_format::static_volumes::StaticVolumes;
use stead_cli::flags::Restore;
use stead_client::Client;
use stead_control::names::{
    CLAIM, CONFIG_MAP, EVENT, NAMESPACE, SECRET, SERVICE, SERVICE_ACCOUNT, SET_BACKUP, STATEFUL_SET,
};
use stead_json::{Value, json};
use stead_kinds::networkpolicy::separation::Separation;
use stead_kinds::statefulset::addresses::Addresses;
use stead_planner::claims::{claims_in, key_of};
use stead_planner::definitions;
use stead_planner::selection::{self, Objects, Selection, fresh, is_copy};
use stead_planner::target::Target;

use super::apart::Cover;
use super::claims::{self, Source};
use super::creation::CREATED;
use super::directories::Directories;
use super::owners::Owners;
use super::{MANAGER, accounts, addresses, apart, creation, kept_files, read_only, renaming, snapshots};
use crate::commands::backup::repository;
use crate::commands::catalog::{Catalog, Query};
use crate::commands::volume::copies;
use crate::commands::volume::copies::Kind;
use crate::complain;
use crate::terminal::confirm::Consent;

/// Other objects refer to these, in this order.
const FIRST: [&str; 3] = [SERVICE_ACCOUNT, SECRET, CONFIG_MAP];
const EXISTS: &str = "exists and stays as it is";

/// # Errors
/// When the backup has nothing of it, or lacks the contents of a claim; then nothing is changed. Later refusals are
/// printed, and counted as an error at the end.
pub fn restore(asked: &Restore, original: &str) -> Result<()> {
    let namespace = asked.into_namespace.as_deref().unwrap_or(original);
    let client = Client::new(&asked.cluster.data_dir);
    let labels = asked.selector.as_deref().unwrap_or_default();
    let labels = LabelSelector::parse(labels).map_err(|error| anyhow!("--selector {labels}: {error}"))?;
    let mut directories = Directories::new(client, namespace)?;
    if namespace != original {
        let new = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        client.check_object(NAMESPACE, &new, MANAGER).context("--into-namespace")?;
        apart::confirm(client, original, namespace, Consent::of(asked.yes))?;
    }
    let renamed = |backup: &Contents| renaming::renamed(backup, original, namespace);
    let select = |backup: &Contents| Part::select(client, backup, namespace, &labels);
    let needed = |backup: &Contents| select(backup)?.needed_directories(backup);
    let mut closure = None;
    let (backup, statics) = match repository::url_in(&asked.file) {
        Some(url) => {
            let catalog =
                Catalog::of_repository(Query::of(asked, Target::namespace(original), &directories.scratch()), url)?;
            if catalog.entries.is_empty() {
                catalog.require_base(url)?;
            }
            let assembly = catalog.assemble();
            assembly.announce();
            let contents = renamed(&assembly.contents);
            let part = select(&contents)?;
            if namespace == original {
                closure = read_only::closure(client, &assembly, &part.objects)?;
            } else {
                read_only::check_renamed(client, &assembly, &part.objects)?;
            }
            directories.fetch(&assembly, &contents.manifest, &part.needed_directories(&contents)?)?;
            (contents, None)
        }
        None => {
            let mut archive = Archive::open(&asked.file, Some(original), None)?;
            let needed =
                (archive.contents.object_count > 0).then(|| needed(&renamed(&archive.contents))).transpose()?;
            let mut statics = StaticVolumes::of(&archive.contents.manifest, crate::terminal::out::complaint);
            archive.read_volumes(|member| match manifest::node_of(member) {
                _ if needed.as_ref().is_some_and(|needed| !needed.contains(name_of(member))) => Ok(None),
                None if namespace == original => statics.place(member),
                _ => directories.place(member).map(Some),
            })?;
            directories.kept.append(&mut statics.kept(|_| archive.contents.manifest.time));
            (renamed(&archive.contents), Some(statics))
        }
    };
    // Each restore deletes the volumes that another has not finished.
    let turn = File::open(client.data_dir.join(stead_client::RUN))?;
    turn.lock()?;
    // Reading may have taken hours.
    let mut part = Part { closure, ..select(&backup)? };
    if part.closure.is_some() {
        read_only::leave_out_schedules(&mut part.objects).iter().for_each(|remark| complain!("stead: {remark}"));
    }
    directories.delete_leftovers()?;
    statics.map_or(Ok(()), StaticVolumes::finish)?;
    let unrestored = part.claims_with_other_data(&backup, &directories)?;
    part.create(&backup, &directories, namespace).inspect_err(|_| drop(directories.delete_leftovers()))?;
    part.name_orphans();
    kept_files::require_none(&unrestored, kept_files::MAY_BE_OTHER)?;
    ensure!(
        part.restores_anything()?,
        "nothing was restored, because nothing of this backup is missing; `stead restore ns/{original}` also replaces data"
    );
    Ok(())
}

pub struct Part<'a> {
    client: Client<'a>,
    objects: Objects,
    derived: Vec<Key>,
    sources: BTreeMap<Key, Result<Source>>,
    /// See [`read_only::closure`].
    pub closure: Option<Separation>,
}

impl<'a> Part<'a> {
    pub fn select(client: Client<'a>, backup: &Contents, namespace: &str, labels: &LabelSelector) -> Result<Part<'a>> {
        let original = backup.renamed_from.as_deref().unwrap_or(namespace);
        let Selection { chosen: objects, derived } = selection::select(&backup.objects, namespace, labels);
        ensure!(
            !objects.is_empty(),
            "the backup has nothing like that in namespace {original}; an older backup may have it"
        );
        let part = Part { derived, ..Part::of(client, backup, objects)? };
        part.require_one_moment(backup)?;
        Ok(part)
    }

    /// A pod must not get a claim of the backup beside one that has lived on.
    fn require_one_moment(&self, backup: &Contents) -> Result<()> {
        let claims = claims_in(&backup.objects);
        let has_source = |name: &str, wanted: Source| matches!(self.sources.get(&key_of(name)), Some(Ok(source)) if *source == wanted);
        let restored = BTreeSet::from_iter(
            claims.iter().filter(|(name, _)| has_source(name, Source::Archive)).map(|(_, claim)| &claim.group),
        );
        for (name, claim) in
            claims.iter().filter(|(name, claim)| has_source(name, Source::Itself) && restored.contains(&claim.group))
        {
            let key = key_of(name);
            ensure!(
                !self.has_lived_on(&key, &backup.objects[&key])?,
                "claim {name} has newer data than the missing claim of its pod; `stead restore {}` takes both to one moment",
                claim.application.arguments()
            );
        }
        Ok(())
    }

    /// Whether it is the very object of the backup, and not one that an earlier run has created.
    fn has_lived_on(&self, key: &Key, old: &Value) -> Result<bool> {
        Ok(self.client.object_like(key, old)?.is_some_and(|now| now["metadata"]["uid"] == old["metadata"]["uid"]))
    }

    /// Whether this run or an earlier one has anything to bring back.
    fn restores_anything(&self) -> Result<bool> {
        for (key, old) in self.objects.iter().filter(|(key, _)| !["default", "kube-root-ca.crt"].contains(&&*key.name))
        {
            if selection::reason_to_leave_out(key.kind, old).is_none() && !self.has_lived_on(key, old)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub fn of(client: Client<'a>, backup: &Contents, objects: Objects) -> Result<Part<'a>> {
        let claims = objects.iter().filter(|(key, _)| key.kind == CLAIM);
        let sources: BTreeMap<Key, _> =
            claims.map(|(key, claim)| (key.clone(), claims::source(client, backup, key, claim))).collect();
        let lacking: Vec<&str> = sources
            .iter()
            .filter(|(_, source)| matches!(source, Ok(Source::Lacking)))
            .map(|(key, _)| &*key.name)
            .collect();
        ensure!(
            lacking.is_empty(),
            "the backup was made without --volumes: these claims would start empty: {}",
            lacking.join(", ")
        );
        Ok(Part { client, objects, derived: Vec::new(), sources, closure: None })
    }

    pub fn needed_directories(&self, backup: &Contents) -> Result<BTreeSet<String>> {
        let mut needed = BTreeSet::new();
        for (key, object) in &self.objects {
            if let Some(Ok(Source::Archive | Source::OldVolume)) = self.sources.get(key) {
                needed.insert(claims::volume_key(object).name.to_string());
            } else if is_copy(key.kind, object) && self.client.object(key)?.is_none() {
                needed.extend(
                    snapshots::contents(&backup.objects, key, object)
                        .into_iter()
                        .flatten()
                        .map(|(_, name)| name.to_owned()),
                );
            }
        }
        Ok(needed)
    }

    /// The names of the claims whose volumes keep files that may not come from those in the backup.
    pub fn claims_with_other_data(&self, backup: &Contents, directories: &Directories) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for (key, source) in &self.sources {
            let saved = &self.objects[key];
            let has_other_data = match source {
                Ok(Source::OldVolume) => kept_files::doubt(self.client, &directories.kept, saved)?.is_some(),
                Ok(Source::Itself) => {
                    self.client.object(key)?.is_some_and(|live| kept_files::has_other_data(backup, saved, &live))
                }
                _ => false,
            };
            if has_other_data {
                names.push(key.name.to_string());
            }
        }
        Ok(names)
    }

    pub fn create(&self, backup: &Contents, directories: &Directories, namespace: &str) -> Result<()> {
        if let Some(object) = backup.objects.get(&Key::new(NAMESPACE, "", namespace)) {
            self.client.create_object(NAMESPACE, &fresh(NAMESPACE, object), MANAGER)?;
        }
        let mut refused = report(&definitions::needed(&backup.objects, &self.objects), |key, object| {
            Ok(creation::define(self.client, key, object)?.then(|| CREATED.into()))
        });
        let owners = Owners::new(self.client, backup);
        let create = |key: &Key, object: &Value| self.create_one(backup, directories, &owners, key, object).map(Some);
        let mut lacking: usize = FIRST.iter().map(|first| self.for_each(|kind, _| kind == *first, create)).sum();
        let mut cover = Cover::Namespace;
        if let Some(original) = &backup.renamed_from {
            cover = apart::separate(self.client, backup, &self.objects, original, namespace)?;
        } else {
            lacking += self.for_each(apart::is_separation, create);
            let restored = self.objects.iter().filter(|(key, object)| apart::is_separation(key.kind, object));
            for separation in restored.filter_map(|(_, policy)| Separation::of_value(namespace, policy)) {
                if separation.is_closed {
                    complain!("stead: {}", separation.closure_notice());
                }
            }
            if let Some(closure) = &self.closure {
                apart::create(self.client, closure.clone())?;
            }
        }
        // An operator would generate another password for the old data.
        ensure!(
            lacking == 0,
            "{lacking} objects could not be created, so no workload was created; remove the cause and run this again"
        );
        refused += self.for_each(is_copy, create);
        let is_claim = |kind: &str, _: &Value| kind == CLAIM;
        let mut failed = self.for_each(is_claim, |key, claim| self.check_claim(directories, key, claim).map(|()| None));
        if failed == 0 {
            // A set that exists starts a pod as soon as that has its claims.
            addresses::reserve(self.client, self.old_addresses(backup)?, &Objects::new())?;
            failed = self.for_each(is_claim, create);
        }
        ensure!(
            failed == 0,
            "{failed} claims cannot get their data, so no workload was created; remove the cause and run this again"
        );
        let depths = owners.depths();
        let is_other = |kind: &str, object: &Value| {
            !FIRST.contains(&kind) && kind != CLAIM && !is_copy(kind, object) && !apart::is_separation(kind, object)
        };
        let mut others: Vec<_> = self.objects.iter().filter(|(key, object)| is_other(key.kind, object)).collect();
        // An operator that misses a Service makes another, with a new address. A schedule reports a missing workload.
        others.sort_by_key(|(key, _)| (key.kind != SERVICE, key.kind == SET_BACKUP, depths[key]));
        refused += report(others, |key, object| {
            if cover == Cover::Sets && apart::is_other_workload(key.kind, object) {
                return Ok(Some(
                    "is left out: in a namespace with pods, nothing would keep it from the original".into(),
                ));
            }
            create(key, object)
        });
        refused += report(backup.objects.iter().filter(|(key, _)| *key.namespace == *namespace), |key, object| {
            Ok(owners.adopt(key, object)?.then(|| "lacks an owner that it had, which does not exist".into()))
        });
        self.name_the_rest(backup, namespace);
        ensure!(refused == 0, "{refused} objects could not be created");
        Ok(())
    }

    /// Those of the pods whose set or claims are missing. A copy gets none.
    fn old_addresses(&self, backup: &Contents) -> Result<Addresses> {
        let mut wanted = Addresses::new();
        for key in self.objects.keys().filter(|key| [CLAIM, STATEFUL_SET].contains(&key.kind)) {
            if backup.renamed_from.is_none() && self.client.object(key)?.is_none() {
                wanted.extend(addresses::saved_for(&backup.objects, &backup.manifest, key));
            }
        }
        Ok(wanted)
    }

    /// A disk that has outlived its cluster may have later writes than the backup.
    fn name_orphans(&self) {
        if self.sources.is_empty() {
            return;
        }
        let claims: BTreeSet<String> =
            self.sources.keys().map(|key| format!("{}/{}", key.namespace, key.name)).collect();
        // The restore is complete, so a failed listing is not its failure.
        for data in copies::of_cluster(self.client.data_dir).unwrap_or_default() {
            if data.kind == Kind::Orphan
                && let Some(claim) = data.of.filter(|claim| claims.contains(claim))
            {
                complain!(
                    "stead: node {} has other data of claim {claim}, which may be newer; see `stead volume adopt {}`",
                    data.node,
                    data.directory
                );
            }
        }
    }

    fn name_the_rest(&self, backup: &Contents, namespace: &str) {
        let (events, derived): (Vec<&Key>, Vec<&Key>) = self.derived.iter().partition(|key| key.kind == EVENT);
        for key in derived {
            complain!("{}/{} is left to its controller", key.kind, key.name);
        }
        if !events.is_empty() {
            complain!("{} events are left out", events.len());
        }
        let original = backup.renamed_from.as_deref().unwrap_or(namespace);
        report(&definitions::related(&backup.objects, &self.objects, original), |key, object| {
            let is_lacking = original != namespace || self.client.object_like(key, object)?.is_none();
            Ok(is_lacking.then(|| "is left out: it acts on the whole cluster".into()))
        });
    }

    fn for_each(
        &self,
        is_due: impl Fn(&str, &Value) -> bool,
        work: impl Fn(&Key, &Value) -> Result<Option<String>>,
    ) -> usize {
        report(self.objects.iter().filter(|(key, object)| is_due(key.kind, object)), work)
    }

    fn source(&self, claim: &Key) -> Result<Source> {
        self.sources[claim].as_ref().copied().map_err(|why| anyhow!("{why:#}"))
    }

    fn check_claim(&self, directories: &Directories, key: &Key, claim: &Value) -> Result<()> {
        match self.source(key)? {
            Source::Itself => return Ok(()),
            Source::Archive => {
                ensure!(directories.get(&claims::volume_key(claim).name).is_some(), "the archive lacks its volume")
            }
            _ => {}
        }
        self.client.check_object(CLAIM, &fresh(CLAIM, claim), MANAGER)
    }

    fn create_one(
        &self,
        backup: &Contents,
        directories: &Directories,
        owners: &Owners,
        key: &Key,
        object: &Value,
    ) -> Result<String> {
        let is_renamed = backup.renamed_from.is_some();
        let harm = renaming::reason_to_leave_out(key.kind, object).filter(|_| is_renamed);
        if let Some(why) = selection::reason_to_leave_out(key.kind, object).or(harm) {
            return Ok(format!("is left out: {why}"));
        }
        let mut new = owners.fresh(key, object)?;
        let mut notes = if is_renamed { renaming::set_apart(key.kind, &mut new) } else { Vec::new() };
        if key.kind == SERVICE && !is_renamed && !creation::keep_cluster_ip(self.client, object, &mut new)? {
            notes.push("with another address: its old one is not free");
        }
        let text = if key.kind == CLAIM {
            let source = self.source(key)?;
            if source != Source::Itself {
                claims::create(self.client, backup, directories, object, new, source)?;
            }
            let volume = backup.manifest.find(&claims::volume_key(object).name);
            let excluded = volume.map(|volume| volume.excluded.clone()).unwrap_or_default();
            match source {
                Source::Itself => EXISTS,
                Source::Excluded => "created empty: it is excluded from backups",
                _ if !excluded.is_empty() => return Ok(format!("created; the backup is without {excluded}")),
                Source::OldVolume => "created on its old volume",
                _ => CREATED,
            }
        } else if !is_copy(key.kind, object) {
            // A quota, or the node port that it has itself, would refuse an object that exists.
            if self.client.object_like(key, object)?.is_none()
                && let Some(outcome) = creation::create(self.client, backup, key, new)?
            {
                return Ok([vec![outcome], notes].concat().join(", "));
            }
            self.meet_existing(key, object)?
        } else if self.client.object(key)?.is_some() {
            EXISTS
        } else if snapshots::create(self.client, &backup.objects, directories, key, object)? {
            CREATED
        } else {
            "is left out: the backup does not have its data"
        };
        Ok(text.into())
    }

    fn meet_existing(&self, key: &Key, old: &Value) -> Result<&'static str> {
        let is_default_account = key.kind == SERVICE_ACCOUNT && &*key.name == "default";
        if is_default_account && self.client.change_object(key, old, |found| accounts::lost_settings(old, found))? {
            return Ok("has its settings again");
        }
        let is_password = key.kind == SECRET && !selection::is_token(old);
        if is_password && self.client.object(key)?.is_some_and(|found| found["data"] != old["data"]) {
            return Ok("exists and stays as it is, with other data than in the backup");
        }
        Ok(EXISTS)
    }
}

/// Prints the outcome for each object, and returns the number of failures.
fn report<'a>(
    objects: impl IntoIterator<Item = (&'a Key, &'a Value)>,
    work: impl Fn(&Key, &Value) -> Result<Option<String>>,
) -> usize {
    let mut failures = 0;
    for (key, object) in objects {
        let outcome = work(key, object).inspect_err(|_| failures += 1);
        if let Some(text) = outcome.unwrap_or_else(|why| Some(format!("refused: {why:#}"))) {
            complain!("{}/{} {text}", key.kind, key.name);
        }
    }
    failures
}
