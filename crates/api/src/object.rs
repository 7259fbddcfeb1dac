//! `Object`: one stored version of one API object.
//!
//! Guarantees: the JSON bytes are canonical (they carry `apiVersion`, `kind` and the version's own `resourceVersion`),
//! are encoded once and are what every get, list and watch sends; the decoded metadata agrees with them. The typed view
//! is decoded, and the protobuf form encoded, when somebody first asks; both are cached. An object never changes: a
//! write makes a new one.
//!
//! The protobuf form is kept because copying it is hundreds of times cheaper than encoding it, and it takes less than
//! half of the JSON's memory. An object points to the decoder of its kind, so each decoder is compiled once and not in
//! every crate that reads it. The API server cannot read the controllers' index, so its own indexes are computed terms
//! in the snapshot.

use std::any::Any;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use jiff::Timestamp;
use serde::Deserialize;
use stead_json::Value;

use crate::cached_bytes::CachedBytes;
use crate::protobuf::{self, EncodeError, Message};
use crate::stored_json::{Samples, StoredJson};
use crate::texts::{TextMap, Texts};
use crate::views::{Decoded, FLEETING, LASTING, REREAD, lock};

mod key;
mod pick;

pub use key::{Key, KeyParts, Sought};

/// The JSON of most objects is shorter.
const USUAL_BYTES_MAX: usize = 8 << 10;

/// Selectors compare only the second of these addresses: the first is `spec.clusterIP`.
const CLUSTER_IPS: &str = "spec.clusterIPs";
/// The text of this field is a list with commas, and each of its numbers is indexed.
pub const NODE_PORTS: &str = "spec.ports.nodePort";

/// What the index term of a label begins with.
pub const LABEL_TERM: &str = "label:";

/// The name in the index terms of [`Fields::computed_terms`].
pub const COMPUTED_TERM: &str = "computed";

pub type ComputeTerms = fn(&Key, &Value) -> Vec<String>;

/// The store's clock: one write is one revision. Its decimal text is `metadata.resourceVersion`.
pub type Revision = u64;

/// The storage name of a kind: `pods`, `statefulsets.apps`. Interned, so it is copied and compared freely.
pub type KindName = &'static str;

/// Makes a name live for the whole process. Used for the names that custom resource definitions bring.
pub fn intern(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = lock(&NAMES);
    if let Some(found) = names.get(name) {
        return found;
    }
    let leaked: &'static str = Box::leak(name.to_owned().into_boxed_str());
    names.insert(leaked);
    leaked
}

/// An entry of `metadata.ownerReferences`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnerRef {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    #[serde(default)]
    pub controller: bool,
    #[serde(default)]
    pub block_owner_deletion: bool,
}

/// The part of `metadata` that the machinery itself reads.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Meta {
    pub uid: String,
    #[serde(deserialize_with = "revision_text")]
    pub resource_version: Revision,
    pub generation: i64,
    pub creation_timestamp: Option<Timestamp>,
    /// Both are boxed, because few objects have them.
    deletion_timestamp: Option<Box<Timestamp>>,
    deletion_grace_period_seconds: Option<Box<i64>>,
    #[serde(deserialize_with = "or_default")]
    pub labels: TextMap,
    #[serde(deserialize_with = "or_default")]
    pub annotations: TextMap,
    /// Shared by the versions of an object and, mostly, by its siblings.
    #[serde(deserialize_with = "shared_list")]
    pub owner_references: Arc<[OwnerRef]>,
    #[serde(deserialize_with = "or_default")]
    pub finalizers: Box<[String]>,
}

impl Meta {
    /// Versions of an object mostly share their list of owners, which then need not be read.
    pub fn has_owners_of(&self, other: &Meta) -> bool {
        Arc::ptr_eq(&self.owner_references, &other.owner_references) || self.owner_references == other.owner_references
    }

    /// The owner that manages this object, if there is one.
    pub fn controller(&self) -> Option<&OwnerRef> {
        self.owner_references.iter().find(|owner| owner.controller)
    }

    /// See [`crate::creation`].
    pub fn created(&self) -> Option<Timestamp> {
        Some(crate::creation::of_parts(
            self.creation_timestamp?,
            &self.uid,
            self.annotation(crate::creation::MADE_ANEW),
        ))
    }

    pub fn is_deleting(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub fn deletion_timestamp(&self) -> Option<Timestamp> {
        self.deletion_timestamp.as_deref().copied()
    }

    pub fn deletion_grace_period_seconds(&self) -> Option<i64> {
        self.deletion_grace_period_seconds.as_deref().copied()
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key)
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.get(key)
    }
}

fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

fn shared_list<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Arc<[OwnerRef]>, D::Error> {
    or_default::<D, Vec<OwnerRef>>(deserializer).map(Arc::from)
}

fn revision_text<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Revision, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
    Ok(text.parse().unwrap_or(0))
}

/// Decodes an object's value into its kind's type; the error is a decoding message for a 400.
pub type Decode = fn(&Value) -> Result<Arc<dyn Any + Send + Sync>, String>;

/// What the store knows of a kind's objects: what is indexed, which fields selectors may name, how the typed view is
/// made. The decoder is a pointer and no type parameter, so that each type's is compiled once, where its kind is
/// declared.
#[derive(Clone, Copy, Debug)]
pub struct Fields {
    /// Dotted paths that field selectors may name, beside `metadata.name` and `metadata.namespace`.
    pub selectable: &'static [&'static str],
    /// Those of them that have an index.
    pub indexed: &'static [&'static str],
    /// Whether every label is indexed too.
    pub labels_indexed: bool,
    /// Texts under which an object is indexed although no field has them. Such objects are parsed whole when the server
    /// starts.
    pub computed_terms: Option<ComputeTerms>,
    /// Whether an object is written several times in a row and then rarely read, so that its decoded forms are not kept
    /// for long.
    pub is_written_in_bursts: bool,
    /// Whether clients get a field as bytes, and may compare those with what they have encoded.
    pub has_raw_json: bool,
    pub decode: Decode,
}

impl Fields {
    /// Nothing is indexed, and there is no typed view.
    pub const NONE: Fields = Fields {
        selectable: &[],
        indexed: &[],
        labels_indexed: false,
        computed_terms: None,
        is_written_in_bursts: false,
        has_raw_json: false,
        decode: |_| Err("has no typed view".to_owned()),
    };

    /// The copy that all objects with these fields share. Like the lists in it, it lives for the whole process.
    fn interned(&self) -> &'static Fields {
        static KNOWN: Mutex<BTreeMap<[usize; 9], &'static Fields>> = Mutex::new(BTreeMap::new());
        let Fields { selectable, indexed, labels_indexed, computed_terms, is_written_in_bursts, has_raw_json, decode } =
            *self;
        let identity = [
            decode as usize,
            computed_terms.map_or(0, |terms| terms as usize),
            selectable.as_ptr().addr(),
            selectable.len(),
            indexed.as_ptr().addr(),
            indexed.len(),
            labels_indexed.into(),
            is_written_in_bursts.into(),
            has_raw_json.into(),
        ];
        lock(&KNOWN).entry(identity).or_insert_with(|| Box::leak(Box::new(*self)))
    }

    /// Whether an index finds the objects with this value of a field. Nearly all pods run, so a scan finds those as
    /// fast.
    pub fn is_indexed(&self, path: &str, text: &str) -> bool {
        !text.is_empty() && self.indexed.contains(&path) && (path, text) != ("status.phase", "Running")
    }
}

impl Default for Fields {
    fn default() -> Fields {
        Fields::NONE
    }
}

/// One version of one object.
pub struct Object {
    pub key: Key,
    pub meta: Meta,
    /// Canonical JSON, resourceVersion included.
    pub json: StoredJson,
    /// Values of the selectable fields, in the order of `Fields::selectable`; absent fields are empty. Then the
    /// computed terms.
    selected: Texts,
    fields: &'static Fields,
    decoded: Decoded,
    protobuf: OnceLock<Box<CachedBytes>>,
}

/// Why bytes are not an object.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {why}")]
pub struct NotAnObject {
    pub key: String,
    pub why: String,
}

impl Object {
    /// Makes an object of its JSON value. The value must carry the resourceVersion under which it is stored.
    ///
    /// # Errors
    /// When `metadata` has wrong types; callers check bodies against the schema first.
    pub fn of_value(key: Key, value: &Value, fields: &Fields) -> Result<Object, NotAnObject> {
        let fail = |why: String| NotAnObject { key: key.to_string(), why };
        let meta = Meta::deserialize(&value["metadata"]).map_err(|e| fail(e.to_string()))?;
        let mut json = Vec::with_capacity(USUAL_BYTES_MAX);
        value.write_to(&mut json);
        if fields.has_raw_json {
            json = crate::go_json::with_escapes(&json);
        }
        let texts = read_paths(fields).map(|path| path_text(value, path)).collect();
        // The JSON lives as long as the version; spare capacity would, too.
        Ok(Object::assemble(key, meta, (Bytes::copy_from_slice(&json), Some(value)), texts, fields.interned()))
    }

    /// Reads an object back from its stored bytes. Only the metadata and selectable fields are decoded.
    ///
    /// # Errors
    /// When the bytes are not JSON with metadata.
    pub fn of_json(key: Key, json: Bytes, fields: &Fields) -> Result<Object, NotAnObject> {
        let fail = |why: String| NotAnObject { key: key.to_string(), why };
        let paths: Vec<&str> = read_paths(fields).collect();
        let text = std::str::from_utf8(&json).map_err(|e| fail(e.to_string()))?;
        let (meta, texts) = pick::pick(text, &paths).map_err(|e| fail(e.to_string()))?;
        Ok(Object::assemble(key, meta, (json.clone(), None), texts, fields.interned()))
    }

    /// `texts` are those at `read_paths`.
    fn assemble(
        key: Key,
        meta: Meta,
        (json, value): (Bytes, Option<&Value>),
        texts: Vec<Cow<str>>,
        fields: &'static Fields,
    ) -> Object {
        let json = StoredJson::from(json);
        let computed = fields
            .computed_terms
            .map(|terms| value.map_or_else(|| terms(&key, &json.parse()), |value| terms(&key, value)))
            .unwrap_or_default();
        let selected = fields.selectable.iter().zip(&texts).map(|(path, text)| match (*path, &**text) {
            // Flags are left out of the object when they are false.
            ("spec.hostNetwork" | "spec.unschedulable", "") => "false",
            ("source", "") => &texts[texts.len() - 1],
            (_, text) => text,
        });
        Object {
            key,
            meta,
            json,
            selected: selected.chain(computed.iter().map(String::as_str)).collect(),
            fields,
            decoded: Decoded::default(),
            protobuf: OnceLock::new(),
        }
    }

    /// Under what the object is found in the snapshot's indexes, each in the parts of its text: `spec.nodeName=n1`,
    /// `label:app=web`.
    pub fn terms(&self) -> impl Iterator<Item = [&str; 4]> {
        let indexed = self.fields.indexed.iter().flat_map(|path| self.texts_of(path).map(|text| ["", path, "=", text]));
        let labels = self.fields.labels_indexed.then_some(&self.meta.labels).into_iter().flat_map(TextMap::iter);
        indexed
            .filter(|[_, path, _, text]| self.fields.is_indexed(path, text))
            .chain(labels.map(|(key, value)| [LABEL_TERM, key, "=", value]))
            .chain(self.computed_terms().map(|text| ["", COMPUTED_TERM, "=", text]))
    }

    fn computed_terms(&self) -> impl Iterator<Item = &str> {
        (self.fields.selectable.len()..self.selected.len()).filter_map(|index| self.selected.get(index))
    }

    fn texts_of<'o>(&'o self, path: &str) -> impl Iterator<Item = &'o str> + use<'o> {
        self.field(path).unwrap_or_default().splitn(if path == NODE_PORTS { usize::MAX } else { 1 }, ',')
    }

    pub fn has_indexed_labels(&self) -> bool {
        self.fields.labels_indexed
    }

    /// Whether one of its terms has this text.
    pub fn has_term(&self, term: &str) -> bool {
        let Some((name, text)) = term.split_once('=') else { return false };
        match name.strip_prefix(LABEL_TERM) {
            Some(key) => self.fields.labels_indexed && self.meta.label(key) == Some(text),
            None if name == COMPUTED_TERM => self.computed_terms().any(|own| own == text),
            None => self.fields.is_indexed(name, text) && self.texts_of(name).any(|own| own == text),
        }
    }

    /// Whether another version is found under the same terms.
    pub fn has_terms_of(&self, other: &Object) -> bool {
        (!self.fields.labels_indexed || self.meta.labels == other.meta.labels)
            && self.fields.indexed.iter().all(|path| self.field(path) == other.field(path))
            && self.fields.labels_indexed == other.fields.labels_indexed
            && self.computed_terms().eq(other.computed_terms())
            && self.fields.indexed == other.fields.indexed
    }

    /// The whole object as a value: a copy of the kept one, or else parsed.
    pub fn value(&self) -> Value {
        self.decoded.value().unwrap_or_else(|| self.json.parse())
    }

    /// The value that the next version is made from. Controllers compare both versions of a pod, so it is decoded once
    /// for them, too.
    pub fn value_to_change(&self) -> Value {
        if self.lacks_view() {
            self.decode(true);
        }
        self.value()
    }

    fn lacks_view(&self) -> bool {
        self.fields.is_written_in_bursts && self.decoded.view().is_none()
    }

    /// Frees the decoded forms of a version that was replaced, while their memory is still in the processor's cache.
    pub fn forget_decoded(&self) {
        self.decoded.forget();
    }

    /// Stores the JSON as its difference from that of a similar object, if there is one.
    pub fn pack(&mut self, samples: &mut Samples) {
        samples.pack((self.key.kind, self.meta.controller().map(|owner| &owner.uid)), &mut self.json);
        samples.share_owners(&mut self.meta.owner_references);
    }

    /// The object as the message `of`, always the same for one kind: made when it is first asked for, and kept if there
    /// is memory for that.
    ///
    /// # Errors
    /// When a value does not fit its field; callers check bodies against the schema before they store them.
    pub fn protobuf(&self, of: &'static Message) -> Result<Bytes, EncodeError> {
        if let Some(made) = self.protobuf.get() {
            return Ok(made.bytes().clone());
        }
        let mut made = protobuf::encode_json(of, &self.json.bytes())?;
        made.shrink_to_fit();
        let made = Bytes::from(made);
        Ok(match CachedBytes::new(made.clone()) {
            Some(kept) => self.protobuf.get_or_init(|| Box::new(kept)).bytes().clone(),
            None => made,
        })
    }

    /// The message, if somebody has asked for it.
    pub fn known_protobuf(&self) -> Option<&Bytes> {
        self.protobuf.get().map(|kept| kept.bytes())
    }

    pub fn revision(&self) -> Revision {
        self.meta.resource_version
    }

    /// The fields with which this version is decoded again for readers.
    pub fn stored_fields(&self) -> &'static Fields {
        self.fields
    }

    /// The typed view, decoded unless somebody has asked for it lately.
    ///
    /// # Panics
    /// When `T` is not the type that the object's kind was declared with. Decoding cannot fail: every write decodes the
    /// object before it is stored.
    pub fn view<T: Any + Send + Sync>(&self) -> Arc<T> {
        let typed = self.decoded.view().unwrap_or_else(|| self.decode(true));
        typed.downcast::<T>().unwrap_or_else(|_| panic!("{self:?} is of another type than its reader's"))
    }

    #[cold]
    fn decode(&self, keeps_value: bool) -> Arc<dyn Any + Send + Sync> {
        let value = self.value();
        let typed = (self.fields.decode)(&value).expect("checked against its type when it was written");
        let cache = if self.fields.is_written_in_bursts { &REREAD } else { &LASTING };
        self.decoded.keep(cache, Arc::clone(&typed), keeps_value.then_some(value), self.decoded_bytes());
        typed
    }

    /// Keeps what the writer has decoded already.
    pub fn with_decoded(self, typed: Arc<dyn Any + Send + Sync>, value: Value) -> Object {
        let cache = if self.fields.is_written_in_bursts { &FLEETING } else { &LASTING };
        self.decoded.keep(cache, typed, Some(value), self.decoded_bytes());
        self
    }

    /// What the typed view and the value take, about.
    fn decoded_bytes(&self) -> usize {
        5 * self.json.len()
    }

    /// How many bytes of memory the version holds, about. Its decoded forms have a limit of their own.
    pub fn weight(&self) -> usize {
        const DECODED_META: usize = 1 << 10;
        DECODED_META + self.json.len()
    }

    /// The value of a selectable field; `metadata.name` and `metadata.namespace` always are.
    pub fn field(&self, path: &str) -> Option<&str> {
        match path {
            "metadata.name" => Some(&self.key.name),
            "metadata.namespace" => Some(&self.key.namespace),
            _ => self.selected.get(self.fields.selectable.iter().position(|one| *one == path)?),
        }
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key, self.meta.resource_version)
    }
}

/// The paths from which the selectable fields are read. An Event's source is told in one of two places, of which the
/// newer one comes last.
fn read_paths(fields: &Fields) -> impl Iterator<Item = &'static str> {
    let paths = fields.selectable.iter().map(|path| if *path == "source" { "source.component" } else { path });
    paths.chain(fields.selectable.contains(&"source").then_some("reportingComponent"))
}

fn path_text<'v>(value: &'v Value, path: &str) -> Cow<'v, str> {
    match path {
        CLUSTER_IPS => scalar_text(&value["spec"]["clusterIPs"][1]),
        NODE_PORTS if value["spec"]["ports"].is_array() => node_ports_text(&value["spec"]["ports"]).into(),
        _ => field_text(value, path),
    }
}

fn node_ports_text(ports: &Value) -> String {
    Vec::from_iter(ports.as_array().into_iter().flatten().map(|port| scalar_text(&port["nodePort"]))).join(",")
}

/// The text of a dotted path in a value: scalars as they print, everything else empty.
pub fn field_text<'v>(value: &'v Value, path: &str) -> Cow<'v, str> {
    // Paths are so short that this is faster than the search of `split`.
    let (mut at, mut rest) = (value, path);
    while let Some(dot) = rest.bytes().position(|byte| byte == b'.') {
        (at, rest) = (&at[&rest[..dot]], &rest[dot + 1..]);
    }
    scalar_text(&at[rest])
}

fn scalar_text(value: &Value) -> Cow<'_, str> {
    match value {
        Value::String(text) => text.as_str().into(),
        Value::Bool(b) => b.to_string().into(),
        Value::Number(n) => n.to_string().into(),
        _ => "".into(),
    }
}

#[cfg(test)]
mod tests;
