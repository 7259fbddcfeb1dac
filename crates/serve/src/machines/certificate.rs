//! Ties the client certificate of a node to its Node. Certificates cannot be revoked one by one, so each request is
//! checked, by the server that has the connection.
//!
//! Guarantees: a certificate joins once, and only if a valid token has asked for it. When its Node is deleted it has no
//! rights left, also after another machine has joined under that name.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use stead_api::request::PatchType;
use stead_api::{Object, Resource, Status, User, Verb};
use stead_control::names::{CERTIFICATE_REQUEST, NODE, SECRET};
use stead_json::json;
use stead_kinds::machine::{CERTIFIED_SINCE, JOINED_GROUP, SERVER, has_joined};
use stead_store::Snapshot;

use super::admission::is_member;
use crate::Server;
use crate::peers::PREFIX;
use crate::peers::routes::{FEED, JOIN, LEAVE};

/// The annotation of a CertificateSigningRequest whose certificate has joined.
const USED: &str = "stead.local/used-to-join";
/// Tells the leader the value for [`CERTIFIED_SINCE`].
pub(super) const SINCE_HEADER: &str = "stead-certified-since";
/// The answer to `stead leave` goes out meanwhile.
const CLOSE_AFTER: Duration = Duration::from_secs(2);

/// An extension of the requests that come with such a certificate.
pub struct NodeCertificate {
    node: String,
    der: Vec<u8>,
    not_before: i64,
}

#[derive(PartialEq, Eq)]
enum Standing {
    Member,
    /// The Node is none of Stead's, as that of a virtual kubelet.
    Foreign,
    NoNode,
    /// The name belongs to a server, or to a machine that has joined later.
    Superseded,
}

impl NodeCertificate {
    /// `None` for other users, and on a process that no machine can join.
    pub fn of(server: &Server, user: &User, der: &[u8]) -> Option<Arc<NodeCertificate>> {
        if !server.role.is_server() || server.hosts.get().is_some_and(|hosts| hosts.is_empty()) {
            return None;
        }
        let node = stead_apiserver::node_of(user)?.to_owned();
        let not_before =
            x509_parser::parse_x509_certificate(der).map_or(0, |(_, parsed)| parsed.validity().not_before.timestamp());
        Some(Arc::new(NodeCertificate { node, der: der.to_vec(), not_before }))
    }

    /// Returns the user as whom the request goes on.
    pub async fn admit(&self, server: &Server, user: &User, parts: &mut Parts) -> Result<Arc<User>, Status> {
        let mut user = user.clone();
        let route = parts.uri.path().strip_prefix(PREFIX);
        if route == Some(JOIN) {
            super::welcome::check_address(server)?;
            self.use_for_join(server).await?;
            parts.headers.insert(SINCE_HEADER, self.not_before.into());
            return Ok(Arc::new(user));
        }
        if self.standing(server) != Standing::Member {
            server.role.catch_up().await?;
        }
        let head = server.plane.head();
        let is_admitted = match (self.standing(server), route) {
            (Standing::Member, _) => {
                user.groups.push(JOINED_GROUP.into());
                true
            }
            // These two tell a machine that it was removed, upon which it stops its pods.
            (_, Some(route)) => {
                matches!(route.split_once('/'), Some((FEED | LEAVE, uid)) if !is_member(&head, &self.node, uid))
            }
            (Standing::Foreign, None) => true,
            // A kubelet registers by itself.
            (Standing::NoNode, None) => self.unused_request(&head.store.snapshot).is_some(),
            (Standing::Superseded, None) => false,
        };
        // `stead reconnect` asks for that, and anybody may.
        if is_admitted || parts.uri.path() == "/version" { Ok(Arc::new(user)) } else { Err(self.refusal()) }
    }

    /// Completes when the machine was a member and is none any more, so that its watches end.
    pub async fn until_removed(&self, server: &Server) {
        let mut nodes = server.plane.changes(NODE);
        let _ = nodes.wait_for(|_| self.standing(server) == Standing::Member).await;
        let _ = nodes.wait_for(|_| self.standing(server) != Standing::Member).await;
        tokio::time::sleep(CLOSE_AFTER).await;
    }

    fn standing(&self, server: &Server) -> Standing {
        let head = server.plane.head();
        let Some(node) = head.store.snapshot.find(NODE, "", &self.node) else { return Standing::NoNode };
        let since: Option<i64> = node.meta.annotation(CERTIFIED_SINCE).and_then(|text| text.parse().ok());
        let is_here = server.hosts.get().is_some_and(|hosts| hosts.contains_key(&self.node));
        if is_here || node.meta.annotation(SERVER).is_some() || since.is_some_and(|since| self.not_before < since) {
            Standing::Superseded
        } else if has_joined(node) {
            Standing::Member
        } else {
            Standing::Foreign
        }
    }

    /// Marks the certificate's request. Of two joins at once, the resourceVersion lets one through.
    async fn use_for_join(&self, server: &Server) -> Result<(), Status> {
        server.role.catch_up().await?;
        let request = self.unused_request(&server.plane.head().store.snapshot).ok_or_else(|| self.refusal())?;
        let resource = Resource {
            group: "certificates.k8s.io".into(),
            version: "v1".into(),
            plural: "certificatesigningrequests".into(),
            name: (&*request.key.name).into(),
            ..Resource::default()
        };
        let metadata = json!({"resourceVersion": request.revision().to_string(), "annotations": {USED: "true"}});
        server.write(Verb::Patch(PatchType::Merge), resource, json!({"metadata": metadata})).await
    }

    /// The request that has produced this certificate, if it allows a join.
    fn unused_request(&self, snapshot: &Snapshot) -> Option<Arc<Object>> {
        let is_own = |object: &&Arc<Object>| {
            let request = object.view::<CertificateSigningRequest>();
            let Some(issued) = request.status.as_ref().and_then(|status| status.certificate.as_ref()) else {
                return false;
            };
            x509_parser::pem::parse_x509_pem(&issued.0).is_ok_and(|(_, pem)| pem.contents == self.der)
        };
        let object = snapshot.list(CERTIFICATE_REQUEST, "").find(is_own)?;
        let requester = object.view::<CertificateSigningRequest>().spec.username.clone()?;
        let may_join = match requester.strip_prefix("system:bootstrap:") {
            Some(id) => snapshot.find(SECRET, "kube-system", &format!("bootstrap-token-{id}")).is_some(),
            None => !requester.starts_with("system:node:"),
        };
        (may_join && object.meta.annotation(USED).is_none()).then(|| Arc::clone(object))
    }

    fn refusal(&self) -> Status {
        let why = format!("this certificate of node {} no longer counts; run `stead join` with a token", self.node);
        Status::new(403, "Forbidden", why)
    }
}
