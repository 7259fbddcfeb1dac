//! Reports a server that does not audit although its cluster did, as after a restore or the loss of the policy file.

use std::path::Path;

use stead_control::facts::cluster;
use stead_json::json;

use crate::Server;
use crate::audit::{KEPT_FLAGS, Options};

/// On `kube-system`, so that backups and the other servers have it.
const AUDITED: &str = "stead.local/audited";

fn is_expected(server: &Server) -> bool {
    let head = server.plane.head();
    head.store.snapshot.get(&cluster::key()).is_some_and(|namespace| namespace.meta.annotation(AUDITED).is_some())
}

/// Records that this machine has an audit policy, or that its administrator has just ended auditing.
pub(crate) async fn record(server: &Server, given: &Options, data_dir: &Path) {
    let kept = std::fs::read(data_dir.join(KEPT_FLAGS)).ok();
    // A damaged file may have named a policy.
    let has_policy =
        kept.is_some_and(|kept| serde_json::from_slice::<Options>(&kept).map_or(true, |kept| kept.policy.is_some()));
    if has_policy == is_expected(server) || !has_policy && !given.ends_auditing() {
        return;
    }
    let annotations = json!({AUDITED: has_policy.then_some("true")});
    // A server has to start on a full disk.
    if let Err(error) = server.annotate_namespace(&cluster::key().name, annotations).await {
        tracing::warn!("record whether the cluster is audited: {error:#}");
    }
}

pub(crate) fn note(server: &Server) -> Option<String> {
    let text = "the cluster had an audit log, but this server writes none, because it has no policy or cannot open it \
        or the log; start it with --audit-policy-file FILE --audit-log-path FILE, or with --audit-policy-file none";
    (server.role.is_server() && server.audit.is_none() && is_expected(server)).then(|| text.into())
}
