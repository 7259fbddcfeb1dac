//! Who may read a node's own port. As with a kubelet, the API server decides, by the subresource of `nodes` that a path
//! belongs to.

use std::sync::Arc;

use http::request::Parts;
use http::{Response, StatusCode};
use stead_api::{Status, User, Verb};
use stead_apiserver::Attributes;
use stead_json::{Value, json};

use crate::Server;
use crate::bodies::Out;
use crate::link::Link;

pub async fn serve(server: Arc<Server>, node: Arc<str>, peer: Option<Arc<User>>, parts: Parts) -> Response<Out> {
    let is_head = parts.method == http::Method::HEAD;
    let answer = async {
        authorize(&server, &node, peer, &parts).await?;
        let work = stead_io::task::spawn_blocking(move || super::serve(&server, &node, parts.uri.path(), &parts));
        work.await.map_err(|error| Status::internal(error.to_string()))?
    };
    let response = answer.await.unwrap_or_else(|why| {
        super::plain(StatusCode::from_u16(why.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), &why.message)
    });
    // Over HTTP/2 the body would be sent, which clients take as an error.
    response.map(|body| if is_head { Out::pieces(Vec::new()) } else { body })
}

async fn authorize(server: &Server, node: &str, peer: Option<Arc<User>>, parts: &Parts) -> Result<(), Status> {
    let link = server.role.link();
    let user = match (crate::auth::bearer(&parts.headers), link) {
        (None, _) => peer.ok_or_else(Status::unauthorized)?,
        (Some(_), None) => crate::auth::users(server, None, &parts.headers)?.0,
        (Some(token), Some(link)) => {
            let status = review(link, "authentication", "TokenReview", json!({"token": token})).await?;
            let name = status["user"]["username"]
                .as_str()
                .filter(|_| status["authenticated"] == true)
                .ok_or_else(Status::unauthorized)?;
            let groups = stead_json::from_value(status["user"]["groups"].clone()).unwrap_or_default();
            Arc::new(User { name: name.into(), groups, ..User::default() })
        }
    };
    let subresources: &[&str] = match parts.uri.path().split('/').nth(1).unwrap_or_default() {
        "metrics" => &["metrics"],
        "stats" => &["stats"],
        "logs" => &["log"],
        "pods" | "runningpods" => &["pods", "proxy"],
        "healthz" => &["healthz", "proxy"],
        "configz" => &["configz", "proxy"],
        _ => &["proxy"],
    };
    for subresource in subresources {
        let is_allowed = if let Some(link) = link {
            let wanted = json!({"verb": "get", "resource": "nodes", "subresource": subresource, "name": node});
            let spec = json!({"user": user.name, "groups": user.groups, "resourceAttributes": wanted});
            review(link, "authorization", "SubjectAccessReview", spec).await?["allowed"] == true
        } else {
            let wanted =
                Attributes { verb: "get", resource: "nodes", subresource, name: node, ..Attributes::default() };
            stead_apiserver::authorize(&server.plane.head().store.snapshot, &user, &wanted).is_ok()
        };
        if is_allowed {
            return Ok(());
        }
    }
    let why = format!(
        "Forbidden (user={}, verb=get, resource=nodes, subresource(s)=[{}])\n",
        user.name,
        subresources.join(" ")
    );
    Err(Status::new(403, "Forbidden", why))
}

/// A machine that has joined has neither the key of tokens nor the roles.
async fn review(link: &Link, group: &str, kind: &str, spec: Value) -> Result<Value, Status> {
    let body = json!({"apiVersion": format!("{group}.k8s.io/v1"), "kind": kind, "spec": spec});
    let answer = link.call(Verb::Create, &format!("/apis/{group}.k8s.io/v1/{}s", kind.to_lowercase()), &body).await;
    answer.map(|review| review["status"].clone()).map_err(|why| Status::unavailable(why.to_string()))
}
