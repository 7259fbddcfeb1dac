//! Names the backups that are not in a catalogue, although they may have the data that its user wants.

use std::collections::BTreeSet;

use stead_planner::plan::Plan;

use super::Catalog;

impl Catalog {
    pub(super) fn remarks_on_other_backups(&self, plan: &Plan) -> BTreeSet<String> {
        let mut remarks = BTreeSet::new();
        if self.query.backup.is_some() || self.query.cluster.is_some() {
            return remarks;
        }
        for (name, source) in &plan.sources {
            let is_asked_for = |time| self.query.before.is_none_or(|end| time < end);
            let noted = self.archived.get(name).and_then(|all| all.iter().rfind(|one| is_asked_for(one.time)));
            let is_listed = |time| self.entries.iter().any(|entry| entry.point.time == time);
            if let Some(noted) = noted.filter(|noted| source.point.time < noted.time && !is_listed(noted.time)) {
                remarks.insert(format!("`--from {}` takes a NEWER backup, of {:.0}", noted.place, noted.time));
            }
            // A cluster that has gone on backing up is no predecessor.
            let Some(empty_at) = source.point.claims.get(name).and_then(|claim| claim.start().empty_at()) else {
                continue;
            };
            let last =
                self.of_other_clusters.iter().filter(|one| one.claims.contains_key(name)).max_by_key(|one| one.time);
            if let Some(last) = last.filter(|last| last.time < empty_at) {
                let cluster = last.cluster.label();
                remarks.insert(format!(
                    "this data has started EMPTY after the last backup of cluster {cluster}, which had claims of the \
                     same names; --cluster {cluster} takes that"
                ));
            }
        }
        remarks
    }
}
