//! Percent-encodes the bytes of request targets that nginx takes and hyper refuses, as in `?query=up{job="db"}`.
//!
//! The scanner sees a connection's bytes before hyper. In HTTP/1 it stops after each head and is told how hyper frames
//! the body, so that it never takes a body for a request. In doubt it passes everything on unchanged.

mod http2;

/// Twice nginx's limit. A longer request line is not looked at.
const LINE_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scanner {
    RequestLine,
    /// Lines up to an empty one.
    Fields {
        are_trailers: bool,
        is_line_empty: bool,
    },
    /// The caller has to say how the body goes on.
    AfterHead,
    /// These three have the number of bytes that are left.
    Body(u64),
    Chunk(u64),
    Frame(u64),
    ChunkSize,
    Unchanged,
}

/// What to do with the first bytes of the input.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Pass(usize),
    Replace(usize, Vec<u8>),
    ReadMore,
}

impl Scanner {
    /// For a body of this length, or of chunks.
    pub fn of_body(length: Option<u64>) -> Scanner {
        match length {
            Some(0) => Scanner::RequestLine,
            Some(length) => Scanner::Body(length),
            None => Scanner::ChunkSize,
        }
    }

    pub fn is_in_body(self) -> bool {
        matches!(self, Scanner::Body(_) | Scanner::Chunk(_) | Scanner::ChunkSize)
    }

    /// The input is not empty.
    pub fn scan(&mut self, input: &[u8]) -> Step {
        let mut passed = 0;
        loop {
            match self.step(&input[passed..]) {
                (Step::Pass(length), next) => (passed, *self) = (passed + length, next),
                (other, next) if passed == 0 => {
                    *self = next;
                    return other;
                }
                _ => return Step::Pass(passed),
            }
            if passed == input.len() || *self == Scanner::AfterHead {
                return Step::Pass(passed);
            }
        }
    }

    fn step(self, input: &[u8]) -> (Step, Scanner) {
        let line = || input.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        let is_empty = |line: &[u8]| line.iter().all(|byte| b"\r\n".contains(byte));
        let skip = |left: u64, more: fn(u64) -> Scanner, then: Scanner| match left.checked_sub(input.len() as u64) {
            Some(rest @ 1..) => (Step::Pass(input.len()), more(rest)),
            _ => (Step::Pass(left as usize), then),
        };
        match self {
            Scanner::AfterHead | Scanner::Unchanged => (Step::Pass(input.len()), Scanner::Unchanged),
            Scanner::Body(left) => skip(left, Scanner::Body, Scanner::RequestLine),
            Scanner::Chunk(left) => skip(left, Scanner::Chunk, Scanner::ChunkSize),
            Scanner::Frame(0) => http2::frame(input),
            Scanner::Frame(left) => skip(left, Scanner::Frame, Scanner::Frame(0)),
            Scanner::Fields { are_trailers, is_line_empty } => {
                let line = line();
                let next = match (is_line_empty && is_empty(line), line.ends_with(b"\n")) {
                    (true, true) if are_trailers => Scanner::RequestLine,
                    (true, true) => Scanner::AfterHead,
                    (is_empty, has_ended) => Scanner::Fields { are_trailers, is_line_empty: is_empty || has_ended },
                };
                (Step::Pass(line.len()), next)
            }
            Scanner::RequestLine | Scanner::ChunkSize => match line() {
                // hyper refuses a TLS handshake at once.
                line if line.len() > LINE_BYTES_MAX || (line[0].is_ascii_control() && !is_empty(line)) => {
                    Scanner::Unchanged.step(input)
                }
                line if !line.ends_with(b"\n") => (Step::ReadMore, self),
                line if self == Scanner::ChunkSize => {
                    (Step::Pass(line.len()), after_size(line).unwrap_or(Scanner::Unchanged))
                }
                line if is_empty(line) => (Step::Pass(line.len()), self),
                line => (
                    escaped(line).map_or(Step::Pass(line.len()), |new| Step::Replace(line.len(), new)),
                    Scanner::Fields { are_trailers: false, is_line_empty: true },
                ),
            },
        }
    }
}

fn after_size(line: &[u8]) -> Option<Scanner> {
    let digits = line.split(|byte| !byte.is_ascii_hexdigit()).next()?;
    Some(match u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()? {
        0 => Scanner::Fields { are_trailers: true, is_line_empty: true },
        size => Scanner::Chunk(size.checked_add("\r\n".len() as u64)?),
    })
}

/// None: hyper takes the target in this text as it is.
fn escaped(text: &[u8]) -> Option<Vec<u8>> {
    let find = |wanted: u8| text.iter().position(|byte| *byte == wanted).unwrap_or(text.len());
    let is_refused = |at: usize, query: usize, is_utf8: bool| match text[at] {
        b'<' | b'>' => true,
        b'`' => at < query,
        b'"' => at > query,
        other => !other.is_ascii() && !is_utf8,
    };
    let (path, query, is_utf8) = (find(b'/'), find(b'?'), str::from_utf8(text).is_ok());
    let first = (path..text.len()).find(|at| is_refused(*at, query, is_utf8))?;
    let mut out = text[..first].to_vec();
    for (at, byte) in text.iter().enumerate().skip(first) {
        if is_refused(at, query, is_utf8) { out.extend(format!("%{byte:02X}").bytes()) } else { out.push(*byte) }
    }
    Some(out)
}
