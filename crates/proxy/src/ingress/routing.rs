//! Finds the rule of a request, and applies what needs no look at who asks: snippets, rewrites and redirects.

use http::header::{CONTENT_LENGTH, REFERER, USER_AGENT};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::Options;
use stead_kinds::ingress::snippet::{HeaderAction, is_url};
use stead_kinds::ingress::upstream::Searched;
use stead_net::ingress::{Matcher, Route, Table};

use super::headers;
use super::pages::{Early, early, empty, moved};
use super::request::ClientRequest;
use super::script::{Flow, Script};
use super::variables::{filled, rewritten};

/// As in nginx.
const REWRITES_MAX: usize = 10;

pub fn route<'t>(table: &'t Table, asked: &mut ClientRequest, script: &mut Script<'t>) -> Result<&'t Route, Early> {
    let config = &*table.config;
    let mut found = enter(table, asked)?;
    if let Some(route) = found {
        asked.settle_path(&route.matcher).ok_or_else(|| early(StatusCode::BAD_REQUEST))?;
    }
    refuse_blocked(config, asked)?;
    // The snippets of a host also hold for the paths that none of its rules matches.
    let first_of_host = || table.host(&asked.host())?.routes.first().map(|route| &**route);
    let of_host = found
        .filter(|route| &*route.host != "_")
        .or_else(first_of_host)
        .or(found)
        .into_iter()
        .flat_map(|route| &route.server_snippets);
    let outer = [&config.http_snippet, &config.server_snippet]
        .into_iter()
        .chain(of_host.map(|settings| &settings.options.server_snippet));
    outer.clone().for_each(|snippet| script.run(snippet, asked));
    let mut flow = script.end_phase(config, asked)?;
    script.end_host();
    for _ in 0..REWRITES_MAX {
        if flow != Flow::Unchanged {
            found = enter(table, asked)?;
        }
        let own = found.into_iter().flat_map(|route| [&route.settings.options.snippet, &config.location_snippet]);
        script.enter_location(outer.clone().chain(own.clone()), found, asked);
        flow = script.end_phase(config, asked)?;
        if flow.routes_again() {
            continue;
        }
        let route = found
            .ok_or_else(|| early(if asked.path() == "/healthz" { StatusCode::OK } else { StatusCode::NOT_FOUND }))?;
        let groups = match &route.matcher {
            Matcher::Pattern(pattern) => {
                pattern.groups(asked.path()).map_err(|_| early(StatusCode::INTERNAL_SERVER_ERROR))?.unwrap_or_default()
            }
            _ => Vec::new(),
        };
        asked.groups.clone_from(&groups);
        let first = before_snippets(&route.settings.options, asked);
        own.for_each(|snippet| script.run(snippet, asked));
        first?;
        flow = script.end_phase(config, asked)?;
        if flow.routes_again() {
            continue;
        }
        let is_plain = config.plain_paths.iter().any(|beginning| asked.path().starts_with(beginning));
        if flow == Flow::Unchanged {
            asked.groups = groups;
            redirect_or_rewrite(route, asked)?;
        }
        if !is_plain {
            redirect_to_https(config, route, asked)?;
        }
        let input = script.headers(HeaderAction::SetInput, asked);
        headers::replace(&mut asked.parts.headers, &input);
        return Ok(route);
    }
    Err(early(StatusCode::INTERNAL_SERVER_ERROR))
}

fn enter<'t>(table: &'t Table, asked: &mut ClientRequest) -> Result<Option<&'t Route>, Early> {
    let found = table.find(&asked.host(), asked.path());
    (asked.route, asked.backend) = (found.cloned(), found.and_then(|route| table.backend(route.goal)).cloned());
    match found {
        Some(route) if route.is_closed => Err(early(StatusCode::SERVICE_UNAVAILABLE)),
        _ => Ok(found.map(|route| &**route)),
    }
}

fn refuse_blocked(config: &Config, asked: &ClientRequest) -> Result<(), Early> {
    let blocked = &config.blocked;
    let has = |name: HeaderName, list: &[Searched]| {
        !list.is_empty()
            && is_listed(
                list,
                &String::from_utf8_lossy(asked.parts.headers.get(name).map_or(&[], HeaderValue::as_bytes)),
            )
    };
    if blocked.ranges.iter().any(|range| range.contains(asked.origin.address))
        || has(USER_AGENT, &blocked.agents)
        || has(REFERER, &blocked.referers)
    {
        return Err(early(StatusCode::FORBIDDEN));
    }
    if asked.parts.method == Method::TRACE { Err(early(StatusCode::METHOD_NOT_ALLOWED)) } else { Ok(()) }
}

pub fn is_listed(list: &[Searched], value: &str) -> bool {
    list.iter().any(|one| match one {
        Searched::Text(text) => text.eq_ignore_ascii_case(value),
        Searched::Pattern(pattern) => pattern.is_match(value).unwrap_or(true),
    })
}

fn before_snippets(options: &Options, asked: &ClientRequest) -> Result<(), Early> {
    let length = asked.parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if options.body_max.is_some_and(|most| length > Some(most)) {
        return Err(early(StatusCode::PAYLOAD_TOO_LARGE));
    }
    if let Some(root) = options.app_root.as_deref().filter(|_| asked.path() == "/") {
        return Err(moved(302, &format!("{}://{}{root}", asked.peer.scheme(), asked.authority())).into());
    }
    if options.cors.is_on && asked.parts.method == Method::OPTIONS {
        return Err(empty(StatusCode::NO_CONTENT).into());
    }
    Ok(())
}

fn redirect_or_rewrite(route: &Route, asked: &mut ClientRequest) -> Result<(), Early> {
    let Options { redirect, rewrite_target, .. } = &route.settings.options;
    let redirects = [(&redirect.temporal, redirect.temporal_code), (&redirect.permanent, redirect.permanent_code)];
    if let Some((to, code)) = redirects.into_iter().find_map(|(to, code)| Some((to.as_ref()?, code))) {
        return Err(moved(code, &filled(to, asked)).into());
    }
    match rewrite_target.as_ref().filter(|target| ***target != *route.path) {
        Some(target) if is_url(target) => Err(moved(302, &rewritten(target, asked, true)).into()),
        Some(target) => asked.rewrite(rewritten(target, asked, false)).ok_or_else(|| early(StatusCode::BAD_REQUEST)),
        None => Ok(()),
    }
}

fn redirect_to_https(config: &Config, route: &Route, asked: &ClientRequest) -> Result<(), Early> {
    let options = &route.settings.options;
    if asked.origin.scheme != "http" || !(options.force_ssl_redirect || (options.ssl_redirect && route.has_tls)) {
        return Ok(());
    }
    let uri = asked.uri().strip_suffix('/').filter(|_| !options.preserve_trailing_slash).unwrap_or(asked.uri());
    let (host, port) = (
        super::request::host(asked.origin.host.to_str().unwrap_or_default()),
        if options.port_in_redirects { ":443" } else { "" },
    );
    Err(moved(config.redirect_code, &format!("https://{host}{port}{uri}")).into())
}
