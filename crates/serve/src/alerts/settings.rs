//! Where and how the cluster reports. No error of this module quotes a value, since URLs hold credentials.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::Uri;
use http::header::{AUTHORIZATION, CONTENT_TYPE};

use super::secret::Values;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const AFTER_SECONDS: i64 = 120;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Format {
    Text,
    /// What Alertmanager takes at `/api/v2/alerts`.
    Alertmanager,
    /// What Alertmanager sends to its own webhook receivers.
    AlertmanagerWebhook,
}

pub struct Settings {
    pub webhook: Option<Target>,
    pub heartbeat: Option<Target>,
    pub format: Format,
    pub after_seconds: i64,
    pub name: String,
}

/// A URL, which displays as its scheme and host.
pub struct Target {
    url: Uri,
    authorization: Option<String>,
}

pub struct Body {
    pub content_type: &'static str,
    pub text: String,
}

impl Settings {
    pub fn parse(values: &Values) -> Result<Settings> {
        let mut settings = Settings {
            webhook: None,
            heartbeat: None,
            format: Format::Text,
            after_seconds: AFTER_SECONDS,
            name: "stead".into(),
        };
        for (key, value) in values {
            let value = value.trim();
            let target = || Target::parse(value).with_context(|| format!("--{key} takes an http:// or https:// URL"));
            match key.as_str() {
                "webhook" => settings.webhook = Some(target()?),
                "heartbeat" => settings.heartbeat = Some(target()?),
                "format" => {
                    settings.format = match value {
                        "text" => Format::Text,
                        "alertmanager" => Format::Alertmanager,
                        "alertmanager-webhook" => Format::AlertmanagerWebhook,
                        _ => bail!("--format takes text, alertmanager or alertmanager-webhook"),
                    }
                }
                "after" => {
                    settings.after_seconds = value.parse::<jiff::SignedDuration>().map_or(0, |time| time.as_secs());
                    ensure!((1..=86400).contains(&settings.after_seconds), "--after takes a time from 1s to 24h");
                }
                "name" => {
                    let is_name = (1..=63).contains(&value.len()) && !value.contains(char::is_control);
                    ensure!(is_name, "--name takes one line of up to 63 bytes");
                    settings.name = value.into();
                }
                _ => bail!("alerts have no setting {key:?}"),
            }
        }
        Ok(settings)
    }

    pub fn targets(&self) -> Option<String> {
        let mut parts = Vec::new();
        if let Some(webhook) = &self.webhook {
            parts.push(format!("problems that last {} s are posted to {webhook}", self.after_seconds));
        }
        if let Some(heartbeat) = &self.heartbeat {
            parts.push(format!("heartbeats go to {heartbeat}"));
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }

    /// Identifies who gets the messages, and under which labels.
    pub fn receiver(&self) -> String {
        let Some(webhook) = &self.webhook else { return String::new() };
        let text = format!("{} {:?} {}", webhook.url, self.format, self.name);
        BASE64.encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
    }
}

impl Target {
    fn parse(text: &str) -> Option<Target> {
        let mut parts = text.parse::<Uri>().ok()?.into_parts();
        let authority = parts.authority.clone()?;
        let mut authorization = None;
        if let Some((login, host)) = authority.as_str().rsplit_once('@') {
            let login = if login.contains(':') { login.to_owned() } else { format!("{login}:") };
            let login: Vec<u8> = percent_encoding::percent_decode_str(&login).collect();
            authorization = Some(format!("Basic {}", BASE64.encode(login)));
            parts.authority = Some(host.parse().ok()?);
        }
        let url = Uri::from_parts(parts).ok()?;
        let host = url.host().filter(|host| !host.is_empty())?;
        // A password with a slash would otherwise be shown as the port.
        let has_valid_port = url.port_u16().is_some() || url.authority()?.as_str() == host;
        (has_valid_port && matches!(url.scheme_str(), Some("http" | "https"))).then_some(Target { url, authorization })
    }

    /// POST with a body, and else GET. It blocks, follows no redirect, and reads nothing of the answer but its code.
    pub fn call(&self, body: Option<Body>) -> Result<()> {
        let agent = stead_host::agent_for(&self.url, &[])?;
        let mut request = http::Request::get(&self.url);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let begun = Instant::now();
        let answer = match body {
            Some(body) => {
                let request = request.method("POST").header(CONTENT_TYPE, body.content_type).body(body.text)?;
                agent.run(agent.configure_request(request).timeout_global(Some(CALL_TIMEOUT)).build())
            }
            None => agent.run(agent.configure_request(request.body(())?).timeout_global(Some(CALL_TIMEOUT)).build()),
        };
        let answer = answer.map_err(|error| {
            if begun.elapsed() >= CALL_TIMEOUT {
                return anyhow!("{self} does not answer within {} s", CALL_TIMEOUT.as_secs());
            }
            let why = stead_host::describe_error(&error).replace(&self.url.to_string(), "the URL");
            // What follows a semicolon is advice about registries.
            anyhow!("call {self}: {}", why.split(';').next().unwrap_or_default())
        })?;
        ensure!(answer.status().is_success(), "{self} answers {}", answer.status());
        Ok(())
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let host = self.url.authority().map_or("", |authority| authority.as_str());
        write!(f, "{}://{host}", self.url.scheme_str().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_sent_and_never_shown() {
        let target = Target::parse("https://me:a%40b@push.test:8443/topic?auth=x").unwrap();
        assert_eq!(target.to_string(), "https://push.test:8443");
        assert_eq!(target.url, "https://push.test:8443/topic?auth=x");
        assert_eq!(target.authorization.unwrap(), format!("Basic {}", BASE64.encode("me:a@b")));
        for wrong in ["hidden", "ftp://a.test/hidden", "https://me:hidden/x@a.test", "http://:80/hidden", "/hidden"] {
            for key in ["webhook", "heartbeat", "format", "after", "other"] {
                let error = Settings::parse(&[(key.into(), wrong.into())].into()).err().expect(wrong);
                assert!(!format!("{error:#}").contains("hidden"));
            }
        }
    }
}
