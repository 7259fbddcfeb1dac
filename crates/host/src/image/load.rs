//! `stead image load FILE`: loads images from docker-archives and OCI layouts, which may be directories or tar files,
//! also compressed.
//!
//! Guarantees: digests are verified if the format contains them. If loading fails, nothing of the archive is left. An
//! image found by its name afterwards is exactly the one in the file.
//! Upstream: the manifest.json of `docker save`; OCI image layouts with `org.opencontainers.image.ref.name`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use stead_file_tree::digest::{Hashing, sha256};
use stead_node::action::Image;
use stead_node::image::access::PullRecord;

use crate::image::artifact::Contents;
use crate::image::config::null_as_default;
use crate::image::platform::{self, Platform};
use crate::image::{self, ImageError, ImageStore, Stored};

/// Receives the bytes read so far and in total.
pub type Progress<'a> = &'a dyn Fn(u64, u64);

/// The largest manifest, index or configuration that is accepted.
const DOCUMENT_BYTES_MAX: u64 = 16 << 20;
/// How many indexes may be nested.
pub const INDEXES_MAX: usize = 4;

/// Loads all images of the file or directory, and returns each with the names that it has there.
pub fn load(store: &ImageStore, path: &Path, progress: Progress) -> Result<Vec<Image>, ImageError> {
    let _layers = store.lock_layers()?;
    let scratch = store.temporary()?;
    let result = Archive::open(path, &scratch)
        .map_err(|error| match error.raw_os_error() {
            Some(_) => ImageError::Disk(format!("read {}", path.display()), error),
            // Without the cause, which might quote the contents of an arbitrary, possibly secret file.
            None => ImageError::Damaged(format!("{} is damaged, or no archive of images", path.display())),
        })
        .and_then(|archive| load_archive(store, &archive, path, progress));
    let _ = stead_io::tree::remove(&scratch);
    result
}

fn load_archive(
    store: &ImageStore,
    archive: &Archive,
    path: &Path,
    progress: Progress,
) -> Result<Vec<Image>, ImageError> {
    let images = if archive.has("index.json") {
        oci_images(archive, path)?
    } else if archive.has("manifest.json") {
        docker_images(archive)?
    } else {
        let what = "neither a docker-archive (manifest.json) nor an OCI layout (index.json)";
        return Err(ImageError::Damaged(format!("{} is {what}", path.display())));
    };
    if images.is_empty() {
        return Err(ImageError::Damaged(format!("{} holds no image for {}", path.display(), platform::own())));
    }
    let total = images.iter().flat_map(|i| &i.layers).map(|layer| archive.size(layer)).sum();
    let mut done = 0;
    progress(0, total);
    images.into_iter().map(|found| load_image(store, archive, found, &mut done, total, progress)).collect()
}

/// An image in an archive, described by the names of the archive's members.
struct ArchivedImage {
    names: Vec<String>,
    config: String,
    layers: Vec<String>,
    /// The digests of its manifest and of the indexes that list it.
    digests: Vec<String>,
    /// Only in an OCI layout.
    manifest: Manifest,
}

fn load_image(
    store: &ImageStore,
    archive: &Archive,
    found: ArchivedImage,
    done: &mut u64,
    total: u64,
    progress: Progress,
) -> Result<Image, ImageError> {
    let bytes = archive.document(&found.config)?;
    let contents = Contents::of(found.manifest.config.as_ref(), &bytes, &found.manifest.layers)?;
    if contents.ids.len() != found.layers.len() {
        return Err(ImageError::Damaged("the number of layers does not match the image's configuration".into()));
    }
    let mut size_bytes = 0;
    let nothing = Descriptor::default();
    for (at, (diff_id, layer)) in contents.ids.iter().zip(&found.layers).enumerate() {
        if store.find_layer(diff_id, &contents.ids[..at]).is_none() {
            let stream = archive.read(layer).map_err(ImageError::disk(format!("read {layer}")))?;
            let stream = Counting { inner: stream, done: *done, total, progress };
            let described = found.manifest.layers.get(at).unwrap_or(&nothing);
            store.add_layer(contents.unpack(store, diff_id, described, stream)?, &contents.ids[..at])?;
        }
        let size = archive.size(layer);
        size_bytes += size;
        *done += size;
        progress(*done, total);
    }
    let names: Vec<String> =
        found.names.iter().map(|n| image::parse(n).map(|n| n.to_string())).collect::<Result<_, _>>()?;
    let mut digests = Vec::new();
    let mut pulled = PullRecord::default();
    for name in &names {
        let repository = image::parse(name)?.without_version();
        let own = found.digests.iter().map(|digest| format!("{repository}@{digest}"));
        digests.extend(own.filter(|own| !digests.contains(own)).collect::<Vec<_>>());
        // Loaded by an administrator, so every pod may use it.
        pulled.merge(PullRecord::of(&repository, None));
    }
    let stored = Stored {
        // Artifacts may all have the same configuration, so its digest does not identify them.
        id: match found.digests.first().filter(|_| contents.is_artifact) {
            Some(digest) => digest.clone(),
            None => sha256(&bytes),
        },
        digests,
        layers: store.layer_ids(&contents.ids)?,
        size_bytes,
        config: contents.config,
        pulled,
        is_loaded: true,
    };
    let mut image = store.add(stored, &names)?;
    image.names = names;
    Ok(image)
}

/// Reports progress while a layer is read.
pub struct Counting<'a, R> {
    pub inner: R,
    pub done: u64,
    pub total: u64,
    pub progress: Progress<'a>,
}

impl<R: Read> Read for Counting<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.done += n as u64;
        (self.progress)(self.done, self.total.max(self.done));
        Ok(n)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default, deserialize_with = "null_as_default")]
    layers: Vec<String>,
}

fn docker_images(archive: &Archive) -> Result<Vec<ArchivedImage>, ImageError> {
    let manifests: Vec<DockerManifest> = archive.json("manifest.json")?;
    let found = manifests.into_iter().map(|m| ArchivedImage {
        names: m.repo_tags.unwrap_or_default(),
        config: m.config,
        layers: m.layers,
        digests: Vec::new(),
        manifest: Manifest::default(),
    });
    Ok(found.collect())
}

/// An image manifest or an image index.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    #[serde(default)]
    pub config: Option<Descriptor>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub layers: Vec<Descriptor>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub manifests: Vec<Descriptor>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default)]
    pub media_type: String,
    pub digest: String,
    #[serde(default)]
    pub size: u64,
    #[serde(default)]
    pub platform: Option<Platform>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub annotations: BTreeMap<String, String>,
}

impl Manifest {
    /// The entry of an index that suits this machine best.
    pub fn for_this_machine(&self) -> Option<&Descriptor> {
        // An entry without a platform suits any. It may be another index.
        let for_any = || self.manifests.iter().find(|d| d.platform.is_none());
        let ranked = self.manifests.iter().filter_map(|d| Some((d.platform.as_ref()?.rank()?, d)));
        // The first one, if several rank equally.
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, d)| d).or_else(for_any)
    }

    /// The platforms of an index, for error messages.
    pub fn platforms(&self) -> impl Iterator<Item = String> {
        let known = self.manifests.iter().filter_map(|d| d.platform.as_ref());
        known.filter(|platform| platform.os != "unknown").map(Platform::shown)
    }
}

fn oci_images(archive: &Archive, path: &Path) -> Result<Vec<ArchivedImage>, ImageError> {
    let index: Manifest = archive.json("index.json")?;
    let mut found: Vec<ArchivedImage> = Vec::new();
    for entry in &index.manifests {
        if entry.platform.as_ref().is_some_and(|platform| platform.rank().is_none()) {
            continue;
        }
        let mut digests = vec![entry.digest.clone()];
        let mut manifest: Manifest = archive.json(&blob(&entry.digest)?)?;
        while digests.len() < INDEXES_MAX
            && let Some(inner) = manifest.for_this_machine()
        {
            let inner = inner.digest.clone();
            manifest = archive.json(&blob(&inner)?)?;
            // The digest of the image's own manifest comes first, because `status.imageID` contains it.
            digests.insert(0, inner);
        }
        let Some(config) = &manifest.config else { continue };
        let names = entry_name(entry, path).into_iter().collect();
        let layers = manifest.layers.iter().map(|l| blob(&l.digest)).collect::<Result<_, _>>()?;
        found.push(ArchivedImage { names, config: blob(&config.digest)?, layers, digests, manifest });
    }
    Ok(found)
}

/// The name of an image in an OCI layout. If only a tag is given, the file name becomes the repository, for instance
/// `nginx` for `nginx.tar`.
fn entry_name(entry: &Descriptor, path: &Path) -> Option<String> {
    if let Some(name) = entry.annotations.get("io.containerd.image.name") {
        return Some(name.clone());
    }
    let name = entry.annotations.get("org.opencontainers.image.ref.name")?;
    if name.contains([':', '/', '@']) {
        return Some(name.clone());
    }
    let file = path.file_name()?.to_string_lossy().to_lowercase();
    let full = format!("{}:{name}", file.split('.').next()?);
    image::parse(&full).is_ok().then_some(full)
}

fn blob(digest: &str) -> Result<String, ImageError> {
    match stead_node::image::name::is_digest(digest) {
        true => Ok(digest.replacen(':', "/", 1)).map(|path| format!("blobs/{path}")),
        false => Err(ImageError::Damaged(format!("bad digest {digest:?}"))),
    }
}

/// The members of a tar file or the files of a directory, by name.
enum Archive {
    Directory(PathBuf),
    Tar { file: PathBuf, members: BTreeMap<String, Member> },
}

enum Member {
    At {
        offset: u64,
        size: u64,
    },
    /// Older versions of `docker save` store identical layers as links.
    Link(String),
}

impl Archive {
    fn open(path: &Path, scratch: &Path) -> io::Result<Archive> {
        if path.is_dir() {
            return Ok(Archive::Directory(path.to_path_buf()));
        }
        let mut start = [0; 4];
        let mut file = File::open(path)?;
        let is_seekable = file.metadata()?.is_file();
        let read = if is_seekable { file.read(&mut start)? } else { 0 };
        let is_compressed = start[..read].starts_with(&[0x1f, 0x8b]) || start[..read] == [0x28, 0xb5, 0x2f, 0xfd];
        if is_seekable && !is_compressed {
            return Archive::index(path.to_path_buf());
        }
        if is_seekable {
            file.seek(SeekFrom::Start(0))?;
        }
        let plain = scratch.join("archive.tar");
        io::copy(&mut stead_file_tree::compression::decompress(file)?, &mut File::create(&plain)?)?;
        Archive::index(plain)
    }

    fn index(path: PathBuf) -> io::Result<Archive> {
        let mut members = BTreeMap::new();
        let mut archive = tar::Archive::new(BufReader::new(File::open(&path)?));
        for entry in archive.entries_with_seek()? {
            let entry = entry?;
            let name = entry.path()?.display().to_string();
            let name = name.trim_start_matches("./").to_string();
            let member = match entry.link_name()? {
                Some(target) => Member::Link(join(&name, &target.display().to_string(), entry.header().entry_type())),
                None => Member::At { offset: entry.raw_file_position(), size: entry.size() },
            };
            members.insert(name, member);
        }
        Ok(Archive::Tar { file: path, members })
    }

    fn locate(&self, name: &str) -> Option<(u64, u64)> {
        let Archive::Tar { members, .. } = self else { return None };
        let mut name = name;
        for _ in 0..8 {
            match members.get(name)? {
                Member::At { offset, size } => return Some((*offset, *size)),
                Member::Link(target) => name = target,
            }
        }
        None
    }

    fn has(&self, name: &str) -> bool {
        match self {
            Archive::Directory(dir) => dir.join(name).is_file(),
            Archive::Tar { .. } => self.locate(name).is_some(),
        }
    }

    fn size(&self, name: &str) -> u64 {
        match self {
            Archive::Directory(dir) => fs::metadata(dir.join(name)).map_or(0, |m| m.len()),
            Archive::Tar { .. } => self.locate(name).map_or(0, |(_, size)| size),
        }
    }

    fn read(&self, name: &str) -> io::Result<Box<dyn Read>> {
        match self {
            Archive::Directory(dir) => Ok(Box::new(File::open(dir.join(name))?)),
            Archive::Tar { file, .. } => {
                let (offset, size) = self.locate(name).ok_or(io::ErrorKind::NotFound)?;
                let mut file = File::open(file)?;
                file.seek(SeekFrom::Start(offset))?;
                Ok(Box::new(file.take(size)))
            }
        }
    }

    /// Reads a small member. If its name is a digest, the digest is verified.
    fn document(&self, name: &str) -> Result<Vec<u8>, ImageError> {
        let mut bytes = Vec::new();
        let reader = self.read(name).map_err(ImageError::disk(format!("read {name}")))?;
        let mut hashing = Hashing::new(reader.take(DOCUMENT_BYTES_MAX));
        hashing.read_to_end(&mut bytes).map_err(ImageError::disk(format!("read {name}")))?;
        let digest = hashing.digest();
        match name.strip_prefix("blobs/sha256/") {
            Some(expected) if digest != format!("sha256:{expected}") => {
                Err(ImageError::Damaged(format!("{name} has digest {digest}")))
            }
            _ => Ok(bytes),
        }
    }

    fn json<T: for<'de> Deserialize<'de>>(&self, name: &str) -> Result<T, ImageError> {
        serde_json::from_slice(&self.document(name)?).map_err(|e| ImageError::Damaged(format!("{name}: {e}")))
    }
}

/// Resolves a link: the target of a symlink is relative to its directory, that of a hard link to the archive.
fn join(name: &str, target: &str, kind: tar::EntryType) -> String {
    if kind != tar::EntryType::Symlink {
        return target.trim_start_matches("./").to_string();
    }
    let mut parts: Vec<&str> = name.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            ".." => drop(parts.pop()),
            "." | "" => {}
            part => parts.push(part),
        }
    }
    parts.join("/")
}
