//! How several servers share one store through etcd: what they write there, and under which conditions.
//!
//! One server leads (`election.rs`) and appends each batch to a log in etcd (`writer.rs`). The others apply that log to
//! their own store (`replica.rs`). From time to time the leader writes a base with all objects, which replaces the
//! older part of the log (`base.rs`). `keys.rs` has the layout and `records.rs` the bytes.
//!
//! All of it is written against the trait [`Etcd`], so the server and the simulator run the same code. No guarantee
//! depends on a clock:
//! - **Durable**: every write to etcd is a transaction whose condition is the writer's term, so a deposed leader
//!   changes nothing.
//! - **Ordered**: the log has every event, so a watch can continue on any server.
//! - **Fresh**: a server that has reached [`committed`] shows every write that was acknowledged before.
//!
//! With a log in place of a key for each object, a batch of any size is one transaction.

pub mod base;
pub mod election;
pub mod etcd;
pub mod keys;
pub mod records;
mod replica;
mod writer;

pub use etcd::{Error, Etcd};
pub use records::Codec;
pub use replica::{Replica, committed};
pub use writer::{Entry, Writer};
