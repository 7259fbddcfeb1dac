//! The rules by which a machine opens, closes, replaces and deletes its copies of volumes.
//!
//! The real host and the fake machine supply a few steps, each atomic and durable, and share everything else.
//!
//! Guarantees (Intact): a rule deletes or replaces only a closed copy whose writes another copy has. A rule that was
//! interrupted between any two steps can be repeated.

mod fake;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use jiff::Timestamp;
use stead_kinds::persistentvolume::identity::{Identity, State};
use stead_planner::copies::{Age, Arrival, Disposal, Verdict, compare, judge_arrival, judge_stale};

pub use self::fake::FakeVolumes;

/// The uid of a VolumeMove follows this in the name of the directory into which it copies.
pub const STAGING_PREFIX: &str = ".move-";

/// What the objects say about a volume of this node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Expected {
    pub uid: String,
    pub claim: String,
    pub claim_uid: Option<String>,
    /// See `Identity::left_by`.
    pub left_by: Option<String>,
    /// A volume that is released or deleted does not take over the data of another with the same name.
    pub is_released: bool,
    /// The failovers of a replicated volume are counted in its object.
    pub least_generation: u64,
    pub recorded: Option<Identity>,
    /// Whether the record is that of a copy on another node, as at the start of an adoption.
    pub is_recorded_elsewhere: bool,
    pub in_use_until: Option<Timestamp>,
    /// See `Record::given_up`.
    pub given_up: Vec<String>,
    pub opening: Opening,
    /// Whether an administrator has chosen the copy on this node.
    pub is_adopted: bool,
    /// The token of a copy on this node that an administrator does not want.
    pub dismissed: Option<String>,
}

/// Which closed copy may be opened.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Opening {
    #[default]
    None,
    Token(String),
    /// The volume never moves, so its copy has no rival.
    Any,
}

#[derive(Clone, Debug, PartialEq)]
pub enum CopyTask {
    /// Read the identities of these volumes, or of all, and update those that the objects expect here.
    Inspect { volumes: BTreeMap<String, Option<Expected>>, is_full: bool },
    /// Delete a superseded copy or set it aside, if it still has this identity.
    Discard { name: String, identity: Identity, disposal: Disposal },
    /// Mark a copy as given up, if it still has this token.
    GiveUp { name: String, token: String },
    /// Delete the directory into which a move has copied.
    DiscardStaged { name: String },
}

#[derive(Clone, Debug, PartialEq)]
pub enum CopyOutcome {
    Inspected(Inspection),
    Changed { name: String },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inspection {
    pub copies: BTreeMap<String, Option<Identity>>,
    /// Why identities could not be written.
    pub errors: BTreeMap<String, String>,
    /// The expected volumes whose copies have come on a named disk or were given up, and may not be used yet.
    pub undecided: BTreeSet<String>,
    /// A full inspection lists the directories of moves.
    pub staged: Option<BTreeSet<String>>,
}

/// The volumes of one node. Whoever has the value is the only one who changes their identities.
pub trait VolumeStore {
    /// The names of all directories.
    fn names(&self) -> Result<Vec<String>>;
    fn has_directory(&self, name: &str) -> Result<bool>;
    fn has_staged(&self, staged: &Path) -> Result<bool>;
    fn read(&self, name: &str) -> Result<Option<Identity>>;
    fn write(&mut self, name: &str, identity: &Identity) -> Result<()>;
    fn rename(&mut self, staged: &Path, name: &str) -> Result<()>;
    /// Deletes a directory, but not its identity.
    fn remove(&mut self, name: &str) -> Result<()>;
    fn new_token(&mut self) -> Result<String>;
    fn arrival(&self, name: &str) -> Result<Option<Arrival>>;
    fn forget_arrival(&mut self, name: &str) -> Result<()>;
    /// Gives a directory a name that no PersistentVolume has. The identity of the old name stays.
    fn make_orphan(&mut self, name: &str) -> Result<()>;

    /// A disk that is not mounted may have the newest copy of a volume, so no inspection is full without it.
    fn has_all_disks(&self) -> bool {
        true
    }

    /// The stored identity, corrected by whether the directory exists.
    fn find(&self, name: &str) -> Result<Option<Identity>> {
        let Some(mut identity) = self.read(name)? else { return Ok(None) };
        if !self.has_directory(name)? {
            identity.state = State::Gone;
        } else if identity.state == State::Gone {
            // Somebody has put a directory in the place of a volume that has left.
            identity.state = State::Restored;
            identity.token.clear();
            identity.ancestors.clear();
            identity.is_given_up = false;
        }
        Ok(Some(identity))
    }

    /// The identity of a copy that exists.
    fn identity(&self, name: &str) -> Result<Option<Identity>> {
        Ok(self.find(name)?.filter(|identity| identity.state != State::Gone))
    }

    fn is_given_up(&self, name: &str) -> Result<bool> {
        Ok(self.identity(name)?.is_some_and(|identity| identity.is_given_up))
    }

    /// Why a copy has to be judged before it is used.
    fn doubt(&self, name: &str) -> Result<Option<Arrival>> {
        let arrival = self.arrival(name)?;
        let is_contested = arrival != Some(Arrival::Chosen) && self.is_given_up(name)?;
        Ok(if is_contested { Some(Arrival::Contested) } else { arrival })
    }

    fn require_checked(&self, name: &str) -> Result<()> {
        if self.is_given_up(name)? {
            return Err(Error::other(format!(
                "this copy of volume {name} was given up for another; see `stead status`"
            )));
        }
        if self.arrival(name)?.is_some() {
            return Err(Error::other(format!(
                "volume {name} has come with its disk, and is not yet known to be current; see `stead status`"
            )));
        }
        Ok(())
    }

    /// Fails if nothing may write to the volume here, create it, or take it for the current data.
    fn require_open(&self, name: &str) -> Result<()> {
        self.require_checked(name)?;
        let why = match self.read(name)?.map(|identity| identity.state) {
            None | Some(State::Open) => return Ok(()),
            Some(State::HandedOver { to }) => format!("was handed over to node {to}, which may have newer data"),
            Some(State::Gone) => "has moved to another node".to_owned(),
            Some(State::Received | State::Restored) => "is not yet known to be the newest copy".to_owned(),
        };
        Err(Error::other(format!("volume {name} {why}")))
    }

    /// Whether the directory may be deleted for the object with this uid.
    fn belongs_to(&self, name: &str, uid: &str) -> Result<bool> {
        Ok(self.read(name)?.is_none_or(|identity| identity.uid.is_empty() || identity.uid == uid))
    }

    /// Closes the source of a move, and returns the identity for the target.
    fn hand_over(&mut self, name: &str, to: &str) -> Result<Identity> {
        self.require_checked(name)?;
        if !self.has_directory(name)? {
            return Err(Error::new(ErrorKind::NotFound, format!("volume {name} is missing")));
        }
        let mut identity = match self.find(name)? {
            Some(identity) if identity.is_closed() || !identity.token.is_empty() => identity,
            _ => Identity::unknown(State::Gone).opened(self.new_token()?),
        };
        if !identity.is_whole() {
            return Err(Error::other(format!("volume {name} was restored, and another node may have newer data")));
        }
        identity.state = State::HandedOver { to: to.to_owned() };
        self.write(name, &identity)?;
        Ok(identity.successor())
    }

    /// Fails if this node has data under the name that the source of a move lacks.
    fn require_replaceable(&self, name: &str, by: Option<&Identity>) -> Result<()> {
        if !self.has_directory(name)? || by.zip(self.find(name)?).is_some_and(|(by, own)| compare(&own, by).is_covered)
        {
            return Ok(());
        }
        let text = format!("{name} exists already, and may have data that the source lacks; see `stead volume list`");
        Err(Error::new(ErrorKind::AlreadyExists, text))
    }

    /// Gives a staged copy its name, unless this node has or had that data. Earlier releases send no identity.
    fn install_volume(&mut self, staged: &Path, name: &str, identity: Option<&Identity>, from: &str) -> Result<()> {
        if let Some(new) = identity
            && let Some(own) = self.find(name)?
            && own.is_whole()
            && (compare(new, &own).is_covered || !new.token.is_empty() && own.token == new.token)
        {
            return if compare(&own, new).is_stale() { self.write(name, new) } else { Ok(()) };
        }
        if !self.has_staged(staged)? {
            let was_installed = match (identity, self.read(name)?) {
                (None, _) => self.has_directory(name)?,
                (Some(new), Some(own)) => own.state == State::Gone && own.ancestors.contains(&new.token),
                (Some(_), None) => false,
            };
            if was_installed {
                return Ok(());
            }
            return Err(Error::new(ErrorKind::NotFound, format!("the copy of {name} is missing")));
        }
        self.require_replaceable(name, identity)?;
        let identity = match identity {
            Some(identity) => identity.clone(),
            None => Identity::unknown(State::Gone).opened(self.new_token()?),
        };
        // In this order no crash leaves data under the identity of other data.
        let disposal = self.identity(name)?.map_or(Disposal::Delete, |own| judge_stale(&own, from));
        self.dispose_of(name, disposal)?;
        self.write(name, &identity)?;
        self.rename(staged, name)
    }

    fn dispose_of(&mut self, name: &str, disposal: Disposal) -> Result<()> {
        match disposal {
            Disposal::Delete => self.remove(name),
            Disposal::SetAside => self.make_orphan(name),
        }
    }

    /// Discards the copy if that on the node `holder` supersedes it. Returns whether the directory is gone.
    fn delete_superseded(&mut self, name: &str, by: &Identity, holder: &str) -> Result<bool> {
        if let Some(own) = self.find(name)?
            && compare(&own, by).is_stale()
        {
            self.discard(name, &own, judge_stale(&own, holder))?;
        }
        Ok(!self.has_directory(name)?)
    }

    /// The identity stays, so that objects from before the move cannot make the node create the volume anew.
    fn discard(&mut self, name: &str, identity: &Identity, disposal: Disposal) -> Result<()> {
        if !identity.is_closed() || self.find(name)?.as_ref() != Some(identity) {
            return Ok(());
        }
        self.dispose_of(name, disposal)?;
        self.write(name, &Identity { state: State::Gone, ..identity.clone() })
    }

    fn give_up(&mut self, name: &str, token: &str) -> Result<()> {
        match self.identity(name)? {
            Some(own) if own.token == token => self.write(name, &Identity { is_given_up: true, ..own }),
            _ => Ok(()),
        }
    }

    /// Begins the next generation of a volume whose files are about to be replaced on purpose.
    fn begin_refill(&mut self, name: &str) -> Result<()> {
        self.require_checked(name)?;
        let own = self.find(name)?.unwrap_or(Identity::unknown(State::Gone));
        if own.is_closed() {
            return self.require_open(name);
        }
        let next = own.opened(self.new_token()?);
        self.write(name, &next)
    }

    /// Gives an open copy a new token, so that the recorded copy and all twins of this one are older from now on.
    fn continue_with(&mut self, name: &str, mut copy: Identity, recorded: &Identity, is_chosen: bool) -> Result<()> {
        copy.generation = copy.generation.max(recorded.generation);
        if is_chosen {
            // Like a backup, it may lack writes under its token, so it must not cover the copies that have them.
            copy.state = State::Restored;
        }
        let next = copy.opened(self.new_token()?).replacing(recorded);
        self.write(name, &next)
    }

    /// Carries out the verdict on a copy that is in doubt. Its mark stays while it has to wait.
    fn settle_doubt(&mut self, name: &str, expected: &Expected) -> Result<()> {
        let Some(arrival) = self.doubt(name)? else { return Ok(()) };
        let arrival = if expected.is_adopted { Arrival::Chosen } else { arrival };
        let recorded = expected.recorded.clone().unwrap_or_default();
        // An interrupted run may have renamed the directory already.
        if self.has_directory(name)? {
            let copy = self.find(name)?.unwrap_or_default();
            match judge_arrival(arrival, &copy, expected.recorded.as_ref(), expected.in_use_until) {
                Verdict::Use => {
                    if copy.is_open() {
                        let is_chosen = arrival == Arrival::Chosen || copy.token.is_empty();
                        self.continue_with(name, copy, &recorded, is_chosen)?;
                    } else if copy.is_given_up {
                        self.write(name, &Identity { is_given_up: false, ..copy })?;
                    }
                    return self.forget_arrival(name);
                }
                Verdict::Wait if expected.dismissed.as_ref() != Some(&copy.token) => return Ok(()),
                Verdict::Wait | Verdict::SetAside => self.make_orphan(name)?,
            }
        }
        // With this identity no pod creates the directory anew, and a restore counts on from the record.
        self.write(name, &Identity { state: State::Gone, ..recorded })?;
        self.forget_arrival(name)
    }

    /// Gives a volume of this node its first identity, keeps its owner up to date, and opens it when that is allowed.
    fn update(&mut self, name: &str, expected: &Expected) -> Result<()> {
        // A restored copy is what the administrator has asked for.
        if let Some(own) = self.identity(name)?.filter(|own| own.is_whole() && !own.is_given_up) {
            let has_deleted_claim = !expected.is_released && own.left_by.is_some() && own.left_by == expected.claim_uid;
            if has_deleted_claim || expected.given_up.contains(&own.token) {
                self.give_up(name, &own.token)?;
            }
        }
        self.settle_doubt(name, expected)?;
        let is_foreign = expected.is_released && !self.belongs_to(name, &expected.uid)?;
        if is_foreign || !self.has_directory(name)? || self.doubt(name)?.is_some() {
            return Ok(());
        }
        if expected.is_adopted
            && let Some(copy) = self.find(name)?.filter(Identity::is_open)
            && let Some(recorded) = expected.recorded.as_ref().filter(|recorded| !recorded.token.is_empty())
        {
            let age = compare(&copy, recorded).age;
            // A twin must not keep the token of the copy that is given up for it.
            if matches!(age, Age::Older | Age::Unknown) || age == Age::Same && expected.is_recorded_elsewhere {
                self.continue_with(name, copy, recorded, true)?;
            }
        }
        let found = self.find(name)?;
        let recorded = expected.recorded.clone().unwrap_or_default();
        let mut next = match &found {
            Some(found) if !found.token.is_empty() => found.clone(),
            Some(found) if found.is_closed() => found.clone().replacing(&recorded),
            None if recorded.state == State::Restored => recorded,
            // Nothing proves that this directory has the data of the recorded token. A reset says what it has replaced.
            _ => {
                let known = found.clone().unwrap_or_default();
                let unknown = Identity { generation: recorded.generation, state: State::Gone, ..known };
                unknown.opened(self.new_token()?).replacing(&recorded)
            }
        };
        next.uid.clone_from(&expected.uid);
        if !expected.claim.is_empty() {
            next.claim.clone_from(&expected.claim);
        }
        // The mark outlasts the annotation, which goes when the new claim is deleted too.
        next.left_by = if expected.is_released { expected.left_by.clone().or(next.left_by) } else { None };
        next.generation = next.generation.max(expected.least_generation);
        // Objects that lack the record of a hand-over may be from before its move sealed the volume.
        let is_unrecorded = matches!(next.state, State::HandedOver { .. }) && expected.recorded.as_ref() != Some(&next);
        let may_open = match &expected.opening {
            Opening::None => false,
            Opening::Token(token) => *token == next.token && !is_unrecorded,
            Opening::Any => true,
        };
        if next.is_closed() && may_open {
            next = next.opened(self.new_token()?);
        }
        if found.as_ref() == Some(&next) { Ok(()) } else { self.write(name, &next) }
    }

    fn inspect(&mut self, volumes: &BTreeMap<String, Option<Expected>>, is_full: bool) -> Result<Inspection> {
        let mut inspection = Inspection::default();
        for (name, expected) in volumes {
            if let Some(expected) = expected
                && let Err(error) = self.update(name, expected)
            {
                inspection.errors.insert(name.clone(), error.to_string());
            }
            let mut found = self.find(name)?;
            if expected.is_some() && self.doubt(name)?.is_some() {
                // Nobody may act on an unchecked identity. One that is given up only tells why the pods wait.
                found = found.filter(|copy| copy.is_given_up);
                inspection.undecided.insert(name.clone());
            }
            inspection.copies.insert(name.clone(), found);
        }
        if is_full && self.has_all_disks() {
            let staged = inspection.staged.insert(BTreeSet::new());
            for name in self.names()? {
                if name.starts_with(STAGING_PREFIX) {
                    staged.insert(name);
                } else if !name.starts_with('.') && !volumes.contains_key(&name) {
                    let found = self.find(&name)?;
                    inspection.copies.insert(name, found);
                }
            }
        }
        Ok(inspection)
    }

    fn perform(&mut self, task: &CopyTask) -> Result<CopyOutcome> {
        match task {
            CopyTask::Inspect { volumes, is_full } => self.inspect(volumes, *is_full).map(CopyOutcome::Inspected),
            CopyTask::Discard { name, identity, disposal } => {
                self.discard(name, identity, *disposal)?;
                Ok(CopyOutcome::Changed { name: name.clone() })
            }
            CopyTask::GiveUp { name, token } => {
                self.give_up(name, token)?;
                Ok(CopyOutcome::Changed { name: name.clone() })
            }
            CopyTask::DiscardStaged { name } => {
                self.remove(name)?;
                Ok(CopyOutcome::Changed { name: name.clone() })
            }
        }
    }
}

/// The name of the volume that has this directory.
pub fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
