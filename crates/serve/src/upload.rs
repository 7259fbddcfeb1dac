//! Reads request bodies, and discards those that no handler reads.
//!
//! Guarantees: a client gets the response while it is still sending. Many clients only read after they have sent
//! everything, and closing a connection with unread data discards the response. So unread bodies (too long, rejected,
//! unknown) are read and discarded in parallel with the response, up to a limit. A client that waits for `100 Continue`
//! gets the response instead and sends nothing.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::header::EXPECT;
use http_body::Body as HttpBody;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use stead_api::Status;
use stead_apiserver::codec::body::BODY_BYTES_MAX;
use stead_io::task;

use crate::plane_thread::{RequestMemory, Reservation};

/// How long a client can take to send a body.
const ARRIVAL: Duration = Duration::from_secs(60);
/// How much of a body is discarded before the connection is closed.
const IGNORED_BYTES_MAX: usize = 64 << 20;

pub struct Upload {
    /// `None`: it was read completely, or a handler has taken it.
    body: Option<Incoming>,
    /// The client waits for `100 Continue`, which the first read sends.
    waits: bool,
    /// What `peek` has read.
    peeked: Option<(Bytes, Reservation)>,
}

impl Upload {
    pub fn new(headers: &HeaderMap, body: Incoming) -> Upload {
        let waits = headers.get(EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
        Upload { body: Some(body), waits, peeked: None }
    }

    /// Whether there is unread data.
    pub fn is_coming(&self) -> bool {
        self.body.as_ref().is_some_and(|body| !body.is_end_stream())
    }

    /// Takes the body, to forward it.
    ///
    /// # Errors
    /// It was taken already.
    pub fn take(&mut self) -> Result<Incoming, Status> {
        self.body.take().ok_or_else(|| Status::internal("the body of a request is not there twice"))
    }

    /// Reads the whole body. The returned place reserves memory until the request is finished.
    ///
    /// # Errors
    /// 413 if it is too long, 408 if it takes too long, 429 if other requests use the memory.
    pub async fn read(mut self, request_memory: &RequestMemory) -> Result<(Bytes, Reservation), Status> {
        match self.peeked.take() {
            Some(read) => Ok(read),
            None => self.receive(request_memory).await,
        }
    }

    /// The same, but `read` can still follow.
    ///
    /// # Errors
    /// As `read`.
    pub async fn peek(&mut self, request_memory: &RequestMemory) -> Result<Bytes, Status> {
        let read = self.receive(request_memory).await?;
        Ok(self.peeked.insert(read).0.clone())
    }

    async fn receive(&mut self, request_memory: &RequestMemory) -> Result<(Bytes, Reservation), Status> {
        let Some(body) = self.body.as_mut().filter(|body| !body.is_end_stream()) else {
            return Ok((Bytes::new(), Reservation::default()));
        };
        if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
            return Err(too_large());
        }
        self.waits = false;
        let length = body.size_hint().upper().map_or(BODY_BYTES_MAX, |length| length as usize);
        let place = request_memory.receive(length).await?;
        let read = tokio::time::timeout(ARRIVAL, Limited::new(&mut *body, BODY_BYTES_MAX).collect()).await;
        let bytes = match read {
            Ok(Ok(collected)) => collected.to_bytes(),
            Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large()),
            Ok(Err(error)) => return Err(Status::bad_request(format!("the body could not be read: {error}"))),
            Err(_) => return Err(Status::new(408, "Timeout", "the body did not arrive in time")),
        };
        self.body = None;
        let place = request_memory.enter(place, bytes.len()).await;
        Ok((bytes, place))
    }
}

fn too_large() -> Status {
    Status::too_large(format!("Request entity too large: limit is {BODY_BYTES_MAX}"))
}

impl Drop for Upload {
    fn drop(&mut self) {
        let body = self.body.take().filter(|body| !self.waits && !body.is_end_stream());
        if let (Some(body), Ok(runtime)) = (body, tokio::runtime::Handle::try_current()) {
            task::spawn_on(&runtime, tokio::time::timeout(ARRIVAL, ignore(body)));
        }
    }
}

async fn ignore(mut body: Incoming) {
    let mut ignored = 0;
    while ignored < IGNORED_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        ignored += frame.data_ref().map_or(0, Bytes::len);
    }
}

#[cfg(test)]
mod tests;
