//! A repository in an S3 bucket. Each request can be repeated safely, because a file's name is the digest of its content.

use std::io::Read;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use rustic_core::BytesList;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action, UrlStyle};
use ureq::http::{Response, StatusCode};
use ureq::{Agent, Body, SendBody};

use crate::access::BucketAccess;
use crate::failure::Kind;

const SIGNATURE_LIFE: Duration = Duration::from_secs(3600);
/// The pause doubles with each attempt, which makes 51 seconds in all.
const ATTEMPTS_MAX: u32 = 10;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// restic's packs have 128 MiB at most.
const ANSWER_BYTES_MAX: u64 = 1 << 30;

pub struct Bucket {
    agent: Agent,
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    prefix: String,
}

impl Bucket {
    pub fn new(access: &BucketAccess) -> Result<Bucket> {
        let BucketAccess { endpoint, name, prefix, region, key_id, secret, token, authorities } = access.clone();
        let no_url = || format!("{endpoint} is no URL that begins with https:// or http://");
        let bucket = rusty_s3::Bucket::new(endpoint.parse().with_context(no_url)?, UrlStyle::Path, name, region)
            .with_context(no_url)?;
        let credentials = match token {
            Some(token) => Credentials::new_with_token(key_id, secret, token),
            None => Credentials::new(key_id, secret),
        };
        let agent = stead_host::agent_for(&endpoint.parse()?, authorities.unwrap_or_default().as_bytes())?;
        Ok(Bucket { agent, bucket, credentials, prefix })
    }

    /// Returns the body of the response.
    fn exchange(&self, send: impl Fn() -> Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>> {
        let once = || -> Result<(StatusCode, Vec<u8>), ureq::Error> {
            let mut response = send()?;
            let mut body =
                Vec::with_capacity(response.body().content_length().unwrap_or(0).min(ANSWER_BYTES_MAX) as usize);
            response.body_mut().with_config().limit(ANSWER_BYTES_MAX).reader().read_to_end(&mut body)?;
            Ok((response.status(), body))
        };
        let mut attempt = 0;
        loop {
            let (why, kind) = match once() {
                Ok((status, body)) if status.is_success() => return Ok(body),
                Ok((status, body)) => refusal(status, &String::from_utf8_lossy(&body)),
                Err(error) => {
                    let why = stead_host::describe_error(&error);
                    let kind = if why.contains("tls: ") { Kind::Refused } else { Kind::Transient };
                    (why, kind)
                }
            };
            if kind != Kind::Transient || attempt + 1 == ATTEMPTS_MAX {
                return Err(kind.error(why));
            }
            std::thread::sleep(FIRST_PAUSE * (1 << attempt));
            attempt += 1;
        }
    }
}

/// The text of an error response, and its kind.
fn refusal(status: StatusCode, body: &str) -> (String, Kind) {
    let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let details: String =
        ["Code", "Message"].into_iter().filter_map(element).map(|text| format!(": {text:.300}")).collect();
    let kind = match (status.as_u16(), element("Code")) {
        (408 | 429 | 500 | 502..=504, _) | (_, Some("RequestTimeout")) => Kind::Transient,
        (404, Some("NoSuchKey")) => Kind::NotFound,
        // The range begins beyond the end of a pack.
        (416, _) => Kind::Damaged,
        _ => Kind::Refused,
    };
    (format!("the server answers {status}{}", details.replace(char::is_control, " ")), kind)
}

impl super::Files for Bucket {
    fn list(&self, path: &str) -> Result<Vec<(String, u64)>> {
        let (mut found, mut next) = (Vec::new(), None::<String>);
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(format!("{}{path}", self.prefix));
            next.into_iter().for_each(|token| action.with_continuation_token(token));
            let body = self.exchange(|| self.agent.get(action.sign(SIGNATURE_LIFE).as_str()).call())?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&body))
                .map_err(|error| anyhow!("the answer is not that of an S3 server: {error}"))?;
            let last_part = |key: &str| key.replace("%2F", "/").rsplit('/').next().unwrap_or_default().to_owned();
            found.extend(page.contents.iter().map(|object| (last_part(&object.key), object.size.unwrap_or(0))));
            next = page.next_continuation_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(found);
            }
        }
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        let url =
            self.bucket.get_object(Some(&self.credentials), &format!("{}{path}", self.prefix)).sign(SIGNATURE_LIFE);
        self.exchange(|| match &range {
            Some(range) => {
                self.agent.get(url.as_str()).header("Range", format!("bytes={}-{}", range.start, range.end - 1)).call()
            }
            None => self.agent.get(url.as_str()).call(),
        })
    }

    fn write(&self, path: &str, content: &BytesList) -> Result<()> {
        let url =
            self.bucket.put_object(Some(&self.credentials), &format!("{}{path}", self.prefix)).sign(SIGNATURE_LIFE);
        // A server that refuses closes the connection, and its reason would be lost while the body is still being sent.
        let request =
            || self.agent.put(url.as_str()).header("Content-Length", content.size()).header("Expect", "100-continue");
        self.exchange(|| request().send(SendBody::from_owned_reader(content.clone().reader()))).map(drop)
    }

    fn remove(&self, path: &str) -> Result<()> {
        let url =
            self.bucket.delete_object(Some(&self.credentials), &format!("{}{path}", self.prefix)).sign(SIGNATURE_LIFE);
        self.exchange(|| self.agent.delete(url.as_str()).call()).map(drop)
    }

    /// A bucket has no directories, and is its owner's to create.
    fn create(&self) -> Result<()> {
        Ok(())
    }
}
