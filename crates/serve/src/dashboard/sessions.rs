//! The sign-in: a link has a code, which the page exchanges once for the token of a session. Also the keys of the
//! writes that the sessions have sent.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;

const CODE_LIFE: Duration = Duration::from_secs(5 * 60);
const SESSION_LIFE: Duration = Duration::from_secs(12 * 3600);

#[derive(Default)]
pub struct Sessions {
    codes: Secrets,
    tokens: Secrets,
    writes: Secrets,
}

impl Sessions {
    pub fn invite(&self, now: Instant) -> Result<String> {
        self.codes.issue(now, CODE_LIFE)
    }

    pub fn open(&self, code: &str, now: Instant) -> Result<Option<String>> {
        self.codes.valid(now).remove(&digest(code)).map(|_| self.tokens.issue(now, SESSION_LIFE)).transpose()
    }

    pub fn is_open(&self, token: &str, now: Instant) -> bool {
        self.tokens.valid(now).contains_key(&digest(token))
    }

    /// Remembers the key of a write. Returns false if the page has sent that write before.
    pub fn admit_write(&self, key: &str, now: Instant) -> bool {
        self.writes.valid(now).insert(digest(key), now + SESSION_LIFE).is_none()
    }
}

/// When each secret expires. The keys are digests, so that the time of a lookup tells nothing about a secret.
#[derive(Default)]
struct Secrets(Mutex<BTreeMap<Vec<u8>, Instant>>);

impl Secrets {
    fn issue(&self, now: Instant, life: Duration) -> Result<String> {
        let secret = stead_io::random::secret()?;
        self.valid(now).insert(digest(&secret), now + life);
        Ok(secret)
    }

    fn valid(&self, now: Instant) -> MutexGuard<'_, BTreeMap<Vec<u8>, Instant>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, end| *end > now);
        all
    }
}

fn digest(secret: &str) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, secret.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_work_once_and_everything_expires() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let (code, late) = (sessions.invite(now).unwrap(), sessions.invite(now).unwrap());
        assert!(!sessions.is_open(&code, now));
        let token = sessions.open(&code, now).unwrap().unwrap();
        assert_eq!(sessions.open(&code, now).unwrap(), None);
        assert_eq!(sessions.open(&late, now + CODE_LIFE).unwrap(), None);
        assert!(sessions.is_open(&token, now + CODE_LIFE));
        assert!(!sessions.is_open(&token, now + SESSION_LIFE));
    }
}
