//! The options for a request's way to a pod, and for the way of its response.

use std::time::Duration;

use super::pattern::{self, Pattern};
use super::template::Template;

/// When the next pod is tried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retries {
    pub on_error: bool,
    pub on_timeout: bool,
    pub on_statuses: Vec<u16>,
    /// Whether a request is repeated that a pod may have read, and whether one like POST is.
    pub after_sending: bool,
    pub non_idempotent: bool,
    pub within: Option<Duration>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Balancing {
    /// `ewma`: pods that have answered quickly get more.
    pub by_latency: bool,
    /// Requests go to the Service's own address.
    pub by_service: bool,
    pub hash_by: Option<Template>,
    pub uses_subsets: bool,
    pub subset_size: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Buffering {
    pub of_requests: bool,
    /// The bytes of a request that stay in memory.
    pub request_memory: u64,
    pub of_responses: bool,
    /// The buffers of a response in memory, the size of each, and the size of its file.
    pub buffers: u64,
    pub buffer_size: u64,
    pub response_file: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirror {
    pub target: Option<Template>,
    pub host: Option<Template>,
    pub omits_body: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorPages {
    /// The Service that answers for these statuses, and while there are no pods.
    pub service: Option<String>,
    pub statuses: Vec<u16>,
    /// Whether the pods' own error pages reach the client.
    pub spares_pods: bool,
}

/// Replaces a part of a response header.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replacement {
    pub from: Option<Searched>,
    pub to: Option<Template>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Searched {
    Text(Template),
    Pattern(Pattern),
}

impl Retries {
    pub(super) fn set(&mut self, text: &str) -> Result<(), &'static str> {
        let mut new = Retries { after_sending: true, within: self.within, ..Retries::default() };
        for word in text.split_whitespace() {
            match word {
                "error" | "invalid_header" => new.on_error = true,
                "timeout" => new.on_timeout = true,
                "non_idempotent" => new.non_idempotent = true,
                "off" => {}
                _ => new.on_statuses.push(
                    word.strip_prefix("http_")
                        .and_then(|code| code.parse().ok())
                        .ok_or("a list such as \"error timeout http_503\"")?,
                ),
            }
        }
        *self = new;
        Ok(())
    }
}

impl Replacement {
    /// `FROM TO`, or `off`.
    pub(super) fn parse(text: &str) -> Result<Replacement, &'static str> {
        match text.split_once(' ') {
            Some((from, to)) => Ok(Replacement { from: Searched::parse(from)?, to: Some(unquoted(to).into()) }),
            None if text == "off" => Ok(Replacement::default()),
            None => Err("\"off\", or a text and its replacement"),
        }
    }
}

impl Searched {
    pub(super) fn parse(text: &str) -> Result<Option<Searched>, &'static str> {
        Ok(match (unquoted(text), unquoted(text).strip_prefix('~')) {
            // `default` replaces the internal name of nginx's upstream, which no pod learns.
            ("off" | "default", _) => None,
            (_, Some(rest)) => Some(Searched::Pattern(
                pattern::build(rest.trim_start_matches('*'), rest.starts_with('*'))
                    .map_err(|_| "a regular expression")?,
            )),
            (text, None) => Some(Searched::Text(text.into())),
        })
    }
}

pub(super) fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}
