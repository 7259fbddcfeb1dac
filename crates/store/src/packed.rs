//! Compresses old versions of objects: each is stored as its differences from a sample, which is another version of the
//! same kind.
//!
//! Most versions are packed when they are written (`stead_api::StoredJson`), and are kept as they are. This module
//! compares the others, such as large ConfigMaps, with their own earlier versions. A version that resembles no sample
//! becomes a sample itself. Each version can be read without the ones before it.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use imbl::{OrdMap, Vector};
use stead_api::difference::{Places, apply, difference};
use stead_api::object::Fields;
use stead_api::{Key, Object, Revision, StoredJson};

/// How many samples the next version of a kind is compared with.
const CANDIDATES_MAX: usize = 4;
/// A difference of at most an eighth of the text ends the search for a sample. One of more than a third is not used.
const GOOD_PART: usize = 8;
const USEFUL_PART: usize = 3;

/// A version that others are stored as differences from.
struct Sample {
    json: Bytes,
    held: Arc<Held>,
}

/// The memory of all samples that are still used, in bytes.
struct Held {
    of_kind: AtomicUsize,
    of_all: Arc<AtomicUsize>,
}

impl Sample {
    fn new(json: Bytes, held: &Arc<Held>) -> Sample {
        held.of_kind.fetch_add(json.len(), Relaxed);
        held.of_all.fetch_add(json.len(), Relaxed);
        Sample { json, held: Arc::clone(held) }
    }
}

impl Drop for Sample {
    fn drop(&mut self) {
        self.held.of_kind.fetch_sub(self.json.len(), Relaxed);
        self.held.of_all.fetch_sub(self.json.len(), Relaxed);
    }
}

/// One version of an object. Cloning takes constant time.
#[derive(Clone)]
pub struct Version {
    pub revision: Revision,
    content: Content,
}

#[derive(Clone)]
enum Content {
    /// The JSON was packed when it was written.
    AsStored(StoredJson),
    /// Without a difference, the version is the sample itself.
    OfSample(Arc<Sample>, Option<Arc<[u8]>>),
}

impl Version {
    /// Whether it holds a few kilobytes at most.
    pub fn is_small(&self) -> bool {
        matches!(self.content, Content::AsStored(_))
    }

    /// Reads the memory that dropping it will write.
    pub fn prefetch(&self) {
        if let Content::AsStored(json) = &self.content {
            std::hint::black_box(json.len());
        }
    }

    /// Decompresses the object.
    pub fn object(&self, key: &Key, fields: &Fields) -> Arc<Object> {
        let json = match &self.content {
            Content::AsStored(json) => json.bytes(),
            Content::OfSample(sample, None) => sample.json.clone(),
            Content::OfSample(sample, Some(difference)) => apply(&sample.json, difference).into(),
        };
        let object = Object::of_json(key.clone(), json, fields);
        Arc::new(object.expect("it was an object before it was packed"))
    }
}

/// A sample that the next versions are compared with.
#[derive(Clone)]
struct Candidate {
    sample: Arc<Sample>,
    places: Arc<OnceLock<Places>>,
}

impl Candidate {
    fn new(sample: Arc<Sample>) -> Candidate {
        Candidate { sample, places: Arc::default() }
    }

    fn difference(&self, text: &[u8], most: usize) -> Option<Vec<u8>> {
        let base = &self.sample.json;
        difference(base, self.places.get_or_init(|| Places::of(base)), text, most)
    }
}

/// Compresses the versions of one kind.
#[derive(Clone)]
pub struct Packer {
    /// The most recently used one comes first.
    candidates: Vector<Candidate>,
    /// The last version of each object that was compressed here. The next one is likely to resemble it.
    last: OrdMap<Key, Version>,
    held: Arc<Held>,
}

impl Packer {
    /// `of_all` is the memory of the samples of all kinds.
    pub fn new(of_all: &Arc<AtomicUsize>) -> Packer {
        Packer {
            candidates: Vector::new(),
            last: OrdMap::new(),
            held: Arc::new(Held { of_kind: AtomicUsize::new(0), of_all: Arc::clone(of_all) }),
        }
    }

    /// The memory of the samples of this kind.
    pub fn held(&self) -> usize {
        self.held.of_kind.load(Relaxed)
    }

    /// Compresses a version. Also returns the memory that this adds to the history, without samples. `is_gone`: the
    /// version has left the snapshot, with which it has shared its JSON so far.
    pub fn pack(&mut self, object: &Object, is_gone: bool) -> (Version, usize) {
        let version = |content| Version { revision: object.revision(), content };
        if let Some(bytes) = object.json.packed_bytes() {
            return (version(Content::AsStored(object.json.clone())), if is_gone { bytes } else { 0 });
        }
        let own = match self.last.get(&object.key) {
            Some(same) if same.revision == object.revision() => return (same.clone(), 0),
            Some(Version { content: Content::OfSample(sample, _), .. }) => Some(sample),
            _ => None,
        };
        let json = object.json.bytes();
        let is_own = |other: &&Candidate| own.is_some_and(|own| Arc::ptr_eq(own, &other.sample));
        let first = own.map(|own| match self.candidates.iter().find(is_own) {
            Some(known) => known.clone(),
            None => Candidate::new(Arc::clone(own)),
        });
        let others = self.candidates.iter().filter(|other| !is_own(other)).cloned();
        let length = json.len();
        let mut best: Option<(Candidate, Vec<u8>)> = None;
        for candidate in first.into_iter().chain(others) {
            let most = best.as_ref().map_or(length / USEFUL_PART, |(_, shortest)| shortest.len());
            if let Some(found) = candidate.difference(&json, most) {
                let is_good = found.len() <= length / GOOD_PART;
                best = Some((candidate, found));
                if is_good {
                    break;
                }
            }
        }
        let (candidate, difference) = match best {
            Some((candidate, difference)) => (candidate, Some(Arc::<[u8]>::from(difference))),
            None => (Candidate::new(Arc::new(Sample::new(json, &self.held))), None),
        };
        let sample = Arc::clone(&candidate.sample);
        self.prefer(candidate);
        let bytes = 2 * size_of::<(Key, Version)>() + difference.as_ref().map_or(0, |it| it.len());
        let packed = version(Content::OfSample(sample, difference));
        self.last.insert(object.key.clone(), packed.clone());
        (packed, bytes)
    }

    /// Frees the indexes of the samples. The next comparison builds them again.
    pub fn shrink(&mut self) {
        self.candidates.iter_mut().for_each(|candidate| candidate.places = Arc::default());
    }

    /// Lets go of a version that the history has dropped.
    pub fn forget(&mut self, key: &Key, version: &Version) {
        let is_last = || self.last.get(key).is_some_and(|last| last.revision == version.revision);
        if matches!(version.content, Content::OfSample(..)) && is_last() {
            self.last.remove(key);
        }
    }

    fn prefer(&mut self, candidate: Candidate) {
        let is_same = |one: &Candidate| Arc::ptr_eq(&one.sample, &candidate.sample);
        if self.candidates.front().is_some_and(is_same) {
            return;
        }
        match self.candidates.iter().position(is_same) {
            Some(place) => drop(self.candidates.remove(place)),
            None if self.candidates.len() >= CANDIDATES_MAX => drop(self.candidates.pop_back()),
            None => {}
        }
        self.candidates.push_front(candidate);
    }
}
