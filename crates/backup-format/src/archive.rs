//! Reads an archive of `stead backup` in one pass, and checks that it has the volumes that its objects name.
//!
//! An archive of an earlier release has no manifest, and its objects come after the volumes. Its manifest is made of
//! what it has.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use stead_api::{Key, Object};
use stead_control::names::{NAMESPACE, SNAPSHOT_CONTENT, VOLUME};
use stead_file_tree::archive::{Entry, Reader, Target};
use stead_json::Value;
use stead_kinds::persistentvolume::directory;
use stead_store_disk::exported;

use crate::manifest::{self, Manifest, STATIC, Volume};

/// Enough for a million volumes.
const MANIFEST_BYTES_MAX: u64 = 512 << 20;

/// In place of the chosen namespace.
pub const ALL_NAMESPACES: &str = "*";

/// What a restore has to know of a backup besides its data.
#[derive(Clone, Default)]
pub struct Contents {
    pub manifest: Manifest,
    /// Volumes, snapshot contents and namespaces. With a chosen namespace also its objects, and all cluster-wide ones.
    pub objects: BTreeMap<Key, Value>,
    /// Of all objects; 0 until they are read.
    pub object_count: usize,
    /// The old name of the chosen namespace, if its objects have got another.
    pub renamed_from: Option<String>,
}

impl Contents {
    pub fn read_objects(&mut self, text: impl Read, namespace: Option<&str>) -> Result<()> {
        for line in BufReader::new(text).lines().skip(1) {
            let (key, json) = exported::object_of(&line?).context("it is damaged")?;
            self.object_count += 1;
            let is_chosen =
                namespace.is_some_and(|chosen| chosen == ALL_NAMESPACES || ["", chosen].contains(&&*key.namespace));
            if is_chosen || [VOLUME, SNAPSHOT_CONTENT, NAMESPACE].contains(&key.kind) {
                self.objects.insert(key, serde_json::from_slice(&json.unwrap_or_default()).context("it is damaged")?);
            }
        }
        Ok(())
    }
}

pub struct Archive {
    pub contents: Contents,
    /// Of a volume only these paths are unpacked, unless there are none.
    pub only: Vec<PathBuf>,
    file: PathBuf,
    namespace: Option<String>,
    reader: Reader<'static>,
    /// The member whose data comes next. `None` at the end.
    next: Option<Entry>,
    /// Takes all that is no volume.
    rest: Option<(PathBuf, Target)>,
    /// The directories of volumes that were read, by their name in the archive.
    found: BTreeMap<String, Volume>,
    /// The nodes whose volumes an archive without a manifest should have.
    nodes: Vec<String>,
}

impl Archive {
    /// Reads up to the first volume. `rest`: where to unpack objects, keys and settings.
    pub fn open(file: &Path, namespace: Option<&str>, rest: Option<&Path>) -> Result<Archive> {
        ensure!(
            !file.is_dir(),
            "{} is a directory; name an archive in it, or a repository as local:{}",
            file.display(),
            std::path::absolute(file)?.display()
        );
        let open = || -> Result<Archive> {
            let mut reader =
                if file == Path::new("-") { Reader::new(io::stdin().lock())? } else { Reader::new(File::open(file)?)? };
            let mut archive = Archive {
                contents: Contents::default(),
                only: Vec::new(),
                file: file.to_owned(),
                namespace: namespace.map(str::to_owned),
                next: reader.next_entry()?,
                reader,
                rest: rest.map(|path| Target::new(path).map(|target| (path.to_owned(), target))).transpose()?,
                found: BTreeMap::new(),
                nodes: Vec::new(),
            };
            archive.read_to_next_volume()?;
            Ok(archive)
        };
        open().with_context(|| format!("read {}", file.display()))
    }

    /// Reads the rest, and verifies the digest. `place` names a new directory for each volume that is wanted, by its
    /// name in the archive. All that was unpacked is on disk afterwards.
    pub fn read_volumes(&mut self, mut place: impl FnMut(&str) -> Result<Option<PathBuf>>) -> Result<()> {
        let mut read = || -> Result<()> {
            let mut places = Vec::new();
            while let Some(member) = self.read_to_next_volume()? {
                let place = place(&member)?;
                self.read_volume(&member, place.as_deref()).with_context(|| member.clone())?;
                places.extend(place);
            }
            ensure!(
                self.contents.object_count > 0,
                "this is no archive of `stead backup`: it has no {}",
                exported::FILE
            );
            if let Some((path, target)) = self.rest.take() {
                target.finish()?;
                places.push(path);
            }
            Ok(stead_file_tree::copy::sync_file_systems(places)?)
        };
        read().with_context(|| format!("read {}", self.file.display()))?;
        if self.contents.manifest.format == 0 {
            self.contents.manifest = self.derive_manifest();
        }
        Ok(())
    }

    /// Fails if a volume is neither in the archive nor left out by design.
    pub fn check_volumes(&self) -> Result<()> {
        let missing = self
            .contents
            .manifest
            .volumes
            .iter()
            .filter(|volume| volume.member.as_ref().is_some_and(|member| !self.found.contains_key(member)));
        let missing: Vec<String> = missing.map(|volume| format!("{} ({})", volume.name, volume.of)).collect();
        ensure!(
            missing.is_empty(),
            "{} lacks volumes that its objects name: {}",
            self.file.display(),
            missing.join(", ")
        );
        Ok(())
    }

    fn read_to_next_volume(&mut self) -> Result<Option<String>> {
        while let Some(entry) = self.next.take() {
            if let Some(member) = volume_of(entry.path())? {
                self.next = Some(entry);
                return Ok(Some(member));
            }
            self.read_other(entry)?;
            self.next = self.reader.next_entry()?;
        }
        Ok(None)
    }

    fn read_other(&mut self, entry: Entry) -> Result<()> {
        let name = entry.path().to_string_lossy().into_owned();
        self.nodes.extend(manifest::node_of(&name).filter(|node| !node.is_empty()).map(str::to_owned));
        if name == manifest::FILE {
            self.contents.manifest = parse_manifest(&mut self.reader)?;
            return Ok(());
        }
        if let Some((_, target)) = &mut self.rest {
            target.add(Path::new(""), entry, &mut self.reader)?;
        }
        if name != exported::FILE {
            return Ok(());
        }
        let text: Box<dyn Read> = match &self.rest {
            Some((path, _)) => Box::new(File::open(path.join(name))?),
            None => Box::new(&mut self.reader),
        };
        self.contents.read_objects(text, self.namespace.as_deref())
    }

    fn read_volume(&mut self, member: &str, place: Option<&Path>) -> Result<()> {
        let mut target = place.map(|place| fs::create_dir(place).and_then(|()| Target::new(place))).transpose()?;
        let found = self.found.entry(member.to_owned()).or_default();
        while let Some(entry) = self.next.take_if(|entry| entry.path().starts_with(member)) {
            found.files += u64::from(!entry.is_directory());
            match &mut target {
                Some(target) if is_wanted(&entry, member, &self.only)? => {
                    target.add(Path::new(member), entry, &mut self.reader)?
                }
                _ => found.bytes += io::copy(&mut self.reader, &mut io::sink())?,
            }
            self.next = self.reader.next_entry()?;
        }
        Ok(target.map_or(Ok(()), Target::finish)?)
    }

    fn derive_manifest(&self) -> Manifest {
        let mut found = self.found.clone();
        let mut volumes = Vec::<Volume>::new();
        let keys = self
            .contents
            .objects
            .keys()
            .filter(|key| [VOLUME, SNAPSHOT_CONTENT].contains(&key.kind) && !self.nodes.is_empty());
        let registry = stead_kinds::Registry::with([]);
        let decode =
            |key: &Key| Object::of_value(key.clone(), &self.contents.objects[key], &registry.fields(key.kind)).ok();
        for object in keys.filter_map(decode).filter(|object| !stead_node::is_being_reclaimed(object)) {
            let name = directory::name(&object);
            let of = manifest::user_of(&object.value());
            let is_directory = object.key.kind != VOLUME || stead_control::is_directory(&object);
            let node = stead_node::node_of_directory(&object).filter(|node| is_directory && self.nodes.contains(node));
            match node.map(|node| manifest::member(&node, &name)) {
                Some(member) if !found.contains_key(&member) && !directory::is_made(&object) => {}
                Some(member) => volumes.push(Volume {
                    name,
                    of,
                    member: Some(member.clone()),
                    ..found.remove(&member).unwrap_or_default()
                }),
                None => volumes.push(Volume {
                    name,
                    of,
                    left_out: Some("it was not in the data directory".into()),
                    ..Volume::default()
                }),
            }
        }
        for (member, volume) in found {
            volumes.push(Volume {
                name: name_of(&member).into(),
                of: "no object".into(),
                member: Some(member),
                ..volume
            });
        }
        Manifest::new(!self.nodes.is_empty(), volumes)
    }
}

/// Whether an entry of a volume is one of these paths, is in one, or leads to one.
fn is_wanted(entry: &Entry, member: &str, only: &[PathBuf]) -> Result<bool> {
    let is_chosen = |inner: &Path| only.is_empty() || only.iter().any(|path| inner.starts_with(path));
    let inner = entry.path().strip_prefix(member)?;
    if !is_chosen(inner) {
        return Ok(entry.is_directory() && only.iter().any(|path| path.starts_with(inner)));
    }
    if let Some(first) = entry.first_name().and_then(|first| first.strip_prefix(member).ok()) {
        ensure!(is_chosen(first), "{inner:?} is a hard link to {first:?}, which has its data; add that with --path");
    }
    Ok(true)
}

/// The name of a volume, by that of its directory in the archive.
pub fn name_of(member: &str) -> &str {
    member.rsplit('/').next().unwrap_or_default()
}

/// The directory of the volume that a member belongs to.
fn volume_of(path: &Path) -> Result<Option<String>> {
    let parts: Vec<&str> = path.iter().take(4).map(|part| part.to_str().unwrap_or_default()).collect();
    let (member, names) = match parts[..] {
        ["nodes", node, "volumes", name] => (manifest::member(node, name), [node, name]),
        [STATIC, name, ..] => (format!("{STATIC}/{name}"), [name, name]),
        _ => return Ok(None),
    };
    if names.iter().any(|name| ["", ".."].contains(name)) {
        bail!("it is damaged: {} is no name of a volume", path.display());
    }
    Ok(Some(member))
}

/// The manifest of an archive, without reading the rest.
pub fn manifest_of(file: &Path) -> Result<Manifest> {
    let mut reader = Reader::new(File::open(file)?)?;
    ensure!(reader.next_entry()?.is_some_and(|entry| entry.path() == Path::new(manifest::FILE)), "it has no manifest");
    parse_manifest(&mut reader)
}

pub fn parse_manifest(reader: impl Read) -> Result<Manifest> {
    let manifest: Manifest =
        serde_json::from_reader(BufReader::new(reader.take(MANIFEST_BYTES_MAX))).context("it is damaged")?;
    ensure!(
        manifest.format == manifest::FORMAT,
        "it has format {}, which this release of Stead does not know",
        manifest.format
    );
    Ok(manifest)
}
