//! Warns of a recovery that takes some static volumes of an application back, while others keep their later files.

use std::collections::BTreeMap;

use stead_file_tree::contents::has_files;
use stead_planner::target::Target;

use crate::commands::catalog::assembly::Assembly;

#[derive(Default)]
struct Paths {
    refilled: Vec<String>,
    kept: Vec<String>,
}

/// A remark for each such application.
pub fn remarks(assembly: &Assembly) -> Vec<String> {
    let manifest = &assembly.contents.manifest;
    let mut applications: BTreeMap<&Target, Paths> = BTreeMap::new();
    for volume in manifest.volumes.iter().filter(|volume| volume.member.is_some() && volume.files > 0) {
        let is_here = volume.home().is_none_or(|node| manifest.own_nodes.iter().any(|own| own == node));
        let claim = volume.claim().and_then(|name| assembly.claims.get(name));
        let Some((path, claim)) = volume.path.as_ref().zip(claim).filter(|_| is_here) else { continue };
        let paths = applications.entry(claim.whole()).or_default();
        let list = if path.exists() && has_files(path) { &mut paths.kept } else { &mut paths.refilled };
        list.push(path.display().to_string());
    }
    let mut remarks = Vec::new();
    for (application, Paths { refilled, kept }) in applications {
        if !refilled.is_empty() && !kept.is_empty() {
            remarks.push(format!(
                "of {}, {} gets the backup's files, while {} keeps its own, which may be later. A replica that goes \
                 back can DAMAGE the others if it leads. To take all back, first move the kept files away; to go on \
                 with them, save a copy first, and let that replica lead",
                application.arguments(),
                refilled.join(" and "),
                kept.join(" and ")
            ));
        }
    }
    remarks
}
