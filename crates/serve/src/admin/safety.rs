//! `/-/safety?namespace=…`: what the sets and claims survive, for users who may list them and their backups.
//! With `by=application`, the claims of a Deployment or of a custom resource are one item. With `fresh=true`, a user
//! who may list repositories gets a new look into them.

use std::sync::Arc;
use std::time::Duration;

use stead_api::{KindName, Request, Status};
use stead_apiserver::Attributes;
use stead_client::routes::safety::Safety;
use stead_control::names::{CLAIM, NODE, REPOSITORY, SET_BACKUP, STATEFUL_SET};
use stead_json::{Value, json};

use crate::Server;

/// A page that polls, or a tenant, causes one look into each repository in this time.
pub(super) const SIGHTING_AGE_MAX: Duration = Duration::from_secs(30);

pub async fn serve(server: &Arc<Server>, request: &Request) -> Result<Value, Status> {
    let namespace = request.options.param("namespace").unwrap_or_default().to_owned();
    let may_list = |kind: KindName, namespace: &str| {
        let (resource, group) = kind.split_once('.').unwrap_or((kind, ""));
        let attributes = Attributes { verb: "list", group, resource, namespace, ..Attributes::default() };
        stead_apiserver::authorize(&server.plane.head().store.snapshot, &request.user, &attributes)
    };
    for kind in [CLAIM, STATEFUL_SET, SET_BACKUP] {
        may_list(kind, &namespace)?;
    }
    let is_by_application = request.options.param("by") == Some("application");
    let sees_nodes = may_list(NODE, "").is_ok();
    let wants_fresh = request.options.param("fresh") == Some("true") && may_list(REPOSITORY, "").is_ok();
    let age_max = if wants_fresh { Duration::ZERO } else { SIGHTING_AGE_MAX };
    let (sightings, ()) = tokio::join!(crate::sightings::gather(server, age_max), server.fills.refresh());
    let _turn = server.fairness.encoding.acquire().await;
    let server = Arc::clone(server);
    let answer = move || {
        let head = server.plane.head();
        let items =
            stead_safety::assess(&head.store.snapshot, &namespace, &sightings, stead_io::clock::now(), &|claim| {
                server.fills.of_claim(claim)
            });
        json!(Safety {
            items: if is_by_application { stead_safety::by_application(items) } else { items },
            disks: sees_nodes.then(|| server.fills.disks()),
            named_disks: sees_nodes.then(|| server.fills.named_disks()),
            syncs: server.fills.syncs(&namespace),
        })
    };
    stead_io::task::spawn_blocking(answer).await.map_err(|error| Status::internal(error.to_string()))
}
