//! The restores that a claim has had. They tell which of its backups have data that its owner has since given up.
//!
//! The claim has them in an annotation. So that they outlive it, each place with backups gets them as [`Note`]s.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeBounds;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use stead_json::Value;
use stead_kinds::names::CLAIM;
use stead_kinds::persistentvolume::identity::Record;
use stead_kinds::stead::set_backup::BackupStatus;
use stead_store::Snapshot;

use crate::claims::{Claim, Claims, name_of};
use crate::clusters::Identity;
use crate::listing::Backup;
use crate::start::Start;

/// On a claim: its [`History`]. On a volume: the history that its claim is to get with an adoption. On
/// kube-system: the restores of the whole cluster.
pub const RESTORED: &str = "stead.local/restored-data";
/// An annotation has the latest ones.
const RESTORES_MAX: usize = 32;
/// A directory keeps so many notes that no claim has any more, for each namespace. Tenants can write histories.
const EARLIER_NOTES_MAX: usize = 1024;
const TOKEN_BYTES_MAX: usize = 128;
const MAY_BE_EMPTY: &str = " (may be empty)";
/// It begins an entry of its own behind that of its restore, because earlier releases skip what they cannot parse.
const EMPTY_AT: &str = "which began ";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Restore {
    pub at: Timestamp,
    /// The time of the data that the claim has got. The epoch stands for data that none of its backups has.
    pub to: Timestamp,
    /// The token of the copy that the claim has left, if that may come back.
    pub left: Option<String>,
    /// How the data that the claim has got had started.
    #[serde(flatten)]
    pub start: Start,
}

impl Restore {
    /// One that leaves no copy, and whose data is [`Start::Settled`].
    pub fn new(to: Timestamp, at: Timestamp) -> Restore {
        Restore { at, to, left: None, start: Start::Settled }
    }

    fn parse(text: &str, next_entry: &str) -> Option<Restore> {
        let start = if text.ends_with(MAY_BE_EMPTY) {
            Start::Emptied
        } else {
            let time = next_entry.strip_prefix(EMPTY_AT).and_then(|time| time.parse().ok());
            time.map_or(Start::Settled, Start::EmptyAt)
        };
        let (to, rest) = text.trim_end_matches(MAY_BE_EMPTY).split_once(" at ")?;
        let mut rest = rest.split(" leaving ");
        let at = rest.next()?.parse().ok()?;
        let left = rest.next().filter(|token| token.len() <= TOKEN_BYTES_MAX).map(str::to_owned);
        Some(Restore { to: to.parse().ok()?, at, left, start })
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct History(BTreeSet<Restore>);

impl History {
    pub fn parse(text: &str) -> History {
        let mut restores = BTreeSet::new();
        let mut next_entry = "";
        for entry in text.rsplit(", ").take(2 * RESTORES_MAX) {
            restores.extend(Restore::parse(entry, next_entry));
            if restores.len() == RESTORES_MAX {
                break;
            }
            next_entry = entry;
        }
        History(restores)
    }

    pub fn of(claim: &Value) -> History {
        History::parse(claim["metadata"]["annotations"][RESTORED].as_str().unwrap_or_default())
    }

    pub fn with(mut self, restore: Restore) -> History {
        self.0.insert(restore);
        self
    }

    /// Notes when the claim was created, for another that replaces it. That may go back to this claim's data, and then
    /// has its backups from that time on. The note gives up nothing.
    pub fn with_creation(mut self, created: Option<Timestamp>) -> History {
        self.0.extend(created.map(|at| Restore::new(at, at)));
        self
    }

    pub fn with_all(mut self, other: History) -> History {
        self.0.extend(other.0);
        self
    }

    pub fn has_since(&self, time: Timestamp) -> bool {
        self.0.last().is_some_and(|restore| restore.at >= time)
    }

    /// Moves the restore of one time to another, if that is later.
    pub fn postponed(self, planned: Timestamp, actual: Timestamp) -> History {
        let postpone = |one: Restore| if one.at == planned { Restore { at: actual.max(planned), ..one } } else { one };
        History(self.0.into_iter().map(postpone).collect())
    }

    /// Takes back each note that the claim has left the copy which it has open, as after an interrupted recovery or a
    /// return to a retained volume. Places with backups only add notes, so the note is repeated without its token.
    ///
    /// The record has to be as new as the history, and no adoption may be under way.
    pub fn corrected_by(self, record: &Record) -> History {
        if !record.identity.is_open() || !record.given_up.is_empty() {
            return self;
        }
        let corrections = self.corrections_for(&record.identity.token);
        self.with_all(corrections)
    }

    /// The notes which say that the claim has not left the copy with this token after all.
    pub fn corrections_for(&self, token: &str) -> History {
        let wrong = self.0.iter().filter(|restore| restore.left.as_deref() == Some(token));
        History(wrong.map(|restore| Restore { left: None, ..restore.clone() }).collect())
    }

    /// The restores that have left a copy, the last one first.
    fn departures(&self) -> impl Iterator<Item = &Restore> {
        self.0.iter().rev().filter(|restore| !self.0.contains(&Restore { left: None, ..(*restore).clone() }))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The restores that have led to today's data, the last one first. An undo goes back to before its restore.
    fn in_force(&self) -> Vec<&Restore> {
        let mut line: Vec<&Restore> = Vec::new();
        for restore in self.0.iter().rev() {
            if line.last().is_none_or(|later| restore.at <= later.to) {
                line.push(restore);
            }
        }
        line
    }

    pub fn gives_up(&self, time: Timestamp) -> bool {
        self.in_force().iter().any(|restore| restore.to < time && time < restore.at)
    }

    /// The same, but without the changes to data of an unknown time, which give up all earlier backups alike.
    pub fn rejects(&self, time: Timestamp) -> bool {
        History(self.0.iter().filter(|restore| restore.to != Timestamp::UNIX_EPOCH).cloned().collect()).gives_up(time)
    }

    /// The time of the oldest data that the claim has got.
    pub fn origin(&self) -> Option<Timestamp> {
        self.in_force().last().map(|restore| restore.to)
    }

    /// The restore by which a claim that was created at this time has got the data of an earlier claim.
    pub fn inheritance(&self, created: Option<Timestamp>) -> Option<&Restore> {
        self.in_force().into_iter().find(|restore| Some(restore.to) < created)
    }

    /// How the data that each restore has brought had started, and a time at which a claim surely had that data.
    pub fn received(&self) -> Vec<(Start, Timestamp)> {
        let mut received = Vec::new();
        for restore in &self.0 {
            // A restore to a time before the claim existed empties it, and notes that as settled.
            if restore.start == Start::Settled && restore.left.is_none() {
                continue;
            }
            let time = Some(restore.to).filter(|time| *time != Timestamp::UNIX_EPOCH).or(restore.start.empty_at());
            received.extend(time.map(|time| (restore.start, time)));
        }
        received
    }

    /// The last restore, unless the other history has it too.
    pub fn last_beyond(&self, other: &History) -> Option<&Restore> {
        self.0.last().filter(|restore| !other.0.contains(restore))
    }

    pub fn last_restore(&self) -> Option<Timestamp> {
        self.0.last().map(|restore| restore.at)
    }

    /// When the claim has last got data of a known time.
    pub fn last_restore_of_backup(&self) -> Option<Timestamp> {
        self.0.last().filter(|restore| restore.to != Timestamp::UNIX_EPOCH).map(|restore| restore.at)
    }

    /// The last moment at which the claim had the copy with this token.
    pub fn last_with(&self, token: &str) -> Option<Timestamp> {
        let restore = self.departures().find(|restore| restore.left.as_deref() == Some(token))?;
        just_before(restore.at)
    }

    /// The tokens of the copies that the claim has left.
    pub fn left(&self) -> Vec<String> {
        self.departures().filter_map(|restore| restore.left.clone()).take(RESTORES_MAX).collect()
    }

    pub fn notes(self, cluster: &str, claim: &str) -> impl Iterator<Item = Note> {
        self.0.into_iter().map(move |restore| Note { cluster: cluster.into(), claim: claim.into(), restore })
    }
}

pub fn just_before(time: Timestamp) -> Option<Timestamp> {
    time.checked_sub(SignedDuration::from_nanos(1)).ok()
}

/// Whether a restore or a choice between copies has since given up the data of this backup.
///
/// `claim` finds a claim of the backup's namespace by its name.
pub fn is_given_up(backup: &BackupStatus, claim: impl Fn(&str) -> Option<Value>) -> bool {
    let Some(time) = backup.time() else { return false };
    backup.volumes.iter().filter_map(|volume| claim(&volume.claim)).any(|claim| History::of(&claim).gives_up(time))
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut entries = Vec::new();
        for Restore { at, to, left, start } in self.0.iter().skip(self.0.len().saturating_sub(RESTORES_MAX)) {
            let left = left.as_ref().map(|token| format!(" leaving {token}")).unwrap_or_default();
            let doubt = if *start == Start::Emptied { MAY_BE_EMPTY } else { "" };
            entries.push(format!("{to} at {at}{left}{doubt}"));
            entries.extend(start.empty_at().map(|time| format!("{EMPTY_AT}{time}")));
        }
        f.write_str(&entries.join(", "))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Note {
    /// The id of the cluster. What a rehearsal restores elsewhere says nothing about the original.
    pub cluster: String,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    pub restore: Restore,
}

pub type Notes = BTreeSet<Note>;

impl Note {
    pub fn concerns(&self, backup: &Backup) -> bool {
        let may_have_claim = backup.namespace.is_empty() || self.namespace() == backup.namespace;
        may_have_claim && backup.time < self.restore.at
    }

    fn namespace(&self) -> &str {
        self.claim.split('/').next().unwrap_or_default()
    }
}

/// The histories of all claims, as notes of the cluster with this id.
pub fn notes_in(objects: &Snapshot, cluster: &str) -> Notes {
    let mut notes = Notes::new();
    for claim in objects.list(CLAIM, "") {
        let Some(history) = claim.meta.annotation(RESTORED).map(History::parse) else { continue };
        notes.extend(history.notes(cluster, &name_of(&claim.key)));
    }
    notes
}

/// Today's notes, with the latest of those that a directory had.
pub fn with_earlier(current: &Notes, earlier: &Notes) -> Notes {
    let mut earlier = Vec::from_iter(earlier.difference(current));
    earlier.sort_by_key(|note| Reverse(note.restore.at));
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut notes = current.clone();
    for note in earlier {
        let count = counts.entry(note.namespace()).or_default();
        *count += 1;
        if *count <= EARLIER_NOTES_MAX {
            notes.insert(note.clone());
        }
    }
    notes
}

/// By claim: what a cluster and its ancestors have noted.
#[derive(Default)]
pub struct Histories(BTreeMap<String, History>);

impl Histories {
    pub fn of(notes: &Notes, cluster: &Identity) -> Histories {
        let mut all = Histories::default();
        for note in notes.iter().filter(|note| note.cluster == cluster.id || cluster.ancestors.contains(&note.cluster))
        {
            all.0.entry(note.claim.clone()).or_default().0.insert(note.restore.clone());
        }
        all
    }

    /// Adds the notes of a data directory, which are all of its own cluster, whatever ids that has had.
    pub fn with_own(mut self, notes: &Notes) -> Histories {
        for note in notes {
            self.0.entry(note.claim.clone()).or_default().0.insert(note.restore.clone());
        }
        self
    }

    /// The history of a claim of a backup, with what has happened to it since. The record is of the same backup.
    pub fn of_claim(&self, name: &str, claim: &Value, record: Option<&Record>) -> History {
        let mut history = History::of(claim);
        if let Some(record) = record {
            history = history.corrected_by(record);
        }
        history.with_all(self.since(name, stead_api::creation::of(claim)))
    }

    fn since(&self, claim: &str, created: Option<Timestamp>) -> History {
        self.during(claim, created.unwrap_or(Timestamp::MIN)..)
    }

    /// What the claims with this name have noted in a period.
    pub fn during(&self, claim: &str, period: impl RangeBounds<Timestamp>) -> History {
        let noted = self.0.get(claim).into_iter().flat_map(|history| &history.0);
        History(noted.filter(|restore| period.contains(&restore.at)).cloned().collect())
    }

    /// The claims whose data of this time is given up.
    pub fn given_up_at(&self, time: Timestamp) -> Vec<&String> {
        self.0.iter().filter(|(_, history)| history.gives_up(time)).map(|(claim, _)| claim).collect()
    }

    /// Adds what has happened to the claims of a backup since. The restores of an earlier claim are only its heir's.
    pub fn add_to(&self, claims: &mut Claims) {
        for (name, claim) in claims {
            claim.history.0.extend(self.since(name, claim.created).0);
            self.add_namesakes(name, claim);
        }
    }

    /// Tells an heir the restores of the claims before it.
    pub fn add_namesakes(&self, name: &str, claim: &mut Claim) {
        if claim.is_heir() {
            claim.of_namesakes = claim.history.clone().with_all(self.during(name, ..));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn restore(to: i64, when: i64) -> Restore {
        Restore { left: Some(format!("t{when}")), ..Restore::new(at(to), at(when)) }
    }

    #[test]
    fn the_start_of_the_data_is_stored_beside_what_earlier_releases_read() {
        let plain = Restore::new(at(2), at(3));
        let text = "1970-01-01T00:00:02Z at 1970-01-01T00:00:03Z";
        let fields = r#"{"at":"1970-01-01T00:00:03Z","to":"1970-01-01T00:00:02Z","left":null"#;
        for (start, entry, field) in [
            (Start::Settled, "", ""),
            (Start::Emptied, " (may be empty)", r#","may_be_empty":true"#),
            (Start::EmptyAt(at(1)), ", which began 1970-01-01T00:00:01Z", r#","empty_at":"1970-01-01T00:00:01Z""#),
        ] {
            let note = Restore { start, ..plain.clone() };
            let history = History::default().with(note.clone());
            assert_eq!(history.to_string(), format!("{text}{entry}"));
            let longer = history.with(restore(0, 1)).with(restore(4, 5));
            assert_eq!(History::parse(&longer.to_string()), longer);
            let stored = format!("{fields}{field}}}");
            assert_eq!(serde_json::to_string(&note).unwrap(), stored);
            assert_eq!(serde_json::from_str::<Restore>(&stored).unwrap(), note);
        }
        let with_start = |when| Restore { start: Start::EmptyAt(at(1)), ..restore(2, when) };
        let long = (10..100).map(with_start).fold(History::default(), History::with);
        assert_eq!(History::parse(&long.to_string()).0, (68..100).map(with_start).collect());
    }

    fn given_up(history: &History) -> Vec<i64> {
        assert_eq!(History::parse(&history.to_string()), *history);
        (1..12).filter(|second| history.gives_up(at(*second))).collect()
    }

    #[test]
    fn restores_add_up_and_an_undo_cancels_one() {
        let first = History::default().with(restore(1, 5));
        assert_eq!(given_up(&first), [2, 3, 4]);
        assert_eq!(given_up(&first.clone().with(restore(7, 9))), [2, 3, 4, 8]);
        assert_eq!(given_up(&first.clone().with(restore(4, 8))), [5, 6, 7]);
        let returned = Restore::new(first.last_with("t5").unwrap(), at(8));
        assert_eq!(given_up(&first.with(returned)), [5, 6, 7]);
    }

    #[test]
    fn a_successor_that_returns_to_the_first_data_has_all_its_backups() {
        let replaced = History::default().with_creation(Some(at(2))).with(restore(2, 5));
        let returned = Restore::new(replaced.last_with("t5").unwrap(), at(8));
        let history = replaced.with_creation(Some(at(5))).with(returned);
        assert_eq!((history.origin(), given_up(&history)), (Some(at(2)), vec![5, 6, 7]));
    }

    #[test]
    fn a_copy_that_the_claim_is_seen_with_later_was_not_left() {
        use stead_kinds::persistentvolume::identity::{Identity, State};
        let record = |state| Record::new("a", Identity { token: "t5".into(), state, ..Identity::default() });
        let noted = History::default().with(restore(1, 5));
        let all = Histories::default().with_own(&noted.clone().notes("", "shop/data").collect());
        let claim =
            |history: &History| stead_json::json!({"metadata": {"annotations": {RESTORED: history.to_string()}}});

        let corrected = all.of_claim("shop/data", &claim(&noted), Some(&record(State::Open)));
        assert_eq!((corrected.left(), corrected.last_with("t5")), (vec![], None));
        assert_eq!(given_up(&corrected), [2, 3, 4]);
        assert_eq!(corrected.with(Restore { left: Some("t5".into()), ..restore(7, 9) }).left(), ["t5"]);

        let waiting = Record { given_up: noted.left(), ..record(State::Open) };
        for (saved, record) in
            [(&History::default(), record(State::Open)), (&noted, record(State::Gone)), (&noted, waiting)]
        {
            assert_eq!(all.of_claim("shop/data", &claim(saved), Some(&record)).left(), ["t5"]);
        }
    }

    #[test]
    fn a_tenant_that_writes_many_notes_displaces_only_its_own_earlier_ones() {
        let note = |claim: &str, when| Note { cluster: "c".into(), claim: claim.into(), restore: restore(1, when) };
        let current = Notes::from([note("tenant/kept", 2)]);
        let mut earlier = Notes::from_iter((10..5000).map(|when| note("tenant/data", when)));
        earlier.insert(note("shop/data", 3));
        let kept = with_earlier(&current, &earlier);
        assert_eq!(kept.len(), EARLIER_NOTES_MAX + 2);
        assert!(kept.is_superset(&[note("tenant/kept", 2), note("tenant/data", 4999), note("shop/data", 3)].into()));
        assert!(History::parse(&format!("{} at {} leaving {}", at(1), at(2), "t".repeat(1000))).left().is_empty());
    }

    #[test]
    fn a_rehearsal_gives_up_nothing_of_the_original() {
        let notes = History::default().with(restore(1, 5)).notes("copy", "shop/data").collect();
        let of = |id: &str| Histories::of(&notes, &Identity { id: id.into(), ..Identity::default() });
        assert_eq!(of("copy").given_up_at(at(2)), ["shop/data"]);
        assert!(of("original").given_up_at(at(2)).is_empty());
    }
}
