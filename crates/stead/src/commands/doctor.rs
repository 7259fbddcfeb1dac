//! `stead doctor`, and the warnings of `stead up` about its machine.

pub mod paths;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use stead_cli::flags::ServerFlags;
use stead_host::checks::{self, Check};
use stead_host::rootless::{self, Session};
use stead_host::workspace::Workspace;
use stead_io::user;

use crate::{complain, tell};

pub fn warn(flags: &ServerFlags) {
    if user::is_root() && !flags.wants_no_node() {
        for Check { subject, fault, .. } in checks::of_start() {
            fault.iter().for_each(|fault| complain!("stead: {subject}: {fault}"));
        }
    }
}

pub fn of_machine(data_dir: &Path) -> Result<Vec<Check>> {
    let data_dir = std::path::absolute(data_dir)?;
    let nearest = data_dir.ancestors().find(|path| path.is_dir()).unwrap_or(&data_dir);
    let scratch = Workspace::create(nearest)
        .with_context(|| format!("write to {}; choose another --data-dir", nearest.display()))?;
    let trial = scratch.directory();
    Ok(if user::is_root() { checks::all(&trial) } else { as_ordinary_user(&trial) })
}

pub fn run(data_dir: &Path) -> Result<()> {
    let paths = paths(data_dir);
    let mut all = of_machine(data_dir)?;
    all.extend(paths);
    let has_kubectl = super::image::is_installed("kubectl");
    let fault = (!has_kubectl).then(|| "there is none on the PATH; see https://kubernetes.io/docs/tasks/tools".into());
    all.push(Check { subject: "kubectl", fault, is_optional: true });
    for Check { subject, fault, is_optional } in &all {
        match fault {
            None => tell!("ok        {subject}"),
            Some(fault) => tell!("{:9} {subject}: {fault}", if *is_optional { "optional" } else { "fault" }),
        }
    }
    ensure!(all.iter().all(|check| check.is_optional || check.fault.is_none()), "this machine cannot run all pods");
    Ok(())
}

/// Only a running cluster has paths: `doctor` changes neither the routes nor the firewall of its machine.
fn paths(data_dir: &Path) -> Vec<Check> {
    let subject = "paths of pods";
    let Some(faults) = paths::probe(data_dir) else {
        let mut fault = "not probed, because no node runs here; `stead up` probes them".to_owned();
        if user::is_root() {
            for name in stead_host::network::unchangeable_firewalls().unwrap_or_default() {
                fault += &format!(". Stead cannot open the firewall {name}, and then prints the command that does");
            }
        }
        return vec![Check { subject, fault: Some(fault), is_optional: true }];
    };
    if faults.is_empty() {
        return vec![Check { subject, fault: None, is_optional: false }];
    }
    faults.into_values().map(|fault| Check { subject, fault: Some(fault), is_optional: false }).collect()
}

/// Goes on in namespaces like those of a cluster, if the user can have them.
fn as_ordinary_user(trial: &Path) -> Vec<Check> {
    let mut all = if user::is_mapped() { Vec::new() } else { checks::of_ordinary_user() };
    if all.iter().all(|check| check.fault.is_none()) {
        let fault = rootless::enter(trial, Session::Keep).err().map(|why| why.to_string());
        all.push(Check { subject: "namespaces", fault, is_optional: false });
    }
    if rootless::is_inside() {
        all.extend(checks::all(trial));
    } else {
        all.push(Check { subject: "way out", fault: rootless::lack_of_uplink_program(), is_optional: true });
    }
    all
}
