//! Digest authentication with MD5 and `qop=auth` (RFC 2617), for files as `htdigest` writes them.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use stead_net::ingress::Settings;
use tokio::time::Instant;

use super::passwords::{is_same, md5};
use super::request::ClientRequest;

const NONCES_MAX: usize = 16_384;
const LIFETIME: Duration = Duration::from_secs(300);

/// The nonces that were handed out, each with its time and a bit for each count that a request has used.
#[derive(Default)]
pub struct Nonces(Mutex<BTreeMap<String, (Instant, u128)>>);

impl Nonces {
    /// The user whose answer is right, or a new challenge.
    pub fn user(&self, settings: &Settings, realm: &str, given: &str, asked: &ClientRequest) -> Result<String, String> {
        let fields = fields(given);
        let [user, uri, nonce, count, own_nonce, response] = ["username", "uri", "nonce", "nc", "cnonce", "response"]
            .map(|name| fields.get(name).copied().unwrap_or_default());
        let secret = settings.users.get(user).and_then(|stored| stored.rsplit(':').next());
        let is_right = uri == asked.uri()
            && secret.is_some_and(|secret| {
                let request = hex_md5(&format!("{}:{uri}", asked.parts.method));
                is_same(
                    hex_md5(&format!("{secret}:{nonce}:{count}:{own_nonce}:auth:{request}")).as_bytes(),
                    response.as_bytes(),
                )
            });
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bit = u32::from_str_radix(count, 16).ok().and_then(|count| 1u128.checked_shl(count));
        if is_right
            && let Some(((since, used), bit)) = all.get_mut(nonce).zip(bit)
            && since.elapsed() < LIFETIME
            && *used & bit == 0
        {
            *used |= bit;
            return Ok(user.into());
        }
        if all.len() >= NONCES_MAX {
            all.pop_first();
        }
        // They sort by age.
        let nonce = format!(
            "{:016x}{:016x}",
            stead_io::clock::now().as_microsecond(),
            stead_io::random::number().map_err(|_| "")?
        );
        all.insert(nonce.clone(), (Instant::now(), 0));
        Err(format!("Digest algorithm=MD5, qop=\"auth\", realm=\"{realm}\", nonce=\"{nonce}\", stale={is_right}"))
    }
}

fn hex_md5(text: &str) -> String {
    format!("{:032x}", u128::from_be_bytes(md5(text.as_bytes())))
}

fn fields(text: &str) -> BTreeMap<&str, &str> {
    let mut is_quoted = false;
    let pairs = text.split(|next: char| {
        is_quoted ^= next == '"';
        next == ',' && !is_quoted
    });
    pairs.filter_map(|pair| pair.trim().split_once('=')).map(|(name, value)| (name, value.trim_matches('"'))).collect()
}
