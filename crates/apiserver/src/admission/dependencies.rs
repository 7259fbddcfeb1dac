//! Refuses dependencies between workloads that are malformed or form a cycle.

use std::collections::BTreeMap;

use stead_api::{AdmissionOutput, Errors, Key, Request, Status};
use stead_kinds::validation::Path;
use stead_kinds::workload::dependency::{self, DEPENDS_ON, Dependency};
use stead_store::Snapshot;

use crate::Context;
use crate::write::pending_write::PendingWrite;

pub(super) fn check(
    ctx: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    let new = &pending.new["metadata"]["annotations"][DEPENDS_ON];
    let Some(text) = new.as_str().filter(|_| *new != pending.old_value["metadata"]["annotations"][DEPENDS_ON]) else {
        return Ok(());
    };
    let checked = dependency::parse(&pending.key.namespace, text)
        .and_then(|direct| refuse_cycle(ctx.store.snapshot(), &pending.key, direct));
    checked.map_err(|why| {
        let mut errors = Errors::default();
        Path::root("metadata").child("annotations").key(DEPENDS_ON).invalid(&mut errors, text, why);
        pending.invalid(errors)
    })
}

fn refuse_cycle(snapshot: &Snapshot, start: &Key, direct: Vec<Dependency>) -> Result<(), String> {
    let mut reached_from = BTreeMap::new();
    let mut open: Vec<(Key, Key)> = direct.into_iter().map(|one| (start.clone(), one.key)).collect();
    while let Some((from, key)) = open.pop() {
        if key == *start {
            let back = std::iter::once(start).chain(std::iter::successors(Some(&from), |key| reached_from.get(*key)));
            let mut names: Vec<String> =
                back.map(|key| Dependency { key: key.clone(), condition: None }.to_string()).collect();
            names.reverse();
            return Err(format!("the dependencies form a cycle: {}", names.join(" -> ")));
        }
        if let std::collections::btree_map::Entry::Vacant(first) = reached_from.entry(key.clone()) {
            open.extend(
                snapshot.get(&key).into_iter().flat_map(|one| dependency::of(one)).map(|next| (key.clone(), next.key)),
            );
            first.insert(from);
        }
    }
    Ok(())
}
