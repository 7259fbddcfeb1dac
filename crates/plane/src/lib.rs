//! The control plane as a state machine without threads, clocks or I/O.
//!
//! [`Plane`] applies requests and runs controllers, one slice at a time. [`WriteLoop`] decides in which order requests
//! are applied, when the writes are committed, and what happens if a commit fails. The server's thread and the
//! simulator both drive it.

mod pending_webhooks;
mod plane;
mod queue;
mod recorder;
pub mod write_loop;

pub use pending_webhooks::CallId;
pub use plane::{Batch, Plane, Released, RequestId, SLICE_COST, WRITE_COST};
pub use queue::QueueMetrics;
pub use write_loop::WriteLoop;
