//! Rules for a pod that depend on its node.

use stead_api::status::Cause;
use stead_api::{AdmissionOutput, Quantity, Request, Status};
use stead_json::json;
use stead_kinds::pod::resource_list::{self, ResourceField};

use crate::Context;
use crate::write::pending_write::PendingWrite;

/// A pod that gets a node gets its zone and region, which the Downward API can then tell a database.
pub(crate) fn topology_labels(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let name = pending.new["spec"]["nodeName"].as_str().filter(|name| pending.old_value["spec"]["nodeName"] != *name);
    let Some(node) = name.and_then(|name| ctx.store.snapshot().find("nodes", "", name)) else { return Ok(()) };
    for label in ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"] {
        // A label of the pod's own stays, because its controller may select by it.
        if let Some(value) = node.meta.label(label).filter(|_| pending.new["metadata"]["labels"].get(label).is_none()) {
            pending.new["metadata"]["labels"][label] = json!(value);
        }
    }
    Ok(())
}

/// Refuses a resize that the node could never allocate. A set's controller learns that from the node, and then replaces
/// the pod.
pub(super) fn resize_fits(
    ctx: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    let spec = &pending.new["spec"];
    let name =
        spec["nodeName"].as_str().filter(|_| !request.user.is_controller() && *spec != pending.old_value["spec"]);
    let Some(node) = name.and_then(|name| ctx.store.snapshot().find("nodes", "", name)) else { return Ok(()) };
    let (asked, has) = (
        resource_list::of_pod(spec, ResourceField::Requests),
        resource_list::of_map(&node.value()["status"]["allocatable"]),
    );
    let lacking = ["cpu", "memory"].into_iter().filter_map(|name| {
        let number = if name == "cpu" { Quantity::milli_value } else { Quantity::value };
        let (asked, has) = (number(asked.get(name)?), number(has.get(name)?));
        (asked > has).then(|| format!("{name}, requested: {asked}, allocatable: {has}"))
    });
    let lacking = lacking.collect::<Vec<_>>().join("; ");
    if lacking.is_empty() {
        return Ok(());
    }
    let cause = Cause { reason: "NodeCapacity".into(), message: String::new(), field: String::new() };
    Err(pending
        .forbidden(&format!("node didn't have enough allocatable resources: {lacking}"))
        .with_causes(vec![cause]))
}
