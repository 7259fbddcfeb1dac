//! Small tools that the lessons use beside the ordinary programs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::out::{self, say};

/// The timeout of a request.
const REQUEST_SECONDS: u64 = 10;

/// Sends an HTTP request and prints the body of the response. Fails unless the status code is 2xx.
pub fn request(method: &str, url: &str, body: &str) -> Result<()> {
    let rest = url.strip_prefix("http://").context("the URL must start with http://")?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let address = if authority.contains(':') { authority.to_owned() } else { format!("{authority}:80") };
    let mut stream = TcpStream::connect(&address).with_context(|| format!("connect to {address}"))?;
    stream.set_read_timeout(Some(Duration::from_secs(REQUEST_SECONDS)))?;
    let length = body.len();
    write!(stream, "{method} /{path} HTTP/1.0\r\nHost: {authority}\r\nContent-Length: {length}\r\n\r\n{body}")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).with_context(|| format!("read from {address}"))?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer is not HTTP")?;
    out::text(format_args!("{body}"));
    match head.split(' ').nth(1) {
        Some(code) if code.starts_with('2') => Ok(()),
        code => bail!("the server answered {}", code.unwrap_or("nothing")),
    }
}

/// Prints which of N shards a key belongs to: its FNV-1a hash modulo N.
pub fn shard(key: &str, shards: &str) -> Result<()> {
    let shards: u64 = shards.parse().ok().filter(|n| *n > 0).context("the number of shards must be above zero")?;
    say!("{}", stead_api::fnv1a(key.as_bytes()) % shards);
    Ok(())
}

/// Prints the users, groups and capabilities of this process from /proc.
pub fn id() -> Result<()> {
    let status = std::fs::read_to_string("/proc/self/status").context("read /proc/self/status")?;
    for name in ["Uid:", "Gid:", "Groups:", "CapEff:"] {
        if let Some(line) = status.lines().find(|line| line.starts_with(name)) {
            say!("{}", line.split_whitespace().collect::<Vec<_>>().join(" "));
        }
    }
    Ok(())
}
