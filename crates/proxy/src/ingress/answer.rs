//! Answers a request to the Ingress proxy, in the order of nginx's phases: routing, access, the pod, error pages, the
//! response's filters.

use std::rc::Rc;

use http::header::{AUTHORIZATION, CONTENT_LENGTH, WWW_AUTHENTICATE};
use http::{HeaderName, Request, Response, StatusCode};
use hyper::body::Incoming;
use stead_kinds::ingress::options::Protocol;
use stead_kinds::ingress::snippet::HeaderAction;
use stead_net::ingress::{Route, Table};

use super::bodies::{Answer, RequestBody};
use super::forward::forward;
use super::pages::{Early, page};
use super::record::Record;
use super::request::ClientRequest;
use super::script::Script;
use super::variables::header_value;
use super::worker::{Peer, Worker};
use super::{access, filters, headers, mirror, response, routing, spool};

/// The headers that tell an error page's server what has failed.
const ABOUT_ERROR: [(&str, &str); 6] = [
    ("x-format", "$http_accept"),
    ("x-original-uri", "$request_uri"),
    ("x-namespace", "$namespace"),
    ("x-ingress-name", "$ingress_name"),
    ("x-service-name", "$service_name"),
    ("x-service-port", "$service_port"),
];

pub async fn answer(worker: &Rc<Worker>, peer: &Rc<Peer>, request: Request<Incoming>) -> Response<Answer> {
    let ((parts, body), table) = (request.into_parts(), worker.table());
    let Some(mut record) = ClientRequest::new(peer, parts).map(|asked| Record::begin(worker, &table, asked)) else {
        return page(StatusCode::BAD_REQUEST);
    };
    let (asked, config, mut script) = (&mut record.asked, &*table.config, Script::default());
    if !config.headers.allows_any_name {
        headers::remove_if(&mut asked.parts.headers, |name| {
            !(headers::is_plain(name)
                || config.headers.allows_underscores && headers::is_plain(&name.replace('_', "-")))
        });
    }
    asked.origin.follow(&config.forwarding, peer, &asked.parts.headers);
    let mut body = RequestBody::from(body);
    let mut response = match routing::route(&table, asked, &mut script) {
        Ok(route) => serve(worker, &table, route, &script, asked, &mut body).await.unwrap_or_else(|early| *early),
        Err(early) => *early,
    };
    body.discard(asked.parts.version);
    let route = asked.route.clone();
    let options = route.as_ref().map_or(&config.defaults, |route| &route.settings.options);
    if options.error_pages.statuses.contains(&response.status().as_u16())
        && !(options.error_pages.spares_pods && asked.outcome.pod_status.is_some())
    {
        response = Box::pin(error_page(worker, &table, route.as_deref(), asked, response)).await;
    }
    response::set_headers(config, options, &script, asked, &mut response);
    let response = filters::apply(worker, config, options, asked, response);
    record.end(response)
}

async fn serve(
    worker: &Rc<Worker>,
    table: &Table,
    mut route: &Route,
    script: &Script<'_>,
    asked: &mut ClientRequest,
    body: &mut RequestBody,
) -> Result<Response<Answer>, Early> {
    let (settings, config) = (&route.settings, &table.config);
    let options = &settings.options;
    let seat = access::admit(worker, config, route, script, asked).await?;
    asked.for_pod = script.headers(HeaderAction::SetForPod, asked);
    if super::variables::are_cut(asked) {
        return Err(page(StatusCode::INTERNAL_SERVER_ERROR).into());
    }
    let is_grpc = matches!(options.protocol, Protocol::Grpc | Protocol::Grpcs);
    if matches!(body, RequestBody::Streamed(_)) && options.buffering.of_requests && !is_grpc {
        Box::pin(spool::gather(worker, config, options, asked, body)).await?;
    }
    mirror::to_url(worker, config, settings, asked, body);
    let has_pods =
        asked.backend.as_ref().is_some_and(|backend| !backend.open().is_empty() || backend.external.is_some());
    if let Some(fallback) = route.fallback.as_ref().filter(|_| !has_pods && options.error_pages.service.is_some()) {
        describe_error(asked, StatusCode::SERVICE_UNAVAILABLE);
        route = fallback;
    }
    Ok(forward(worker, table, route, asked, body, seat).await)
}

async fn error_page(
    worker: &Rc<Worker>,
    table: &Table,
    route: Option<&Route>,
    asked: &mut ClientRequest,
    failed: Response<Answer>,
) -> Response<Answer> {
    let (failed, _) = failed.into_parts();
    let mut response = page(failed.status);
    if let Some(fallback) = route.and_then(|route| route.fallback.as_ref())
        && asked.rewrite(asked.with_query("/")).is_some()
    {
        asked.for_pod = vec![(CONTENT_LENGTH, None), (AUTHORIZATION, None)];
        describe_error(asked, failed.status);
        asked.outcome.pod_status = None;
        let custom = forward(worker, table, fallback, asked, &mut RequestBody::Empty, None).await;
        if asked.outcome.pod_status.is_some() {
            response = custom;
        }
    }
    headers::pass(&failed.headers, response.headers_mut(), &WWW_AUTHENTICATE);
    response
}

fn describe_error(asked: &mut ClientRequest, status: StatusCode) {
    asked.for_pod.push((HeaderName::from_static("x-code"), Some(status.as_u16().into())));
    for (name, value) in ABOUT_ERROR {
        asked.for_pod.push((HeaderName::from_static(name), header_value(&value.into(), asked)));
    }
}
