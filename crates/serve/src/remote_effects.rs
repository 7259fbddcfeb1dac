//! Effects that take time or need connections: calls webhooks, measures pods and cleans up extension API servers, and
//! sends the results to the plane.
//!
//! Guarantees: nothing runs on the plane's thread, and these tasks do not keep the server alive.

use std::sync::{Arc, Weak};

use stead_control::Measured;
use stead_io::task;
use tokio::runtime::Handle;

use crate::Server;
use crate::node::metrics_api;
use crate::outbound::{aggregator, webhooks};
use crate::plane_thread::Waiting;

/// Starts to carry out these effects.
pub fn start(server: &Arc<Server>, runtime: &Handle) {
    let (server, runtime) = (Arc::downgrade(server), runtime.clone());
    let plane = server.upgrade().map(|server| server.plane.clone());
    let doer = move |waiting| {
        task::spawn_on(&runtime, go_on(Weak::clone(&server), waiting));
    };
    if let Some(plane) = plane {
        plane.ask_through(Box::new(doer));
    }
}

async fn go_on(server: Weak<Server>, waiting: Waiting) {
    let Some(server) = server.upgrade() else { return };
    match waiting {
        Waiting::Request(plan, answer) => {
            let request = webhooks::answered(&server, *plan).await;
            server.plane.ask(request, answer);
        }
        Waiting::Usage => {
            let adapters = aggregator::metrics::ask_all(&server).await;
            let measured = Measured { adapters, ..metrics_api::measured(&server).await };
            let plane = server.plane.clone();
            let _ = task::spawn_blocking(move || plane.measured(measured)).await;
        }
        Waiting::Transfer(key) => {
            if let Ok(volumes) = crate::volumes::of(&server) {
                stead_transfer_io::runner::begin(volumes, key);
            }
        }
        Waiting::Sweep(effect) => aggregator::sweep(&server, *effect).await,
        Waiting::Own(id, review_request) => {
            let said = webhooks::ask(&server, &review_request).await;
            let plane = server.plane.clone();
            // Blocks while the plane's queue is full.
            let _ = task::spawn_blocking(move || plane.answer(id, said)).await;
        }
    }
}
