//! The server's memory beside the JSON of the objects that `scale --keep` leaves.

use anyhow::{Result, ensure};
use http::Method;
use http_body_util::BodyExt;

use crate::client::Target;
use crate::plan::Plan;
use crate::process::{memory, total_resident};

const COLLECTIONS: [&str; 7] = [
    "/api/v1/pods",
    "/api/v1/events",
    "/api/v1/nodes",
    "/api/v1/persistentvolumes",
    "/api/v1/persistentvolumeclaims",
    "/apis/coordination.k8s.io/v1/leases",
    "/apis/discovery.k8s.io/v1/endpointslices",
];

pub async fn run(target: &Target, plan: &Plan) -> Result<()> {
    ensure!(!plan.pids.is_empty(), "memory needs --pid N");
    ensure!(target.format == stead_api::Format::Json, "memory compares with JSON: leave out --protobuf");
    let kilobytes = total_resident(plan)?;
    memory(plan, "now")?;
    let (mut connection, mut json_bytes) = (target.connect().await?, 0);
    for collection in COLLECTIONS {
        let mut body = connection.open(Method::GET, collection, "", Default::default()).await?;
        while let Some(frame) = body.frame().await {
            json_bytes += frame?.data_ref().map_or(0, |data| data.len());
        }
    }
    println!("{:<34} {:>9.1} MB", "JSON of the objects", json_bytes as f64 / 1024.0 / 1024.0);
    println!("{:<34} {:>9.1} times", "memory beside the JSON", kilobytes as f64 * 1024.0 / json_bytes as f64);
    Ok(())
}
