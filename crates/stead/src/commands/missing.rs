//! Suggests what was meant when a command has not found an object, because people forget `-n` and mistype names.

use std::collections::BTreeSet;

use anyhow::anyhow;
use stead_client::{Client, Error};
use stead_control::names::{REPOSITORY, SET_BACKUP, STATEFUL_SET};
use stead_kinds::stead::set_backup::BackupSpec;
use stead_planner::application;
use stead_planner::target::Target;

/// Leaves all errors but NotFound as they are.
pub fn with_namespace(client: Client, error: Error, namespace: &str, name: &str) -> anyhow::Error {
    let message = error.to_string();
    let Some(kind) = message.strip_suffix(&format!(" {name:?} not found")) else { return error.into() };
    let all = client.objects_in(kind, "").unwrap_or_default();
    match question(all.iter().map(Target::of).filter(|other| other.name == name)) {
        Some(question) => anyhow!("{message} in namespace {namespace}; {question}"),
        None => error.into(),
    }
}

/// For an application without backups: asks about those of its name in other namespaces, which may be deleted.
pub fn namesakes(client: Client, target: &Target) -> Option<String> {
    let mut all = Vec::from_iter(client.objects_in(STATEFUL_SET, "").ok()?.iter().map(Target::of));
    for backup in client.objects_in(SET_BACKUP, "").ok()? {
        let spec = BackupSpec::of_value(&backup).ok();
        all.extend(spec.and_then(|spec| application::of_backup(&spec, &Target::of(&backup).namespace)));
    }
    if all.contains(target) {
        return None;
    }
    question(all.into_iter().filter(|other| other.kind == target.kind && other.name == target.name))
}

/// The repository whose name this word would be without a slip of the finger.
pub fn repository_like(client: Client, word: &str) -> Option<String> {
    let all = client.objects_in(REPOSITORY, "").ok()?;
    let mut names = all.iter().map(|repository| Target::of(repository).name);
    names.find(|name| strsim::damerau_levenshtein(name, word) <= (name.len() / 3).min(2))
}

fn question(found: impl Iterator<Item = Target>) -> Option<String> {
    let flags = BTreeSet::from_iter(found.map(|other| format!("`-n {}`", other.namespace)));
    (!flags.is_empty()).then(|| format!("did you mean {}?", Vec::from_iter(flags).join(" or ")))
}
