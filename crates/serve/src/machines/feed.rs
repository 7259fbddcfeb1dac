//! Sends a machine the frames of `stead_node::feed`. A slow machine gets fewer and larger ones, so nothing queues up.

use std::future::poll_fn;
use std::sync::{Arc, PoisonError};
use std::task::Poll;
use std::time::Duration;

use http::Response;
use stead_api::Status;
use stead_apiserver::Head;
use stead_io::task;
use stead_node::feed::{Feed, kinds};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use super::admission::is_member;
use crate::Server;
use crate::bodies::Out;

/// After this time without a frame, an empty line shows that the connection works.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Lets the changes of a busy cluster gather.
const PAUSE: Duration = Duration::from_millis(5);

pub fn serve(server: &Arc<Server>, node: &str, uid: &str, instance: &str) -> Result<Response<Out>, Status> {
    if !is_member(&server.plane.head(), node, uid) {
        return Err(Status::expired(format!("the cluster no longer has the node {node}")));
    }
    let may_be = {
        let (node, instance) = (node.to_owned(), instance.to_owned());
        // Earlier releases name no hardware.
        move |head: &Head| instance.is_empty() || stead_kinds::machine::may_be(&head.store.snapshot, &node, &instance)
    };
    if !may_be(&server.plane.head()) {
        if server.machines.twins.lock().unwrap_or_else(PoisonError::into_inner).insert(node.into()) {
            crate::node::events::warn_of_node(
                &server.plane,
                node,
                "NodeCopied",
                "A second machine has the disk of this node, and was refused",
            );
        }
        return Err(Status::new(409, "Conflict", stead_kinds::machine::twin_refusal(node)));
    }
    let (plane, node, uid, place) =
        (server.plane.clone(), node.to_owned(), uid.to_owned(), server.plane.request_memory().watch()?);
    // The machine then asks another server.
    let is_cut_off = {
        let servers = server.role.servers().cloned();
        move || servers.as_ref().is_some_and(|servers| servers.is_cut_off())
    };
    let (frames, body) = mpsc::channel(1);
    task::spawn(async move {
        let (_place, mut feed, mut due) = (place, Feed::new(&node), Instant::now());
        let mut changes: Vec<_> = kinds().map(|kind| plane.changes(kind)).collect();
        // The agent would register again if it saw its Node deleted.
        while let Ok(room) = frames.reserve().await
            && !is_cut_off()
            && let Some(head) = Some(plane.head()).filter(|head| is_member(head, &node, &uid) && may_be(head))
        {
            let frame = feed.next(&head.store).map(|frame| format!("{frame}\n"));
            drop(head);
            if let Some(line) = frame.or_else(|| (due <= Instant::now()).then(|| "\n".into())) {
                room.send(line.into());
                due = Instant::now() + SILENCE_MAX;
            }
            sleep(PAUSE).await;
            let mut waits: Vec<_> = changes.iter_mut().map(|kind| Box::pin(kind.changed())).collect();
            let any = poll_fn(|cx| {
                if waits.iter_mut().any(|wait| wait.as_mut().poll(cx).is_ready()) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            let _ = timeout_at(due, any).await;
            drop(waits);
            changes.iter_mut().for_each(|kind| kind.mark_unchanged());
        }
    });
    Ok(Response::new(Out::Stream(body)))
}
