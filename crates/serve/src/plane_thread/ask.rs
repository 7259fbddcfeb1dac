//! The messages to the plane's thread.

use stead_api::{Request, webhook};
use stead_apiserver::{Bootstrap, Cluster, Reply};
use stead_control::{CallId, Measured};

/// Gets the reply.
pub type Answer = Box<dyn FnOnce(Reply) + Send>;

/// Large parts are boxed, because the channel allocates all its slots at the start.
pub enum Ask {
    Request(Box<Request>, Answer),
    /// The response of a webhook to a write of the control plane itself.
    Said(CallId, Box<webhook::ReviewResponse>),
    /// The resource usage of pods.
    Measured(Box<Measured>),
    /// A CA has a new certificate.
    Renewed(Box<(Cluster, Bootstrap)>),
    Stop,
}
