//! The eviction of a pod from a cordoned node waits until another machine has the first copy of its volumes, and until
//! the volumes without a pod have left. `kubectl drain` prints each refusal, and asks again after five seconds.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use stead_api::time::rfc3339;
use stead_api::{Object, Request, Status};
use stead_json::json;
use stead_kinds::persistentvolume::directory::bound_to;
use stead_kinds::persistentvolume::moves::{self, EVICTING, FINALIZER, FOLLOW_POD, KEEP_VOLUMES, Move, Phase};
use stead_kinds::persistentvolume::replicas::{PeerState, Replicas};
use stead_store::Snapshot;

use crate::Context;
use crate::drain::{self, Bound};

const MARK_EVERY: SignedDuration = SignedDuration::from_secs(60);

enum Verdict {
    Evict,
    /// The pod stops, and its object stays until its volumes have left.
    EvictAndHold,
    Refuse(String),
}

fn cordoned_node<'a>(snapshot: &'a Snapshot, pod: &Object) -> Option<&'a Arc<Object>> {
    snapshot.find("nodes", "", pod.field("spec.nodeName")?).filter(|node| drain::is_cordoned(node))
}

/// The namespace to which messages are limited, because a tenant may evict pods, too.
fn visible_namespace<'a>(request: &Request, pod: &'a Object) -> Option<&'a str> {
    let is_administrator = request.user.groups.iter().any(|group| group == "system:masters");
    if is_administrator { None } else { Some(&pod.key.namespace) }
}

pub fn warning(ctx: &Context, request: &Request, pod: &Object) -> Option<String> {
    let snapshot = ctx.store.snapshot();
    drain::warning(snapshot, cordoned_node(snapshot, pod)?, visible_namespace(request, pod), ctx.now)
}

/// Returns whether the pod needs a [`hold`]. A refusal marks the pod, upon which a controller starts the moves.
pub fn wait_for_copies(ctx: &mut Context, request: &Request, pod: &Arc<Object>) -> Result<bool, Status> {
    match judge(ctx.store.snapshot(), pod, visible_namespace(request, pod), ctx.now) {
        Verdict::Evict => Ok(false),
        Verdict::EvictAndHold => Ok(true),
        Verdict::Refuse(why) => {
            mark(ctx, request, pod)?;
            Err(Status::new(429, "TooManyRequests", format!("Cannot evict pod yet: {why}")))
        }
    }
}

/// Records that somebody still asks for the eviction.
pub fn mark(ctx: &mut Context, request: &Request, pod: &Arc<Object>) -> Result<(), Status> {
    let marked = pod.meta.annotation(EVICTING).and_then(|text| text.parse().ok());
    if marked.is_none_or(|marked| ctx.now.duration_since(marked).abs() >= MARK_EVERY) {
        let mut value = pod.value();
        value["metadata"]["annotations"][EVICTING] = json!(rfc3339(ctx.now));
        super::write(ctx, request, "pods", Arc::clone(pod), value)?;
    }
    Ok(())
}

pub fn hold(ctx: &mut Context, request: &Request, pod: Arc<Object>) -> Result<Arc<Object>, Status> {
    let mut value = pod.value();
    let others = pod.meta.finalizers.iter().map(String::as_str).filter(|name| *name != FINALIZER);
    value["metadata"]["finalizers"] = others.chain([FINALIZER]).map(stead_json::Value::from).collect();
    super::write(ctx, request, "pods", pod, value)
}

fn judge(snapshot: &Snapshot, pod: &Object, visible: Option<&str>, now: Timestamp) -> Verdict {
    let Some(node) = cordoned_node(snapshot, pod) else { return Verdict::Evict };
    let is_live = !pod.meta.is_deleting() && !drain::has_finished(pod);
    if is_live
        && drain::is_up(node)
        && let Some(why) = syncing_replica(snapshot, pod)
    {
        return Verdict::Refuse(why);
    }
    if !drain::waits_for_volumes(snapshot, node) {
        return Verdict::Evict;
    }
    let own = if is_live { drain::leaving_with(snapshot, pod, now) } else { Vec::new() };
    // Nothing can be copied from a node that is down, and its other pods have to get away.
    if drain::is_up(node) {
        if let Some(uncopied) = own.iter().find(|(_, volume)| !has_first_copy(snapshot, volume)) {
            return Verdict::Refuse(refusal(snapshot, node, *uncopied));
        }
        if let Some(&(claim, volume)) = drain::unused_on(snapshot, node, now).first() {
            if visible.is_some_and(|namespace| *namespace != *claim.key.namespace) {
                return Verdict::Refuse(
                    "volumes without a pod leave its node first; see kubectl get volumemoves".into(),
                );
            }
            return Verdict::Refuse(format!("the unused {}", refusal(snapshot, node, (claim, volume))));
        }
    }
    if own.is_empty() { Verdict::Evict } else { Verdict::EvictAndHold }
}

fn syncing_replica(snapshot: &Snapshot, pod: &Object) -> Option<String> {
    if !moves::is_replaced(pod) || pod.field("status.phase") == Some("Pending") {
        return None;
    }
    let is_syncing = |volume: &Object| Replicas::of(volume).is_some_and(|all| all.peer_state == PeerState::Syncing);
    let bound = bound_to(&pod.value(), |key| snapshot.get(key));
    let (claim, _) = bound.iter().find(|(_, volume)| is_syncing(volume))?;
    Some(format!(
        "the second replica of claim {} is syncing. To stop the pod anyway: kubectl -n {} delete pod {}",
        claim.key.name, pod.key.namespace, pod.key.name
    ))
}

fn last_state(snapshot: &Snapshot, volume: &Object) -> Move {
    drain::last_move(snapshot, volume).map(|last| Move::of(last)).unwrap_or_default()
}

fn has_first_copy(snapshot: &Snapshot, volume: &Object) -> bool {
    let state = last_state(snapshot, volume);
    let target = snapshot.find("nodes", "", &state.to);
    (Phase::Waiting..Phase::Moved).contains(&state.phase)
        && target.is_some_and(|node| drain::is_up(node) && !drain::is_cordoned(node))
}

fn refusal(snapshot: &Snapshot, node: &Object, (claim, volume): Bound) -> String {
    let state = last_state(snapshot, volume);
    let progress = if state.phase != Phase::Skipped && !state.message.is_empty() {
        format!("cannot move now: {}", state.message)
    } else if state.phase == Phase::Pending || state.has_ended() {
        "is about to be copied to another node".into()
    } else {
        format!(
            "is being copied to node {} ({} of {} MiB)",
            state.to,
            state.copied_bytes >> 20,
            state.total_bytes >> 20
        )
    };
    let name = &claim.key.name;
    format!(
        "claim {name} {progress}. To leave it on this node: kubectl -n {} annotate --overwrite pvc {name} \
         {FOLLOW_POD}=false. To leave all, as for a reboot: kubectl annotate node {} {KEEP_VOLUMES}=true",
        claim.key.namespace, node.key.name
    )
}
