//! Where an image is pulled from: the mirrors of its registry in their order, and then the registry itself.
//!
//! Upstream: Docker's `--insecure-registry` and `--registry-mirror`, and the `registries.yaml` of k3s.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use regex::Regex;
use serde::Deserialize;
use stead_api::Cidr;
use stead_node::image::keyring::Login;
use stead_node::image::name::ImageName;
use ureq::http::Uri;

use super::ImageError;

const HUB: &str = "docker.io";
const HUB_SERVER: &str = "registry-1.docker.io";

#[derive(Clone, Debug, Default)]
pub struct Registries {
    /// `HOST[:PORT]` or address ranges that may use plain HTTP or any certificate.
    pub insecure: Vec<String>,
    /// URLs that are tried before Docker Hub.
    pub mirrors: Vec<String>,
    /// It is read for each pull.
    pub file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RegistriesFile {
    mirrors: Option<BTreeMap<String, Option<Mirror>>>,
    configs: Option<BTreeMap<String, Option<Access>>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Mirror {
    endpoint: Vec<String>,
    rewrite: BTreeMap<String, String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Access {
    auth: Option<Auth>,
    tls: Option<Tls>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Auth {
    username: String,
    password: String,
    auth: Option<String>,
    identity_token: Option<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tls {
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub insecure_skip_verify: bool,
}

#[derive(Default)]
pub struct Endpoint {
    pub host: String,
    /// `None` unless a URL names it.
    pub is_plain: Option<bool>,
    pub path: String,
    pub repository: String,
    /// Another server than the image names. It gets no pull secrets.
    pub is_mirror: bool,
    pub is_insecure: bool,
    pub tls: Tls,
    /// For pods without a pull secret.
    pub login: Option<Login>,
}

/// The errors of serde would print a password of the wrong type.
fn check_logins(document: &serde_json::Value) -> Result<(), String> {
    for (host, access) in document["configs"].as_object().into_iter().flatten() {
        if [access, &access["auth"]].iter().any(|part| !part.is_object() && !part.is_null()) {
            return Err(format!("configs.{host}.auth needs the keys username and password"));
        }
        let mut fields = access["auth"].as_object().into_iter().flatten();
        if let Some((key, _)) = fields.find(|(_, value)| !value.is_string() && !value.is_null()) {
            return Err(format!("configs.{host}.auth.{key} has to be text; put it in quotes"));
        }
    }
    Ok(())
}

impl Registries {
    /// Finds the mistakes that a pull would meet.
    pub fn check(&self) -> Result<(), String> {
        let file = self.read()?;
        let mirrors = || file.mirrors.iter().flat_map(BTreeMap::values).flatten();
        let is_host = |text: &str| text.parse::<ureq::http::uri::Authority>().is_ok();
        if let Some(wrong) = self.insecure.iter().find(|one| one.parse::<Cidr>().is_err() && !is_host(bare(one))) {
            return Err(format!("the insecure registry {wrong} is neither HOST[:PORT] nor an address range"));
        }
        self.mirrors
            .iter()
            .chain(mirrors().flat_map(|one| &one.endpoint))
            .try_for_each(|url| parse_url(url).map(drop))?;
        mirrors().flat_map(|one| one.rewrite.keys()).try_for_each(|text| pattern(text).map(drop))?;
        let mut logins = file.configs.iter().flat_map(BTreeMap::values).flatten().filter_map(|one| one.auth.clone());
        logins.try_for_each(|auth| auth.login().map(drop))
    }

    fn read(&self) -> Result<RegistriesFile, String> {
        let read = |path: &Path| -> Result<Option<RegistriesFile>, Box<dyn std::error::Error>> {
            let document = serde_json::to_value(stead_io::settings::read(path)?)?;
            check_logins(&document)?;
            Ok(serde_json::from_value(document)?)
        };
        let file = self.file.as_deref().map(|path| read(path).map_err(|why| format!("{}: {why}", path.display())));
        Ok(file.transpose()?.flatten().unwrap_or_default())
    }

    pub(super) fn endpoints(&self, name: &ImageName) -> Result<Vec<Endpoint>, ImageError> {
        self.read().and_then(|file| self.endpoints_with(&file, name)).map_err(ImageError::Damaged)
    }

    fn endpoints_with(&self, file: &RegistriesFile, name: &ImageName) -> Result<Vec<Endpoint>, String> {
        let (mirror, is_hub) = (entry(&file.mirrors, &[&name.registry]), name.registry == HUB);
        let own = if is_hub { HUB_SERVER } else { &name.registry };
        let mut rewritten = name.repository.clone();
        for (from, to) in mirror.iter().flat_map(|mirror| &mirror.rewrite) {
            if rewritten == name.repository {
                rewritten = pattern(from)?.replace_all(&name.repository, to).into_owned();
            }
        }
        let of_file = mirror.iter().flat_map(|mirror| &mirror.endpoint).map(|url| (&**url, &rewritten));
        let others = self.mirrors.iter().filter(|_| is_hub).map(|url| &**url).chain([own]);
        let endpoint = |(url, repository): (&str, &String)| {
            let at = parse_url(url)?;
            let names: &[&str] = if at.host == HUB_SERVER { &[HUB, HUB_SERVER] } else { &[&at.host] };
            let Access { auth, tls } = entry(&file.configs, names).cloned().unwrap_or_default();
            Ok(Endpoint {
                repository: repository.clone(),
                is_mirror: at.host != own,
                is_insecure: self.is_insecure(&at.host),
                tls: tls.unwrap_or_default(),
                login: auth.map(Auth::login).transpose()?,
                ..at
            })
        };
        of_file.chain(others.map(|url| (url, &name.repository))).map(endpoint).collect()
    }

    fn is_insecure(&self, host: &str) -> bool {
        let address = host.split(':').next().and_then(|name| name.parse().ok());
        let covers = |one: &String| {
            one.parse::<Cidr>().ok().zip(address).is_some_and(|(range, address)| range.contains(address))
        };
        self.insecure.iter().any(|one| bare(one) == host || covers(one))
    }
}

impl Auth {
    fn login(self) -> Result<Login, String> {
        let decode = |text: &str| {
            let pair = String::from_utf8(base64::engine::general_purpose::STANDARD.decode(text).ok()?).ok()?;
            pair.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
        };
        let pair = self.auth.as_deref().map_or(Some((self.username, self.password)), decode);
        let (username, password) = pair.ok_or("`auth` of a registry is not USER:PASSWORD in base64")?;
        Ok(Login { username, password, identity_token: self.identity_token, secret: None })
    }
}

fn entry<'a, T>(all: &'a Option<BTreeMap<String, Option<T>>>, names: &[&str]) -> Option<&'a T> {
    names.iter().chain(&["*"]).find_map(|name| all.as_ref()?.get(*name))?.as_ref()
}

fn bare(host: &str) -> &str {
    host.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/')
}

fn pattern(text: &str) -> Result<Regex, String> {
    Regex::new(text).map_err(|_| format!("the rewrite {text} is no regular expression"))
}

fn parse_url(text: &str) -> Result<Endpoint, String> {
    let url = format!("https://{}", bare(text)).parse::<Uri>().ok().filter(|url| !url.path().starts_with("//"));
    let host = url
        .as_ref()
        .and_then(Uri::authority)
        .ok_or(format!("the mirror {text} is no URL such as https://HOST:PORT"))?;
    let path = url.as_ref().map(Uri::path).filter(|path| *path != "/").unwrap_or("/v2").into();
    let is_plain = text.contains("://").then(|| text.starts_with("http://"));
    Ok(Endpoint { host: host.to_string(), is_plain, path, ..Endpoint::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_come_first_and_only_they_are_rewritten() {
        let file = serde_json::json!({
            "mirrors": {"docker.io": {"endpoint": ["http://10.1.2.3:5000"], "rewrite": {"^library/(.*)": "hub/$1"}},
                "*": {"endpoint": ["all.test/v2/cache"]}, "own.test": null},
            "configs": {"docker.io": {"auth": {"auth": "YTpi"}}}});
        let file = serde_json::from_value(file).unwrap();
        let flags =
            Registries { insecure: vec!["10.1.0.0/16".into()], mirrors: vec!["https://m.test/".into()], file: None };
        let of = |image| -> Vec<String> {
            let shown = |at: Endpoint| {
                format!(
                    "{}{}/{} {} {:?}",
                    at.host,
                    at.path,
                    at.repository,
                    at.is_insecure,
                    at.login.map(|login| login.password)
                )
            };
            flags.endpoints_with(&file, &ImageName::parse(image).unwrap()).unwrap().into_iter().map(shown).collect()
        };
        let hub = format!("{HUB_SERVER}/v2/library/db false Some(\"b\")");
        assert_eq!(of("db"), ["10.1.2.3:5000/v2/hub/db true None", "m.test/v2/library/db false None", &hub]);
        assert_eq!(of("other.test/a"), ["all.test/v2/cache/a false None", "other.test/v2/a false None"]);
        assert_eq!(of("own.test/a"), ["own.test/v2/a false None"]);
        assert!(Registries { mirrors: vec!["ftp://a".into()], ..flags }.check().is_err());
    }
}
