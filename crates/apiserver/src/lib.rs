//! The API server as two functions from a request to a reply.
//!
//! `serve_read` executes gets, lists, watches, discovery and reviews on a published head, outside of the control
//! plane's thread. `serve_write` changes the store on that thread. `is_read` tells which of them a request needs.
//! Before, `decode_body` decodes the body and `negotiate` selects the format of the response; afterwards, `present`
//! encodes it. None of them does I/O: if a key or a connection is needed, they return a `Reply` that the shell carries
//! out.

pub mod admission;
pub mod audit;
pub mod auth;
pub mod bootstrap;
pub mod built_in;
pub mod codec;
mod condition;
pub mod context;
pub mod custom;
pub mod delete_wait;
pub mod discovery;
pub mod drain;
pub mod fairness;
pub mod read;
pub mod reply;
pub mod rollout_pause;
mod serve;
mod subresource;
mod target;
pub mod write;

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod tests;

pub use admission::node::is_restricted_label;
pub use auth::access::{authorize, authorize_request};
pub use auth::attributes::Attributes;
pub use auth::authenticate::authenticate;
pub use auth::impersonate::{Impersonation, impersonate};
pub use auth::issuer::{DEFAULT_AUDIENCE, Issuer};
pub use auth::legacy_tokens::note_use;
pub use auth::node_authorizer::node_of;
pub use bootstrap::{Bootstrap, DELEGATION, FRONT_PROXY, INSTALLER, bootstrap, tell_authorities};
pub use codec::accept::{error_form, negotiate};
pub use codec::body::{Decoded, decode_body};
pub use codec::present::{present, present_failure, takes_long};
pub use condition::put_condition;
pub use context::{Cluster, Context, Head, Ids};
pub use custom::definition::may_have_its_names;
pub use custom::{follow_definitions, registry_of};
pub use discovery::aggregated::{DiscoveredExtension, ExtensionResources, read_resources, with_extensions};
pub use discovery::extension::{API_SERVICES, Availability, Extension, extensions, tell_availability};
pub use read::long_list::LongList;
pub use read::watch::{watch_asks, watch_bookmark, watch_error, watch_next, watch_told};
pub use reply::{Body, CallPlan, Reply, SignPlan, StreamPlan, WatchPlan};
pub use serve::{is_read, serve_read, serve_write};
pub use subresource::backend::resolve;
pub use subresource::log_query::LogQuery;
pub use subresource::proxy::{ProxiedServer, ProxyPlan, is_proxied, proxy};
pub use subresource::scale::scale_of;
pub use write::memory_quota::bytes_to_present;
pub use write::replay::{ASKING_MAX, permit_connection};
