//! Sets the headers that describe the client to the pod, as ingress-nginx does, and removes the client's imitations of
//! them.

use http::header::{
    CONNECTION, COOKIE, EXPECT, HOST, HeaderName, HeaderValue, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, Version};
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::Options;
use stead_kinds::ingress::template::Template;

use super::request::ClientRequest;
use super::variables::header_value;

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_SCHEME: HeaderName = HeaderName::from_static("x-forwarded-scheme");
const SCHEME: HeaderName = HeaderName::from_static("x-scheme");
const ORIGINAL_FOR: HeaderName = HeaderName::from_static("x-original-forwarded-for");
const ORIGINAL_HOST: HeaderName = HeaderName::from_static("x-original-forwarded-host");
const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
static HOP_BY_HOP: [HeaderName; 6] = [KEEP_ALIVE, PROXY_CONNECTION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE];
/// How many headers [`told`] adds to every request.
const ADDED: usize = 8;

/// Prepares the headers of a client before any rule looks at them or adds its own.
pub fn clean(headers: &mut HeaderMap, version: Version) {
    // After a switch to HTTP/2 the client's further requests would pass no rule.
    let is_http2 =
        |protocol: &HeaderValue| protocol.as_bytes().windows(3).any(|word| word.eq_ignore_ascii_case(b"h2c"));
    let switches = upgrade_of(headers, version).is_some_and(|protocol| !is_http2(&protocol));
    let named = headers.get_all(CONNECTION).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let named =
        named.filter_map(|name| str::from_utf8(name.trim_ascii()).ok()).filter(|name| headers.contains_key(*name));
    let named: Vec<HeaderName> =
        named.filter_map(|name| name.parse().ok()).filter(|name| !HOP_BY_HOP.contains(name)).collect();
    named.iter().for_each(|name| drop(headers.remove(name)));
    match switches {
        true => headers.insert(CONNECTION, HeaderValue::from_static("upgrade")),
        false => headers.remove(CONNECTION),
    };
    remove_if(headers, |name| match is_plain(name) {
        true => is_only_for_proxy(name),
        false => {
            let meant = as_applications_read(name);
            is_only_for_proxy(&meant) || describes_client(&meant)
        }
    });
    // RFC 9113, 8.2.3.
    if headers.get_all(COOKIE).iter().nth(1).is_some() {
        let all: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
            headers.insert(COOKIE, joined);
        }
    }
}

/// Headers that the proxy sets only for some requests, and `Forwarded`, which applications prefer to `X-Forwarded-For`.
/// With `Proxy`, a client could have applications use a proxy of its own (CVE-2016-5385).
fn is_only_for_proxy(name: &str) -> bool {
    name.starts_with("ssl-client-")
        || name.starts_with("x-original-forwarded-")
        || matches!(name, "forwarded" | "proxy")
}

pub fn describes_client(name: &str) -> bool {
    name.starts_with("x-forwarded-") || matches!(name, "x-real-ip" | "x-scheme")
}

/// Whether CGI and its heirs can tell a name from all others: they read `X_User` and `X.User` as `X-User`.
pub fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn as_applications_read(name: &str) -> String {
    name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' }).collect()
}

/// Whether applications take two names for the same.
pub fn are_alike(one: &str, other: &str) -> bool {
    one.len() == other.len() && as_applications_read(one) == as_applications_read(other)
}

pub fn remove_if(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let unwanted: Vec<HeaderName> = headers.keys().filter(|name| is_unwanted(name.as_str())).cloned().collect();
    unwanted.iter().for_each(|name| drop(headers.remove(name)));
}

/// Removes the hop-by-hop headers (RFC 9110, 7.6.1).
pub fn strip(headers: &mut HeaderMap) {
    if let Some(named) = headers.remove(CONNECTION) {
        let named = named.to_str().unwrap_or_default().split(',').map(str::trim);
        for name in named.filter(|name| !["close", "keep-alive"].iter().any(|usual| name.eq_ignore_ascii_case(usual))) {
            headers.remove(name);
        }
    }
    // Most messages have none of them, and comparing names is cheaper than hashing them.
    if headers.keys().any(|name| HOP_BY_HOP.contains(name)) {
        HOP_BY_HOP.iter().for_each(|name| drop(headers.remove(name)));
    }
}

/// The client's headers, with those that describe it.
pub fn told(config: &Config, options: &Options, asked: &ClientRequest) -> HeaderMap {
    let (given, origin) = (&asked.parts.headers, &asked.origin);
    let mut headers = HeaderMap::with_capacity(given.len() + ADDED);
    // A client may ask whether to go on; the proxy has said so already.
    for (name, value) in
        given.iter().filter(|(name, _)| *name != CONNECTION && *name != EXPECT && !HOP_BY_HOP.contains(name))
    {
        headers.append(name, value.clone());
    }
    for (original, configured, usual) in [
        (ORIGINAL_FOR, &config.forwarding.address_header, FOR),
        (ORIGINAL_HOST, &config.forwarding.host_header, FORWARDED_HOST),
    ] {
        if configured.is_none() && !given.contains_key(&usual) {
            continue;
        }
        let mut all = Vec::new();
        super::variables::join(given, configured.as_deref().unwrap_or(usual.as_str()), &mut all);
        if !all.is_empty()
            && let Ok(all) = all.try_into()
        {
            headers.insert(original, all);
        }
    }
    if !config.headers.omits_request_id
        && !given.contains_key(REQUEST_ID)
        && let Ok(id) = HeaderValue::from_bytes(&hex_digits(asked.id))
    {
        headers.insert(REQUEST_ID, id);
    }
    if config.headers.tells_uri
        && let Ok(uri) = asked.uri().as_bytes().try_into()
    {
        headers.insert("x-original-uri", uri);
    }
    let own = |template: &Option<Template>| header_value(template.as_ref()?, asked);
    if let Some(prefix) = own(&options.forwarded_prefix) {
        headers.insert(PREFIX, prefix);
    }
    headers.insert(HOST, own(&options.upstream_vhost).unwrap_or_else(|| origin.host.clone()));
    for (name, value) in [
        (REAL_IP, &origin.text),
        (FOR, origin.chain.as_ref().unwrap_or(&origin.text)),
        (FORWARDED_HOST, &origin.host),
        (PORT, &origin.port),
        (PROTO, &origin.scheme),
        (FORWARDED_SCHEME, &origin.scheme),
        (SCHEME, &origin.scheme),
    ] {
        headers.insert(name, value.clone());
    }
    replace(&mut headers, &asked.for_pod);
    headers
}

/// A header to set, or to remove. A name to remove may end with `*`.
pub type Change = (HeaderName, Option<HeaderValue>);

pub fn replace(headers: &mut HeaderMap, changes: &[Change]) {
    for (name, value) in changes {
        remove_if(headers, |known| {
            name.as_str()
                .strip_suffix('*')
                .map_or_else(|| are_alike(known, name.as_str()), |beginning| known.starts_with(beginning))
        });
        headers.extend(value.clone().map(|value| (name.clone(), value)));
    }
}

pub fn pass(from: &HeaderMap, to: &mut HeaderMap, name: &HeaderName) {
    for value in from.get_all(name) {
        to.append(name.clone(), value.clone());
    }
}

pub fn hex_digits(numbers: [u64; 2]) -> [u8; 32] {
    std::array::from_fn(|index| b"0123456789abcdef"[(numbers[index / 16] >> (60 - index % 16 * 4)) as usize % 16])
}

/// The protocol that a request asks its connection to be switched to.
pub fn upgrade_of(headers: &HeaderMap, version: Version) -> Option<HeaderValue> {
    if version != Version::HTTP_11 || !headers.contains_key(UPGRADE) {
        return None;
    }
    stead_io::upgrade::upgrade_of(headers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::worker::Peer;

    #[test]
    fn what_a_client_says_of_itself_is_not_believed() {
        let given = [("x-forwarded-for", "10.0.0.1"), ("x-real-ip", "10.0.0.1"), ("proxy", "x"), ("x-request-id", "7")];
        let request =
            given.into_iter().fold(http::Request::get("/"), |request, (name, value)| request.header(name, value));
        let (parts, ()) = request.header(HOST, "a.com:8443").body(()).unwrap().into_parts();
        let peer = Peer::new("192.0.2.7:9".parse().unwrap(), HeaderValue::from_static("443")).unwrap();
        let asked = ClientRequest::new(&Peer { is_https: true, ..peer }.into(), parts).unwrap();
        let options = Options { upstream_vhost: Some("inner".into()), ..Options::default() };
        let headers = told(&Config::default(), &options, &asked);
        let mut lines: Vec<String> =
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        lines.sort();
        assert_eq!(
            lines,
            [
                "host: inner",
                "x-forwarded-for: 192.0.2.7",
                "x-forwarded-host: a.com:8443",
                "x-forwarded-port: 443",
                "x-forwarded-proto: https",
                "x-forwarded-scheme: https",
                "x-original-forwarded-for: 10.0.0.1",
                "x-real-ip: 192.0.2.7",
                "x-request-id: 7",
                "x-scheme: https",
            ]
        );
    }
}
