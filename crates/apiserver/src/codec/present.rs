//! Encodes a reply: the last step before it is sent.
//!
//! Contract: the shell calls this on its own threads, after the control plane has finished, so that encoding never
//! delays a write. Plain JSON is not changed.

use bytes::Bytes;
use jiff::Timestamp;
use serde::Deserialize;
use stead_api::document::{print_lines, print_yaml};
use stead_api::media_type::{Format, MediaType, Representation};
use stead_api::{Options, Status, protobuf};
use stead_json::Value;

use crate::codec::encode;
use crate::reply::Body;
use crate::{LongList, Reply};

const JSON: &str = "application/json";

/// Longer lists take a while in any format but the stored one.
const SHORT_LIST: usize = 500;

/// Whether `present` takes so long that it should not block other requests.
pub fn takes_long(reply: &Reply, media_type: MediaType) -> bool {
    let is_stored = media_type == MediaType::default();
    matches!(reply, Reply::List { listed, .. } if !is_stored && listed.is_longer_than(SHORT_LIST))
}

/// Encodes the body of a reply according to `options.media_type`.
pub fn present(reply: Reply, options: &Options, now: Timestamp) -> Reply {
    shown(reply, options, now).unwrap_or_else(Reply::failure)
}

fn shown(reply: Reply, options: &Options, now: Timestamp) -> Result<Reply, Status> {
    let media_type = options.media_type;
    let (code, pieces, warnings) = match reply {
        Reply::Object { code, kind, object, warnings } => (code, encode::one(&kind, &object, options, now)?, warnings),
        Reply::List { listed, warnings } if is_plain(media_type) => {
            return Ok(Reply::LongList { list: Box::new(LongList::of(*listed)), warnings });
        }
        Reply::List { listed, warnings } => (200, encode::list(*listed, options, now)?, warnings),
        Reply::Body(body) if body.content_type.starts_with(JSON) => return recoded(body, media_type).map(Reply::Body),
        other => return Ok(other),
    };
    let body = Body { pieces, warnings, ..Body::json(code, Bytes::new()) };
    if media_type.format == Format::Protobuf {
        return Ok(Reply::Body(Body { content_type: protobuf::MEDIA_TYPE.into(), ..body }));
    }
    recoded(body, media_type).map(Reply::Body)
}

/// Whole objects in JSON as they are stored.
fn is_plain(media_type: MediaType) -> bool {
    media_type.format == Format::Json && media_type.shape == Representation::Object && !media_type.pretty
}

/// A JSON document in another encoding.
fn recoded(body: Body, media_type: MediaType) -> Result<Body, Status> {
    if media_type.format == Format::Json && !media_type.pretty {
        return Ok(body);
    }
    let content_type = body.content_type.replacen(JSON, media_type.format.media_type(), 1);
    Ok(Body { pieces: vec![recode(&body.pieces.concat(), media_type)?], content_type: content_type.into(), ..body })
}

/// The kind and version of a JSON object.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[derive(Default)]
struct Named {
    api_version: String,
    kind: String,
}

fn recode(json: &[u8], media_type: MediaType) -> Result<Bytes, Status> {
    let failed = |error: &dyn std::fmt::Display| Status::internal(error.to_string());
    Ok(match media_type.format {
        Format::Json => print_lines(json).into(),
        Format::Yaml => {
            let mut value: Value = serde_json::from_slice(json).map_err(|error| failed(&error))?;
            value.sort_all_objects();
            print_yaml(&value).into()
        }
        Format::Protobuf => {
            let named: Named = serde_json::from_slice(json).map_err(|error| failed(&error))?;
            // The document of `/api` has no apiVersion.
            let version = if named.api_version.is_empty() { "v1" } else { &named.api_version };
            let of = protobuf::message_of(version, &named.kind)
                .ok_or_else(|| Status::unknown_form(&[JSON, Format::Yaml.media_type()]))?;
            let message = protobuf::encode_json(of, json).map_err(|error| failed(&error))?;
            protobuf::Envelope::seal(&named.api_version, &named.kind, &message).into()
        }
    })
}

/// An error's media type and bytes.
pub fn present_failure(status: &Status, media_type: MediaType) -> (&'static str, Bytes) {
    let json = Bytes::from(status.to_json().to_string());
    match media_type.format {
        Format::Json if !media_type.pretty => (JSON, json),
        format => recode(&json, media_type).map_or((JSON, json), |bytes| (format.media_type(), bytes)),
    }
}
