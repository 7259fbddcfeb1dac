//! The image store in `<data>/images`: names, configurations and unpacked layers.
//!
//! Guarantees: a layer or image is either complete or absent, even after a power failure: it is written to a temporary
//! path, synced and renamed. An image that a container uses is not removed. Layers are shared by digest; one that takes
//! anything from the layers below it is shared only by images that have the same ones there.
//! Several processes may use the store at the same time, such as the server and `stead image`. Changes are made under a
//! file lock and seen by all; layers are removed only while no process loads images or mounts layers.
//! The built-in image [`BUILT_IN`] contains the running binary and is created when it is first needed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize};
use stead_file_tree::unpack;
use stead_file_tree::unpack::lower;
use stead_file_tree::unpack::lower::Unresolved;
use stead_node::action::{Image, ImageConfig};
use stead_node::image::access::PullRecord;
use stead_node::image::name::{ImageName, is_hash};

use crate::image::built_in::{self, BUILT_IN};
use crate::image::lending::Lender;
use crate::image::{sha256, users};
use crate::{mount, record};

/// Why an operation on images failed. The caller maps it to a reason of the node agent.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("couldn't parse image name {0:?}: {1}")]
    InvalidName(String, String),
    /// The registry does not have the image, or denies access to it.
    #[error("{0}")]
    Refused(String),
    /// The registry cannot be reached.
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Damaged(String),
    #[error("image {0} is in use by a container")]
    InUse(String),
    #[error("{0}: {1}")]
    Disk(String, #[source] io::Error),
}

impl ImageError {
    pub fn disk(what: impl Into<String>) -> impl FnOnce(io::Error) -> ImageError {
        let what = what.into();
        move |e| ImageError::Disk(what, e)
    }
}

pub struct ImageStore {
    dir: PathBuf,
    state: Mutex<State>,
    next_temporary: AtomicU64,
    lender: Option<Lender>,
}

/// An unpacked layer that has not been added to the store yet. Dropping it deletes it.
pub struct NewLayer {
    dir: PathBuf,
    diff_id: String,
    unresolved: Unresolved,
}

impl NewLayer {
    /// Whether the layer can only be added after those below it.
    pub fn needs_lower_layers(&self) -> bool {
        !self.unresolved.is_empty()
    }
}

impl Drop for NewLayer {
    fn drop(&mut self) {
        let _ = stead_io::tree::remove(&self.dir);
    }
}

/// While it exists no process removes layers.
pub struct LayersLock(#[allow(dead_code, reason = "its drop gives the lock back")] fs::File);

#[derive(Default)]
struct State {
    /// Normalised image name → image id.
    names: BTreeMap<String, String>,
    images: BTreeMap<String, Stored>,
    /// Identifies the version of `names.json` that was read. It changes when another process writes the file.
    stamp: Option<(u64, i64, i64)>,
}

/// `configs/<hash>.json`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Stored {
    pub id: String,
    pub digests: Vec<String>,
    /// The ids of its layers, lowest first. Each is a directory in `layers/`.
    pub layers: Vec<String>,
    pub size_bytes: u64,
    pub config: ImageConfig,
    /// Which pods may use the image without pulling it.
    #[serde(default, skip_serializing_if = "PullRecord::is_empty")]
    pub pulled: PullRecord,
    /// Whether it came from `stead image load`, on this machine or another.
    #[serde(default)]
    pub is_loaded: bool,
}

impl Stored {
    /// Whether this may be the only copy. Records from before `is_loaded` tell by their digests: a pull leaves one.
    fn is_pinned(&self) -> bool {
        let is_built_in = self.layers.first() == Some(&self.id);
        self.is_loaded || self.digests.is_empty() && !is_built_in
    }
}

/// Whether newer images have taken all its names. One that was loaded without a name has no repository on record.
fn is_replaced(image: &Image) -> bool {
    image.names.is_empty() && !image.pulled.is_empty()
}

impl ImageStore {
    pub fn open(dir: &Path) -> Result<ImageStore, ImageError> {
        let at = |what: &str| ImageError::disk(format!("open image store {}: {what}", dir.display()));
        for sub in ["tmp", "layers", "configs"] {
            fs::create_dir_all(dir.join(sub)).map_err(at(sub))?;
        }
        // Images may contain setuid programs, which only containers may run.
        mount::restrict_to_owner(dir).map_err(at("restrict access"))?;
        forget_damaged(dir).map_err(at("look for damage"))?;
        let state = read_state(dir).map_err(at("names"))?;
        let store = ImageStore {
            dir: dir.to_path_buf(),
            state: Mutex::new(state),
            next_temporary: AtomicU64::new(0),
            lender: Lender::of(dir)?,
        };
        store.remove_unused().map_err(at("layers"))?;
        Ok(store)
    }

    pub fn directory(&self) -> &Path {
        &self.dir
    }

    /// The directory with certificates of registries, next to the store.
    pub fn certs_dir(&self) -> PathBuf {
        self.dir.with_file_name("certs.d")
    }

    /// The current state, including changes by other processes. If it cannot be read any more, the last known one.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if stamp(&self.dir) != state.stamp
            && let Ok(fresh) = read_state(&self.dir)
        {
            *state = fresh;
        }
        state
    }

    fn lock(&self, name: &str, operation: FlockOperation) -> io::Result<fs::File> {
        let file = fs::File::options().create(true).append(true).open(self.dir.join(name))?;
        rustix::fs::flock(&file, operation)?;
        Ok(file)
    }

    /// The lock for changes of image names.
    fn lock_names(&self) -> Result<fs::File, ImageError> {
        let lock = self.lock("names.lock", FlockOperation::LockExclusive);
        lock.map_err(ImageError::disk("lock the image store"))
    }

    /// Finds an image by name or id. Creates the built-in image if that is requested.
    pub fn find(&self, image: &str) -> Result<Option<Image>, ImageError> {
        match (self.find_own(image)?, &self.lender) {
            (None, Some(lender)) => lender.lend(image, self),
            (found, _) => Ok(found),
        }
    }

    fn find_own(&self, image: &str) -> Result<Option<Image>, ImageError> {
        if let Some(id) = as_id(image) {
            return Ok(self.image(&id));
        }
        let name = parse(image)?;
        if name.to_string() == BUILT_IN && self.lender.is_none() {
            return self.built_in().map(Some);
        }
        let state = self.state();
        let id = match &name.digest {
            Some(digest) => {
                let full = format!("{}@{digest}", name.without_version());
                state.images.values().find(|i| i.digests.contains(&full)).map(|i| i.id.clone())
            }
            None => state.names.get(&name.to_string()).cloned(),
        };
        drop(state);
        Ok(id.and_then(|id| self.image(&id)))
    }

    pub fn list(&self) -> Vec<Image> {
        let ids: Vec<String> = self.state().images.keys().cloned().collect();
        ids.iter().filter_map(|id| self.image(id)).collect()
    }

    /// The images that the node may remove to free space: a registry has them, or a rebuild has replaced them.
    pub fn collectable(&self) -> Vec<Image> {
        let mut images = self.list();
        images.retain(|image| !image.names.iter().any(|name| name == BUILT_IN));
        images.retain(|image| is_replaced(image) || self.stored(&image.id).is_some_and(|stored| !stored.is_pinned()));
        images
    }

    fn image(&self, id: &str) -> Option<Image> {
        let state = self.state();
        let stored = state.images.get(id)?;
        Some(Image {
            id: stored.id.clone(),
            names: state.names.iter().filter(|(_, of)| *of == id).map(|(name, _)| name.clone()).collect(),
            digests: stored.digests.clone(),
            size_bytes: stored.size_bytes,
            config: stored.config.clone(),
            pulled: stored.pulled.clone(),
        })
    }

    pub(super) fn stored(&self, id: &str) -> Option<Stored> {
        self.state().images.get(id).cloned()
    }

    /// The directories of an image's layers, lowest first.
    pub fn layers(&self, id: &str) -> Option<Vec<PathBuf>> {
        let state = self.state();
        let stored = state.images.get(id)?;
        Some(stored.layers.iter().map(|layer| self.layer_dir(layer)).collect())
    }

    /// The same for a pod that has noted its use of the image. Waits for a removal that may have missed the note.
    pub(crate) fn layers_to_mount(&self, id: &str) -> io::Result<Option<Vec<PathBuf>>> {
        let _no_removal = self.lock("names.lock", FlockOperation::LockShared)?;
        Ok(self.layers(id))
    }

    pub(super) fn layer_dir(&self, diff_id: &str) -> PathBuf {
        layer_dir(&self.dir, diff_id)
    }

    pub fn has_layer(&self, diff_id: &str) -> bool {
        self.layer_dir(diff_id).exists()
    }

    /// Prevents the removal of layers. Must be held from before the first layer is unpacked until the image is added,
    /// and while layers are mounted.
    pub fn lock_layers(&self) -> Result<LayersLock, ImageError> {
        let lock = self.lock("layers.lock", FlockOperation::LockShared);
        lock.map(LayersLock).map_err(ImageError::disk("lock the image store"))
    }

    pub fn temporary(&self) -> Result<PathBuf, ImageError> {
        let number = self.next_temporary.fetch_add(1, Ordering::Relaxed);
        let dir = self.dir.join("tmp").join(format!("{}-{number}", std::process::id()));
        fs::create_dir(&dir).map_err(ImageError::disk(format!("create {}", dir.display())))?;
        Ok(dir)
    }

    /// Unpacks a layer into a temporary directory and verifies its digest.
    pub fn unpack_layer(&self, diff_id: &str, stream: impl Read) -> Result<NewLayer, ImageError> {
        let mut found = String::new();
        let layer = self.new_layer(diff_id, |dir| {
            let unpacked = unpack::unpack(stream, dir)?;
            found = unpacked.diff_id;
            Ok(unpacked.unresolved)
        })?;
        match found == diff_id {
            true => Ok(layer),
            false => Err(ImageError::Damaged(format!("unpack layer {diff_id}: its digest is {found}"))),
        }
    }

    /// Creates a layer in a temporary directory with the given function.
    pub fn new_layer(
        &self,
        id: &str,
        fill: impl FnOnce(&Path) -> io::Result<Unresolved>,
    ) -> Result<NewLayer, ImageError> {
        let mut layer = NewLayer { dir: self.temporary()?, diff_id: id.to_owned(), unresolved: Unresolved::default() };
        layer.unresolved = fill(&layer.dir).map_err(ImageError::disk(format!("unpack layer {id}")))?;
        Ok(layer)
    }

    /// The id under which the store has this layer, for an image with the digests `below` under it.
    pub fn find_layer(&self, diff_id: &str, below: &[String]) -> Option<String> {
        if self.has_layer(diff_id) {
            return Some(diff_id.to_owned());
        }
        Some(stacked_id(diff_id, below)).filter(|id| self.has_layer(id))
    }

    /// The ids in the store of the layers with these digests, lowest first.
    pub fn layer_ids(&self, diff_ids: &[String]) -> Result<Vec<String>, ImageError> {
        let mut ids = Vec::new();
        for (at, diff_id) in diff_ids.iter().enumerate() {
            let found = self.find_layer(diff_id, &diff_ids[..at]);
            ids.push(found.ok_or_else(|| ImageError::Damaged(format!("layer {diff_id} is missing")))?);
        }
        Ok(ids)
    }

    /// Adds a layer to the store. `below` has the digests of the image's lower layers, lowest first. They must be
    /// present if the layer needs them.
    pub fn add_layer(&self, mut layer: NewLayer, below: &[String]) -> Result<(), ImageError> {
        let failed = ImageError::disk(format!("unpack layer {}", layer.diff_id));
        if !layer.needs_lower_layers() {
            return self.publish_layer(&layer.dir, &layer.diff_id).map_err(failed);
        }
        let lower_dirs: Vec<PathBuf> = self.layer_ids(below)?.iter().map(|id| self.layer_dir(id)).collect();
        lower::complete(&layer.dir, std::mem::take(&mut layer.unresolved), &lower_dirs)
            .and_then(|()| self.publish_layer(&layer.dir, &stacked_id(&layer.diff_id, below)))
            .map_err(failed)
    }

    fn publish_layer(&self, aside: &Path, diff_id: &str) -> io::Result<()> {
        unpack::sync_tree(aside)?;
        let _turn = self.lock("names.lock", FlockOperation::LockExclusive)?;
        // Another thread may have added it meanwhile. A rename would replace an empty layer, which may be mounted.
        if !self.has_layer(diff_id) {
            fs::rename(aside, self.layer_dir(diff_id))?;
        }
        fs::File::open(self.dir.join("layers"))?.sync_all()
    }

    /// Adds names and permitted users to the image with this `name@digest`, if it is complete; else returns `None`.
    pub fn confirm(&self, digest: &str, names: &[String], pulled: PullRecord) -> Result<Option<Image>, ImageError> {
        let Some(image) = self.find(digest)? else { return Ok(None) };
        let Some(known) = self.state().images.get(&image.id).cloned() else { return Ok(None) };
        if !known.layers.iter().all(|layer| self.has_layer(layer)) {
            return Ok(None);
        }
        self.add(Stored { digests: vec![digest.to_owned()], pulled, ..known }, names).map(Some)
    }

    /// Adds an image. Its layers must be present.
    pub fn add(&self, stored: Stored, names: &[String]) -> Result<Image, ImageError> {
        let id = stored.id.clone();
        let what = format!("record image {id}");
        let _lock = self.lock_names()?;
        let mut state = self.state();
        let mut stored = stored;
        if let Some(known) = state.images.get(&id) {
            let more: Vec<String> = known.digests.iter().filter(|d| !stored.digests.contains(d)).cloned().collect();
            stored.digests.extend(more);
            stored.is_loaded |= known.is_loaded;
            let newer = std::mem::replace(&mut stored.pulled, known.pulled.clone());
            stored.pulled.merge(newer);
        }
        record::write_durably(&self.config_path(&id), &stored).map_err(ImageError::disk(what.clone()))?;
        let mut all = state.names.clone();
        for name in names {
            all.insert(name.clone(), id.clone());
        }
        record::write_durably(&self.dir.join("names.json"), &all).map_err(ImageError::disk(what.clone()))?;
        state.images.insert(id.clone(), stored);
        state.names = all;
        state.stamp = stamp(&self.dir);
        drop(state);
        self.image(&id).ok_or(ImageError::Damaged(what))
    }

    fn config_path(&self, id: &str) -> PathBuf {
        self.dir.join("configs").join(format!("{}.json", id.trim_start_matches("sha256:")))
    }

    /// Removes a name of an image. Removes the image itself if that was its last name, or if `image` is its id.
    /// `in_use` contains the ids of images with containers.
    pub fn remove(&self, image: &str, in_use: &BTreeSet<String>) -> Result<bool, ImageError> {
        // An archive may give an image a name with a digest that is not its own, which `find` does not accept.
        let listed = self.list().into_iter().find(|one| one.names.iter().any(|name| name == image));
        let found = if listed.is_some() { listed } else { self.find(image)? };
        let Some(found) = found else { return Ok(false) };
        let name = match as_id(image) {
            Some(_) => None,
            None => Some(parse(image)?.to_string()),
        };
        let names_lock = self.lock_names()?;
        let mut state = self.state();
        let others = state.names.iter().any(|(n, id)| *id == found.id && Some(n) != name.as_ref());
        let goes = name.is_none() || !others;
        let what = format!("remove image {image}");
        let is_used = || users::is_used(&self.dir, &found.id).map_err(ImageError::disk(what.clone()));
        if goes && (in_use.contains(&found.id) || is_used()?) {
            return Err(ImageError::InUse(image.to_string()));
        }
        let mut names = state.names.clone();
        names.retain(|n, id| if goes { *id != found.id } else { Some(n) != name.as_ref() });
        if goes {
            // The configuration goes first: a name without an image is ignored at the next start, but an image without
            // a name would stay.
            fs::remove_file(self.config_path(&found.id)).map_err(ImageError::disk(what.clone()))?;
            state.images.remove(&found.id);
        }
        record::write_durably(&self.dir.join("names.json"), &names).map_err(ImageError::disk(what.clone()))?;
        state.names = names;
        state.stamp = stamp(&self.dir);
        drop((state, names_lock));
        self.remove_unused().map_err(ImageError::disk(what))?;
        Ok(true)
    }

    /// Removes layers without an image and files of interrupted loads, unless some process is loading images right now.
    fn remove_unused(&self) -> io::Result<()> {
        let Ok(_alone) = self.lock("layers.lock", FlockOperation::NonBlockingLockExclusive) else { return Ok(()) };
        let used: BTreeSet<PathBuf> =
            self.state().images.values().flat_map(|i| &i.layers).map(|l| self.layer_dir(l)).collect();
        for entry in fs::read_dir(self.dir.join("tmp"))? {
            let path = entry?.path();
            if path.is_dir() { record::remove_all(&path)? } else { fs::remove_file(&path)? }
        }
        for entry in fs::read_dir(self.dir.join("layers"))? {
            let path = entry?.path();
            if used.contains(&path) {
                continue;
            }
            // An interrupted removal must not leave half a layer for the next image. A full disk may refuse the rename.
            let aside = self.dir.join("tmp/unused");
            let path = if fs::rename(&path, &aside).is_ok() { aside } else { path };
            if path.is_dir() { record::remove_all(&path)? } else { fs::remove_file(&path)? }
        }
        Ok(())
    }

    /// The image that contains the running binary. Another binary gives another image.
    fn built_in(&self) -> Result<Image, ImageError> {
        let _lock = self.lock_layers()?;
        let disk = |what: &str| ImageError::disk(format!("make the built-in image: {what}"));
        let exe = fs::metadata("/proc/self/exe").map_err(disk("/proc/self/exe"))?;
        let identity = format!("{}-{}-{}-{}.{}", exe.dev(), exe.ino(), exe.size(), exe.mtime(), exe.mtime_nsec());
        let id = sha256(identity.as_bytes());
        if let Some(image) = self.image(&id).filter(|i| i.names.iter().any(|n| n == BUILT_IN)) {
            return Ok(image);
        }
        if !self.has_layer(&id) {
            let aside = self.temporary()?;
            built_in::fill(&aside).map_err(disk("copy the binary"))?;
            fs::set_permissions(&aside, fs::Permissions::from_mode(0o755)).map_err(disk("layer"))?;
            self.publish_layer(&aside, &id).map_err(disk("layer"))?;
        }
        let config = ImageConfig { entrypoint: vec!["/stead".into(), "demo".into()], ..ImageConfig::default() };
        let stored = Stored {
            layers: vec![id.clone()],
            id,
            digests: vec![],
            size_bytes: exe.size(),
            config,
            pulled: PullRecord::default(),
            is_loaded: false,
        };
        self.add(stored, &[BUILT_IN.to_string()])
    }
}

/// The id of a layer that was completed from those below it. Its letter `s` keeps any digest from naming it.
fn stacked_id(diff_id: &str, below: &[String]) -> String {
    let digest = sha256(format!("{} {diff_id}", below.join(" ")).as_bytes());
    digest.replace("sha256:", "s")
}

fn stamp(dir: &Path) -> Option<(u64, i64, i64)> {
    let meta = fs::metadata(dir.join("names.json")).ok()?;
    Some((meta.ino(), meta.mtime(), meta.mtime_nsec()))
}

fn layer_dir(store: &Path, diff_id: &str) -> PathBuf {
    // Shortened, because the paths of all layers must fit into one page of mount options.
    let hash = diff_id.trim_start_matches("sha256:");
    store.join("layers").join(&hash[..hash.len().min(24)])
}

/// Forgets images with a damaged record or a missing layer. They are pulled again, and do not prevent the start.
fn forget_damaged(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir.join("configs"))? {
        let path = entry?.path();
        // Other files are still being written by another process.
        if path.extension().is_some_and(|ending| ending == "json") {
            record::remove_if_damaged::<Stored>(&path)?;
            let stored = record::read::<Stored>(&path)?;
            let layers = stored.iter().flat_map(|stored| &stored.layers);
            if layers.into_iter().any(|layer| !layer_dir(dir, layer).is_dir()) {
                fs::remove_file(&path)?;
            }
        }
    }
    record::remove_if_damaged::<BTreeMap<String, String>>(&dir.join("names.json"))
}

fn read_state(dir: &Path) -> io::Result<State> {
    // Taken before reading, so that a change in the meantime is noticed later.
    let mut state = State { stamp: stamp(dir), ..State::default() };
    for entry in fs::read_dir(dir.join("configs"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == "json")
            && let Some(stored) = record::read::<Stored>(&path)?
        {
            state.images.insert(stored.id.clone(), stored);
        }
    }
    state.names = record::read(&dir.join("names.json"))?.unwrap_or_default();
    state.names.retain(|_, id| state.images.contains_key(id));
    Ok(state)
}

fn as_id(image: &str) -> Option<String> {
    let hash = image.strip_prefix("sha256:").unwrap_or(image);
    is_hash(hash).then(|| format!("sha256:{hash}"))
}

pub fn parse(image: &str) -> Result<ImageName, ImageError> {
    ImageName::parse(image).map_err(|e| ImageError::InvalidName(image.to_string(), e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_images_that_can_be_had_again_are_collected() {
        let dir = std::env::temp_dir().join(format!("stead-collectable-{}", std::process::id()));
        let store = ImageStore::open(&dir).unwrap();
        let pulled = Stored {
            id: "pulled".into(),
            digests: vec!["db@sha256:1".into()],
            layers: Vec::new(),
            size_bytes: 1,
            config: ImageConfig::default(),
            pulled: PullRecord::default(),
            is_loaded: false,
        };
        let loaded = Stored { id: "loaded".into(), is_loaded: true, ..pulled.clone() };
        let pulled_later = Stored { is_loaded: false, ..loaded.clone() };
        let loaded_long_ago = Stored { id: "old".into(), digests: Vec::new(), ..pulled.clone() };
        let earlier_binary = Stored { id: "binary".into(), layers: vec!["binary".into()], ..loaded_long_ago.clone() };
        for stored in [pulled, loaded, pulled_later, loaded_long_ago, earlier_binary] {
            store.add(stored, &[]).unwrap();
        }
        let ids: Vec<String> = store.collectable().into_iter().map(|image| image.id).collect();
        fs::remove_dir_all(dir).unwrap();
        assert_eq!(ids, ["binary", "pulled"]);
    }
}
