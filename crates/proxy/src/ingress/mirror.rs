//! Copies of requests for other servers. Nobody waits for their answers, and one that is too slow is cut off.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::header::{CONTENT_LENGTH, HOST};
use http::{Request, Uri};
use stead_io::task;
use stead_kinds::ingress::config::Config;
use stead_net::ingress::{Route, Settings, Table};
use tokio::time::{Instant, timeout};

use super::bodies::{Progress, RequestBody, Taps, Upload};
use super::forward::{address, head};
use super::request::ClientRequest;
use super::variables::{filled, header_value};
use super::worker::Worker;

/// Copies that are under way at once. Requests that come meanwhile are not copied.
const COPIES_MAX: usize = 1024;

static UNDER_WAY: AtomicUsize = AtomicUsize::new(0);

/// `mirror-target`
pub fn to_url(
    worker: &Rc<Worker>,
    config: &Config,
    settings: &Settings,
    asked: &mut ClientRequest,
    body: &RequestBody,
) -> Option<()> {
    let (own, options) = (settings.mirror.as_ref()?, &settings.options.mirror);
    let url: Uri = filled(options.target.as_ref()?, asked).parse().ok()?;
    let place =
        (url.host()?.to_owned(), url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 }));
    let mut request = head(config, &own.options, asked, None);
    *request.uri_mut() = url.path_and_query()?.clone().into();
    request
        .headers_mut()
        .insert(HOST, options.host.as_ref().and_then(|host| header_value(host, asked)).or(place.0.parse().ok())?);
    if options.omits_body {
        request.headers_mut().remove(CONTENT_LENGTH);
    }
    let upload = match body {
        RequestBody::Gathered(spool) if !options.omits_body => RequestBody::Gathered(Rc::clone(spool)).upload(
            None,
            &Rc::new(Progress::new(Instant::now())),
            Taps::default(),
        ),
        RequestBody::Streamed(_) if !options.omits_body => tap(asked),
        _ => Upload::Nothing,
    };
    let within = own.options.connect_timeout;
    send(worker, own, request.map(|()| upload), async move |worker| {
        worker.names.find(worker.shared.server().as_deref(), &place, within).await
    })
}

/// A Gateway's `RequestMirror`.
pub fn to_route(
    worker: &Rc<Worker>,
    table: &Table,
    route: &Route,
    asked: &mut ClientRequest,
    has_body: bool,
) -> Option<()> {
    let pod = table.backend(route.goal)?.next(worker.turn(), &[])?.address;
    let request = head(&table.config, &route.settings.options, asked, None)
        .map(|()| if has_body { tap(asked) } else { Upload::Nothing });
    send(worker, &route.settings, request, async move |_| Some(pod))
}

/// The body follows while the request is passed on.
fn tap(asked: &mut ClientRequest) -> Upload {
    asked.parts.extensions.get_or_insert_default::<Taps>().add()
}

fn send(
    worker: &Rc<Worker>,
    settings: &Arc<Settings>,
    mut request: Request<Upload>,
    find: impl AsyncFnOnce(&Worker) -> Option<SocketAddr> + 'static,
) -> Option<()> {
    let (seat, worker, settings) = (Seat::take()?, Rc::clone(worker), Arc::clone(settings));
    request.extensions_mut().remove::<Taps>();
    task::spawn_local(async move {
        let (_seat, options, server) = (seat, &settings.options, find(&worker).await?);
        let line = worker.pool.line(server, options.protocol, &settings).await.ok()?;
        address(&mut request, &line, server, options.protocol);
        timeout(options.read_timeout, line.send(request, &worker.pool)).await.ok().map(drop)
    });
    Some(())
}

/// A place among the copies that may be under way.
struct Seat;

impl Seat {
    fn take() -> Option<Seat> {
        if UNDER_WAY.fetch_add(1, Ordering::Relaxed) < COPIES_MAX {
            return Some(Seat);
        }
        UNDER_WAY.fetch_sub(1, Ordering::Relaxed);
        None
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        UNDER_WAY.fetch_sub(1, Ordering::Relaxed);
    }
}
