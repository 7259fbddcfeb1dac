//! The headers of a response on its way to the client.

use http::header::{ORIGIN, SERVER, SET_COOKIE, STRICT_TRANSPORT_SECURITY};
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::Options;
use stead_kinds::ingress::snippet::HeaderAction;
use stead_kinds::ingress::upstream::{Replacement, Searched};

use super::bodies::Answer;
use super::headers::{remove_if, replace};
use super::request::ClientRequest;
use super::script::Script;
use super::variables::filled;

pub fn set_headers(
    config: &Config,
    options: &Options,
    script: &Script,
    asked: &mut ClientRequest,
    response: &mut Response<Answer>,
) {
    asked.outcome.status = response.status().as_u16();
    let headers = response.headers_mut();
    if script.reads_response() || config.log.request_format.reads_response() {
        asked.outcome.headers = headers.clone();
    }
    if asked.outcome.pod_status.is_some() {
        asked.outcome.is_unbuffered =
            options.buffering.of_responses && headers.get("x-accel-buffering").is_some_and(|value| value == "no");
        remove_if(headers, |name| match name {
            "server" => !config.headers.passes_server,
            "x-pad" | "x-accel-buffering" | "x-accel-expires" | "x-accel-limit-rate" | "x-accel-charset" => true,
            _ => config.headers.hidden.iter().any(|hidden| hidden == name),
        });
        replace(headers, &script.headers(HeaderAction::HideFromPod, asked));
        rewrite_addresses(options, asked, headers);
    }
    if asked.outcome.status == 204 && asked.parts.version == http::Version::HTTP_2 {
        headers.remove(http::header::CONTENT_TYPE);
    }
    if config.headers.names_server {
        headers.entry(SERVER).or_insert(HeaderValue::from_static("stead"));
    }
    if options.cors.is_on {
        super::cors::allow(&options.cors, asked.parts.headers.get(ORIGIN), headers);
    }
    let tls = &config.tls;
    if asked.peer.is_https && !tls.omits_hsts && asked.route.as_ref().is_some_and(|route| route.has_tls) {
        let (subdomains, preload) = (
            if tls.hsts_omits_subdomains { "" } else { "; includeSubDomains" },
            if tls.hsts_preload { "; preload" } else { "" },
        );
        if let Ok(value) = format!("max-age={}{subdomains}{preload}", tls.hsts_seconds).try_into() {
            headers.insert(STRICT_TRANSPORT_SECURITY, value);
        }
    }
    replace(headers, &script.headers(HeaderAction::SetResponse, asked));
    for (name, value) in asked.route.iter().flat_map(|route| &route.settings.headers) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), value.as_bytes().try_into()) {
            headers.insert(name, value);
        }
    }
    // The statuses for which nginx applies `add_header`.
    let is_success = matches!(asked.outcome.status, 200 | 201 | 204 | 206 | 301..=304 | 307 | 308);
    let mut added = script.headers(HeaderAction::AddAlways, asked);
    if is_success {
        added.extend(script.headers(HeaderAction::AddOnSuccess, asked));
    }
    if is_success || options.external_auth.always_sets_cookie {
        added.extend(asked.outcome.cookies.drain(..).map(|cookie| (SET_COOKIE, Some(cookie))));
    }
    for (name, value) in added.into_iter().filter_map(|(name, value)| Some((name, value?))) {
        headers.append(name, value);
    }
}

/// `proxy-redirect-*` and `proxy-cookie-*`.
fn rewrite_addresses(options: &Options, asked: &mut ClientRequest, headers: &mut HeaderMap) {
    if [&options.location, &options.cookie_domain, &options.cookie_path].iter().all(|rule| rule.from.is_none()) {
        return;
    }
    for (name, value) in headers.iter_mut() {
        let Ok(text) = str::from_utf8(value.as_bytes()) else { continue };
        let new = match name.as_str() {
            "location" => replaced(&options.location, text, asked, after_prefix).map(|new| asked.absolute(new)),
            "refresh" => text.to_ascii_lowercase().find("url=").map(|at| text.split_at(at + "url=".len())).and_then(
                |(delay, url)| Some(delay.to_owned() + &replaced(&options.location, url, asked, after_prefix)?),
            ),
            "set-cookie" => cookie(options, text, asked),
            _ => None,
        };
        if let Some(Ok(new)) = new.map(|new| HeaderValue::try_from(new.into_bytes())) {
            *value = new;
        }
    }
}

fn cookie(options: &Options, text: &str, asked: &mut ClientRequest) -> Option<String> {
    let (mut parts, mut is_changed) = (Vec::from_iter(text.split(';').map(|part| part.trim().to_owned())), false);
    for part in &mut parts[1..] {
        if let Some(new) = attribute(options, part, asked) {
            (*part, is_changed) = (new, true);
        }
    }
    is_changed.then(|| parts.join("; "))
}

fn attribute(options: &Options, text: &str, asked: &mut ClientRequest) -> Option<String> {
    let (name, value) = text.split_once('=')?;
    let new = match &*name.trim().to_ascii_lowercase() {
        "path" => replaced(&options.cookie_path, value, asked, after_prefix)?,
        "domain" => replaced(&options.cookie_domain, &value.to_ascii_lowercase(), asked, |domain, from| {
            domain.trim_start_matches('.').eq_ignore_ascii_case(from.trim_start_matches('.')).then_some("")
        })?,
        _ => return None,
    };
    let keeps_dot = value.starts_with('.')
        && !new.starts_with('.')
        && matches!(options.cookie_domain.from, Some(Searched::Text(_)));
    Some(format!("{name}={}{new}", if keeps_dot { "." } else { "" }))
}

fn after_prefix<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    text.strip_prefix(prefix)
}

/// `rest` compares with a plain text, and returns the part that stays.
fn replaced(
    rule: &Replacement,
    text: &str,
    asked: &mut ClientRequest,
    rest: for<'a> fn(&'a str, &str) -> Option<&'a str>,
) -> Option<String> {
    let rest = match rule.from.as_ref()? {
        Searched::Text(from) => rest(text, &filled(from, asked))?,
        Searched::Pattern(pattern) => {
            asked.groups = pattern.groups(text).ok()??;
            ""
        }
    };
    Some(filled(rule.to.as_ref()?, asked) + rest)
}
