//! CertificateSigningRequests: records the requester, and checks who may approve and sign.

use stead_api::time::rfc3339;
use stead_api::{Request, Status};
use stead_json::{Value, json};
use stead_kinds::certificatesigningrequest::CertificateRequest;

use crate::Context;
use crate::auth::access;
use crate::auth::attributes::Attributes;
use crate::write::pending_write::PendingWrite;

/// Where the requests are stored.
pub(super) const REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";
const GROUP: &str = "certificates.k8s.io";

/// Sets the requester's user, uid, groups and extra fields. Clients cannot choose them.
pub(super) fn requester(_: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    if !pending.is_creation() {
        return Ok(());
    }
    let user = &request.user;
    let Some(spec) = pending.new["spec"].as_object_mut() else { return Ok(()) };
    spec.insert("username".into(), json!(user.name));
    for (field, value, is_set) in [
        ("uid", json!(user.uid), !user.uid.is_empty()),
        ("groups", json!(user.groups), !user.groups.is_empty()),
        ("extra", json!(user.extra), !user.extra.is_empty()),
    ] {
        match is_set {
            true => drop(spec.insert(field.into(), value)),
            false => drop(spec.remove(field)),
        }
    }
    Ok(())
}

/// Rejects client certificates for `system:masters` from the API server's own signer.
pub(super) fn restrict_subject(_: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    if !pending.is_creation() || pending.new["spec"]["signerName"] != "kubernetes.io/kube-apiserver-client" {
        return Ok(());
    }
    let Some(request) = parsed(&pending.new["spec"]["request"]) else { return Ok(()) };
    if request.organizations.iter().any(|one| one == "system:masters") {
        return Err(pending
            .forbidden("use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed"));
    }
    Ok(())
}

/// Parses `spec.request`. `None` if it is invalid; validation then reports the error.
pub(super) fn parsed(field: &Value) -> Option<CertificateRequest> {
    use base64::Engine;
    let pem = base64::engine::general_purpose::STANDARD.decode(field.as_str()?).ok()?;
    CertificateRequest::of_pem(&pem).ok()
}

/// Needs the verb `approve` on the signer, or on all signers of its domain.
pub(super) fn approve(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let signer = signer(pending);
    if !may(ctx, request, &signer, "approve") {
        return Err(pending.forbidden(&format!("user not permitted to approve requests with signerName {signer:?}")));
    }
    stamp(ctx, pending);
    Ok(())
}

/// Issuing a certificate needs the verb `sign` in the same way.
pub(super) fn sign(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let issues = pending.new["status"]["certificate"] != pending.old_value["status"]["certificate"]
        || failed(&pending.new) != failed(&pending.old_value);
    let signer = signer(pending);
    if issues && !may(ctx, request, &signer, "sign") {
        return Err(pending.forbidden(&format!("user not permitted to sign requests with signerName {signer:?}")));
    }
    stamp(ctx, pending);
    Ok(())
}

fn signer(pending: &PendingWrite) -> String {
    pending.old_value["spec"]["signerName"].as_str().unwrap_or_default().to_owned()
}

fn failed(value: &Value) -> bool {
    let conditions = value["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|one| one["type"] == "Failed")
}

fn may(ctx: &Context, request: &Request, signer: &str, verb: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    [signer.to_owned(), format!("{domain}/*")].iter().any(|name| {
        let wanted = Attributes { verb, group: GROUP, resource: "signers", name, ..Attributes::default() };
        access::allowed(ctx.store.snapshot(), &request.user, &wanted).is_ok()
    })
}

/// Conditions carry the time at which they came to be.
fn stamp(ctx: &Context, pending: &mut PendingWrite) {
    let now = json!(rfc3339(ctx.now));
    let old = pending.old_value["status"]["conditions"].clone();
    for condition in pending.new["status"]["conditions"].as_array_mut().into_iter().flatten() {
        let before = old.as_array().into_iter().flatten().find(|one| one["type"] == condition["type"]);
        if condition["lastUpdateTime"].is_null() {
            condition["lastUpdateTime"] = now.clone();
        }
        if condition["lastTransitionTime"].is_null() {
            condition["lastTransitionTime"] = match before {
                Some(before) if before["status"] == condition["status"] => before["lastTransitionTime"].clone(),
                _ => now.clone(),
            };
        }
    }
}
