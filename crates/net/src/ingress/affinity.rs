//! Cookie affinity: which pod a client comes back to.
//!
//! The cookie is a [`Ticket`]: a key, and the backend that it is for. It is only ever compared with the endpoints of
//! that backend, so a made up one reaches nothing that a new client would not reach. In mode `persistent` the key is a
//! pod's identity; in mode `balanced` it ranks the pods, so that some clients move when pods are added.
//!
//! A StatefulSet's pod that is away comes back under its name, and so do its clients: meanwhile another pod serves
//! them, and their cookie stays.

use std::fmt::{self, Write as _};

use stead_api::mix;
use stead_kinds::ingress::options::{Affinity, SameSite};

use super::backend::{Backend, Endpoint, highest};

/// How many keys are tried until one ranks the chosen pod first.
const KEYS_TRIED_MAX: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub key: u64,
    pub backend: u64,
}

/// Where a request goes.
#[derive(Debug, PartialEq, Eq)]
pub struct Choice<'a> {
    pub endpoint: &'a Endpoint,
    /// The cookie that the client gets.
    pub ticket: Option<Ticket>,
}

impl Ticket {
    pub fn parse(text: &str) -> Option<Ticket> {
        let (key, backend) = text.split_once('.')?;
        let number = |text: &str| u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        Some(Ticket { key: number(key)?, backend: number(backend)? })
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}.{:016x}", self.key, self.backend)
    }
}

impl Backend {
    /// Where a client with this cookie goes, or a new one. `chance` is any number, `failed` has the identities that did
    /// not answer.
    pub fn sticky(
        &self,
        affinity: &Affinity,
        ticket: Option<Ticket>,
        (turn, chance): (usize, u64),
        failed: &[u64],
    ) -> Option<Choice<'_>> {
        let known = ticket.filter(|ticket| ticket.backend == self.id);
        if let Some(Ticket { key, .. }) = known.filter(|_| failed.is_empty() || !affinity.change_on_failure) {
            let returns = key & 1 == 1;
            let home = match affinity.persistent {
                true => self.all().find(|endpoint| endpoint.identity == key),
                false => highest(self.all(), key),
            };
            let stand_in = || self.of_key(key, &[]).filter(|_| affinity.persistent && returns);
            if let Some(endpoint) = home.or_else(stand_in) {
                return Some(Choice { endpoint, ticket: None });
            }
        }
        let endpoint = self.next(turn, failed)?;
        let key = if affinity.persistent { endpoint.identity } else { self.key_of(endpoint, chance) };
        Some(Choice { endpoint, ticket: Some(Ticket { key, backend: self.id }) })
    }

    /// A key that ranks this endpoint first.
    fn key_of(&self, endpoint: &Endpoint, chance: u64) -> u64 {
        let mut keys = (0..KEYS_TRIED_MAX).map(|step| mix(chance.wrapping_add(step)));
        keys.find(|key| highest(self.all(), *key) == Some(endpoint)).unwrap_or(chance)
    }
}

/// The `Set-Cookie` header. `path` is that of the rule, `expires` the time that the options ask for, as HTTP writes it.
pub fn set_cookie(
    affinity: &Affinity,
    ticket: Ticket,
    path: &str,
    expires: Option<&str>,
    (is_https, user_agent): (bool, &str),
) -> String {
    let mut cookie = format!("{}={ticket}; Path={}", affinity.name, affinity.path.as_deref().unwrap_or(path));
    if let Some(expires) = expires {
        let _ = write!(cookie, "; Expires={expires}");
    }
    if let Some(seconds) = affinity.max_age {
        let _ = write!(cookie, "; Max-Age={seconds}");
    }
    if let Some(domain) = &affinity.domain {
        let _ = write!(cookie, "; Domain={domain}");
    }
    if affinity.secure || is_https {
        cookie.push_str("; Secure");
    }
    cookie.push_str("; HttpOnly");
    let is_dropped =
        |site| site == SameSite::None && affinity.conditional_same_site_none && !same_site_is_understood(user_agent);
    match affinity.same_site.filter(|site| !is_dropped(*site)) {
        Some(SameSite::None) => cookie.push_str("; SameSite=None"),
        Some(SameSite::Lax) => cookie.push_str("; SameSite=Lax"),
        Some(SameSite::Strict) => cookie.push_str("; SameSite=Strict"),
        None => {}
    }
    cookie
}

/// Whether a browser knows `SameSite=None`. Chrome 51 to 66, Safari of macOS 10.14 and all of iOS 12 take it for Strict
/// or drop the cookie.
pub fn same_site_is_understood(user_agent: &str) -> bool {
    let version = |name: &str| {
        let rest = user_agent.split_once(name)?.1;
        rest.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u32>().ok()
    };
    let is_old_chrome = version("Chrome/").or_else(|| version("Chromium/")).is_some_and(|v| (51..=66).contains(&v));
    let is_ios_12 = user_agent.contains("OS 12_") && ["iPhone", "iPad"].iter().any(|one| user_agent.contains(one));
    let is_mojave =
        user_agent.contains("Mac OS X 10_14") && user_agent.contains("Safari/") && !user_agent.contains("Chrom");
    !(is_old_chrome || is_ios_12 || is_mojave)
}
