//! The built-in controller of the Gateway API: which Gateways and routes are good, and which request goes to which pod.
//!
//! Contract: [`Gateway::of`], [`attach`] and [`Rules::of`] judge the objects of one snapshot. The controller writes
//! what they say into the status (`controllers/network/gateway.rs`), and [`Router`] makes the [`Table`] of it that the
//! proxy serves by (`serve/gateway`), so that the two cannot differ. Only Gateways of classes whose controller is
//! `stead.local/gateway` are judged.
//!
//! Source: the specification of the Gateway API, version 1.6.

mod attach;
mod change;
mod grant;
mod listener;
mod matcher;
mod router;
mod rule;
mod table;

pub use attach::{Attached, Route, RouteKind, attach, parent};
pub use change::{Arrival, changed, location};
pub use listener::{Fault, Gateway, Listener, Mode, is_own_class};
pub use matcher::MatchedRequest;
pub use router::Router;
pub use rule::{Filters, Rule, Rules, Target};
pub use table::{Duplicate, Found, Goal, Hosts, ListenAddress, PortListeners, Served, Table};

#[cfg(test)]
mod tests;
