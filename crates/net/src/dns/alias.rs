//! Answers for ExternalName Services: the CNAME and the records that the upstream server has for its target.
//!
//! Contract: [`Alias::question`] is the query for upstream. [`Alias::finish`] adds upstream's records to the CNAME,
//! even if their names are compressed. If upstream does not answer, the answer is the CNAME alone, which clients may
//! still be able to follow.
//! Source: row D-15; RFC 1034 section 3.6.2.

use super::name::{NAME_BYTES_MAX, Name};
use super::wire::{self, Code, HEADER_BYTES, Owner, Query, Records, Reply, Transport, kind};

/// An answer that needs records from upstream.
#[derive(Debug)]
pub struct Alias {
    target: Name,
    kind: u16,
    /// The answer so far: header, question, and the CNAMEs from the question to the target. Empty after a rewrite.
    so_far: Vec<u8>,
    /// None for those of the machine.
    pub servers: Vec<std::net::SocketAddr>,
}

impl Alias {
    pub(super) fn new(target: Name, asked: u16, so_far: &[u8], servers: Vec<std::net::SocketAddr>) -> Alias {
        Alias { target, kind: asked, so_far: so_far.to_vec(), servers }
    }

    /// The query for upstream.
    pub fn question(&self, id: u16) -> Vec<u8> {
        let mut out = id.to_be_bytes().to_vec();
        out.extend([0x01, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
        out.extend(self.target.wire());
        out.extend(self.kind.to_be_bytes());
        out.extend(1u16.to_be_bytes());
        out
    }

    /// Writes the complete answer to `query`.
    pub fn finish(&self, query: &[u8], upstream: Option<&[u8]>, transport: Transport, out: &mut Vec<u8>) {
        let Ok(query) = Query::parse(query) else { return out.clear() };
        let mut reply = Reply::new(&query, transport, out);
        if upstream.and_then(|answer| answer.get(3)).is_some_and(|flags| flags & 15 == Code::NxDomain as u8) {
            reply.code(Code::NxDomain);
        }
        let is_rewrite = self.so_far.is_empty();
        if is_rewrite && upstream.and_then(|answer| answer.get(3)).is_none_or(|flags| ![0, 3].contains(&(flags & 15))) {
            reply.code(Code::ServFail);
        }
        let mut all = read_answers(&self.so_far).unwrap_or_default();
        all.extend(upstream.and_then(read_answers).unwrap_or_default());
        for (owner, records) in &all {
            let is_question = is_rewrite && owner.eq_ignore_ascii_case(self.target.wire());
            reply.answer(if is_question { Owner::Question } else { Owner::Other(owner) }, records);
        }
        reply.finish();
    }
}

/// The answer records of a message with uncompressed names. `None` if the message is malformed.
fn read_answers(message: &[u8]) -> Option<Vec<(Vec<u8>, Records)>> {
    let header = message.first_chunk::<HEADER_BYTES>()?;
    let count = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
    let mut at = HEADER_BYTES;
    for _ in 0..count(4) {
        at = wire::skip_name(message, at)? + 4;
    }
    let mut answers = Vec::new();
    for _ in 0..count(6) {
        let owner = expand(message, at)?;
        at = wire::skip_name(message, at)?;
        let fixed = message.get(at..at + 10)?;
        let record_kind = u16::from_be_bytes([fixed[0], fixed[1]]);
        let ttl = u32::from_be_bytes([fixed[4], fixed[5], fixed[6], fixed[7]]);
        let (start, len) = (at + 10, usize::from(u16::from_be_bytes([fixed[8], fixed[9]])));
        let data = message.get(start..start + len)?;
        at = start + len;
        let data = match record_kind {
            kind::CNAME | kind::NS | kind::PTR => expand(message, start)?,
            kind::A | kind::AAAA | kind::TXT => data.to_vec(),
            kind::SRV => [data.get(..6)?, &expand(message, start + 6)?].concat(),
            // Other types may contain compressed names, which would be wrong in another message.
            _ => continue,
        };
        let mut records = Records::default();
        records.push(record_kind, ttl, &data);
        answers.push((owner, records));
    }
    Some(answers)
}

/// A name without compression: its pointers are followed.
fn expand(message: &[u8], start: usize) -> Option<Vec<u8>> {
    let (mut out, mut at) = (Vec::new(), start);
    // Every pointer has to lead backwards, so the loop ends.
    let mut before = start;
    loop {
        let len = *message.get(at)?;
        match len {
            0 => {
                out.push(0);
                return (out.len() <= NAME_BYTES_MAX).then_some(out);
            }
            1..=63 => {
                out.extend(message.get(at..=at + usize::from(len))?);
                at += usize::from(len) + 1;
            }
            _ if len >= 0xc0 => {
                let to = usize::from(u16::from_be_bytes([len & 0x3f, *message.get(at + 1)?]));
                if to >= before {
                    return None;
                }
                (at, before) = (to, to);
            }
            _ => return None,
        }
        if out.len() > NAME_BYTES_MAX {
            return None;
        }
    }
}
