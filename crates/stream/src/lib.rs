//! The server side of Kubernetes' streaming protocols, for any upgraded byte stream.
//!
//! `kubectl exec`, `attach`, `cp` and `port-forward` upgrade an HTTP request to one of these protocols: channels in
//! WebSocket messages, SPDY/3.1 streams, or SPDY/3.1 tunnelled through WebSocket messages. This crate gives callers the
//! same interface for all of them.
//!
//! Start at [`handshake`], which negotiates the protocol. Then [`RemoteCommand`] serves exec and attach,
//! [`PortForward`] port-forward, and [`send_messages`] responses that are streamed over WebSocket, such as logs.
//! [`Descriptor`] is the process's side of a remote command.
//!
//! Contract: buffers are limited, and back-pressure reaches the client. Invalid data from the client causes an error,
//! never a panic. A connection without traffic for [`Options::idle_timeout`] is closed.
//! Rules: behaviour rows K-06 to K-09.

mod channel;
mod descriptor;
pub mod handshake;
mod messages;
mod outbox;
mod outcome;
mod port_forward;
mod remote_command;
mod session;
mod spdy;
mod websocket;

pub use channel::{Duplex, Input, Output, Resizes, TerminalSize};
pub use descriptor::Descriptor;
pub use messages::{MessageForm, send_messages};
pub use outcome::Outcome;
pub use port_forward::{ForwardedConnection, PortForward, PortForwardError};
pub use remote_command::{RemoteCommand, Streams};
pub use session::{ClientGone, Options, StreamError};
