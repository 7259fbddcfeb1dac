//! HTTP over the Unix socket in the data directory. The server treats whoever may open the socket as the administrator.
//! Other users reach the API with their kubeconfig, and have the rights of that.

mod tls;

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::{Context, Result, bail};
use stead_json::Value;

/// The socket's directory below the data directory. Only its owner may enter it.
pub const RUN: &str = "run";
const SOCKET: &str = "api.sock";
/// The largest answer read.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// Whether a server answers. A connection alone proves nothing: the socket of a server that was just killed still
/// accepts them.
pub fn is_up(data_dir: &Path) -> bool {
    request(data_dir, "GET", "/-/status", "", "").is_ok()
}

/// Sends a request and returns the status code and the body.
pub fn request(data_dir: &Path, method: &str, path: &str, content_type: &str, body: &str) -> Result<(u16, Value)> {
    read_body(open(data_dir, method, path, content_type, body)?)
}

fn read_body(mut answer: Answer) -> Result<(u16, Value)> {
    let mut text = String::new();
    answer.body.take(ANSWER_BYTES_MAX).read_to_string(&mut text).context("read the server's answer")?;
    let value = serde_json::from_str(&text).unwrap_or(Value::from(text));
    Ok((std::mem::take(&mut answer.code), value))
}

/// Sends a GET request. A status code other than 2xx is an error with the server's message.
pub fn get(data_dir: &Path, path: &str) -> Result<Value> {
    accepted(request(data_dir, "GET", path, "", "")?)
}

/// For a part of a path, or a value in a query.
pub fn encoded(text: &str) -> String {
    const RESERVED: &percent_encoding::AsciiSet = &percent_encoding::NON_ALPHANUMERIC.remove(b'.').remove(b'-');
    percent_encoding::utf8_percent_encode(text, RESERVED).to_string()
}

/// The body of a response, or its message as an error.
pub fn accepted(response: (u16, Value)) -> Result<Value> {
    match response {
        (200..=299, value) => Ok(value),
        (_, value) => bail!("{}", value["message"].as_str().unwrap_or("the server refused")),
    }
}

/// A response whose body is still to be read.
pub struct Answer {
    pub code: u16,
    pub body: Box<dyn Read>,
}

/// Sends a request and reads the response's head.
pub fn open(data_dir: &Path, method: &str, path: &str, content_type: &str, body: &str) -> Result<Answer> {
    let (mut stream, head) = begin(data_dir, method, path)?;
    // In one piece: the server may refuse and close as soon as it has the head.
    stream.write_all(
        format!("{head}Content-Type: {content_type}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes(),
    )?;
    read_head(stream)
}

/// Sends a body of any length with PUT.
pub fn upload(data_dir: &Path, path: &str, mut body: impl Read) -> Result<Value> {
    let (mut stream, head) = begin(data_dir, "PUT", path)?;
    stream.write_all(format!("{head}Transfer-Encoding: chunked\r\n\r\n").as_bytes())?;
    let mut piece = vec![0; 256 << 10];
    loop {
        let length = body.read(&mut piece)?;
        // A server that stops reading says why.
        if stream.write_all(&[format!("{length:x}\r\n").as_bytes(), &piece[..length], b"\r\n"].concat()).is_err()
            || length == 0
        {
            return accepted(read_body(read_head(stream)?)?);
        }
    }
}

trait Connection: Read + Write {}
impl<T: Read + Write> Connection for T {}

/// Connects, and returns the first lines of the request.
fn begin(data_dir: &Path, method: &str, path: &str) -> Result<(Box<dyn Connection>, String)> {
    let (stream, authorization) = match connect(data_dir) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => tls::connect(data_dir)?,
        socket => (Box::new(socket.with_context(|| not_running(data_dir))?) as Box<dyn Connection>, String::new()),
    };
    Ok((
        stream,
        format!(
            "{method} {path} HTTP/1.1\r\nHost: stead\r\nConnection: close\r\nUser-Agent: stead\r\nAccept: application/json\r\n{authorization}"
        ),
    ))
}

fn not_running(data_dir: &Path) -> String {
    format!("no cluster runs on {}; start it with `stead up`", data_dir.display())
}

fn read_head(stream: Box<dyn Connection>) -> Result<Answer> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    anyhow::ensure!(reader.read_line(&mut line)? > 0, "the server ended before it answered");
    let code = line.split(' ').nth(1).and_then(|c| c.parse().ok()).context("the server's answer is not HTTP")?;
    let (mut chunked, mut length) = (false, u64::MAX);
    loop {
        line.clear();
        reader.read_line(&mut line)?;
        match &*line.trim_end().to_ascii_lowercase() {
            "" => break,
            "transfer-encoding: chunked" => chunked = true,
            header => {
                length = header.strip_prefix("content-length: ").and_then(|text| text.parse().ok()).unwrap_or(length)
            }
        }
    }
    let body: Box<dyn Read> =
        if chunked { Box::new(Chunked { reader, left: 0, ended: false }) } else { Box::new(reader.take(length)) };
    Ok(Answer { code, body })
}

/// Opens a stream in both directions.
/// It is `None` if the server lacks the path.
pub fn upgrade(data_dir: &Path, path: &str) -> Result<Option<UnixStream>> {
    crate::rights::check(data_dir)?;
    get(data_dir, "/-/status")?;
    let (mut stream, mut head, mut byte) = (connect(data_dir)?, String::new(), [0]);
    stream.write_all(
        format!("POST {path} HTTP/1.1\r\nHost: stead\r\nConnection: Upgrade\r\nUpgrade: stead\r\n\r\n").as_bytes(),
    )?;
    // What follows the head is the caller's.
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte).context("the server ended before it answered")?;
        head.push(byte[0].into());
    }
    match head.split(' ').nth(1) {
        Some("101") => Ok(Some(stream)),
        Some("404" | "405") => Ok(None),
        _ => {
            let refusal = serde_json::Deserializer::from_reader(stream)
                .into_iter::<Value>()
                .next()
                .and_then(Result::ok)
                .unwrap_or_default();
            bail!("{}", refusal["message"].as_str().unwrap_or("the server refused"))
        }
    }
}

/// Connects through /proc/self/fd: a socket's path may have 107 bytes at most, and the data directory's may be longer.
fn connect(data_dir: &Path) -> std::io::Result<UnixStream> {
    let run = File::open(data_dir.join(RUN))?;
    UnixStream::connect(format!("/proc/self/fd/{}/{SOCKET}", run.as_raw_fd()))
}

/// Decodes the chunked transfer coding.
struct Chunked {
    reader: BufReader<Box<dyn Connection>>,
    left: usize,
    ended: bool,
}

impl Read for Chunked {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.left == 0 && !self.ended {
            let mut line = String::new();
            self.reader.read_line(&mut line)?;
            if line.trim_end().is_empty() {
                line.clear();
                self.reader.read_line(&mut line)?;
            }
            let size = usize::from_str_radix(line.trim_end(), 16);
            self.left = size.map_err(|_| std::io::Error::other("broken chunk from the server"))?;
            self.ended = self.left == 0;
        }
        if self.ended {
            return Ok(0);
        }
        let most = out.len().min(self.left);
        let read = self.reader.read(&mut out[..most])?;
        if read == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        self.left -= read;
        Ok(read)
    }
}
