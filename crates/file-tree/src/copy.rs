//! Copies the directories of volumes while pods write to them, for clones, snapshots and backups.
//!
//! Guarantees: a copy has the contents, holes, owners, modes, times, extended attributes (with them ACLs) and hard
//! links of its source. Files share their blocks with the source where the file system has reflinks. A copy appears
//! under its name only when all of it is on disk. One that fails is removed, and none fills the disk (`room.rs`).
//!
//! Copies are made in passes, each for what has changed since the one before. [`Copies::catch_up`] repeats them while
//! pods write, and [`Copies::settle`] makes the last one while they are paused. So all copies show one moment, as after
//! a power failure, and the pause is short.

mod changes;
mod extents;
mod file;
pub mod live;
mod mirror;
mod receive;
mod send;
mod survey;
mod target;
#[cfg(test)]
mod tests;
pub mod thin;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
pub use stead_kinds::persistentvolume::exclusions::Exclusions;

use self::changes::{Changes, Watch};
pub use self::file::Attributes;
pub(crate) use self::file::next_data;
use self::mirror::{Mirror, Pass};
pub use self::receive::receive;
pub use self::send::Sender;
pub use self::survey::survey;
use self::target::Local;
pub use self::target::New;
use self::thin::Thin;
pub use self::writers::Writers;
pub use crate::sys::begin_write_back;

/// In the directory of a block volume: the file behind its loop device.
pub const BLOCK_FILE: &str = "disk";
/// The end of the name that a directory has until it is complete, and while it is being deleted.
pub const PARTIAL: &str = "partial";
const PASSES_MAX: usize = 10;
/// After a pass that took no longer, another one would not shorten the pause.
const SHORT_PASS: Duration = Duration::from_millis(5);
/// A file that has changed this recently may change again without getting another time: clocks tick, and a write takes
/// a while.
const UNSETTLED: SignedDuration = SignedDuration::from_secs(1);

/// What was copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Everything but directories.
    pub files: u64,
    /// The sum of the files' sizes. For a thin copy, holes and further names of a file do not count.
    pub bytes: u64,
}

/// Copies that are to show one moment. Dropping this removes what is not finished.
#[derive(Default)]
pub struct Copies {
    copies: Vec<Copy>,
    watch: Watch,
    /// Why copies were given up, by their target. `None`: one failure ends all copies.
    failures: Option<BTreeMap<PathBuf, String>>,
    /// Those that failed in the last pass. Paused pods must not wait for their removal.
    abandoned: Vec<Copy>,
}

struct Copy {
    from: PathBuf,
    to: PathBuf,
    mirror: Mirror,
    form: Form,
    /// What a thin copy has, once its outline is written.
    outlined: Option<Copied>,
}

enum Form {
    Whole(Local),
    Thin(Box<Thin>),
}

impl Copy {
    fn update(&mut self, pass: &Pass) -> io::Result<()> {
        match &mut self.form {
            Form::Whole(target) => self.mirror.update(&self.from, (target, &partial(&self.to)), pass),
            Form::Thin(target) => self.mirror.update(&self.from, (&mut **target, Path::new("")), pass),
        }
    }

    fn complete(&mut self) -> io::Result<()> {
        if let Form::Thin(thin) = &mut self.form
            && self.outlined.is_none()
        {
            let outline = thin.take_outline(&self.from, &self.mirror.excluded);
            outline.write(&partial(&self.to))?;
            self.outlined = Some(Copied { bytes: outline.data_bytes(), ..self.mirror.copied() });
        }
        Ok(())
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        if let Err(error) = remove(&partial(&self.to)) {
            tracing::warn!("remove {}: {error}", partial(&self.to).display());
        }
    }
}

impl Copies {
    /// From now on a copy that fails is given up, and the others go on. The caller has to ask for each
    /// [`Copies::failure`].
    pub fn tolerate_failures(&mut self) {
        self.failures.get_or_insert_default();
    }

    /// Why the copy with this target was given up.
    pub fn failure(&self, to: &Path) -> Option<&str> {
        self.failures.as_ref()?.get(to).map(String::as_str)
    }

    /// Adds a directory to copy. `to` must not exist.
    pub fn add(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.add_without(from, to, Exclusions::default(), None)
    }

    /// The same for a backup, which may leave paths out. With the file of a ledger, the copy is [`thin`].
    pub fn add_without(
        &mut self,
        from: &Path,
        to: &Path,
        excluded: Exclusions,
        ledger: Option<PathBuf>,
    ) -> io::Result<()> {
        if let Some(failures) = &mut self.failures {
            failures.remove(to);
        }
        let partial = partial(to);
        remove(&partial).and_then(|()| fs::create_dir(&partial)).map_err(|error| named(&error, &partial))?;
        self.watch.add(from);
        let form = match ledger {
            Some(ledger) => Form::Thin(Thin::new(&partial, ledger)?.into()),
            // The size of the source says nothing about that of a part of it.
            None => Form::Whole(Local::new(excluded.is_empty().then_some(from), &partial)?),
        };
        self.copies.push(Copy {
            from: from.into(),
            to: to.into(),
            mirror: Mirror::without(excluded),
            form,
            outlined: None,
        });
        Ok(())
    }

    pub fn sources(&self) -> Vec<PathBuf> {
        self.copies.iter().map(|copy| copy.from.clone()).collect()
    }

    /// Gives up the copies whose target is not wanted any more.
    pub fn retain(&mut self, is_wanted: impl Fn(&Path) -> bool) {
        self.copies.retain(|copy| is_wanted(&copy.to));
    }

    /// Copies while others write, and repeats that for as long as it shortens what is left.
    pub fn catch_up(&mut self) -> io::Result<()> {
        let mut last = Duration::MAX;
        for _ in 0..PASSES_MAX {
            let settled_before = Timestamp::now() - UNSETTLED;
            self.write_back()?;
            let begin = Instant::now();
            self.pass(settled_before, &Writers::default(), drop)?;
            let took = begin.elapsed();
            if took <= SHORT_PASS || took > last / 4 * 3 {
                break;
            }
            last = took;
        }
        Ok(())
    }

    /// The last pass, during which the writers stand still.
    pub fn settle(&mut self, writers: &Writers) -> io::Result<()> {
        let mut abandoned = Vec::new();
        self.pass(Timestamp::MIN, writers, |copy| abandoned.push(copy))?;
        let is_whole = |copy: &mut Copy| if copy.mirror.is_of(&copy.from) { Ok(()) } else { Err(missing(&copy.from)) };
        self.for_each(is_whole, |copy| abandoned.push(copy))?;
        self.abandoned.append(&mut abandoned);
        Ok(())
    }

    /// What the copy with this target leaves out.
    pub fn exclusions(&self, to: &Path) -> Exclusions {
        self.copies.iter().find(|copy| copy.to == to).map(|copy| copy.mirror.excluded.clone()).unwrap_or_default()
    }

    /// Writes the outlines of thin copies, after the last pass and outside of the pause. [`Copies::finish`] includes
    /// this.
    pub fn complete(&mut self) -> io::Result<()> {
        self.for_each(Copy::complete, drop)
    }

    /// Gives the copies their names when all of them are on disk. Returns what each has, by its target.
    pub fn finish(mut self) -> io::Result<BTreeMap<PathBuf, Copied>> {
        self.complete()?;
        sync_file_systems(self.copies.iter().map(|copy| partial(&copy.to)))?;
        self.finish_without_sync()
    }

    /// The same for copies that nobody needs after a crash.
    pub fn finish_without_sync(mut self) -> io::Result<BTreeMap<PathBuf, Copied>> {
        self.complete()?;
        let finish = |copy: &Copy| {
            fs::rename(partial(&copy.to), &copy.to).map_err(|error| named(&error, &copy.to))?;
            File::open(copy.to.parent().unwrap_or(Path::new("/")))?.sync_all()?;
            Ok((copy.to.clone(), copy.outlined.unwrap_or_else(|| copy.mirror.copied())))
        };
        self.copies.iter().map(finish).collect()
    }

    /// A write to a mapped page changes the file's time only if the page was clean. After this, all are.
    fn write_back(&mut self) -> io::Result<()> {
        let mut synced = BTreeSet::new();
        self.for_each(|copy| if copy.from.exists() { sync_once(&copy.from, &mut synced) } else { Ok(()) }, drop)
    }

    fn pass(&mut self, settled_before: Timestamp, writers: &Writers, give_up: impl FnMut(Copy)) -> io::Result<()> {
        let pass = Pass { changes: &self.watch.take(), writers, settled_before };
        self.for_each(|copy| copy.update(&pass), give_up)
    }

    fn for_each(
        &mut self,
        mut work: impl FnMut(&mut Copy) -> io::Result<()>,
        give_up: impl FnMut(Copy),
    ) -> io::Result<()> {
        let Some(failures) = &mut self.failures else { return self.copies.iter_mut().try_for_each(work) };
        let fails = |copy: &mut Copy| {
            let Err(error) = work(copy) else { return false };
            failures.insert(copy.to.clone(), error.to_string());
            true
        };
        self.copies.extract_if(.., fails).for_each(give_up);
        Ok(())
    }
}

/// Copies a directory that nobody writes to into an empty one.
pub fn fill(from: &Path, to: &Path) -> io::Result<()> {
    let pass = Pass { changes: &Changes::default(), writers: &Writers::default(), settled_before: Timestamp::MIN };
    let mut mirror = Mirror::default();
    mirror.update(from, (&mut Local::new(Some(from), to)?, to), &pass)?;
    if mirror.is_of(from) { Ok(()) } else { Err(named(&rustix::io::Errno::NOENT.into(), from)) }
}

/// Moves everything of a directory into its parent, which takes its attributes, too. For a parent that is a mount
/// point.
pub fn move_up(inner: &Path) -> io::Result<()> {
    let outer = inner.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let stat = rustix::fs::stat(inner)?;
    for entry in fs::read_dir(inner)?.collect::<io::Result<Vec<_>>>()? {
        fs::rename(entry.path(), outer.join(entry.file_name()))?;
    }
    file::Attributes::read(inner, &stat)?.apply(&outer.join("."))?;
    fs::remove_dir(inner)?;
    sync_file_systems([outer.to_owned()])
}

/// Waits until everything is on disk that was written to the file systems of these directories.
pub fn sync_file_systems(directories: impl IntoIterator<Item = PathBuf>) -> io::Result<()> {
    let mut synced = BTreeSet::new();
    directories.into_iter().try_for_each(|path| sync_once(&path, &mut synced))
}

fn sync_once(path: &Path, synced: &mut BTreeSet<u64>) -> io::Result<()> {
    let directory = File::open(path).map_err(|error| named(&error, path))?;
    let device = directory.metadata()?.dev();
    if !synced.contains(&device) {
        rustix::fs::syncfs(&directory).map_err(|error| named(&error.into(), path))?;
        synced.insert(device);
    }
    Ok(())
}

/// Where a copy is made until it is complete.
pub fn partial(to: &Path) -> PathBuf {
    let mut name = to.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(PARTIAL);
    to.with_file_name(name)
}

fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.symlink_metadata() {
        Ok(known) if known.is_dir() => stead_io::tree::remove(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn missing(source: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{} is missing; is its disk mounted?", source.display()))
}

/// The error with the path that it is about, unless it names one.
fn named(error: &io::Error, path: &Path) -> io::Error {
    match error.raw_os_error() {
        Some(_) => io::Error::new(error.kind(), format!("{}: {error}", path.display())),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}
