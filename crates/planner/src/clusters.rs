//! Whose a backup is, and whose backups a restore takes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::listing::Backup;

/// A cluster, as its backups name it. Those of earlier releases have an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// A restored cluster gets a new one.
    pub id: String,
    pub name: String,
    /// The ids of the clusters that it was restored from, the nearest first.
    pub ancestors: Vec<String>,
    /// Whether its owner has declared that it replaces the first of these.
    pub has_taken_over: bool,
}

impl Identity {
    pub fn short_id(&self) -> String {
        self.id.chars().take(8).collect()
    }

    /// Such as `shop/3f2a9c1b`.
    pub fn label(&self) -> String {
        match (self.id.as_str(), self.name.as_str()) {
            ("", _) => "unknown".into(),
            (_, "") => self.short_id(),
            (_, name) => format!("{name}/{}", self.short_id()),
        }
    }

    pub fn is_called(&self, word: &str) -> bool {
        [&self.name, &self.id, &self.short_id(), &self.label()].iter().any(|own| *own == word)
    }

    fn has_replaced(&self, other: &Identity) -> bool {
        self.has_taken_over && self.ancestors.contains(&other.id)
    }

    /// The ids of its backups, and of those that each of its ancestors has written before its successor began.
    pub fn lineage(&self, backups: &[&Backup]) -> BTreeSet<String> {
        let mut kept: Vec<&Backup> = Vec::new();
        for id in std::iter::once(&self.id).chain(&self.ancestors) {
            let end = kept.iter().map(|backup| backup.time).min();
            kept.extend(backups.iter().filter(|one| one.cluster.id == *id && end.is_none_or(|end| one.time < end)));
        }
        kept.into_iter().map(|backup| backup.id.clone()).collect()
    }

    /// Whether this cluster has written a backup of one of its series. A restored copy has the same series as its
    /// original, so only the original may claim those that name no cluster.
    pub fn owns(&self, backup: &Backup) -> bool {
        backup.cluster.id == self.id || backup.cluster.id.is_empty() && self.ancestors.is_empty()
    }
}

/// The newest backup of a cluster that has taken over from the writer of this one, if that is newer still.
pub fn newer_of_successor<'a>(backups: &'a [Backup], last: &Backup) -> Option<&'a Backup> {
    let of_successors = backups.iter().filter(|other| other.cluster.has_replaced(&last.cluster));
    of_successors.max_by_key(|backup| backup.time).filter(|backup| backup.time > last.time)
}

/// The last of the clusters that have replaced this one after its last backup, which it has written at `end`.
pub fn last_successor<'a>(backups: &[&'a Backup], cluster: &Identity, end: Timestamp) -> Option<&'a Identity> {
    let of_successors = Vec::from_iter(backups.iter().filter(|other| other.cluster.has_replaced(cluster)));
    let last = &of_successors.iter().max_by_key(|backup| backup.time)?.cluster;
    // A cluster that writes on after its successor has begun is not replaced.
    of_successors.iter().all(|backup| backup.cluster.id != last.id || end < backup.time).then_some(last)
}

/// Keeps the backups of one cluster: the running one, else its nearest ancestor, else the only one that no other has
/// replaced. The backups are in the order of their times.
///
/// # Errors
/// If that leaves several clusters.
pub fn keep_one_cluster(backups: &mut Vec<Backup>, running: Option<&Identity>) -> Result<()> {
    let newest: BTreeMap<&String, &Backup> = backups.iter().map(|backup| (&backup.cluster.id, backup)).collect();
    let mut lineage = running.into_iter().flat_map(|own| std::iter::once(&own.id).chain(&own.ancestors));
    // A cluster that writes on after its successor has begun is not replaced.
    let is_replaced = |last: &Backup| {
        let first = backups.iter().find(|other| other.cluster.has_replaced(&last.cluster));
        first.is_some_and(|first| first.time > last.time)
    };
    let living: Vec<&Backup> = newest.values().copied().filter(|last| !is_replaced(last)).collect();
    let chosen = match (lineage.find(|id| newest.contains_key(id)), &living[..]) {
        (Some(id), _) => id.clone(),
        (None, []) => return Ok(()),
        (None, [only]) => only.cluster.id.clone(),
        (None, several) => {
            let describe = |Backup { cluster, id, time, .. }: &&Backup| {
                let origin = cluster.ancestors.first().map(|id| format!(", restored from {id:.8}")).unwrap_or_default();
                format!("{} (newest: {id} of {time:.0}{origin})", cluster.label())
            };
            bail!("it has backups of several clusters: {}", several.iter().map(describe).collect::<Vec<_>>().join(", "))
        }
    };
    backups.retain(|backup| backup.cluster.id == chosen);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(id: &str, ancestors: &[&str], has_taken_over: bool) -> Identity {
        Identity {
            id: id.into(),
            name: "shop".into(),
            ancestors: ancestors.iter().map(|id| id.to_string()).collect(),
            has_taken_over,
        }
    }

    fn chosen(writers: &[&Identity], running: Option<&Identity>) -> Option<String> {
        let backup = |(second, writer): (i64, &&Identity)| Backup {
            cluster: (*writer).clone(),
            time: jiff::Timestamp::from_second(second).unwrap(),
            ..Backup::default()
        };
        let mut backups = (0..).zip(writers).map(backup).collect();
        keep_one_cluster(&mut backups, running).ok().map(|()| backups[0].cluster.id.clone())
    }

    #[test]
    fn a_restored_cluster_also_has_the_earlier_backups_of_its_original() {
        let backups = [("original", 1), ("stranger", 2), ("own", 3), ("original", 4)].map(|(id, second)| Backup {
            id: second.to_string(),
            cluster: cluster(id, &[], false),
            time: jiff::Timestamp::from_second(second).unwrap(),
            ..Backup::default()
        });
        assert!(cluster("own", &["original"], false).lineage(&backups.each_ref()).iter().eq(["1", "3"]));
    }

    #[test]
    fn only_an_heir_that_began_after_the_last_backup_succeeds_a_cluster() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let writers =
            [cluster("heir", &["lost"], true), cluster("heir", &["lost"], true), cluster("drill", &["lost"], false)];
        let mut backups = Vec::new();
        for (second, cluster) in [10, 20, 30].into_iter().zip(writers) {
            backups.push(Backup { cluster, time: at(second), ..Backup::default() });
        }
        let lost = cluster("lost", &[], false);
        let successor = |end| last_successor(&Vec::from_iter(&backups), &lost, at(end)).map(|heir| heir.id.clone());
        assert_eq!([successor(5), successor(15)], [Some("heir".into()), None]);
    }

    #[test]
    fn a_restore_never_chooses_between_living_clusters() {
        let production = &cluster("production", &[], false);
        let staging = &cluster("staging", &[], false);
        let drill = &cluster("drill", &["production"], false);
        let heir = &cluster("heir", &["production"], true);
        assert_eq!(chosen(&[production, staging], None), None);
        assert_eq!(chosen(&[production, staging], Some(production)).unwrap(), "production");
        assert_eq!(chosen(&[production, staging], Some(drill)).unwrap(), "production");
        assert_eq!(chosen(&[production], Some(staging)).unwrap(), "production");
        assert_eq!(chosen(&[production, drill], None), None);
        assert_eq!(chosen(&[production, heir], None).unwrap(), "heir");
        assert_eq!(chosen(&[production, heir, production, heir], None), None);
    }
}
