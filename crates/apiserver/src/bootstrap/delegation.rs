//! What extension API servers need in order to authenticate proxied requests: the ConfigMap
//! `extension-apiserver-authentication`, and the role to read it.
//!
//! Upstream: pkg/controlplane/controller/clusterauthenticationtrust.

use stead_json::json;

use super::Bootstrap;
use super::installer::{AUTOUPDATE, Installer, RBAC};

/// The ConfigMap in kube-system that extension API servers read.
pub const CONFIG_MAP: &str = "extension-apiserver-authentication";
const READER: &str = "extension-apiserver-authentication-reader";
/// The common name of the client certificate for proxied requests.
pub const FRONT_PROXY: &str = "front-proxy-client";

pub(super) fn make(installer: &mut Installer, facts: &Bootstrap) {
    let list = |name: &str| json!([name]).to_string();
    let trust = json!({"metadata": {"name": CONFIG_MAP, "namespace": "kube-system"}, "data": {
        "client-ca-file": installer.ctx.cluster.ca_pem,
        "requestheader-allowed-names": list(FRONT_PROXY),
        "requestheader-client-ca-file": facts.front_proxy_ca,
        "requestheader-extra-headers-prefix": list("X-Remote-Extra-"),
        "requestheader-group-headers": list("X-Remote-Group"),
        "requestheader-uid-headers": list("X-Remote-Uid"),
        "requestheader-username-headers": list("X-Remote-User"),
    }});
    installer.current("", "configmaps", "kube-system", &["data"], trust);
    let metadata = |name: &str| {
        json!({"name": name, "namespace": "kube-system", "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
            "annotations": {AUTOUPDATE: "true"}})
    };
    let role = json!({"metadata": metadata(READER), "rules": [{"apiGroups": [""], "resources": ["configmaps"],
        "resourceNames": [CONFIG_MAP], "verbs": ["get", "list", "watch"]}]});
    installer.kept(RBAC, "roles", "kube-system", "rules", role);
    let users = ["system:kube-controller-manager", "system:kube-scheduler"];
    let subjects = users.map(|name| json!({"apiGroup": RBAC, "kind": "User", "name": name}));
    let binding = json!({"metadata": metadata("system::extension-apiserver-authentication-reader"),
        "subjects": subjects, "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": READER}});
    installer.missing(RBAC, "rolebindings", "kube-system", binding);
}
