//! Starts the cluster of a sandbox, and restores an application into it by the code of `stead restore`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use stead_api::{Key, LabelSelector};
use stead_client::{Client, profile};
use stead_control::names::{CRON_JOB, LIMIT_RANGE, NAMESPACE, NODE, QUOTA, STATEFUL_SET};
use stead_json::json;
use stead_kinds::pod::resource_list::{self, ResourceField};
use stead_planner::claims::{Claims, pod_spec};
use stead_planner::selection::{Objects, controller, is_built_in, reason_to_leave_out};
use stead_serve::config::{self, Config};
use stead_serve::sandbox_room::Room;
use stead_transfer::layout::Layout;

use super::operator::Operators;
use super::warden::Sandbox;
use super::{data, objects, removal};
use crate::commands::catalog::Catalog;
use crate::commands::catalog::assembly::Assembly;
use crate::commands::restore::creation;
use crate::commands::restore::directories::{Directories, is_ready};
use crate::commands::restore::part::Part;

const NODES_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(10);

/// What a tenant's drill has to keep to, whatever its backup says.
pub struct Rules {
    /// The namespace, its LimitRanges, and what is left of its quotas.
    pub objects: Objects,
    /// The only replica that the backup has.
    pub ordinal: Option<i64>,
}

pub struct Filled {
    /// Those that have got data.
    pub claims: Claims,
    pub remarks: Vec<String>,
}

pub fn fill(sandbox: &mut Sandbox, catalog: Catalog, rules: Option<&Rules>) -> Result<Filled> {
    let target = &catalog.query.target;
    let mut assembly = catalog.assemble();
    let mut remarks = [catalog.troubles.clone(), catalog.remarks(&assembly.plan)].concat();
    for remark in &mut remarks {
        // A restore would go over the original.
        if let Some((fact, command)) = remark.split_once("`stead restore ")
            && let Some((_, rest)) = command.split_once("--backup ")
        {
            *remark = format!("{fact}`--backup {rest}");
        }
    }
    let reasons: String = remarks.iter().map(|remark| format!("\n  {remark}")).collect();
    let age = catalog.query.before.map(|time| format!(" from before {time}")).unwrap_or_default();
    ensure!(
        !assembly.plan.sources.is_empty(),
        "no such backup{age} has data of {}; `stead backups` lists all{reasons}",
        target.arguments()
    );
    sandbox.record.source = describe(&assembly, sandbox.record.backup.is_some());
    sandbox.save()?;
    let cluster = Some(sandbox.outside()).filter(|client| client.is_up());
    // Backups of earlier releases have as few objects as local ones.
    let lacks_objects = assembly
        .contents
        .objects
        .iter()
        .any(|(key, one)| key.kind == NAMESPACE && !stead_transfer::saved::is_whole(one));
    if let Some(client) =
        cluster.filter(|_| lacks_objects || objects::with_pods(&assembly.contents.objects).next().is_none())
    {
        objects::add_running(&mut assembly.contents.objects, objects::of_running(client, target)?, rules.is_some());
    }
    if let Some(rules) = rules {
        remarks.clear();
        rules.apply(sandbox.outside(), &mut assembly)?;
    }
    remarks.extend(objects::adapt(&mut assembly.contents, target)?);
    let operators = Operators::of(cluster, &assembly.contents.objects, &assembly.claims)?;
    let needs_operator = assembly.claims.values().any(|claim| !claim.application.has_built_in_kind());
    ensure!(rules.is_none() || !needs_operator || operators.absent.is_empty(), "{}", operators.absent.join("; "));
    remarks.extend_from_slice(&operators.absent);
    remarks.extend(start_and_restore(sandbox, &assembly, &operators, rules)?);
    removal::delete_backup(&sandbox.dir)?;
    sandbox.record.backup = None;
    sandbox.save()?;
    assembly.claims.retain(|name, _| assembly.plan.sources.contains_key(name));
    Ok(Filled { claims: assembly.claims, remarks })
}

fn describe(assembly: &Assembly, is_running: bool) -> String {
    let mut points = BTreeSet::new();
    for point in assembly.plan.sources.values().map(|source| source.point) {
        let name = if is_running { "the running application".into() } else { point.to_string() };
        points.insert(format!("{name} at {:.0}", point.time).replace(char::is_control, " "));
    }
    Vec::from_iter(points).join(" and ")
}

impl Rules {
    fn apply(&self, cluster: Client, assembly: &mut Assembly) -> Result<()> {
        let target = &assembly.catalog.query.target;
        let saved = &mut assembly.contents.objects;
        saved.retain(|key, _| ![QUOTA, LIMIT_RANGE].contains(&key.kind));
        if let Some(ordinal) = self.ordinal
            && let Some(set) = saved.get_mut(&Key::new(STATEFUL_SET, &target.namespace, &target.name))
        {
            set["spec"]["replicas"] = json!(1);
            set["spec"]["ordinals"] = json!({"start": ordinal});
        }
        // The cluster's webhooks and policies are out of the sandbox's reach, so they judge the workloads now.
        for (key, workload) in objects::with_pods(saved).filter(|(_, workload)| controller(workload).is_none()) {
            let mut copy = stead_planner::selection::fresh(key.kind, workload);
            copy["metadata"]["namespace"] = json!(target.namespace);
            if let Err(why) = cluster.check_object(key.kind, &copy, "stead") {
                ensure!(!format!("{why:#}").contains(" denied "), "{why:#}");
            }
        }
        Ok(())
    }
}

/// Returns remarks.
fn start_and_restore(
    sandbox: &Sandbox,
    assembly: &Assembly,
    operators: &Operators,
    rules: Option<&Rules>,
) -> Result<Vec<String>> {
    let parent = sandbox.outside().data_dir;
    let contents = &assembly.contents;
    let namespace = &assembly.catalog.query.target.namespace;
    let all = Objects::from_iter(contents.objects.clone().into_iter().chain(operators.objects.clone()));
    let loads = data::loads(assembly)?;
    Room::of(&sandbox.dir)?.require(data::bytes(parent, &loads)?, requested_memory(&all))?;
    let remarks = data::fetch_images(sandbox, &all)?;

    let layout = layout_of(sandbox.outside(), assembly, rules.is_some())?;
    let homes = BTreeSet::from_iter(loads.iter().map(|load| load.home));
    let nodes = config::sandbox::create(&sandbox.dir, &layout, homes.len(), Config::read(parent)?)?;
    sandbox.start()?;
    let client = sandbox.inside();
    let begun = Instant::now();
    while client.objects(NODE, "")?.iter().filter(|node| is_ready(node)).count() < nodes.len() {
        ensure!(begun.elapsed() < NODES_TIMEOUT, "the nodes of the sandbox do not become ready");
        std::thread::sleep(POLL_EVERY);
    }
    for (name, node) in layout.nodes.iter().filter(|(name, _)| nodes.contains(name)) {
        client.patch_object(&Key::new(NODE, "", name), &json!({"metadata": {"labels": node.labels}}))?;
    }

    let mut first = Vec::from_iter(rules.iter().flat_map(|rules| &rules.objects));
    first.sort_by_key(|(key, _)| key.kind != NAMESPACE);
    for (key, object) in first {
        // Every cluster has the namespace `default`.
        if !creation::define(client, key, object)? {
            client.patch_object(key, object)?;
        }
    }
    let mut directories = Directories::new(client, namespace)?;
    data::read(assembly, &loads, &nodes, &mut directories)?;
    let chosen = stead_planner::selection::select(&contents.objects, namespace, &LabelSelector::EVERYTHING).chosen;
    Part::of(client, contents, chosen)?.create(contents, &directories, namespace)?;
    operators.create(client)?;
    Ok(remarks)
}

fn layout_of(cluster: Client, assembly: &Assembly, is_drill: bool) -> Result<Layout> {
    let entries = Vec::from_iter(assembly.applications().into_values().flatten());
    let saved = entries.iter().rev().find_map(|entry| entry.saved.as_ref()?.manifest.layout.clone());
    let is_own = assembly.catalog.query.own.as_ref().is_some_and(|own| own.id == assembly.catalog.cluster.id);
    if is_drill || saved.is_none() && is_own {
        return Ok(Layout::of(&profile::description(cluster.data_dir), cluster.objects(NODE, "")?));
    }
    Ok(saved.unwrap_or_else(|| Layout::guess(&assembly.contents.objects)))
}

/// Each node of a sandbox offers the whole machine, so its scheduler would not notice a lack.
fn requested_memory(all: &Objects) -> u64 {
    let mut bytes = 0u64;
    for (key, workload) in objects::with_pods(all) {
        let runs = key.kind != CRON_JOB && reason_to_leave_out(key.kind, workload).is_none();
        if runs && controller(workload).is_none_or(|owner| !is_built_in(owner)) {
            let amount =
                |field| resource_list::of_pod(pod_spec(workload), field).get("memory").map(|memory| memory.value());
            let of_pod = amount(ResourceField::Requests).or(amount(ResourceField::Limits)).unwrap_or(0).unsigned_abs();
            bytes = bytes.saturating_add(of_pod.saturating_mul(workload["spec"]["replicas"].as_u64().unwrap_or(1)));
        }
    }
    bytes
}
