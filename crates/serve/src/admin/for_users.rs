//! What commands ask through the API, so that they need no root. RBAC decides by method and path, as for other
//! non-resource URLs.

use std::sync::Arc;

use http::Response;
use http::request::Parts;
use stead_api::{Request, Status};
use stead_client::routes::{self, Printed, alerts, delegated, network, pause, safety, status};

use super::{findings, images};
use crate::Server;
use crate::bodies::{Out, json_response};
use crate::upload::Upload;

pub async fn serve(
    server: &Arc<Server>,
    request: &Request,
    parts: Parts,
    mut body: Upload,
) -> Result<Response<Out>, Status> {
    let route = (parts.method.as_str(), parts.uri.path());
    if route == ("GET", routes::findings::PATH) {
        return findings::serve(server, request.clone()).await.map(json_response);
    }
    if route == ("GET", safety::PATH) {
        return super::safety::serve(server, request).await.map(json_response);
    }
    stead_apiserver::authorize_request(&server.plane.head().store.snapshot, request)?;
    let data_dir = server.admin.data_dir.get().ok_or_else(Status::no_such_path)?;
    let outcome = match route {
        ("GET", status::PATH | network::PATHS) | ("POST", pause::PAUSE | pause::UNPAUSE) => {
            return super::serve(server, parts.uri.path(), parts.uri.query()).await.ok_or_else(Status::no_such_path);
        }
        ("POST", alerts::SET) => crate::alerts::set(server, &body.read(server.plane.request_memory()).await?.0).await,
        ("POST", alerts::TEST) => crate::alerts::test(server, super::facts::own_name(server)).await,
        ("POST", delegated::PATH) => {
            super::commands::start(server, &request.user, data_dir, &body.read(server.plane.request_memory()).await?.0)
        }
        ("POST", routes::images::PATH) => {
            images::serve(data_dir, &body.read(server.plane.request_memory()).await?.0).await
        }
        ("PUT", routes::images::PATH) => {
            images::receive(data_dir, request.options.param(routes::images::FILE).unwrap_or_default(), body.take()?)
                .await
        }
        _ => return Err(Status::no_such_path()),
    };
    outcome
        .map(|output| json_response(stead_json::json!(Printed { output })))
        .map_err(|why| Status::bad_request(stead_host::error_text(&*why)))
}
