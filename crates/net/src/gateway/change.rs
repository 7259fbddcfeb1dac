//! What filters do with paths and addresses.

use std::borrow::Cow;

use stead_kinds::gateway::{PathChange, Redirect};

/// The path that takes the place of `path`, both as requests have them. `prefix` is the path of the rule.
pub fn changed<'a>(change: &'a PathChange, path: &'a str, prefix: Option<&str>) -> Cow<'a, str> {
    if let Some(whole) = &change.replace_full_path {
        return if whole.is_empty() { "/".into() } else { whole.into() };
    }
    let Some(new) = &change.replace_prefix_match else { return path.into() };
    let prefix = prefix.unwrap_or("/").trim_end_matches('/');
    // A path that is written in another way than the rule's keeps what comes after as many elements.
    let rest = path.strip_prefix(prefix).unwrap_or_else(|| {
        let elements = prefix.matches('/').count();
        path.match_indices('/').nth(elements).map_or("", |(at, _)| &path[at..])
    });
    match (new.trim_end_matches('/'), rest) {
        ("", "") => "/".into(),
        (new, rest) => format!("{new}{rest}").into(),
    }
}

/// The scheme, host, port and path at which a request arrived.
pub struct Arrival<'a> {
    pub is_https: bool,
    pub host: &'a str,
    /// The listener's port.
    pub port: u16,
    pub path: &'a str,
    pub query: Option<&'a str>,
}

/// The `Location` header of a redirect.
pub fn location(redirect: &Redirect, arrival: &Arrival, prefix: Option<&str>) -> String {
    let own = if arrival.is_https { "https" } else { "http" };
    let scheme = redirect.scheme.as_deref().unwrap_or(own);
    let usual = if scheme == "https" { 443 } else { 80 };
    let port = redirect.port.unwrap_or(if redirect.scheme.is_some() { usual } else { arrival.port });
    let port = if port == usual { String::new() } else { format!(":{port}") };
    let path = redirect.path.as_ref().map_or(arrival.path.into(), |change| changed(change, arrival.path, prefix));
    let query = arrival.query.map(|query| format!("?{query}")).unwrap_or_default();
    format!("{scheme}://{}{port}{path}{query}", redirect.hostname.as_deref().unwrap_or(arrival.host))
}
