//! The CORS filter of HTTPRoutes.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use stead_kinds::gateway::Cors;

/// How long an answer to a browser's question holds, if the filter does not say: five seconds.
const MAX_AGE: i64 = 5;

/// Whether a browser asks if it may send a request.
pub fn is_preflight(parts: &Parts) -> bool {
    parts.method == Method::OPTIONS
        && parts.headers.contains_key(ORIGIN)
        && parts.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}

/// The headers of the answer: none if the origin is not allowed.
pub fn headers(cors: &Cors, parts: &Parts) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let asked = |name: HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let Some(origin) = asked(ORIGIN).filter(|origin| cors.allow_origins.iter().any(|known| is_of(known, origin)))
    else {
        return headers;
    };
    // A star says nothing to browsers that send cookies: they are told what they ask for.
    let list = |known: &[String], wanted: Option<&str>| match known {
        [one] if one == "*" => wanted.unwrap_or_default().to_owned(),
        _ => known.join(", "),
    };
    let mut texts = vec![(ACCESS_CONTROL_ALLOW_ORIGIN, origin.to_owned())];
    if cors.allow_credentials {
        texts.push((ACCESS_CONTROL_ALLOW_CREDENTIALS, "true".to_owned()));
    }
    texts.push((ACCESS_CONTROL_EXPOSE_HEADERS, cors.expose_headers.join(", ")));
    if is_preflight(parts) {
        texts.push((ACCESS_CONTROL_ALLOW_METHODS, list(&cors.allow_methods, asked(ACCESS_CONTROL_REQUEST_METHOD))));
        texts.push((ACCESS_CONTROL_ALLOW_HEADERS, list(&cors.allow_headers, asked(ACCESS_CONTROL_REQUEST_HEADERS))));
        texts.push((ACCESS_CONTROL_MAX_AGE, cors.max_age.unwrap_or(MAX_AGE).to_string()));
    }
    for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
        headers.extend(HeaderValue::from_bytes(text.as_bytes()).ok().map(|value| (name, value)));
    }
    headers
}

/// Whether an origin is the known one, in which a star stands for any labels.
fn is_of(known: &str, origin: &str) -> bool {
    let (known, origin) = (known.to_ascii_lowercase(), origin.to_ascii_lowercase());
    let Some((before, after)) = known.split_once('*') else { return known == origin };
    let rest = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    rest.is_some_and(|rest| !rest.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(cors: &Cors, method: &str, lines: &[(&str, &str)]) -> String {
        let request =
            lines.iter().fold(http::Request::builder().method(method), |all, (name, value)| all.header(*name, *value));
        let headers = headers(cors, &request.body(()).unwrap().into_parts().0);
        headers
            .iter()
            .map(|(name, value)| {
                format!("{}: {}\n", &name.as_str()["access-control-".len()..], value.to_str().unwrap())
            })
            .collect()
    }

    #[test]
    fn known_origins_are_told_what_they_may() {
        let text = |text: &str| vec![text.to_owned()];
        let cors = Cors {
            allow_origins: vec!["https://www.foo.com".into(), "https://*.bar.com".into()],
            allow_methods: vec!["GET".into(), "PUT".into()],
            allow_headers: text("x-a"),
            expose_headers: text("x-b"),
            allow_credentials: true,
            max_age: Some(60),
        };
        let asks = |origin| [("origin", origin), ("access-control-request-method", "PUT")];
        assert_eq!(
            told(&cors, "OPTIONS", &asks("https://a.b.bar.com")),
            "allow-origin: https://a.b.bar.com\nallow-credentials: true\nexpose-headers: x-b\nallow-methods: GET, PUT\n\
             allow-headers: x-a\nmax-age: 60\n"
        );
        assert_eq!(told(&cors, "OPTIONS", &asks("https://bar.com")), "");
        assert_eq!(
            told(&cors, "GET", &asks("https://www.foo.com")),
            "allow-origin: https://www.foo.com\nallow-credentials: true\nexpose-headers: x-b\n"
        );
        let open = Cors { allow_origins: text("*"), allow_methods: text("*"), ..Cors::default() };
        assert_eq!(
            told(&open, "OPTIONS", &asks("https://x.com")),
            "allow-origin: https://x.com\nallow-methods: PUT\nmax-age: 5\n"
        );
    }
}
