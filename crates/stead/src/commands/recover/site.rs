//! What the recovery of a whole site does besides the restore of the cluster's backup.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use stead_api::{Cidr, Key, LabelSelector};
use stead_cli::flags::Recover;
use stead_client::Client;
use stead_control::facts::cluster;
use stead_control::names::REPOSITORY;
use stead_json::json;
use stead_kinds::stead::repository::RepositorySpec;
use stead_planner::history::{History, RESTORED};
use stead_recovery::findings::Here;
use stead_recovery::plan::Wishes;
use stead_serve::config::{Config, is_avoided, neighbours, range_of_neighbour, refused_range};
use stead_transfer::layout::Layout;

use super::Look;
use crate::commands::backup::repository::ask_to_reopen;
use crate::commands::catalog::Catalog;
use crate::commands::lifecycle::restart_around;
use crate::commands::restore::directories::Directories;
use crate::commands::restore::objects::with_gap;
use crate::commands::restore::part::Part;
use crate::commands::{context, install_service, lifecycle, repository};
use crate::complain;

/// In the data directory of a new cluster, until it has all applications.
pub const UNFINISHED: &str = "rebuild.unfinished";

/// Whether the command of a site's recovery is run again. The lost machine that it names is this one by then, and is
/// taken out of the wishes.
pub fn has_taken_over(asked: &Recover, look: &Look, wishes: &mut Wishes) -> bool {
    let Some(lost) = wishes.lost.as_mut().filter(|_| asked.from.is_some()) else { return false };
    let is_running = matches!(look.found.here, Here::Works | Here::Stopped);
    let count = lost.len();
    lost.retain(|name| !is_running || !look.found.machines.iter().any(|one| one.is_own && one.name == *name));
    lost.len() < count
}

/// The keys in the backup may have been withdrawn since, as after a break-in.
pub fn keep_keys(asked: &Recover, catalog: &Catalog) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let Some(url) = asked.from.as_deref() else { return Ok(()) };
    let keys = repository::keys_in(asked.credentials.as_deref())?;
    // Without a password in the file or the environment, the recovery has used the cluster's own keys.
    if !keys.contains_key("RESTIC_PASSWORD") {
        return Ok(());
    }
    for object in client.objects_in(REPOSITORY, "")? {
        if let Ok(spec) = RepositorySpec::of_value(&object)
            && spec.url.trim_end_matches('/') == url.trim_end_matches('/')
            && let Some(access) = catalog.entries.iter().find(|one| one.place() == url).and_then(|one| one.repository())
        {
            repository::write_keys(client, &spec.secret_ref, &keys)?;
            ask_to_reopen(client.data_dir, access);
        }
    }
    Ok(())
}

/// Starts a new cluster as the successor of the lost one, and creates in it what the backups of applications have.
pub fn rebuild(asked: &Recover, catalog: &Catalog) -> Result<()> {
    let dir = &asked.cluster.data_dir;
    let client = Client::new(dir);
    stead_io::files::write_private(&dir.join(UNFINISHED), b"")?;
    if !client.is_up() {
        start_like_lost(dir, catalog)?;
    }
    context::merge(None, dir)?;
    let lost = &catalog.cluster;
    let ancestors = [std::slice::from_ref(&lost.id), &lost.ancestors].concat().join(",");
    let assembly = catalog.assemble();
    let gap = assembly.known_until().map(|time| with_gap(History::default(), time).to_string());
    let annotations = json!({cluster::ANCESTORS: ancestors, cluster::NAME: lost.name, RESTORED: gap});
    client.patch_object(&cluster::key(), &json!({"metadata": {"annotations": annotations}}))?;

    let contents = &assembly.contents;
    let mut failures = Vec::new();
    if let Err(error) = add_repository(asked, &contents.objects) {
        failures.push(format!("the repository: {error:#}"));
    }
    for namespace in BTreeSet::from_iter(assembly.claims.values().map(|claim| &claim.application.namespace)) {
        let restore = || {
            let mut directories = Directories::new(client, namespace)?;
            let part = Part::select(client, contents, namespace, &LabelSelector::EVERYTHING)?;
            directories.fetch(&assembly, &contents.manifest, &part.needed_directories(contents)?)?;
            directories.delete_leftovers()?;
            part.create(contents, &directories, namespace)
        };
        failures.extend(restore().err().map(|error| format!("namespace {namespace}: {error:#}")));
    }
    ensure!(failures.is_empty(), "this is left to do:\n  {}", failures.join("\n  "));
    Ok(fs::remove_file(dir.join(UNFINISHED))?)
}

/// The settings in a record, if a start would take them for a copy and choose other ranges, because the lost server's
/// data directory is still on this machine.
fn config_of_copy(dir: &Path, record: &Path) -> Option<Config> {
    Config::read(record).ok()?.filter(|config| neighbours::is_copy(neighbours::directory(), config, dir))
}

pub fn flags_to_keep_ranges(dir: &Path, record: &Path) -> Vec<String> {
    let Some(config) = config_of_copy(dir, record) else { return Vec::new() };
    vec![format!("--pod-cidr={}", config.pod_cidr), format!("--service-cidr={}", config.service_cidr)]
}

/// `record` has the files of the backup of the cluster, if there is one.
pub fn remark_on_addresses(dir: &Path, catalog: &Catalog, record: &Path) -> Option<String> {
    // An interrupted run has taken the ranges itself.
    if Config::read(dir).ok()?.is_some() {
        return None;
    }
    let in_use = |range: Cidr| format!("{range} is in use on this machine, perhaps by another cluster");
    let renumbered = |range: Cidr| format!("no pod gets its old address, because {}", in_use(range));
    if let Some(config) = config_of_copy(dir, record) {
        return is_avoided(config.pod_cidr).ok()?.then(|| renumbered(config.pod_cidr));
    }
    let [services, pods] = lost_ranges(catalog, record)?;
    match refused_range(services, pods).ok()? {
        Some(range) if record.exists() => Some(format!(
            "the cluster will not start, because {}. Free the range first, or afterwards give the cluster others with \
             `stead up`, which changes the addresses of its pods and Services",
            in_use(range)
        )),
        // `start_like_lost` gives up both ranges if one is refused.
        Some(range) => Some(renumbered(range)),
        None => {
            let range = range_of_neighbour([services, pods]).ok()??;
            Some(format!(
                "another cluster on this machine has {range} too, and needs other ranges to run beside this one"
            ))
        }
    }
}

/// The lost cluster's ranges of Services and of pods. `None` for a server without nodes, which does not route them.
fn lost_ranges(catalog: &Catalog, record: &Path) -> Option<[Cidr; 2]> {
    if record.exists() {
        let config = Config::read(record).ok()?.filter(|config| config.nodes > 0)?;
        return Some([config.service_cidr, config.pod_cidr]);
    }
    let settings = &layout_of(catalog)?.settings;
    let range_of = |setting: &str| settings.get(setting)?.as_str()?.parse().ok();
    Some([range_of("serviceCidr")?, range_of("podCidr")?])
}

fn layout_of(catalog: &Catalog) -> Option<&Layout> {
    catalog.entries.iter().find_map(|entry| entry.saved.as_ref()?.manifest.layout.as_ref())
}

/// Members find each other only under their old addresses and names, so the new cluster gets the lost one's ranges.
fn start_like_lost(dir: &Path, catalog: &Catalog) -> Result<()> {
    let layout = layout_of(catalog);
    let mut flags = Vec::new();
    for (setting, flag) in
        [("podCidr", "--pod-cidr"), ("serviceCidr", "--service-cidr"), ("dnsIp", "--dns-ip"), ("domain", "--domain")]
    {
        let value = layout.and_then(|layout| layout.settings.get(setting)?.as_str());
        flags.extend(value.map(|value| format!("{flag}={value}")));
    }
    if !flags.is_empty() && Config::read(dir)?.is_none() {
        match lifecycle::start_with(dir, &flags) {
            Ok(()) if !install_service::is_installed(dir) => return Ok(()),
            Ok(()) => lifecycle::stop(dir, Some(0))?,
            Err(why) => complain!("stead: the new cluster gets other address ranges than the lost one: {why:#}"),
        }
    }
    restart_around(dir, &[], || Ok(()))
}

/// It gets its old name, which the restored schedules use.
fn add_repository(asked: &Recover, objects: &stead_planner::selection::Objects) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let url = asked.from.clone().unwrap_or_default();
    let saved = objects.iter().filter(|(key, _)| key.kind == REPOSITORY);
    let saved = saved.filter_map(|(key, object)| Some((&*key.name, RepositorySpec::of_value(object).ok()?)));
    let (name, spec) =
        saved.min_by_key(|(_, spec)| spec.url != url).unwrap_or(("recovered", RepositorySpec::default()));
    if client.object(&Key::new(REPOSITORY, "", name))?.is_none() {
        repository::create(
            client,
            name,
            RepositorySpec { url, ..spec },
            &repository::keys_in(asked.credentials.as_deref())?,
        )?;
    }
    Ok(())
}
