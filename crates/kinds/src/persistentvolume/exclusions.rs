//! The paths of a volume that a backup leaves out.

use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_api::Object;

/// On a claim: the paths of its volume that backups leave out.
pub const EXCLUDE_PATHS: &str = "stead.local/exclude-paths-from-backup";
const PATHS_MAX: usize = 64;
const PATH_BYTES_MAX: usize = 256;

/// Paths from the root of a volume, in which `*` stands for any part of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exclusions(Vec<String>);

impl Exclusions {
    /// The paths that a claim excludes from backups.
    ///
    /// # Errors
    /// A warning. The backup has the whole volume then: a typing error must not cost data.
    pub fn of_claim(claim: &Object) -> Result<Exclusions, String> {
        let Some(text) = claim.meta.annotation(EXCLUDE_PATHS) else { return Ok(Exclusions::default()) };
        let is_device = claim.value()["spec"]["volumeMode"] == "Block";
        let parsed = if is_device { Err("a block volume has no paths".into()) } else { Exclusions::parse(text) };
        parsed.map_err(|why| format!("no path is excluded, because {EXCLUDE_PATHS} is invalid: {why}"))
    }

    /// Commas or line ends separate the paths.
    ///
    /// # Errors
    /// What is wrong with the text.
    pub fn parse(text: &str) -> Result<Exclusions, String> {
        let mut paths = Vec::new();
        for path in text.trim_start_matches('\u{feff}').split([',', '\n']).map(str::trim) {
            let names: Vec<&str> = path.split('/').filter(|name| !["", "."].contains(name)).collect();
            if path.is_empty() {
                continue;
            } else if path.len() > PATH_BYTES_MAX || paths.len() == PATHS_MAX {
                return Err(format!("it may have {PATHS_MAX} paths of {PATH_BYTES_MAX} bytes each"));
            } else if names.is_empty() || names.contains(&"..") || path.contains(char::is_control) {
                return Err(format!("{path:?} is no path within a volume"));
            } else if path.contains("**") || path.contains(['?', '[', '{', '"']) || path.starts_with('!') {
                return Err(format!("{path:?} has a pattern other than *"));
            }
            paths.push(names.join("/"));
        }
        Ok(Exclusions(paths))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a path from the root of the volume is one of these, or below one.
    pub fn covers(&self, path: &Path) -> bool {
        self.0.iter().any(|excluded| {
            let mut names = path.iter();
            excluded.split('/').all(|pattern| names.next().is_some_and(|name| matches(pattern, name.as_bytes())))
        })
    }
}

impl fmt::Display for Exclusions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

/// The earliest place of each piece is as good as any other, so no pattern makes this go back.
fn matches(pattern: &str, name: &[u8]) -> bool {
    let mut pieces = pattern.split('*').map(str::as_bytes);
    let Some(mut rest) = name.strip_prefix(pieces.next().unwrap_or_default()) else { return false };
    let Some(last) = pieces.next_back() else { return rest.is_empty() };
    for piece in pieces.filter(|piece| !piece.is_empty()) {
        let Some(at) = rest.windows(piece.len()).position(|window| window == piece) else { return false };
        rest = &rest[at + piece.len()..];
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_count_from_the_root_and_a_star_stays_within_a_name() {
        let excluded = Exclusions::parse("\u{feff}/cache/, ./tmp/*\r\n*/a*b*ba,").unwrap();
        for path in ["cache", "cache/x", "tmp/.x", "logs/abba", "logs/a-b-ba/x"] {
            assert!(excluded.covers(Path::new(path)), "{path}");
        }
        for path in ["", "caches", "db/cache", "tmp", "logs/aba", "logs/old/abba"] {
            assert!(!excluded.covers(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn what_could_be_misread_is_refused() {
        for text in ["/", ".", "a/../b", "**/tmp", "*,!data", "[\"a\"]", "{a,b}", &"a,".repeat(65), &"a".repeat(257)] {
            assert!(Exclusions::parse(text).is_err(), "{text}");
        }
    }
}
