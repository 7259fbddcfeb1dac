//! Serves a gRPC service that has one unary method with an empty response (RFC 9113, RFC 7541).
//!
//! Go clients that dial a Unix socket send its path as `:authority`, for which the crate h2 resets the stream. With a
//! single method no header matters, so this reads none.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// For a whole connection. It is the first window of flow control, which is never renewed.
const INPUT_BYTES_MAX: u64 = 65_535;
const ERROR_CHARS_MAX: usize = 1000;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

type StreamId = [u8; 4];

/// Ends with an error, at the latest when the client closes the connection.
pub fn serve<R: Message + Default>(
    input: impl Read,
    mut output: impl Write,
    method: impl Fn(R) -> Result<(), String>,
) -> io::Result<()> {
    let mut input = input.take(INPUT_BYTES_MAX);
    output.write_all(&frame(SETTINGS, 0, [0; 4], &[]))?;
    let mut preface = [0; PREFACE.len()];
    input.read_exact(&mut preface)?;
    if preface != *PREFACE {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bodies: BTreeMap<StreamId, Vec<u8>> = BTreeMap::new();
    loop {
        let mut head = [0; 9];
        input.read_exact(&mut head)?;
        let [0, high, low, kind, flags, stream @ ..] = head else { return Err(io::ErrorKind::InvalidData.into()) };
        let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
        input.read_exact(&mut payload)?;
        match kind {
            SETTINGS if flags & ACK == 0 => output.write_all(&frame(SETTINGS, ACK, stream, &[]))?,
            PING if flags & ACK == 0 => output.write_all(&frame(PING, ACK, stream, &payload))?,
            DATA => {
                let body = bodies.entry(stream).or_default();
                body.extend(without_padding(&payload, flags).ok_or(io::ErrorKind::InvalidData)?);
                if flags & END_STREAM != 0 {
                    let outcome = super::decode(body).map_err(|error| error.message).and_then(&method);
                    output.write_all(&response(stream, outcome))?;
                }
            }
            _ => {}
        }
    }
}

fn without_padding(payload: &[u8], flags: u8) -> Option<&[u8]> {
    if flags & PADDED == 0 {
        return Some(payload);
    }
    let (padding, rest) = payload.split_first()?;
    rest.get(..rest.len().checked_sub((*padding).into())?)
}

fn response(stream: StreamId, outcome: Result<(), String>) -> Vec<u8> {
    let head = [header(":status", "200"), header("content-type", "application/grpc")].concat();
    let mut frames = frame(HEADERS, END_HEADERS, stream, &head);
    let trailers = match outcome {
        Ok(()) => {
            frames.extend(frame(DATA, 0, stream, &[0; super::PREFIX_BYTES]));
            header("grpc-status", "0")
        }
        Err(why) => {
            let why: String = why.chars().take(ERROR_CHARS_MAX).collect();
            let message = utf8_percent_encode(&why, NON_ALPHANUMERIC).to_string();
            [header("grpc-status", "2"), header("grpc-message", &message)].concat()
        }
    };
    frames.extend(frame(HEADERS, END_HEADERS | END_STREAM, stream, &trailers));
    frames
}

fn frame(kind: u8, flags: u8, stream: StreamId, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream, payload].concat()
}

/// A literal field without indexing. A length continues as a varint once its seven bits are full.
fn header(name: &str, value: &str) -> Vec<u8> {
    let mut bytes = vec![0];
    for text in [name, value] {
        bytes.push(text.len().min(127) as u8);
        if let Some(rest) = text.len().checked_sub(127) {
            prost::encoding::encode_varint(rest as u64, &mut bytes);
        }
        bytes.extend(text.as_bytes());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_padded_request_is_answered_and_no_damage_to_it_panics() {
        let stream = [0, 0, 0, 1];
        let parts =
            [frame(DATA, PADDED, stream, b"\x02\0\0\0\0\x04\0\0"), frame(DATA, END_STREAM, stream, b"\n\x02hi")];
        let request = [PREFACE.to_vec(), parts.concat()].concat();
        let mut output = Vec::new();
        serve(&request[..], &mut output, Err::<(), String>).unwrap_err();
        assert!(output.ends_with(b"grpc-message\x02hi"));
        for at in PREFACE.len()..request.len() {
            for byte in 0..=255 {
                let mut damaged = request.clone();
                damaged[at] = byte;
                serve(&damaged[..], io::sink(), Err::<(), String>).unwrap_err();
            }
        }
    }
}
