//! Encodes objects in a served version, as PartialObjectMetadata or as a Table, and combines them to lists.
//!
//! Contract: the bytes of the stored version are shared and never encoded again. Other representations are derived from
//! them. Single objects are encoded in `encode/json.rs` and `encode/protobuf.rs`.

pub(crate) mod json;
pub(crate) mod pieces;
pub(crate) mod protobuf;

use bytes::Bytes;
use jiff::Timestamp;
use stead_api::media_type::{Format, Representation};
use stead_api::{Object, Options, Status};
use stead_json::json;
use stead_kinds::Kind;

use crate::codec::table;
use crate::read::listed::{ListMeta, Listed};
use crate::read::long_list::LongList;
use json::{metadata_bytes, object_bytes};
use pieces::Pieces;

/// Encodes one object. YAML is converted from JSON later.
pub(crate) fn one(kind: &Kind, object: &Object, options: &Options, now: Timestamp) -> Result<Vec<Bytes>, Status> {
    if options.media_type.format == Format::Protobuf {
        return protobuf::one(kind, object, options.media_type);
    }
    Ok(vec![match options.media_type.shape {
        Representation::Object => object_bytes(kind, object),
        Representation::Metadata => metadata_bytes(object, options.media_type),
        Representation::Table => table::of_one(kind, object, options, now, true),
    }])
}

/// Encodes a list. YAML is converted from JSON later.
pub(crate) fn list(listed: Listed, options: &Options, now: Timestamp) -> Result<Vec<Bytes>, Status> {
    if options.media_type.format == Format::Protobuf {
        return protobuf::list(&listed, options.media_type);
    }
    if options.media_type.shape == Representation::Object {
        return Ok(LongList::of(listed).collect());
    }
    let Listed { kind, objects, meta } = &listed;
    Ok(match options.media_type.shape {
        Representation::Object | Representation::Metadata => {
            let items = objects.iter(kind).map(|object| metadata_bytes(object, options.media_type));
            list_pieces("PartialObjectMetadataList", options.media_type.meta_version(), meta, items)
        }
        Representation::Table => table::of_list(kind, objects.iter(kind), meta, options, now),
    })
}

/// The list with its encoded items.
fn list_pieces(kind: &str, api_version: &str, meta: &ListMeta, items: impl Iterator<Item = Bytes>) -> Vec<Bytes> {
    let mut pieces = Pieces::default();
    let head = format!(
        "{{\"kind\":{},\"apiVersion\":{},\"metadata\":{},\"items\":[",
        json!(kind),
        json!(api_version),
        meta.to_json()
    );
    pieces.copy(head.as_bytes());
    for (index, item) in items.enumerate() {
        if index > 0 {
            pieces.copy(b",");
        }
        pieces.push(item);
    }
    pieces.copy(b"]}");
    pieces.finish()
}
