//! The types that all crates share: API objects, requests, and the errors that clients see.
//!
//! Start at `object.rs`, `request.rs` and `status.rs`. Nothing in this crate does I/O, reads the clock or knows
//! specific kinds.

pub mod admission_output;
pub mod apply;
mod architecture;
mod cached_bytes;
mod cidr;
pub mod creation;
pub mod difference;
mod digest;
pub mod document;
mod dual_stack;
mod go_json;
mod kind_map;
pub mod media_type;
pub mod names;
pub mod object;
pub mod patch;
pub mod protobuf;
pub mod quantity;
pub mod regexp;
pub mod request;
pub mod schema;
pub mod selector;
pub mod status;
mod stored_json;
pub mod texts;
pub mod time;
mod timers;
pub mod token;
pub mod user;
mod views;
pub mod webhook;

pub use admission_output::{AdmissionOutput, AuditAnnotations};
pub use architecture::ARCHITECTURE;
pub use cached_bytes::limit_cached_bytes;
pub use cidr::{BadCidr, Cidr};
pub use digest::{digest, fnv1a, mix};
pub use dual_stack::{IpFamily, PodRanges, address_number};
pub use ipnet::{IpNet, Ipv6Net};
pub use kind_map::KindMap;
pub use media_type::{Format, MediaType};
pub use object::{Key, KindName, Meta, Object, OwnerRef, Revision, intern};
pub use quantity::{IntOrPercent, Quantity};
pub use request::{AuditDetail, Options, PatchType, Request, Resource, Target, Verb};
pub use schema::Schema;
pub use selector::{FieldSelector, LabelSelector};
pub use status::{Cause, Errors, FieldPath, Status};
pub use stored_json::{Samples, StoredJson};
pub use texts::{Labels, TextMap};
pub use timers::Timers;
pub use token::TokenClaims;
pub use user::User;
pub use views::{fit_views_to, forget_unused_views, views_held};
