//! The routes with which `stead backup` and `stead restore` reach the server.

use std::sync::Arc;

use stead_client::routes::backup::Request;
use stead_host::workspace::Workspace;
use stead_io::task;
use stead_json::{Value, json};
use stead_transfer_io::archive::{self, ArchiveRequest};

use crate::Server;

pub async fn serve(server: &Server, request: Request<'_>) -> Result<Value, String> {
    let data_dir = server.admin.data_dir.get().cloned().ok_or("the server is still starting")?;
    let name = request.workspace;
    let workspace = name.map_or_else(|| Workspace::create(&data_dir), |name| Workspace::join(&data_dir, name));
    let workspace = workspace.map_err(|error| error.to_string())?;
    if !request.prepares_backup {
        task::spawn_blocking(move || workspace.outlive_others());
        return Ok(json!({}));
    }
    server.role.catch_up().await.map_err(|status| status.message)?;
    let volumes: Arc<dyn stead_transfer_io::Server> = crate::volumes::of(server).map_err(|status| status.message)?;
    let request = ArchiveRequest { workspace, has_volumes: request.has_volumes, is_in_one_directory: name.is_none() };
    let prepare = move || archive::prepare(&volumes, request);
    let prepared = task::spawn_blocking(prepare).await.map_err(|error| error.to_string())?;
    prepared.map(|prepared| json!(prepared)).map_err(|error| format!("{error:#}"))
}
