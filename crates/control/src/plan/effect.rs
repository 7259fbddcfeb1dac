//! Effects: work that needs keys or connections, which the control plane asks the server for as data. Examples are
//! signatures, and requests to extension API servers.
//!
//! An effect leaves the control plane with its batch. The server does the work and sends the request in the effect,
//! completed with the result. This is an ordinary request under the controller's name, which fails with a conflict if
//! the object has changed meanwhile (One path). Effects are not stored: a controller that finds an object without the
//! result asks for it again (Level).

use std::fmt;

use jiff::Timestamp;
use stead_api::token::LegacyClaims;
use stead_api::{Key, Request, Target, User};
use stead_json::json;

use crate::facts::namespace_content::{Content, finished};

#[derive(Debug)]
pub struct Effect {
    pub work: Work,
    /// The update without the result.
    pub request: Request,
}

/// The work to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Sign a certificate (PEM) for `status.certificate`.
    Certificate(CertificateOrder),
    /// Sign a token for `data.token` of its Secret.
    Token(LegacyClaims),
    /// Delete what extension API servers have in a terminating namespace, and report what is left. Needs network calls.
    Sweep(Sweep),
    /// Run the job of this object (`stead_transfer::jobs`), which writes its own outcome.
    Transfer(Key),
}

/// One volume of a group that is still to be copied.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct MemberCopy {
    pub node: String,
    /// The names of the two directories.
    pub from: String,
    pub to: String,
    /// No pod has used the volume yet, so its directory may be missing.
    pub is_unused: bool,
    /// Set if the copy serves only an upload, and may be thin. A machine of an earlier release copies all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload: Option<Upload>,
}

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Upload {
    /// Its id.
    pub repository: String,
    pub excluded: stead_kinds::persistentvolume::exclusions::Exclusions,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Sweep {
    pub namespace: String,
    /// The names of their APIServices.
    pub extensions: Vec<String>,
    /// The remaining content in this API server.
    pub found: Content,
    pub now: Timestamp,
}

/// The properties of a certificate that are not in the request itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateOrder {
    /// The request in DER.
    pub request: Vec<u8>,
    pub usages: Vec<String>,
    pub not_before: Timestamp,
    /// The certificate expires earlier if the authority's own certificate does.
    pub not_after: Timestamp,
}

impl Effect {
    /// The completed request. `result` is the result in base64.
    pub fn done(mut self, result: &str) -> Request {
        match self.work {
            Work::Certificate(_) => self.request.body["status"]["certificate"] = json!(result),
            Work::Token(_) => self.request.body["data"]["token"] = json!(result),
            Work::Sweep(_) | Work::Transfer(_) => {}
        }
        self.request
    }

    /// The request after a sweep: removes the namespace's finalizer or reports what is left. `None` if nothing has
    /// changed.
    pub fn swept(mut self, left: Content) -> Option<Request> {
        let Work::Sweep(sweep) = self.work else { return None };
        let left = sweep.found.with(left);
        if !left.is_empty() {
            return left.tell(&mut self.request.body, sweep.now).then_some(self.request);
        }
        if let Target::Resource(resource) = &mut self.request.target {
            resource.subresource = "finalize".into();
        }
        self.request.body = finished(self.request.body)?;
        Some(self.request)
    }

    /// The identity of the controller.
    pub fn user(&self) -> &User {
        &self.request.user
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Sweep(sweep) => write!(f, "the end of namespace {}", sweep.namespace),
            Work::Transfer(key) => write!(f, "the transfer of {key}"),
            Work::Token(claims) => write!(f, "a token of {}", claims.sub),
            Work::Certificate(order) => {
                write!(
                    f,
                    "a certificate ({}) from {} to {}",
                    order.usages.join(", "),
                    order.not_before,
                    order.not_after
                )
            }
        }
    }
}
