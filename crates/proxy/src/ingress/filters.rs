//! What happens to the body of a response: buffering, compression and a limit for its rate.

use std::io::{self, Write};
use std::time::Duration;

use brotli::CompressorWriter;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, VARY};
use http::{HeaderName, HeaderValue, Response, Version};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use stead_kinds::ingress::config::{Compression, Config};
use stead_kinds::ingress::options::Options;
use tokio::time::{Instant, sleep_until};

use super::bodies::{Answer, LocalBody};
use super::pipe::piped;
use super::request::ClientRequest;
use super::worker::Worker;

/// A window of 512 KiB, as in nginx's module.
const BROTLI_WINDOW: u32 = 19;
const PIECES_PER_SECOND: u64 = 10;

pub fn apply(
    worker: &Worker,
    config: &Config,
    options: &Options,
    asked: &ClientRequest,
    mut response: Response<Answer>,
) -> Response<Answer> {
    if response.body().is_end_stream() {
        return response;
    }
    if options.buffering.of_responses && !asked.outcome.is_unbuffered {
        response = response.map(|body| Answer::Filtered(super::spool::read_ahead(worker, &options.buffering, body)));
    }
    let encodings =
        [("br", &config.brotli), ("gzip", &config.gzip)].map(|one| suits(one.1, asked, &response).then_some(one));
    let headers = response.headers_mut();
    if encodings.iter().any(Option::is_some) {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    if let Some((name, settings)) = encodings.into_iter().flatten().find(|(name, _)| accepts(asked, name)) {
        let weak =
            headers.get(ETAG).and_then(|tag| format!("W/{}", tag.to_str().ok()?.trim_start_matches("W/")).parse().ok());
        super::headers::replace(
            headers,
            &[(CONTENT_ENCODING, name.parse().ok()), (ETAG, weak), (CONTENT_LENGTH, None), (ACCEPT_RANGES, None)],
        );
        response = response.map(|body| {
            Answer::Filtered(match name {
                "br" => compressed(
                    body,
                    CompressorWriter::new(Vec::new(), 4096, settings.level, BROTLI_WINDOW),
                    CompressorWriter::get_mut,
                    |encoder| Ok(encoder.into_inner()),
                ),
                _ => compressed(
                    body,
                    GzEncoder::new(Vec::new(), flate2::Compression::new(settings.level)),
                    GzEncoder::get_mut,
                    GzEncoder::finish,
                ),
            })
        });
    }
    match u64::from(options.rate_kib) << 10 {
        0 => response,
        rate => response.map(|body| Answer::Filtered(throttled(body, rate, u64::from(options.rate_after_kib) << 10))),
    }
}

fn suits(settings: &Compression, asked: &ClientRequest, response: &Response<Answer>) -> bool {
    let header = |name: HeaderName| response.headers().get(name).and_then(|value| value.to_str().ok());
    let is_listed = |kind: &str| {
        settings
            .types
            .split_whitespace()
            .chain(["text/html"])
            .any(|known| known == "*" || known.eq_ignore_ascii_case(kind.trim()))
    };
    settings.is_on
        && asked.parts.version > Version::HTTP_10
        && matches!(response.status().as_u16(), 200 | 403 | 404)
        && header(CONTENT_ENCODING).is_none()
        && header(CONTENT_LENGTH)
            .and_then(|length| length.parse().ok())
            .is_none_or(|length: u64| length >= settings.bytes_min)
        && header(CONTENT_TYPE)
            .and_then(|value| value.split(';').next())
            .is_some_and(|kind| is_listed(kind) && !kind.starts_with("application/grpc"))
        && !super::routing::is_listed(settings.except_agents.as_slice(), asked.header("user-agent").unwrap_or_default())
}

fn accepts(asked: &ClientRequest, encoding: &str) -> bool {
    asked.header("accept-encoding").unwrap_or_default().split(',').any(|entry| {
        let (name, weight) = entry.split_once(';').unwrap_or((entry, ""));
        name.trim().eq_ignore_ascii_case(encoding) && weight.trim().trim_start_matches("q=").parse::<f32>() != Ok(0.0)
    })
}

/// Each piece is flushed, so that a stream of events is not held back.
fn compressed<E: Write + 'static>(
    mut body: Answer,
    mut encoder: E,
    output: fn(&mut E) -> &mut Vec<u8>,
    finish: fn(E) -> io::Result<Vec<u8>>,
) -> LocalBody {
    piped(None, async move |out| {
        while let Some(Ok(data)) = body.frame().await.transpose()?.map(Frame::into_data) {
            encoder.write_all(&data)?;
            encoder.flush()?;
            out.send(Ok(Frame::data(std::mem::take(output(&mut encoder)).into()))).await?;
        }
        Ok(out.send(Ok(Frame::data(finish(encoder)?.into()))).await?)
    })
}

/// `rate` is in bytes per second, after the first `free` bytes.
fn throttled(mut body: Answer, rate: u64, free: u64) -> LocalBody {
    piped(None, async move |out| {
        let (begun, mut sent) = (Instant::now(), 0u64);
        while let Some(frame) = body.frame().await {
            match frame?.into_data() {
                Ok(data) => {
                    for piece in data.chunks((rate / PIECES_PER_SECOND) as usize) {
                        if sent > free {
                            sleep_until(begun + Duration::from_millis((sent - free) * 1000 / rate)).await;
                        }
                        sent += piece.len() as u64;
                        out.send(Ok(Frame::data(data.slice_ref(piece)))).await?;
                    }
                }
                Err(trailers) => out.send(Ok(trailers)).await?,
            }
        }
        Ok(())
    })
}
