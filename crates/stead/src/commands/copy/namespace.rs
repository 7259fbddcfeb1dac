//! `stead copy`: plan, copy while the source runs, stop it, copy the rest, verify, and create the workloads.
//!
//! Guarantees: the target gets nothing that can start a pod before all claims are verified against a stopped source.
//! All state is in the two clusters, so the same command continues after any interruption.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, anyhow, ensure};
use stead_api::{Key, LabelSelector};
use stead_cli::flags::CopyNamespace;
use stead_control::facts::list;
use stead_control::names::{CUSTOM_RESOURCE, NAMESPACE, STORAGE_CLASS};
use stead_json::{Value, json};
use stead_planner::selection::Objects;

use super::helper::{Blueprint, Helper};
use super::kubectl::{Access, Kubectl, Resource};
use super::lease::Lease;
use super::plan::{Facts, Plan};
use super::transfer::Directory;
use super::workloads::Switch;
use super::{INCOMPLETE, VERIFIED, annotation, lease, objects, shown, source, text, transfer, workloads};
use crate::terminal::table::Table;
use crate::{complain, tell};

pub fn run(asked: &CopyNamespace) -> Result<()> {
    let labels = asked.selector.as_deref().unwrap_or_default();
    let labels = LabelSelector::parse(labels).map_err(|error| anyhow!("--selector {labels}: {error}"))?;
    let connect = |context: &str| Kubectl::connect(Access::Context(context.into()), &asked.namespace);
    let source = connect(&asked.from)?;
    let Some(to) = &asked.to else { return source::start(&source, &labels, asked.helpers.pod_timeout) };
    let mut clusters = Clusters { asked, labels, source, target: connect(to)? };
    let facts = clusters.facts()?;
    let plan = Plan::new(&facts)?;
    print(&facts, &plan);
    for key in plan.claims.keys() {
        clusters.reader(&facts.source, key).check()?;
    }
    if asked.dry_run {
        return Ok(());
    }
    objects::create_definitions(&clusters.target, &facts, &plan, asked.helpers.pod_timeout)?;
    // The target serves more kinds now.
    clusters.target = connect(to)?;
    lease::hold(&clusters.target, "stead-copy", |lease| Run::prepare(&clusters, lease)?.copy())
}

fn print(facts: &Facts, plan: &Plan) {
    let mut table = Table::new(&["object", "plan"]);
    for key in plan.definitions.keys() {
        table.row([shown(key), "create".into()]);
    }
    for (key, claim) in &plan.claims {
        let spec = &facts.target.get(key).unwrap_or(claim)["spec"];
        let size = text(&spec["resources"]["requests"]["storage"]);
        let step = match facts.target.get(key).and_then(|found| annotation(found, VERIFIED)) {
            Some(_) => "keep the finished copy".into(),
            None => format!("copy into {size} of class {}", text(&spec["storageClassName"])),
        };
        table.row([shown(key), step]);
    }
    for key in plan.objects.keys().filter(|key| !facts.target.contains_key(*key)) {
        let step = match Switch::of(key.kind) {
            _ if !facts.stops => "wait for --stop",
            Some(_) => "stop at the source, and create after the data",
            None => "create after the data",
        };
        table.row([shown(key), step.into()]);
    }
    tell!("{}", table.to_string().trim_end());
    for note in &plan.notes {
        tell!("note: {note}");
    }
}

struct Clusters<'a> {
    asked: &'a CopyNamespace,
    labels: LabelSelector,
    source: Kubectl,
    target: Kubectl,
}

impl Clusters<'_> {
    fn facts(&self) -> Result<Facts> {
        let mut classes = BTreeMap::new();
        for pair in &self.asked.storage_class {
            let (old, new) = pair.split_once('=').with_context(|| format!("--storage-class {pair} is not OLD=NEW"))?;
            classes.insert(old.to_owned(), new.to_owned());
        }
        let mut served: BTreeSet<String> = self.target.run(&["api-versions"])?.lines().map(String::from).collect();
        served.extend(self.target.resources.iter().map(|resource| resource.name.to_owned()));
        let source = self.source.list(is_planned_with)?;
        let mut kinds: BTreeSet<&str> = source.keys().map(|key| key.kind).collect();
        kinds.insert(STORAGE_CLASS);
        let target =
            self.target.list(|resource| kinds.contains(resource.name) || workloads::is_workload(resource.name))?;
        Ok(Facts {
            namespace: self.asked.namespace.clone(),
            labels: self.labels.clone(),
            classes,
            stops: self.asked.stop,
            source,
            target,
            served,
        })
    }

    fn reader(&self, pods: &Objects, claim: &Key) -> Blueprint<'_> {
        let user = workloads::user(pods, &claim.name).unwrap_or_default();
        Blueprint::reader(
            &self.source,
            &self.asked.helpers,
            &claim.name,
            user,
            self.asked.to.as_deref().unwrap_or_default(),
        )
    }
}

fn is_planned_with(resource: &Resource) -> bool {
    if resource.is_namespaced {
        return resource.kind != "Event";
    }
    let endings = ["Class", "ClusterRole", "ClusterRoleBinding", "WebhookConfiguration", "APIService"];
    [NAMESPACE, CUSTOM_RESOURCE].contains(&resource.name)
        || resource.group.ends_with(".k8s.io") && endings.iter().any(|ending| resource.kind.ends_with(ending))
}

struct Run<'a> {
    clusters: &'a Clusters<'a>,
    lease: &'a Lease<'a>,
    plan: Plan,
    /// The claims at the target.
    copies: Objects,
    readers: BTreeMap<Key, Helper<'a>>,
    /// A verified claim has none.
    writers: Vec<Helper<'a>>,
}

impl<'a> Run<'a> {
    fn prepare(clusters: &'a Clusters<'a>, lease: &'a Lease<'a>) -> Result<Run<'a>> {
        // The last holder of the lease may have changed the target since the first plan.
        let facts = clusters.facts()?;
        let plan = Plan::new(&facts)?;
        let target = &clusters.target;
        objects::check(target, &facts, &plan)?;
        let mut unfinished = plan.claims.clone();
        unfinished.retain(|key, _| facts.target.get(key).is_none_or(|found| annotation(found, VERIFIED).is_none()));
        let mut users = plan.objects.clone();
        // Some operators create pods themselves.
        for (key, pod) in workloads::live_pods(&facts.source).filter(|(_, pod)| !plan.ends(&facts.source, pod)) {
            users.insert(key.clone(), pod.clone());
        }
        let mut blueprints = Vec::new();
        for group in workloads::groups(&unfinished, &users) {
            let blueprint = Blueprint::writer(target, &clusters.asked.helpers, group.claims, &group.pod_spec);
            blueprint.check()?;
            blueprints.push(blueprint);
        }
        let mut copies = Objects::new();
        for (key, claim) in &plan.claims {
            let copy = match facts.target.get(key) {
                Some(found) => found.clone(),
                None => target.create(claim)?,
            };
            copies.insert(key.clone(), copy);
        }
        let writers = blueprints.into_iter().map(Blueprint::start).collect::<Result<_>>()?;
        Ok(Run { clusters, lease, plan, copies, readers: BTreeMap::new(), writers })
    }

    fn copy(mut self) -> Result<()> {
        let asked = self.clusters.asked;
        self.pass()?;
        if !asked.stop {
            let state =
                if self.writers.is_empty() { "no data is left to copy" } else { "the copy is NOT consistent yet" };
            tell!("{state}, and no workload was created; repeat with --stop to finish");
            return Ok(());
        }
        // The first pass may have taken hours.
        self.replan()?;
        let selector = asked.selector.as_ref().map(|labels| format!(" -l '{labels}'")).unwrap_or_default();
        let way_back = format!("stead copy --from {} -n {}{selector} --start-source", asked.from, asked.namespace);
        tell!("stopping the source; `{way_back}` starts it again");
        self.finish().inspect_err(|_| complain!("the source may be stopped: retry, or start it with `{way_back}`"))?;
        tell!("namespace {} is copied and verified; the source keeps its data and stays stopped", asked.namespace);
        tell!("to go back, stop the copy and run `{way_back}`");
        Ok(())
    }

    fn replan(&mut self) -> Result<Facts> {
        self.lease.renew()?;
        let facts = self.clusters.facts()?;
        let plan = Plan::new(&facts)?;
        let is_same = |(key, copy): (&Key, &Value)| {
            facts.target.get(key).is_some_and(|found| found["metadata"]["uid"] == copy["metadata"]["uid"])
        };
        ensure!(
            plan.claims.keys().eq(self.copies.keys()) && self.copies.iter().all(is_same) && plan.definitions.is_empty(),
            "claims or definitions were added or removed during the copy; retry"
        );
        self.plan = plan;
        Ok(facts)
    }

    fn original(&self, key: &Key) -> Result<Directory> {
        self.readers.get(key).with_context(|| format!("{} is in use at the source", shown(key)))?.directory(&key.name)
    }

    fn writer(&self, key: &Key) -> Option<&Helper<'a>> {
        self.writers.iter().find(|writer| writer.claims.iter().any(|claim| **claim == *key.name))
    }

    fn pass(&mut self) -> Result<()> {
        let pods = source::workloads_of(&self.clusters.source)?;
        for (key, claim) in &self.plan.claims {
            let is_exclusive = list(&claim["spec"]["accessModes"]).iter().any(|mode| mode == "ReadWriteOncePod");
            if is_exclusive && workloads::user(&pods, &key.name).is_some() {
                tell!("{}: ReadWriteOncePod and in use, so it is copied after the stop", key.name);
            } else if !self.readers.contains_key(key) {
                self.readers.insert(key.clone(), self.clusters.reader(&pods, key).start()?);
            }
        }
        for key in self.plan.claims.keys() {
            let Some(writer) = self.writer(key) else { continue };
            let fingerprint = self.fill(key, writer).with_context(|| shown(key))?;
            self.annotate(key, json!({INCOMPLETE: fingerprint}))?;
            self.copies.entry(key.clone()).or_default()["metadata"]["annotations"][INCOMPLETE] = json!(fingerprint);
        }
        for writer in &self.writers {
            writer.has_stamps.set(false);
        }
        Ok(())
    }

    /// Returns the new fingerprint of the copy.
    fn fill(&self, key: &Key, writer: &Helper) -> Result<String> {
        self.lease.renew()?;
        let copy = writer.directory(&key.name)?;
        let recorded = annotation(&self.copies[key], INCOMPLETE);
        copy.require_writable(recorded)?;
        if self.readers.contains_key(key) {
            writer.has_stamps.set(true);
            let bytes = transfer::pass(&key.name, &self.original(key)?, &copy, recorded)?;
            tell!("{}: {} MB sent", key.name, bytes.div_ceil(1 << 20));
        }
        copy.ask("fingerprint")
    }

    fn annotate(&self, key: &Key, annotations: Value) -> Result<()> {
        let uid = &self.copies[key]["metadata"]["uid"];
        self.clusters.target.patch(key, &json!({"metadata": {"uid": uid, "annotations": annotations}}))
    }

    fn verify(&self, key: &Key) -> Result<String> {
        let original = self.original(key)?;
        if let Some(writer) = self.writer(key) {
            return transfer::verify(&key.name, &original, &writer.directory(&key.name)?);
        }
        let checksum = original.ask("checksum")?;
        ensure!(
            annotation(&self.copies[key], VERIFIED) == Some(&checksum),
            "{} has changed at the source since its copy was finished; to start over, delete the copy",
            shown(key)
        );
        Ok(checksum)
    }

    fn finish(&mut self) -> Result<()> {
        let clusters = self.clusters;
        let stopped = source::stop(&clusters.source, &self.plan, clusters.asked.helpers.pod_timeout)?;
        self.pass()?;
        let mut checksums = BTreeMap::new();
        for key in self.plan.claims.keys() {
            checksums.insert(key.clone(), self.verify(key)?);
        }
        // After this, not even a command that has lost its lease can write.
        for writer in &self.writers {
            writer.delete()?;
        }
        // Workloads may have written objects until they stopped.
        let facts = self.replan()?;
        source::require_still_stopped(&self.plan, &stopped, &facts.source)?;
        for (key, checksum) in checksums {
            self.annotate(&key, json!({VERIFIED: checksum, INCOMPLETE: null}))?;
            tell!("{}: verified, checksum {checksum}", key.name);
        }
        objects::create(&clusters.target, &facts, &self.plan)
    }
}
