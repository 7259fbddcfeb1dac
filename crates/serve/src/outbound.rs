//! The calls of the server itself: to webhooks, extension API servers and other servers.
//!
//! A call to a Service goes straight to a ready endpoint, so the API server needs no Service rules of its own.

pub mod aggregator;
pub mod webhooks;

#[cfg(test)]
mod tests;
