//! The messages of etcd's API (`etcdserverpb` and `mvccpb`), with only the fields that are used.
//!
//! A `oneof` is written as optional fields, which is the same on the wire.

use bytes::Bytes;
use prost::Message;
use stead_store_etcd::etcd::{self, Condition, Op, Outcome, Txn};

/// Values of `Compare.CompareTarget` and of `WatchCreateRequest.FilterType`.
const TARGET_MOD: i32 = 2;
const TARGET_VALUE: i32 = 3;
const FILTER_NO_DELETE: i32 = 1;

/// Any request whose first field is all that matters: the TTL of a new lease, the ID of a lease, the revision of a
/// compaction.
#[derive(Message)]
pub struct Number {
    #[prost(int64, tag = "1")]
    pub value: i64,
}

/// `LeaseGrantResponse` and `LeaseKeepAliveResponse`.
#[derive(Message)]
pub struct Lease {
    #[prost(int64, tag = "2")]
    pub id: i64,
    #[prost(int64, tag = "3")]
    pub seconds: i64,
}

#[derive(Message)]
pub struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<RequestOp>,
}

/// The field `result` is left at its default, `EQUAL`.
#[derive(Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(string, tag = "3")]
    key: String,
    #[prost(int64, optional, tag = "6")]
    mod_revision: Option<i64>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    value: Option<Bytes>,
}

#[derive(Message)]
struct RequestOp {
    #[prost(message, optional, tag = "1")]
    range: Option<Range>,
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
    /// `DeleteRangeRequest` begins with the same two fields.
    #[prost(message, optional, tag = "3")]
    delete: Option<Range>,
}

#[derive(Message)]
struct Range {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    range_end: String,
    #[prost(int64, tag = "3")]
    limit: i64,
    #[prost(int64, tag = "4")]
    revision: i64,
}

#[derive(Message)]
struct Put {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
    #[prost(int64, tag = "3")]
    lease: i64,
}

#[derive(Message)]
pub struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    responses: Vec<ResponseOp>,
}

#[derive(Message)]
struct Header {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Message)]
struct ResponseOp {
    #[prost(message, optional, tag = "1")]
    range: Option<RangeResponse>,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
    #[prost(bool, tag = "3")]
    more: bool,
}

#[derive(Message)]
pub struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Message)]
pub struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<WatchCreate>,
}

#[derive(Message)]
struct WatchCreate {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    range_end: String,
    #[prost(int64, tag = "3")]
    start_revision: i64,
    #[prost(int32, repeated, tag = "5")]
    filters: Vec<i32>,
}

#[derive(Message)]
pub struct WatchResponse {
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    #[prost(int64, tag = "5")]
    pub compact_revision: i64,
    #[prost(string, tag = "6")]
    pub cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<Event>,
}

#[derive(Message)]
pub struct Event {
    #[prost(message, optional, tag = "2")]
    pub kv: Option<KeyValue>,
}

pub fn watch(from: &str, to: &str, start_revision: i64, with_deletions: bool) -> WatchRequest {
    let filters = if with_deletions { Vec::new() } else { vec![FILTER_NO_DELETE] };
    WatchRequest { create: Some(WatchCreate { key: from.into(), range_end: to.into(), start_revision, filters }) }
}

impl From<Txn> for TxnRequest {
    fn from(txn: Txn) -> TxnRequest {
        let compare = |condition| match condition {
            Condition::WrittenAt(key, at) => Compare { target: TARGET_MOD, key, mod_revision: Some(at), value: None },
            Condition::Value(key, value) => {
                Compare { target: TARGET_VALUE, key, mod_revision: None, value: Some(value) }
            }
        };
        let op = |op| match op {
            Op::Range { from, to, limit, at } => RequestOp {
                range: Some(Range { key: from, range_end: to, limit, revision: at }),
                ..RequestOp::default()
            },
            Op::Put { key, value, lease } => RequestOp { put: Some(Put { key, value, lease }), ..RequestOp::default() },
            Op::Delete { from, to } => RequestOp {
                delete: Some(Range { key: from, range_end: to, ..Range::default() }),
                ..RequestOp::default()
            },
        };
        TxnRequest {
            compare: txn.conditions.into_iter().map(compare).collect(),
            success: txn.success.into_iter().map(op).collect(),
            failure: txn.failure.into_iter().map(op).collect(),
        }
    }
}

impl From<TxnResponse> for Outcome {
    fn from(response: TxnResponse) -> Outcome {
        let ranges: Vec<RangeResponse> = response.responses.into_iter().filter_map(|op| op.range).collect();
        Outcome {
            revision: response.header.map_or(0, |header| header.revision),
            succeeded: response.succeeded,
            has_more: ranges.iter().any(|range| range.more),
            found: ranges.into_iter().flat_map(|range| range.kvs).map(Into::into).collect(),
        }
    }
}

impl From<KeyValue> for etcd::KeyValue {
    fn from(stored: KeyValue) -> etcd::KeyValue {
        etcd::KeyValue { key: stored.key, value: stored.value, written_at: stored.mod_revision }
    }
}
