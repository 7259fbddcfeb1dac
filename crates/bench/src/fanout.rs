//! Watch fan-out: many watchers of one namespace, and how fast a burst of changes reaches all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use stead_json::json;

use crate::client::{Connection, Target};
use crate::crud::{make_namespace, remove_namespace};
use crate::media_type::Events;
use crate::plan::Plan;
use crate::scan::SAMPLE_EVERY;
use crate::stats::report;

const NAMESPACE: &str = "stead-bench-watch";
const TEXT_BYTES: usize = 200;
/// A server may end a watch at any time; one that does it this often for one watcher is not measured.
const RESUMED_MAX: usize = 1000;

pub async fn run(target: &Target, plan: &Plan) -> Result<()> {
    make_namespace(target, NAMESPACE).await?;
    let collection = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
    let list = target.connect().await?.get(&collection).await?;
    let revision = list["metadata"]["resourceVersion"].as_str().context("the list has no revision")?.to_owned();
    let begun = Instant::now();
    let mut watchers = Vec::new();
    for mut connection in target.connections(plan.watchers).await? {
        let body = watch(&mut connection, &collection, &revision).await?;
        let place = Position { collection: collection.clone(), revision: revision.clone() };
        let (changes, target) = (plan.changes, target.clone());
        watchers.push(tokio::spawn(follow(target, connection, body, place, changes, begun)));
    }
    let written = Instant::now();
    let next = Arc::new(AtomicUsize::new(0));
    let writers: Vec<_> = (target.connections(plan.workers).await?.into_iter())
        .map(|connection| tokio::spawn(write(connection, collection.clone(), Arc::clone(&next), plan.changes, begun)))
        .collect();
    for writer in writers {
        writer.await??;
    }
    let (mut delays, mut bytes, mut resumed) = (Vec::new(), 0, 0);
    for watcher in watchers {
        let seen = watcher.await??;
        delays.extend(seen.delays);
        bytes += seen.bytes;
        resumed += seen.resumed;
    }
    let elapsed = written.elapsed();
    let deliveries = plan.changes * plan.watchers;
    report(&format!("watch deliveries ({} watchers)", plan.watchers), deliveries, elapsed, &mut delays);
    println!("{:<34} {:>12.0}", "watch (MB)", bytes as f64 / 1e6 / elapsed.as_secs_f64());
    if resumed > 0 {
        println!("{:<34} {resumed:>12}", "watches that the server ended");
    }
    remove_namespace(target, NAMESPACE).await
}

async fn write(
    mut connection: Connection,
    collection: String,
    next: Arc<AtomicUsize>,
    changes: usize,
    begun: Instant,
) -> Result<()> {
    let text = "x".repeat(TEXT_BYTES);
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= changes {
            return Ok(());
        }
        let sent = begun.elapsed().as_nanos().to_string();
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("w-{number}")},
            "data": {"text": text, "sent": sent}});
        connection.create(&collection, &object).await?;
    }
}

struct Seen {
    bytes: usize,
    /// How often the server ended the watch.
    resumed: usize,
    /// From before a change was sent until its event was here, of the sampled events.
    delays: Vec<Duration>,
}

/// Where a watcher is: after this revision of the collection.
struct Position {
    collection: String,
    revision: String,
}

async fn watch(connection: &mut Connection, collection: &str, revision: &str) -> Result<Incoming> {
    let path = format!("{collection}?watch=true&resourceVersion={revision}");
    connection.open(Method::GET, &path, "", Default::default()).await
}

/// Reads events until all have come; every so many one is decoded and compared with what was written. A watch that the
/// server ends goes on after the last decoded event, as clients do it.
async fn follow(
    target: Target,
    mut _held: Connection,
    mut body: Incoming,
    mut place: Position,
    changes: usize,
    begun: Instant,
) -> Result<Seen> {
    let mut events = Events::of(target.format, SAMPLE_EVERY);
    let mut seen = Seen { bytes: 0, resumed: 0, delays: Vec::new() };
    while events.seen() < changes {
        let Some(Ok(frame)) = body.frame().await else {
            seen.resumed += 1;
            ensure!(seen.resumed < RESUMED_MAX, "a watch ended {RESUMED_MAX} times, the last after {}", events.seen());
            events.rewind();
            _held = target.connect().await?;
            body = watch(&mut _held, &place.collection, &place.revision).await?;
            continue;
        };
        let Ok(data) = frame.into_data() else { continue };
        seen.bytes += data.len();
        events.feed(&data, |event| {
            let object = &event["object"];
            let data = &object["data"];
            ensure!(event["type"] == "ADDED", "an event that nobody caused: {event}");
            ensure!(
                data["text"].as_str().is_some_and(|text| text.len() == TEXT_BYTES),
                "not what was written: {event}"
            );
            let sent =
                data["sent"].as_str().and_then(|nanos| nanos.parse().ok()).context("an event without its time")?;
            seen.delays.push(begun.elapsed().saturating_sub(Duration::from_nanos(sent)));
            let revision = object["metadata"]["resourceVersion"].as_str().context("an event without a revision")?;
            revision.clone_into(&mut place.revision);
            Ok(())
        })?;
    }
    Ok(seen)
}
