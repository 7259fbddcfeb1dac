//! Encodes objects, lists and watch events as protobuf.
//!
//! Contract: an object is encoded on the first request for protobuf. Gets, lists and watches then share the result.
//! Custom resources only have a message for their metadata. Metadata alone is cut out of the object's message if that
//! exists, and otherwise encoded without creating it.

use bytes::Bytes;
use stead_api::media_type::{MediaType, Representation};
use stead_api::protobuf::{self, EncodeError, Message, Writer};
use stead_api::{Object, Status};
use stead_kinds::{Kind, SchemaRef};
use stead_store::history::Change;

use super::json::value_of;
use super::pieces::Pieces;
use crate::read::listed::Listed;

/// The field number of the metadata, which is the same for all kinds and PartialObjectMetadata.
const METADATA: u32 = 1;

fn internal(error: EncodeError) -> Status {
    Status::internal(error.to_string())
}

/// Negotiation has rejected unsupported formats before.
fn unknown() -> Status {
    Status::unknown_form(&["application/json", "application/yaml"])
}

/// The message type of a kind. Custom resources have none, nor have the old versions, which current typed clients do
/// not know.
pub(crate) fn message_of(kind: &Kind) -> Option<&'static Message> {
    match kind.schema {
        SchemaRef::Definition(name) if kind.removed.is_none() => protobuf::message(name),
        SchemaRef::Definition(_) | SchemaRef::Custom => None,
    }
}

/// How to encode the objects of a kind. Determined once per response.
#[derive(Clone, Copy)]
struct KindEncoder<'a> {
    kind: &'a Kind,
    shape: Representation,
    of: &'static Message,
}

impl<'a> KindEncoder<'a> {
    fn of(kind: &'a Kind, media_type: MediaType) -> Result<KindEncoder<'a>, Status> {
        let of = match media_type.shape {
            Representation::Object => message_of(kind),
            Representation::Metadata => protobuf::message_of("meta.k8s.io/v1", "PartialObjectMetadata"),
            Representation::Table => None,
        };
        Ok(KindEncoder { kind, shape: media_type.shape, of: of.ok_or_else(unknown)? })
    }

    /// The message of an object, without its envelope.
    fn message(self, object: &Object) -> Result<Bytes, Status> {
        let KindEncoder { kind, of, .. } = self;
        let made = match (self.shape, kind.schema, kind.convert) {
            (Representation::Metadata, SchemaRef::Custom, _) => object.protobuf(of),
            (Representation::Metadata, ..) => metadata(of, object),
            (_, _, None) => object.protobuf(of),
            (_, _, Some(_)) => protobuf::encode(of, &value_of(kind, object)).map(Bytes::from),
        };
        made.map_err(internal)
    }
}

/// The message of an object's PartialObjectMetadata.
fn metadata(of: &'static Message, object: &Object) -> Result<Bytes, EncodeError> {
    match object.known_protobuf().and_then(|whole| protobuf::field_of(of, whole, "metadata")) {
        Some(metadata) => {
            let mut writer = Writer { bytes: Vec::with_capacity(metadata.len() + 8) };
            writer.slice(METADATA, &metadata);
            Ok(writer.bytes.into())
        }
        None => protobuf::encode_json(of, &object.json.bytes()).map(Bytes::from),
    }
}

/// The version and the kind that an object's envelope names.
fn named(kind: &Kind, media_type: MediaType) -> (String, &'static str) {
    match media_type.shape {
        Representation::Object | Representation::Table => (kind.api_version(), kind.kind),
        Representation::Metadata => (media_type.meta_version().to_owned(), "PartialObjectMetadata"),
    }
}

pub(super) fn one(kind: &Kind, object: &Object, media_type: MediaType) -> Result<Vec<Bytes>, Status> {
    let message = KindEncoder::of(kind, media_type)?.message(object)?;
    let (api_version, name) = named(kind, media_type);
    Ok(protobuf::sealed(&api_version, name, [message]))
}

/// A frame of a watch.
pub(crate) fn frame(change: Change, kind: &Kind, object: &Object, media_type: MediaType) -> Result<Bytes, Status> {
    let message = KindEncoder::of(kind, media_type)?.message(object)?;
    let (api_version, name) = named(kind, media_type);
    Ok(protobuf::watch_frame(change.name(), &api_version, name, &message))
}

pub(super) fn list(listed: &Listed, media_type: MediaType) -> Result<Vec<Bytes>, Status> {
    let Listed { kind, objects, meta } = listed;
    let (api_version, name) = match media_type.shape {
        Representation::Object | Representation::Table => (kind.api_version(), kind.list_kind),
        Representation::Metadata => (media_type.meta_version().to_owned(), "PartialObjectMetadataList"),
    };
    let of = protobuf::message_of(&api_version, name).ok_or_else(unknown)?;
    let number = of.number("items").ok_or_else(unknown)?;
    let maker = KindEncoder::of(kind, media_type)?;
    let mut pieces = Pieces::default();
    let head = protobuf::encode(of, &stead_json::json!({"metadata": meta.to_json()})).map_err(internal)?;
    pieces.copy(&head);
    let mut before = Writer::default();
    for object in objects.iter(kind) {
        let message = maker.message(object)?;
        before.bytes.clear();
        before.head(number, message.len());
        pieces.copy(&before.bytes);
        pieces.push(message);
    }
    Ok(protobuf::sealed(&api_version, name, pieces.finish()))
}
