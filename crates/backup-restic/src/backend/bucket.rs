//! A repository in an S3 bucket. Each request can be repeated safely, because a file's name is the digest of its
//! content.
//!
//! `object_store` signs the requests and gets credentials. Its own client is not used: that sends no `Content-MD5`,
//! does not follow a bucket to its region, and needs fields in responses without which earlier releases have worked.

mod credentials;
mod route;

use std::io::{Read, Write};
use std::ops::Range;
use std::sync::{Mutex, Once, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use object_store::aws::AwsAuthorizer;
use object_store::client::{HttpRequest, HttpRequestBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustic_core::BytesList;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::{Agent, SendBody};

use self::credentials::Credentials;
use self::route::Route;
use crate::access::BucketAccess;
use crate::failure::Kind;

/// The pause doubles with each attempt, which makes 51 seconds in all.
const ATTEMPTS_MAX: u32 = 10;
/// Each of these takes up to a minute, in which the task keeps those of other repositories waiting.
const TIMEOUTS_MAX: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// restic's packs have 128 MiB at most.
const ANSWER_BYTES_MAX: u64 = 1 << 30;
/// The characters that Signature Version 4 encodes.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

pub struct Bucket {
    agent: Agent,
    route: Mutex<Route>,
    credentials: Credentials,
    prefix: String,
    hiding_told: Once,
}

#[derive(Default)]
struct Call<'a> {
    method: Method,
    /// The encoded key or query.
    target: String,
    headers: Vec<(&'static str, String)>,
    body: Option<&'a BytesList>,
}

/// An error response.
struct Refusal {
    status: StatusCode,
    code: String,
    message: String,
    region: Option<String>,
}

impl Refusal {
    fn of(response: &Response<Vec<u8>>) -> Refusal {
        let body = String::from_utf8_lossy(response.body());
        let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let text = |name: &str| format!("{:.300}", element(name).unwrap_or_default()).replace(char::is_control, " ");
        let header = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        Refusal {
            status: response.status(),
            code: text("Code"),
            message: text("Message"),
            region: header.or(element("Region")).map(str::to_owned),
        }
    }

    fn error(&self) -> anyhow::Error {
        let kind = match (self.status.as_u16(), self.code.as_str()) {
            (408 | 429 | 500 | 502..=504, _) | (_, "RequestTimeout" | "BadDigest" | "IncompleteBody") => {
                Kind::Transient
            }
            (404, "NoSuchKey") => Kind::NotFound,
            // The range begins beyond the end of a pack.
            (416, _) => Kind::Damaged,
            _ => Kind::Refused,
        };
        let details: String = [&self.code, &self.message]
            .iter()
            .filter(|text| !text.is_empty())
            .map(|text| format!(": {text}"))
            .collect();
        let is_about_region =
            self.status.is_redirection() || self.code.starts_with("Authorization") || self.code == "InvalidRegion";
        let advice = if is_about_region { "; check AWS_REGION and the URL's host" } else { "" };
        kind.error(format!("the server answers {}{details}{advice}", self.status))
    }
}

impl Bucket {
    pub fn new(access: &BucketAccess) -> Result<Bucket> {
        let route = Route::new(access)?;
        let authorities = access.authorities.as_deref().unwrap_or_default();
        let agent = stead_host::agent_for(&route.url("").parse()?, authorities.as_bytes())?;
        Ok(Bucket {
            agent,
            route: Mutex::new(route),
            credentials: Credentials::new(access)?,
            prefix: access.prefix.clone(),
            hiding_told: Once::new(),
        })
    }

    fn key(&self, path: &str) -> String {
        utf8_percent_encode(&format!("{}{path}", self.prefix), IN_PATH).to_string()
    }

    /// Stead deletes no versions: they are the owner's protection against a cluster that an intruder has taken.
    fn tell_of_hiding(&self) {
        self.hiding_told.call_once(|| {
            let _ = writeln!(
                std::io::stderr(),
                "stead: the bucket only hides deleted files, so pruning frees no room unless a lifecycle rule expires \
                 their old versions"
            );
        });
    }

    fn exchange(&self, call: &Call) -> Result<Response<Vec<u8>>> {
        let known_route = || self.route.lock().unwrap_or_else(PoisonError::into_inner);
        let mut attempt = 0;
        let mut timeouts = 0;
        loop {
            attempt += 1;
            let route = known_route().clone();
            let error = match self.send(self.sign(&route, call)?, call.body) {
                Ok(response) if response.status().is_success() => return Ok(response),
                Ok(response) => {
                    let refusal = Refusal::of(&response);
                    if let Some(better) = route.corrected_by(&refusal).filter(|_| attempt < ATTEMPTS_MAX) {
                        *known_route() = better;
                        continue;
                    }
                    refusal.error()
                }
                Err(error) => {
                    timeouts += u32::from(matches!(error, ureq::Error::Timeout(_)));
                    // rustls reports a refused certificate or handshake as invalid data.
                    let is_of_tls =
                        matches!(&error, ureq::Error::Io(cause) if cause.kind() == std::io::ErrorKind::InvalidData);
                    let kind = if is_of_tls { Kind::Refused } else { Kind::Transient };
                    kind.error(stead_host::describe_error(&error))
                }
            };
            if Kind::of(&error) != Kind::Transient || attempt == ATTEMPTS_MAX || timeouts == TIMEOUTS_MAX {
                return Err(error);
            }
            std::thread::sleep(FIRST_PAUSE * (1 << (attempt - 1)));
        }
    }

    fn sign(&self, route: &Route, call: &Call) -> Result<HttpRequest> {
        let mut builder = Request::builder().method(&call.method).uri(route.url(&call.target));
        for (name, value) in &call.headers {
            builder = builder.header(*name, value);
        }
        let mut request = builder.body(HttpRequestBody::empty())?;
        // The signed `Content-MD5` covers a body.
        AwsAuthorizer::new(&*self.credentials.current()?, "s3", &route.region)
            .with_sign_payload(call.body.is_none())
            .try_authorize(&mut request, None)?;
        if let Some(body) = call.body {
            request.headers_mut().insert("content-length", body.size().into());
            // A server that refuses closes the connection, and its reason would be lost while the body is still being
            // sent.
            request.headers_mut().insert("expect", "100-continue".parse()?);
        }
        Ok(request)
    }

    fn send(&self, request: HttpRequest, body: Option<&BytesList>) -> Result<Response<Vec<u8>>, ureq::Error> {
        let body = body.map_or(SendBody::none(), |body| SendBody::from_owned_reader(body.clone().reader()));
        let (head, mut body) = self.agent.run(request.map(|_| body))?.into_parts();
        let mut bytes = Vec::with_capacity(body.content_length().unwrap_or(0).min(ANSWER_BYTES_MAX) as usize);
        body.with_config().limit(ANSWER_BYTES_MAX).reader().read_to_end(&mut bytes)?;
        Ok(Response::from_parts(head, bytes))
    }
}

#[derive(Debug, PartialEq)]
struct Page {
    files: Vec<super::Listed>,
    next: Option<String>,
}

/// Ignores the XML namespace, because Google has its own. A listing that is cut short must never pass for a whole one.
fn parse_page(text: &str) -> Option<Page> {
    fn field<'a>(node: roxmltree::Node<'a, '_>, name: &str) -> Option<&'a str> {
        node.children().find(|child| child.has_tag_name(name))?.text()
    }
    let document = roxmltree::Document::parse(text).ok()?;
    let root = Some(document.root_element()).filter(|root| root.has_tag_name("ListBucketResult"))?;
    let mut files = Vec::new();
    for object in root.children().filter(|child| child.has_tag_name("Contents")) {
        let name = field(object, "Key")?.rsplit('/').next()?;
        if !name.is_empty() {
            let version = ["ETag", "LastModified"].map(|name| field(object, name).unwrap_or_default()).concat();
            let written = field(object, "LastModified").and_then(|time| time.parse().ok());
            files.push(super::Listed {
                name: name.into(),
                size: field(object, "Size")?.parse().ok()?,
                version,
                written,
            });
        }
    }
    let next = field(root, "NextContinuationToken").map(str::to_owned);
    (next.is_some() || field(root, "IsTruncated") != Some("true")).then_some(Page { files, next })
}

impl super::Files for Bucket {
    fn list(&self, path: &str) -> Result<Vec<super::Listed>> {
        let first = format!("?list-type=2&prefix={}", utf8_percent_encode(&format!("{}{path}", self.prefix), IN_QUERY));
        let mut target = first.clone();
        let mut found = Vec::new();
        loop {
            let body = self.exchange(&Call { target, ..Call::default() })?.into_body();
            let page = parse_page(&String::from_utf8_lossy(&body))
                .context("the answer is not that of an S3 server with ListObjectsV2")?;
            found.extend(page.files);
            let Some(token) = page.next else { return Ok(found) };
            target = format!("{first}&continuation-token={}", utf8_percent_encode(&token, IN_QUERY));
        }
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        let headers = Vec::from_iter(range.map(|range| ("range", format!("bytes={}-{}", range.start, range.end - 1))));
        self.exchange(&Call { target: self.key(path), headers, ..Call::default() }).map(Response::into_body)
    }

    fn write(&self, path: &str, content: &BytesList) -> Result<()> {
        // Object Lock demands a checksum, and this is the one that all servers know.
        let mut digest = Md5::new();
        for piece in content.slice() {
            digest.update(piece);
        }
        let headers = vec![("content-md5", BASE64.encode(digest.finalize()))];
        self.exchange(&Call { method: Method::PUT, target: self.key(path), headers, body: Some(content) }).map(drop)
    }

    fn remove(&self, path: &str) -> Result<()> {
        match self.exchange(&Call { method: Method::DELETE, target: self.key(path), ..Call::default() }) {
            // Google answers so, and Amazon with 204.
            Err(error) if Kind::of(&error) == Kind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(response) => {
                let is_hidden = response.headers().get("x-amz-delete-marker").is_some_and(|value| value == "true");
                if is_hidden && !path.starts_with(super::LOCKS) {
                    self.tell_of_hiding();
                }
                Ok(())
            }
        }
    }

    /// A bucket has no directories, and is its owner's to create.
    fn create(&self) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_listing_is_accepted() {
        let page = |inner: &str| {
            parse_page(&format!(
                "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>{inner}</ListBucketResult>"
            ))
        };
        let files = "<Contents><Key>a/keys/</Key></Contents><Contents><Key>a/keys/b</Key><Size>7</Size><ETag>e</ETag></Contents>";
        assert_eq!(
            page(files),
            Some(Page {
                files: vec![super::super::Listed { name: "b".into(), size: 7, version: "e".into(), written: None }],
                next: None
            })
        );
        let dated = page(&files.replace("<ETag>", "<LastModified>1970-01-01T00:01:00.000Z</LastModified><ETag>"));
        assert_eq!(dated.unwrap().files[0].written.unwrap().as_second(), 60);
        assert_eq!(page("<IsTruncated>true</IsTruncated>"), None);
        assert_eq!(page("<NextContinuationToken>x</NextContinuationToken>").unwrap().next.unwrap(), "x");
        assert_eq!(parse_page("<html>Sign in</html>"), None);
    }
}
