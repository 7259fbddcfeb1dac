//! Where a repository is, and the secrets that open it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
pub use stead_kinds::stead::repository::Mode;

const METADATA_SERVICE: &str = "http://169.254.169.254";
const FORMS: &str = "s3://BUCKET/PATH, s3:https://HOST/BUCKET/PATH or local:/DIRECTORY";

#[derive(Clone, Serialize, Deserialize)]
pub struct Access {
    pub url: String,
    /// Of the repository. Once it is known, another repository in the same place is refused.
    pub id: Option<String>,
    pub location: Location,
    pub key: Key,
    #[serde(default)]
    pub mode: Mode,
    /// Whether a restore is refused unless its data seems to fit. Holes make that a guess, which must not stop a real
    /// one.
    #[serde(default)]
    pub checks_room_first: bool,
    #[serde(default)]
    pub spelling: Spelling,
    /// The directory in which this machine keeps files of repositories.
    #[serde(skip)]
    pub cache: Option<PathBuf>,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Key {
    Password(String),
    /// Deriving it from the password is slow on purpose, so that is done once.
    Master(serde_json::Value),
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Location {
    Directory(PathBuf),
    Bucket(Box<BucketAccess>),
}

/// Where a request names its bucket, in the words of restic's `s3.bucket-lookup`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lookup {
    /// In the path, until the server refuses that.
    #[default]
    Auto,
    Path,
    Dns,
}

/// How the password is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Spelling {
    /// As in the environment, or in a file of its own.
    #[default]
    Literal,
    /// As in a line of `NAME=VALUE`, or a Secret made of that: quotes, spaces and a comment do not count.
    EnvFile,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct BucketAccess {
    pub endpoint: String,
    pub name: String,
    /// Empty, or with a slash at its end.
    pub prefix: String,
    pub region: String,
    pub key_id: String,
    pub secret: String,
    pub token: Option<String>,
    /// Trusted besides those of the machine, in PEM.
    pub authorities: Option<String>,
    #[serde(default)]
    pub lookup: Lookup,
    /// The URL from which each machine gets the keys of its role, in place of those above.
    #[serde(default)]
    pub metadata_service: Option<String>,
}

impl Access {
    /// Whether this names a repository, and not a file or a directory of archives.
    pub fn is_url(text: &str) -> bool {
        text.starts_with("s3:") || text.starts_with("local:/")
    }

    /// The settings have the names of restic's environment variables.
    pub fn new(url: &str, settings: &BTreeMap<String, String>, spelling: Spelling) -> Result<Access> {
        let location = match url.split_once(':') {
            Some(("local", path)) if path.starts_with('/') => Location::Directory(path.into()),
            Some(("s3", rest)) => Location::Bucket(Box::new(BucketAccess::new(rest, settings)?)),
            _ => bail!("{url} is no repository; write {FORMS}"),
        };
        // A Secret that was made from a file has its line end.
        let password = settings.get("RESTIC_PASSWORD").map_or("", |text| text.trim_end_matches(['\r', '\n']));
        ensure!(!spelling.readings(password)[0].is_empty(), "RESTIC_PASSWORD is not set");
        Ok(Access {
            cache: None,
            url: url.into(),
            id: None,
            mode: Mode::default(),
            checks_room_first: false,
            location,
            key: Key::Password(password.into()),
            spelling,
        })
    }
}

impl Spelling {
    /// A new repository gets the first. Earlier releases have created repositories with each.
    pub fn readings(self, password: &str) -> Vec<&str> {
        let mut readings = match self {
            Spelling::Literal => vec![password, without_quotes(password), unquoted(password)],
            Spelling::EnvFile => vec![unquoted(password), without_quotes(password), password],
        };
        readings.dedup();
        readings
    }
}

impl BucketAccess {
    fn new(place: &str, settings: &BTreeMap<String, String>) -> Result<BucketAccess> {
        let optional = |name: &str| Some(unquoted(settings.get(name)?).to_owned()).filter(|text| !text.is_empty());
        let region = optional("AWS_REGION").or(optional("AWS_DEFAULT_REGION")).unwrap_or("us-east-1".into());
        let usual = optional("AWS_ENDPOINT_URL").unwrap_or(format!("https://s3.{region}.amazonaws.com"));
        let (endpoint, path) = split_endpoint(place, usual);
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        ensure!(!name.is_empty() && !endpoint.ends_with("://"), "s3:{place} names no bucket; write {FORMS}");
        let lookup = match optional("STEAD_BUCKET_LOOKUP").as_deref() {
            None | Some("auto") => Lookup::Auto,
            Some("path") => Lookup::Path,
            Some("dns") => Lookup::Dns,
            Some(other) => bail!("STEAD_BUCKET_LOOKUP is {other:?}; write auto, path or dns"),
        };
        let metadata_service = match optional("STEAD_BUCKET_CREDENTIALS").as_deref() {
            None | Some("keys") => None,
            Some("instance") => Some(optional("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or(METADATA_SERVICE.into())),
            Some(other) => bail!("STEAD_BUCKET_CREDENTIALS is {other:?}; write keys or instance"),
        };
        ensure!(
            metadata_service.iter().all(|url| url.starts_with("http://")),
            "AWS_EC2_METADATA_SERVICE_ENDPOINT has to begin with http://"
        );
        let key = |name: &str| {
            match metadata_service {
            Some(_) => Ok(String::new()),
            None => optional(name).with_context(|| {
                format!(
                    "{name} is not set; put the bucket's keys into the file of --credentials, as AWS_ACCESS_KEY_ID=… and \
                     AWS_SECRET_ACCESS_KEY=…, or STEAD_BUCKET_CREDENTIALS=instance for the role of an EC2 machine"
                )
            }),
        }
        };
        Ok(BucketAccess {
            endpoint,
            name: name.into(),
            prefix: prefix.split('/').filter(|part| !part.is_empty()).map(|part| format!("{part}/")).collect(),
            region,
            key_id: key("AWS_ACCESS_KEY_ID")?,
            secret: key("AWS_SECRET_ACCESS_KEY")?,
            token: optional("AWS_SESSION_TOKEN"),
            authorities: optional("ca.crt"),
            lookup,
            metadata_service,
        })
    }
}

/// A value without the spaces and the pair of quotes around it, and without the comment after it.
pub fn unquoted(value: &str) -> &str {
    without_quotes(without_comment(value.trim()))
}

/// As in a shell, a comment begins with a `#` that follows a space and is outside of the quotes.
fn without_comment(value: &str) -> &str {
    // Several lines are the contents of a file, such as a bundle of certificates.
    if value.contains('\n') {
        return value;
    }
    for (index, _) in value.match_indices('#') {
        let before = &value[..index];
        let is_in_quotes = before.starts_with(['"', '\'']) && without_quotes(before) == before.trim();
        if before.ends_with([' ', '\t']) && !is_in_quotes {
            return before;
        }
    }
    value
}

fn without_quotes(value: &str) -> &str {
    let value = value.trim();
    ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(value)
}

fn split_endpoint(rest: &str, usual: String) -> (String, &str) {
    if let Some(path) = rest.strip_prefix("//") {
        return (usual, path);
    }
    let (scheme, rest) = rest.split_once("://").unwrap_or(("https", rest));
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    (format!("{scheme}://{host}"), path)
}

/// Reads lines of `NAME=VALUE`, also with `export`. The values are as `kubectl --from-env-file` puts them into a
/// Secret.
pub fn parse_settings(text: &str) -> Result<BTreeMap<String, String>> {
    let mut settings = BTreeMap::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim_start)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line.split_once('=').with_context(|| format!("line {number} is not NAME=VALUE"))?;
        settings.insert(name.trim_start_matches("export ").trim().to_owned(), value.to_owned());
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_settings_are_read_as_people_write_them() {
        let file = "\u{feff}# mine\r\nexport RESTIC_PASSWORD='a=b c'\r\n\r\nAWS_ACCESS_KEY_ID = id\nAWS_SECRET_ACCESS_KEY=\"s\"";
        let settings = parse_settings(file).unwrap();
        assert_eq!(Spelling::EnvFile.readings(&settings["RESTIC_PASSWORD"]), ["a=b c", "'a=b c'"]);
        assert_eq!(Spelling::Literal.readings("x "), ["x ", "x"]);
        let place = |url| match Access::new(url, &settings, Spelling::EnvFile).map(|access| access.location) {
            Ok(Location::Bucket(bucket)) => format!("{} {} {}", bucket.endpoint, bucket.name, bucket.prefix),
            Ok(Location::Directory(path)) => path.display().to_string(),
            Err(error) => error.to_string(),
        };
        assert_eq!(place("s3://b/x//y/"), "https://s3.us-east-1.amazonaws.com b x/y/");
        assert_eq!(place("s3:http://nas:9000/b"), "http://nas:9000 b ");
        assert_eq!(place("s3:nas/b/x"), "https://nas b x/");
        assert_eq!(place("local:/mnt/b"), "/mnt/b");
        assert!(place("s3:https://nas").contains("names no bucket") && place("local:b").contains("is no repository"));
        assert_eq!(parse_settings("\nsecret").unwrap_err().to_string(), "line 2 is not NAME=VALUE");
    }

    #[test]
    fn a_comment_is_no_part_of_a_value() {
        for (written, meant) in [
            ("\"horse\"  # also in the safe", "horse"),
            ("horse\t# it's old", "horse"),
            ("'a #1' # not 'b'", "a #1"),
            ("\" #1\"", " #1"),
            ("a#1", "a#1"),
            ("#1", "#1"),
            ("# CA #1\nPEM", "# CA #1\nPEM"),
        ] {
            assert_eq!(Spelling::EnvFile.readings(written)[0], meant);
            assert_eq!(Spelling::Literal.readings(written)[0], written);
        }
    }

    #[test]
    fn a_password_that_was_stored_with_its_comment_is_tried_too() {
        assert_eq!(Spelling::EnvFile.readings("'a' # b "), ["a", "'a' # b", "'a' # b "]);
        assert_eq!(Spelling::EnvFile.readings("'a' # 'b'"), ["a", "a' # 'b", "'a' # 'b'"]);
    }
}
