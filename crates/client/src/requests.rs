//! The client, and its requests by path.

use std::io::Read;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, UPGRADE, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Method, Request, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_json::Value;

use crate::exchange::{self, Body, Payload};
use crate::routes::status;
use crate::socket::{Connection, Deadline};
use crate::{Error, Result, rights};

/// The largest answer read, except with [`Client::open`].
const ANSWER_BYTES_MAX: usize = 64 << 20;
const JSON: &str = "application/json";
const EMPTY: Payload = Payload::Whole(Bytes::new());

/// Calls the server of a data directory. Each call has a connection of its own, so the server may restart between two.
///
/// Guarantees: a call blocks, starts no thread, and may be made on any thread, also inside tokio. None is repeated.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub data_dir: &'a Path,
    timeout: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
pub struct List<T> {
    #[serde(default = "Vec::new")]
    pub items: Vec<T>,
}

/// For a part of a path, or a value in a query.
pub fn encoded(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-');
    utf8_percent_encode(text, RESERVED).to_string()
}

impl<'a> Client<'a> {
    pub fn new(data_dir: &'a Path) -> Client<'a> {
        Client { data_dir, timeout: None }
    }

    /// Limits each call as a whole, from connecting to the last byte of the answer.
    pub fn within(self, timeout: Duration) -> Client<'a> {
        Client { timeout: Some(timeout), ..self }
    }

    pub fn get(self, path: &str) -> Result<Value> {
        json(self.open(path)?)
    }

    pub fn get_as<T: DeserializeOwned>(self, path: &str) -> Result<T> {
        decode(self.get(path)?)
    }

    /// Gives `None` for the code 404.
    pub fn find(self, path: &str) -> Result<Option<Value>> {
        match self.get(path) {
            Err(error) if error.code() == Some(404) => Ok(None),
            found => found.map(Some),
        }
    }

    /// The items of a collection.
    pub fn list<T: DeserializeOwned>(self, path: &str) -> Result<Vec<T>> {
        Ok(self.get_as::<List<T>>(path)?.items)
    }

    /// Gets a log, a watch or a large list.
    pub fn open(self, path: &str) -> Result<Body> {
        Ok(self.call(Request::get(path), EMPTY)?.into_body())
    }

    pub fn create(self, path: &str, object: &impl Serialize) -> Result<Value> {
        json(self.write(Method::POST, path, JSON, serde_json::to_string(object)?)?.into_body())
    }

    pub fn replace(self, path: &str, object: &Value) -> Result<Value> {
        json(self.write(Method::PUT, path, JSON, object.to_string())?.into_body())
    }

    /// Sends a JSON merge patch.
    pub fn patch(self, path: &str, patch: &Value) -> Result<()> {
        discard(self.write(Method::PATCH, path, "application/merge-patch+json", patch.to_string())?)
    }

    /// Server-side apply. Returns whether the object is new.
    pub fn apply(self, path: &str, object: &Value) -> Result<bool> {
        let response = self.write(Method::PATCH, path, "application/apply-patch+yaml", object.to_string())?;
        let is_new = response.status() == StatusCode::CREATED;
        discard(response)?;
        Ok(is_new)
    }

    pub fn delete(self, path: &str) -> Result<()> {
        discard(self.call(Request::delete(path), EMPTY)?)
    }

    /// The code 404 is no error here.
    pub fn delete_if_present(self, path: &str) -> Result<()> {
        match self.delete(path) {
            Err(error) if error.code() == Some(404) => Ok(()),
            deleted => deleted,
        }
    }

    /// A POST without a body.
    pub(crate) fn post(self, path: &str) -> Result<Value> {
        json(self.call(Request::post(path), EMPTY)?.into_body())
    }

    /// Sends a body of any length with PUT.
    pub(crate) fn upload(self, path: &str, source: Box<dyn Read>) -> Result<Value> {
        json(self.call(Request::put(path), Payload::Stream { source, is_flushed: false })?.into_body())
    }

    /// Opens a stream in both directions, which has no timeout. It is `None` if the server lacks the path.
    pub(crate) fn upgrade(self, path: &str) -> Result<Option<UnixStream>> {
        rights::check(self.data_dir).map_err(Error::NoRights)?;
        let deadline = Deadline::after(self.timeout);
        self.get(status::PATH)?;
        let (connection, socket) = Connection::for_upgrade(self.data_dir, deadline)?;
        let head = Request::post(path).header(CONNECTION, "Upgrade").header(UPGRADE, "stead");
        let response = send(connection, head, EMPTY)?;
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => {
                socket.set_read_timeout(None)?;
                socket.set_write_timeout(None)?;
                Ok(Some(socket))
            }
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Ok(None),
            _ => Err(refusal(response)),
        }
    }

    fn write(self, method: Method, path: &str, content_type: &str, body: String) -> Result<Response<Body>> {
        let head = Request::builder().method(method).uri(path).header(CONTENT_TYPE, content_type);
        self.call(head, Payload::Whole(body.into()))
    }

    fn call(self, head: Builder, body: Payload) -> Result<Response<Body>> {
        let connection = Connection::open(self.data_dir, Deadline::after(self.timeout))?;
        let response = send(connection, head.header(CONNECTION, "close"), body)?;
        if response.status().is_success() { Ok(response) } else { Err(refusal(response)) }
    }
}

pub(crate) fn send(connection: Connection, head: Builder, body: Payload) -> Result<Response<Body>> {
    let mut head = head.header(HOST, "stead").header(USER_AGENT, "stead").header(ACCEPT, JSON);
    if let Some(token) = &connection.token {
        head = head.header(AUTHORIZATION, format!("Bearer {token}"));
    }
    // The server would give this answer to a path that is no URI.
    let request = head.body(body).map_err(|_| Error::refusal(400, &[]))?;
    exchange::begin(connection, request)
}

fn refusal(response: Response<Body>) -> Error {
    let code = response.status().as_u16();
    match response.into_body().bytes(ANSWER_BYTES_MAX) {
        Ok(body) => Error::refusal(code, &body),
        Err(error) => error,
    }
}

fn discard(response: Response<Body>) -> Result<()> {
    response.into_body().bytes(ANSWER_BYTES_MAX).map(drop)
}

fn json(body: Body) -> Result<Value> {
    Ok(serde_json::from_slice(&body.bytes(ANSWER_BYTES_MAX)?)?)
}

/// Going through a [`Value`] spares the build a parser for each type.
pub(crate) fn decode<T: DeserializeOwned>(answer: Value) -> Result<T> {
    Ok(stead_json::from_value(answer)?)
}
