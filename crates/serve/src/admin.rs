//! Serves the routes of [`stead_client::routes`] on the socket in the data directory. `for_users.rs` has those that the
//! API serves, too.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::Response;
use stead_backup_format::schedules;
use stead_client::routes::pause::{PAUSE, UNPAUSE};
use stead_client::routes::status::{self, Status};
use stead_client::routes::{self, certificates, down, network};
use stead_host::rootless;
use stead_json::json;
use tokio::sync::oneshot;

use crate::auth::rotation;
use crate::bodies::{Out, json_response, refusal};
use crate::down::{Containers, Down};
use crate::process::is_service;
use crate::{Role, Server};

pub mod backup;
mod commands;
mod duties;
mod facts;
mod findings;
pub mod for_users;
pub(crate) mod forwards;
pub mod images;
pub mod metrics;
mod pause;
pub(crate) mod problems;
mod safety;

/// Serves an endpoint for the administrator. `None` for other paths.
pub async fn serve(server: &Server, path: &str, query: Option<&str>) -> Option<Response<Out>> {
    match path {
        status::PATH => {
            let mut status = status(server);
            if query == Some(status::WITH_PROBLEMS) {
                status.problems = Some(problems::for_status(server));
                status.alerts = Some(crate::alerts::targets(server));
            }
            Some(json_response(json!(status)))
        }
        network::PATHS => Some(json_response(json!(server.machines.paths.probe_now().await))),
        network::RECONNECT => {
            let address = query?;
            let done = match &server.role {
                Role::Joined(link) => {
                    link.turn_to(address);
                    Ok(())
                }
                Role::OneOfSeveral { own_etcd: Some(etcd), .. } => etcd.add_peer(address),
                Role::Single | Role::OneOfSeveral { own_etcd: None, .. } => Ok(()),
            };
            Some(outcome(done.map(|()| json!(null))))
        }
        _ if !server.role.is_server() && ![down::PATH, PAUSE, UNPAUSE].contains(&path) => {
            let why = format!("this machine is a node of {}: run the command there", server.admin.url);
            Some(refusal(http::StatusCode::BAD_REQUEST, &why))
        }
        PAUSE | UNPAUSE => Some(match pause::set(server, path == PAUSE, query.unwrap_or_default()).await {
            Ok(changed) => json_response(json!(changed)),
            Err(why) => refusal(http::StatusCode::INTERNAL_SERVER_ERROR, &why),
        }),
        network::FORWARDS if rootless::is_inside() && !rootless::sealed::is_inside() => {
            let head = server.plane.head();
            let port = forwards::open(server.admin.data_dir.get()?, &head.store.snapshot, query?.parse().ok()?);
            Some(outcome(port.map(|port| json!(port))))
        }
        certificates::REVOKE => Some(outcome(rotation::revoke(server).await)),
        certificates::ROTATE => {
            let late = rotation::rotate(server, certificates::is_forced(query)).await;
            Some(outcome(late.map(|late| json!(late))))
        }
        down::PATH => {
            let Some(containers) = Containers::of_query(query) else {
                return Some(refusal(http::StatusCode::BAD_REQUEST, "the query is not understood"));
            };
            let (done, finished) = oneshot::channel();
            let connections = Arc::clone(&server.admin.connections);
            let sent = server.admin.down.send(Down { containers, done, connections }).await;
            let outcome = match sent {
                Ok(()) => finished.await.unwrap_or_else(|_| Err("the server ended before its containers".into())),
                Err(_) => Err("the server is stopping already".into()),
            };
            Some(match outcome {
                Ok(()) => json_response(json!(down::Stopped { stopped: true })),
                Err(why) => refusal(http::StatusCode::INTERNAL_SERVER_ERROR, &why),
            })
        }
        _ => Some(match backup::serve(server, routes::backup::Request::parse(path, query)?).await {
            Ok(outcome) => json_response(outcome),
            Err(why) => refusal(http::StatusCode::INTERNAL_SERVER_ERROR, &why),
        }),
    }
}

fn status(server: &Server) -> Status {
    let seconds = server.admin.started.elapsed().as_secs();
    let uptime = match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min", seconds / 60),
        3600..86400 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} d {} h", seconds / 86400, seconds % 86400 / 3600),
    };
    let head = server.plane.head();
    let settings = server.admin.settings.get();
    Status {
        server: server.admin.url.clone(),
        uptime,
        pid: rootless::visible_pid(),
        memory_megabytes: resident_megabytes(),
        runs_drills: true,
        restores_in_place: true,
        containers_since: containers_since(server),
        backups: schedules::all(&head.store.snapshot, server.admin.data_dir.get()),
        retained_backups: schedules::retained(&head.store.snapshot),
        paused: pause::paused(server),
        machines: server.machines.ways.load().iter().map(|route| route.for_status()).collect(),
        node: server.role.link().map(|link| link.name.clone()),
        servers: server.role.servers().map(|servers| servers.status()),
        etcd: server.role.own_etcd().map(|etcd| etcd.status.borrow().clone()),
        addresses: crate::site::status(server),
        notes: notes(server).into_iter().map(|(subject, text)| (subject.to_owned(), text)).collect(),
        uptime_seconds: seconds,
        settings: settings.map(|all| all.iter().map(|(flag, value)| (flag.to_string(), value.clone())).collect()),
        is_service: is_service(),
        trouble: server.plane.outage().map(|why| why.to_string()).or_else(|| server.plane.shortage()),
        problems: None,
        alerts: None,
        is_waiting: false,
    }
}

fn containers_since(server: &Server) -> BTreeMap<String, i64> {
    let hosts = server.hosts.get().into_iter().flatten();
    hosts
        .map(|(name, host)| (name.clone(), host.earliest_start().map_or(i64::MAX, |start| start.as_second())))
        .collect()
}

/// Pairs of a subject and a sentence.
fn notes(server: &Server) -> Vec<(&'static str, String)> {
    let volumes =
        crate::machines::restored::volumes_without_object(server).into_iter().map(|(_, text)| ("volumes", text));
    let compaction =
        server.role.servers().and_then(|servers| servers.compaction_advice()).map(|text| ("etcd", text.into()));
    let rotation = server.certificates.get().filter(|own| !own.pki.state().retiring.is_empty());
    let rotation = rotation.map(|_| ("keys", "the old CA still counts; run `stead certificates rotate` again".into()));
    let oidc = server.oidc.get().into_iter().flat_map(|oidc| oidc.troubles()).map(|text| ("oidc", text));
    let given_up = server.admin.data_dir.get().map(|dir| crate::recovery::given_up::notes(dir)).unwrap_or_default();
    let lacks = rootless::is_inside().then(|| [rootless::lack_of_limits(), rootless::lack_of_uplink()]);
    volumes
        .chain(lacks.into_iter().flatten().flatten().map(|text| ("rootless", text)))
        .chain(given_up.into_iter().map(|text| ("recovery", text)))
        .chain(compaction)
        .chain(rotation)
        .chain(oidc)
        .chain(crate::audit_lapse::note(server).map(|text| ("audit", text)))
        .collect()
}

fn outcome(result: anyhow::Result<stead_json::Value>) -> Response<Out> {
    result.map_or_else(|why| refusal(http::StatusCode::CONFLICT, &format!("{why:#}")), json_response)
}

fn resident_megabytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.split_whitespace().next().and_then(|kb| kb.parse::<u64>().ok()).unwrap_or(0) / 1024
}
