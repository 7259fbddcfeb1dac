//! What a batch writes to disk, and how the objects are restored from it.
//!
//! The shell implements the interface to the disk (or etcd) with two functions. One commits a list of `(Key,
//! Option<bytes>)` with a revision in one atomic, synced write. The other reads all records back in key order. A stored
//! key is text: `kind`, namespace and name joined by NUL, which none of them can contain.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use stead_api::object::{Fields, NotAnObject};
use stead_api::{Key, KindName, Object, Revision, Samples, intern};

use crate::snapshot::Snapshot;

/// One durable object.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub key: Key,
    pub json: Bytes,
}

/// A stored record that cannot be decoded. The server refuses to start rather than guess.
#[derive(Debug, thiserror::Error)]
pub enum Corrupt {
    #[error("stored key {0:?} is not a key")]
    Key(String),
    #[error("stored object {0}")]
    Object(#[from] NotAnObject),
    #[error("stored object {key} is of revision {revision}, newer than the store's own {store}")]
    Future { key: Key, revision: Revision, store: Revision },
}

/// The bytes under which a key is stored. Their order is the order of keys.
pub fn key_bytes(key: &Key) -> Vec<u8> {
    [key.kind, &key.namespace, &key.name].join("\0").into_bytes()
}

/// The key behind stored bytes.
pub fn key_of_bytes(bytes: &[u8]) -> Result<Key, Corrupt> {
    key_after(None, bytes)
}

/// The same for one of many keys in their order. It shares its kind and namespace with the previous key, if they are
/// equal.
pub fn key_after(previous: Option<&Key>, bytes: &[u8]) -> Result<Key, Corrupt> {
    let wrong = || Corrupt::Key(String::from_utf8_lossy(bytes).into_owned());
    let text = std::str::from_utf8(bytes).map_err(|_| wrong())?;
    let mut parts = text.split('\0');
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(kind), Some(namespace), Some(name), None) if !kind.is_empty() && !name.is_empty() => {
            Ok(match previous.filter(|key| key.kind == kind && &*key.namespace == namespace) {
                Some(key) => Key::of(key.kind, Arc::clone(&key.namespace), name.into()),
                None => Key::new(intern(kind), namespace, name),
            })
        }
        _ => Err(wrong()),
    }
}

/// Restores a snapshot from the stored records. `fields` returns the fields to index for a kind.
///
/// # Errors
/// The first record that does not decode, with its key.
pub fn restore(
    revision: Revision,
    records: impl Iterator<Item = Record>,
    fields: impl Fn(KindName) -> Fields,
) -> Result<Snapshot, Corrupt> {
    Ok(Snapshot::restored(revision, decode(revision, records, fields)?.into_iter()))
}

/// The slow half of [`restore`], which a caller may run for parts of the records in parallel.
///
/// # Errors
/// The first record that does not decode, with its key.
pub fn decode(
    revision: Revision,
    records: impl Iterator<Item = Record>,
    fields: impl Fn(KindName) -> Fields,
) -> Result<Vec<Arc<Object>>, Corrupt> {
    let (mut objects, mut samples, mut namespace) = (Vec::new(), Samples::default(), Arc::<str>::default());
    let mut fields_by_kind = BTreeMap::new();
    for record in records {
        // Keys that share the string of their namespace compare faster.
        if record.key.namespace != namespace {
            namespace = Arc::clone(&record.key.namespace);
        }
        let key = match Arc::ptr_eq(&record.key.namespace, &namespace) {
            true => record.key.clone(),
            false => Key::of(record.key.kind, Arc::clone(&namespace), Arc::clone(&record.key.name)),
        };
        let fields = fields_by_kind.entry(key.kind).or_insert_with(|| fields(key.kind));
        let mut object = Object::of_json(key, record.json, fields)?;
        if object.revision() > revision {
            return Err(Corrupt::Future { key: record.key, revision: object.revision(), store: revision });
        }
        object.pack(&mut samples);
        objects.push(Arc::new(object));
    }
    Ok(objects)
}
