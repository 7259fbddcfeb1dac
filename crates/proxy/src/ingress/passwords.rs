//! Passwords as `htpasswd`, `openssl passwd` and `mkpasswd` store them: `$apr1$` and `$1$` (MD5), `$2y$` (bcrypt),
//! `$5$` and `$6$` (SHA-2), `{SHA}`, `{SSHA}` and `{PLAIN}`.
//!
//! Some are slow on purpose. They are calculated beside the worker's own thread, which carries other clients' requests,
//! and once for each password: a browser sends it with every request.

use std::cell::RefCell;
use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use sha_crypt::{Params, sha256_crypt, sha512_crypt};
use stead_io::task;

/// Right passwords that one worker remembers.
const PROVEN_MAX: usize = 4096;
/// The highest cost of a stored password. A higher cost would take seconds of each attempt.
const BCRYPT_COST_MAX: u32 = 14;
const ROUNDS_MAX: u32 = 500_000;
/// The rounds of `$5$` and `$6$` without a number.
const ROUNDS: u32 = 5000;

/// One worker's cache of password checks.
#[derive(Default)]
pub struct Passwords {
    /// Digests of a stored password together with the right one.
    proven: RefCell<HashSet<[u8; 32]>>,
}

impl Passwords {
    /// Whether `password` is the one that `stored` was made of.
    pub async fn is_right(&self, stored: &str, password: &str) -> bool {
        if !is_slow(stored) {
            return is_right(stored, password);
        }
        let mut pair = [0; 32];
        pair.copy_from_slice(digest(&SHA256, format!("{stored}\0{password}").as_bytes()).as_ref());
        if self.proven.borrow().contains(&pair) {
            return true;
        }
        let (stored, password) = (stored.to_owned(), password.to_owned());
        if !task::spawn_blocking(move || is_right(&stored, &password)).await.unwrap_or(false) {
            return false;
        }
        let mut proven = self.proven.borrow_mut();
        if proven.len() >= PROVEN_MAX {
            proven.clear();
        }
        proven.insert(pair);
        true
    }
}

/// Whether a stored password is of a kind that is known, and takes no longer than one may.
pub fn is_known(stored: &str) -> bool {
    if stored.starts_with("$2") {
        return bcrypt_cost(stored).is_some_and(|cost| cost <= BCRYPT_COST_MAX);
    }
    if let Some((_, rounds, _)) = sha_crypt_parts(stored) {
        return rounds.unwrap_or(ROUNDS) <= ROUNDS_MAX;
    }
    ["$apr1$", "$1$", "{SHA}", "{SSHA}", "{PLAIN}"].iter().any(|kind| stored.starts_with(kind))
}

fn is_slow(stored: &str) -> bool {
    ["$2", "$5$", "$6$"].iter().any(|kind| stored.starts_with(kind))
}

fn is_right(stored: &str, password: &str) -> bool {
    if !is_known(stored) {
        return false;
    }
    let made = if let Some(wanted) = stored.strip_prefix("{PLAIN}") {
        return is_same(wanted.as_bytes(), password.as_bytes());
    } else if let Some(wanted) = stored.strip_prefix("{SHA}") {
        return STANDARD.decode(wanted).is_ok_and(|wanted| is_same(&wanted, sha1(password.as_bytes()).as_ref()));
    } else if let Some(wanted) = stored.strip_prefix("{SSHA}") {
        let Ok(wanted) = STANDARD.decode(wanted) else { return false };
        let Some((wanted, salt)) = wanted.split_at_checked(20) else { return false };
        return is_same(wanted, sha1(&[password.as_bytes(), salt].concat()).as_ref());
    } else if stored.starts_with("$2") {
        return bcrypt::verify(password, stored).unwrap_or(false);
    } else if let Some(rest) = stored.strip_prefix("$apr1$") {
        crypt_md5(password.as_bytes(), rest.split('$').next().unwrap_or_default(), "$apr1$")
    } else if let Some(rest) = stored.strip_prefix("$1$") {
        crypt_md5(password.as_bytes(), rest.split('$').next().unwrap_or_default(), "$1$")
    } else {
        match crypt_sha(password.as_bytes(), stored) {
            Some(made) => made,
            None => return false,
        }
    };
    is_same(stored.as_bytes(), made.as_bytes())
}

fn sha1(bytes: &[u8]) -> ring::digest::Digest {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes)
}

pub fn md5(bytes: &[u8]) -> [u8; 16] {
    Md5::digest(bytes).into()
}

/// Compares without telling by its time where two texts differ.
pub fn is_same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

/// `$2y$COST$…`
fn bcrypt_cost(stored: &str) -> Option<u32> {
    stored.split('$').nth(2)?.parse().ok()
}

/// Kind, rounds and salt of `$5$…` and `$6$…`, with `rounds=N$` between or without.
fn sha_crypt_parts(stored: &str) -> Option<(char, Option<u32>, &str)> {
    const SALT_MAX: usize = 16;
    let mut parts = stored.strip_prefix('$')?.split('$');
    let kind = match parts.next()? {
        "5" => '5',
        "6" => '6',
        _ => return None,
    };
    let first = parts.next()?;
    let (rounds, salt) = match first.strip_prefix("rounds=") {
        Some(rounds) => (Some(rounds.parse().ok()?), parts.next()?),
        None => (None, first),
    };
    Some((kind, rounds, salt.get(..SALT_MAX).unwrap_or(salt)))
}

/// The digest of `crypt` that SHA-2 is the foundation of, in the form of the stored one.
///
/// The library's own check of stored passwords refuses salts that `openssl passwd` takes.
fn crypt_sha(password: &[u8], stored: &str) -> Option<String> {
    let (kind, rounds, salt) = sha_crypt_parts(stored)?;
    let params = Params::new(rounds.unwrap_or(ROUNDS)).ok()?;
    let rounds = rounds.map(|rounds| format!("rounds={rounds}$")).unwrap_or_default();
    let mut out = format!("${kind}${rounds}{salt}$");
    if kind == '5' {
        let digest = sha256_crypt(password, salt.as_bytes(), params);
        for group in 0..10 {
            push_letters(&mut out, [0, 10, 20].map(|offset| digest[(21 * group + offset) % 30]), 4);
        }
        push_letters(&mut out, [0, digest[31], digest[30]], 3);
    } else {
        let digest = sha512_crypt(password, salt.as_bytes(), params);
        for group in 0..21 {
            push_letters(&mut out, [0, 21, 42].map(|offset| digest[(22 * group + offset) % 63]), 4);
        }
        push_letters(&mut out, [0, 0, digest[63]], 2);
    }
    Some(out)
}

/// The MD5 based digest of FreeBSD's `crypt`, which Apache calls apr1.
fn crypt_md5(password: &[u8], salt: &str, kind: &str) -> String {
    const SALT_MAX: usize = 8;
    const ROUNDS: usize = 1000;
    let salt = &salt.as_bytes()[..salt.len().min(SALT_MAX)];
    let inner = md5(&[password, salt, password].concat());
    let mut first = [password, kind.as_bytes(), salt].concat();
    first.extend(inner.iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        first.push(if length & 1 == 1 { 0 } else { password[0] });
        length >>= 1;
    }
    let mut last = md5(&first);
    for round in 0..ROUNDS {
        let is_odd = round % 2 == 1;
        let mut next = Vec::with_capacity(2 * password.len() + salt.len() + last.len());
        next.extend_from_slice(if is_odd { password } else { &last });
        if round % 3 != 0 {
            next.extend_from_slice(salt);
        }
        if round % 7 != 0 {
            next.extend_from_slice(password);
        }
        next.extend_from_slice(if is_odd { &last } else { password });
        last = md5(&next);
    }
    let mut out = format!("{kind}{}$", String::from_utf8_lossy(salt));
    let order = [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]];
    for group in order {
        push_letters(&mut out, group.map(|index| last[index]), 4);
    }
    push_letters(&mut out, [0, 0, last[11]], 2);
    out
}

/// Writes three bytes as `count` letters, the lowest bits first.
fn push_letters(out: &mut String, [high, middle, low]: [u8; 3], count: usize) {
    const LETTERS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut bits = u32::from_be_bytes([0, high, middle, low]);
    for _ in 0..count {
        out.push(char::from(LETTERS[(bits & 63) as usize]));
        bits >>= 6;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_that_others_stored_are_understood() {
        // Made with `openssl passwd -apr1`, `-1`, `-5` and `-6`, `mkpasswd --rounds` and `htpasswd -B`.
        let right = [
            ("$apr1$OFG3Xybp$LQh0Z3Y6pMCbAnI7Aq62V.", "myPassword"),
            ("$1$OFG3Xybp$iZq9j6tgM8rQ3iJfaGsy.1", "myPassword"),
            ("$apr1$abc$BfqKdn9xFDWJPa3kcp/PH0", ""),
            ("$apr1$abcdefgh$Cjr09iLInhNr5BqVDDW6j1", "a longer password with 20+ letters"),
            ("{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "password"),
            ("{PLAIN}secret", "secret"),
            ("$5$saltstring$5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5", "Hello world!"),
            (
                "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1",
                "Hello world!",
            ),
            (
                "$6$rounds=10000$saltstringsaltst$pd39sho0N9RQ9kBqr/GiEIzaHjerJu4CxVPYePE5jfjjCMuAhIOMsxD1YmKDs5O3f7YzXBxZgxuvn9U1eorJM/",
                "secret",
            ),
            ("$5$rounds=1400$anotherlongsalt$5y0oTZRDdf9EeBuPgkf9VoE/WDN/4ZWqUs1zWU1lTn9", "secret"),
            ("$5$my_salt!$UBD8nR2QReASdaNwFlGkQL5qtKrSfonB8/OGpAtVA6/", "secret"),
            ("$2y$05$kHmH5nY44qC2qv0vIyHPWOgLJKP9LgrDFQhOxYXW8p1LV0XYEjyjK", "secret"),
        ];
        for (stored, password) in right {
            assert!(is_known(stored) && is_right(stored, password), "{stored}");
            assert!(!is_right(stored, "another"), "{stored}");
        }
        assert!(!is_right("secret", "secret") && !is_right("", ""));
    }

    #[test]
    fn what_would_take_too_long_is_not_known() {
        for stored in
            ["$2y$15$abcdefghijklmnopqrstuu", "$6$rounds=999999999$salt$x", "$6$rounds=x$salt$x", "$2y$", "$7$x$y"]
        {
            assert!(!is_known(stored) && !is_right(stored, "password"), "{stored}");
        }
    }

    #[tokio::test]
    async fn a_right_password_is_calculated_once() {
        let passwords = Passwords::default();
        let stored = bcrypt::hash("secret", 4).expect("the cost is allowed");
        assert!(!passwords.is_right(&stored, "wrong").await && passwords.proven.borrow().is_empty());
        for _ in 0..2 {
            assert!(passwords.is_right(&stored, "secret").await);
            assert_eq!(passwords.proven.borrow().len(), 1);
        }
    }
}
