//! `stead sandbox`: a copy of an application in a private cluster whose network leads nowhere.
//!
//! `warden.rs` gives the sandbox its place and its end, `source.rs` chooses the data, and `filling.rs` restores it.

mod data;
pub mod drill;
mod filling;
mod objects;
pub mod operator;
pub mod removal;
mod source;
pub mod warden;

use std::path::Path;

use anyhow::{Result, ensure};
use stead_cli::Command;
use stead_cli::flags::{CreateSandbox, Sandboxes};
use stead_client::{Client, profile, rights};
use stead_control::names::POD;
use stead_host::rootless::sealed;
use stead_json::json;

use self::warden::{Record, Sandbox};
use super::restore::arguments;
use super::restore::directories::is_ready;
use crate::terminal::advice::aim_at;
use crate::terminal::table::Table;
use crate::{complain, tell};

/// The names of the sandboxes of drills begin with this.
pub const OF_DRILL: &str = "drill-";

pub fn run(asked: &Sandboxes) -> Result<()> {
    let parent = &asked.cluster().data_dir;
    rights::check(parent)?;
    if let Sandboxes::Create(CreateSandbox { name, .. }) | Sandboxes::Delete { name, .. } = asked {
        let is_name = stead_api::names::dns1123_label(name).is_empty();
        ensure!(is_name, "the name of a sandbox has at most 63 small letters, digits and dashes");
    }
    match asked {
        Sandboxes::Create(asked) => create(asked),
        Sandboxes::List { output, .. } => list(parent, output.is_some()),
        Sandboxes::Delete { name, .. } => {
            let sandbox = sealed::home(parent).join(name);
            let had_ended = removal::forget_end(&sandbox);
            ensure!(had_ended || sandbox.exists(), "there is no sandbox {name}; `stead sandbox list` shows all");
            removal::end(&sandbox)?;
            tell!("sandbox {name} is deleted");
            Ok(())
        }
    }
}

pub fn refuse_as_cluster(data_dir: &Path) -> Result<()> {
    ensure!(!stead_io::user::is_sandbox(data_dir), "this is a sandbox, which only `stead sandbox delete` ends");
    Ok(())
}

/// Keeps a command on a sandbox away from the original: from its repositories, and from advice that would act on it.
pub fn keep_apart(command: &Command) -> Result<()> {
    match command {
        Command::Status(asked) if asked.output.is_none() => aim_at(&asked.cluster.data_dir),
        Command::Why(asked) if asked.output.is_none() => aim_at(&asked.cluster.data_dir),
        Command::Restore(asked) => aim_at(&asked.cluster.data_dir),
        Command::Recover(asked) => aim_at(&asked.cluster.data_dir),
        Command::Protect(asked) => aim_at(&asked.cluster.data_dir),
        Command::Backup(asked) => {
            ensure!(
                asked.to.is_none() || !stead_io::user::is_sandbox(&asked.cluster.data_dir),
                "a backup of a sandbox could pass for one of the original, so --to is refused; name a file instead"
            );
            aim_at(&asked.cluster.data_dir);
        }
        _ => {}
    }
    Ok(())
}

fn name_of(sandbox: &Path) -> &str {
    sandbox.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn create(asked: &CreateSandbox) -> Result<()> {
    let parent = &asked.cluster.data_dir;
    let name = &asked.name;
    ensure!(!name.starts_with(OF_DRILL), "names that begin with {OF_DRILL} are those of drills");
    let target = arguments::target(&asked.target, asked.namespace.as_deref(), parent)?;
    let mut sandbox = Sandbox::reserve(parent, name, &target, |why| complain!("stead: the sandbox is gone: {why}"))?;
    let source = source::of_command(asked, &target, &mut sandbox)?;
    let filled = filling::fill(&mut sandbox, source, None)?;
    let context = super::context::merge(None, &sandbox.dir)?.context;
    let place = profile::place(&sandbox.dir);
    let origin = sandbox.record.source.clone();
    sandbox.keep()?;
    for remark in filled.remarks {
        tell!("Note: {}.", remark.replace(char::is_control, " "));
    }
    tell!("Sandbox {name} has {} from {origin}, and its pods are starting.", target.arguments());
    tell!("To use it:       kubectl --context {context} get pods");
    tell!("If a pod fails:  stead status{place}");
    tell!("To delete it:    stead sandbox delete {name}{}", profile::place(parent));
    Ok(())
}

fn list(parent: &Path, is_json: bool) -> Result<()> {
    removal::sweep(parent)?;
    let mut table = Table::new(&["name", "of", "from", "pods ready"]);
    let mut rows = Vec::new();
    for dir in sealed::all(parent) {
        let Some(Record { target, source, .. }) = Record::read(&dir) else { continue };
        let pods = Client::new(&dir).objects_in(POD, "").unwrap_or_default();
        let ready = pods.iter().filter(|pod| is_ready(pod)).count();
        let name = name_of(&dir);
        rows.push(
            json!({"name": name, "of": target, "from": source, "pods": pods.len(), "readyPods": ready, "dataDir": dir}),
        );
        table.row([name.into(), target, source, format!("{ready} of {}", pods.len())]);
    }
    if is_json {
        tell!("{:#}", json!(rows));
    } else if rows.is_empty() {
        complain!("There is no sandbox; `stead sandbox create NAME sts/db` makes one.");
    } else {
        tell!("{}", table.to_string().trim_end());
    }
    for (name, why) in removal::ends(parent) {
        complain!("sandbox {name} is gone: {why}");
    }
    Ok(())
}
