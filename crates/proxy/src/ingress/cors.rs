//! The CORS headers of Ingresses (`enable-cors`).

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
};
use http::{HeaderMap, HeaderValue};
use stead_kinds::ingress::options::Cors;

/// Adds the headers, unless the origin is not among those that may ask.
pub fn allow(cors: &Cors, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
    let given = origin.and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let allowed = match cors.origins.iter().any(|origin| origin == "*") {
        true => HeaderValue::from_static("*"),
        false if cors.origins.iter().any(|known| is_of(known, given)) => match origin {
            Some(origin) => origin.clone(),
            None => return,
        },
        false => return,
    };
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    let texts = [
        (ACCESS_CONTROL_ALLOW_CREDENTIALS, if cors.credentials { "true" } else { "" }),
        (ACCESS_CONTROL_ALLOW_METHODS, &cors.methods),
        (ACCESS_CONTROL_ALLOW_HEADERS, &cors.headers),
        (ACCESS_CONTROL_EXPOSE_HEADERS, &cors.expose),
        (ACCESS_CONTROL_MAX_AGE, &cors.max_age.to_string()),
    ];
    for (name, text) in texts {
        if let Ok(value) = HeaderValue::from_bytes(text.as_bytes())
            .map_err(drop)
            .and_then(|value| if text.is_empty() { Err(()) } else { Ok(value) })
        {
            headers.insert(name, value);
        }
    }
}

/// Whether an origin is the known one, in which a star stands for one label.
fn is_of(known: &str, origin: &str) -> bool {
    let Some((before, after)) = known.split_once('*') else { return known.eq_ignore_ascii_case(origin) };
    let origin = origin.to_ascii_lowercase();
    let rest = origin.strip_prefix(&before.to_ascii_lowercase());
    let label = rest.and_then(|rest| rest.strip_suffix(&after.to_ascii_lowercase()));
    label.is_some_and(|label| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_origins_may_ask() {
        let cors =
            Cors { origins: vec!["https://*.example.com".into(), "http://a.test:8080".into()], ..Cors::default() };
        let told = |origin: &'static str| {
            let mut headers = HeaderMap::new();
            allow(&cors, Some(&HeaderValue::from_static(origin)), &mut headers);
            headers.get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|origin| origin.to_str().unwrap().to_owned())
        };
        assert_eq!(told("https://shop.example.com").as_deref(), Some("https://shop.example.com"));
        assert_eq!(told("http://a.test:8080").as_deref(), Some("http://a.test:8080"));
        assert_eq!(
            (told("https://a.b.example.com"), told("https://example.com"), told("https://evil.test")),
            (None, None, None)
        );
    }
}
