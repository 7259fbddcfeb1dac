//! The files of the page, which `cargo xtask page` builds from `dashboard/`.

use std::collections::BTreeMap;

use anyhow::Result;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderValue, Response};
use stead_io::random;

use crate::bodies::Out;

const PACKED: &[u8] = include_bytes!("../../../../dashboard/page.json.gz");

pub struct Page(BTreeMap<String, String>);

impl Page {
    pub fn unpack() -> Result<Page> {
        Ok(Page(serde_json::from_str(&std::io::read_to_string(flate2::read::GzDecoder::new(PACKED))?)?))
    }

    pub fn file(&self, path: &str) -> Result<Option<Response<Out>>> {
        let path = if path == "/" { "/index.html" } else { path };
        let Some(text) = self.0.get(path) else { return Ok(None) };
        // For the style sheet in the page, and those that the terminal generates.
        let style_nonce = random::secret()?;
        let script_nonce = random::secret()?;
        let mut file = match path.rsplit('.').next() {
            Some("html") => {
                let page = text.replace("STYLE_NONCE", &style_nonce).replace("SCRIPT_NONCE", &script_nonce);
                response("text/html; charset=utf-8", page)
            }
            Some("svg") => response("image/svg+xml", text.clone()),
            _ => response("text/plain; charset=utf-8", text.clone()),
        };
        let policy = format!(
            "default-src 'none'; script-src 'nonce-{script_nonce}'; style-src 'nonce-{style_nonce}'; img-src 'self'; \
             connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );
        file.headers_mut().insert(CONTENT_SECURITY_POLICY, policy.parse()?);
        Ok(Some(file))
    }
}

pub fn response(content_type: &'static str, body: String) -> Response<Out> {
    let mut response = Response::new(Out::pieces(vec![body.into()]));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
