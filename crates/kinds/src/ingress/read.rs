//! Reads the annotations of an Ingress into its options, and words what cannot be applied.

use stead_api::TextMap;

use super::config::Config;
use super::options::{Options, POD, PREFIX, Protocol, VerifyClient};
use super::snippet::{Directive, HeaderAction, Snippet};
use super::{annotations, protections, verdicts};

/// What is wrong with an annotation or a setting. The text follows its name.
pub(super) struct Problem {
    pub text: String,
    pub closes: bool,
}

impl Problem {
    pub fn new(name: &str, value: &str, why: &str) -> Problem {
        let closes = protections::protects(name, value);
        let effect = if closes { "all requests are refused" } else { "it has no effect" };
        Problem { text: format!("{why}; {effect}"), closes }
    }

    pub fn of_value(name: &str, value: &str, expected: &str) -> Problem {
        Problem::new(name, value, &format!(": \"{}\" is not {expected}", short(value)))
    }
}

impl Options {
    /// The options of an Ingress under the default settings, and warnings about its annotations.
    pub fn parse(annotations: &TextMap) -> (Options, Vec<String>) {
        Options::read(annotations, &Config::default())
    }

    pub fn read(annotations: &TextMap, config: &Config) -> (Options, Vec<String>) {
        let (mut options, mut problems) = (config.defaults.clone(), Vec::new());
        for (key, value) in annotations.iter() {
            let Some(name) = key.strip_prefix(PREFIX).or((key == POD).then_some(POD)) else { continue };
            let outcome = match config.forbids(name, value) {
                Some(setting) => Err(Problem {
                    text: format!(" is forbidden by the controller's {setting}; all requests are refused"),
                    closes: true,
                }),
                None => options.set(name, value.trim()),
            };
            let Err(Problem { text, closes }) = outcome else { continue };
            options.is_closed |= closes;
            options.closes_hosts |= closes && (name == "server-snippet" || name.starts_with("auth-tls-"));
            problems.push(format!("annotation \"{key}\"{text}"));
        }
        if options.external_auth.url.is_none() && !options.skips_global_auth {
            options.external_auth = config.global_auth.clone();
        }
        options.retries.non_idempotent |= config.retries_non_idempotent;
        check_combinations(&mut options, annotations, &mut problems);
        (options, problems)
    }

    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), Problem> {
        match (name, annotations::setter(name).or((name == POD).then_some(annotations::POD_SETTER))) {
            (_, Some(set)) => set(self, value).map_err(|expected| Problem::of_value(name, value, expected)),
            ("configuration-snippet", _) => read_snippet(&mut self.snippet, name, value),
            ("server-snippet", _) => read_snippet(&mut self.server_snippet, name, value),
            ("auth-snippet", _) => read_snippet(&mut self.external_auth.snippet, name, value),
            _ => verdicts::judge(name, value),
        }
    }
}

pub(super) fn read_snippet(place: &mut Snippet, name: &str, value: &str) -> Result<(), Problem> {
    *place = Snippet::parse(value).map_err(|why| Problem::new(name, value, &format!(": {why}")))?;
    if name == "auth-snippet" && !suits_authentication(&place.directives) {
        return Err(Problem::new(name, value, ": only proxy_set_header, set, if and return are supported"));
    }
    match place.skipped.is_empty() {
        true => Ok(()),
        false => Err(Problem {
            text: format!(": these directives have no effect: {}", place.skipped.join(", ")),
            closes: false,
        }),
    }
}

fn suits_authentication(directives: &[Directive]) -> bool {
    directives.iter().all(|directive| match directive {
        Directive::If { then, .. } => suits_authentication(then),
        other => {
            matches!(other, Directive::Header(HeaderAction::SetForPod, ..) | Directive::Set(..) | Directive::Return(..))
        }
    })
}

fn check_combinations(options: &mut Options, annotations: &TextMap, problems: &mut Vec<String>) {
    if options.passthrough
        && (options.authenticates()
            || options.client_certificate.authorities.is_some()
            || options.snippet.decides()
            || options.server_snippet.decides())
    {
        options.passthrough = false;
        problems.push(format!(
            "annotation \"{PREFIX}ssl-passthrough\" would bypass authentication or a snippet; it has no effect"
        ));
    }
    let is_given = |name: &str| annotations.iter().any(|(key, _)| key.strip_prefix(PREFIX) == Some(name));
    let (certificate, verifies) = (&options.client_certificate, options.proxy_ssl.verifies);
    let lacks_authorities = certificate.authorities.is_none() && certificate.verify == VerifyClient::Required;
    let needs = [
        ("auth-type", "auth-secret", options.basic_auth.is_on && options.basic_auth.secret.is_none()),
        ("auth-tls-verify-client", "auth-tls-secret", lacks_authorities),
        ("auth-tls-match-cn", "auth-tls-secret", certificate.authorities.is_none()),
        ("proxy-ssl-verify", "proxy-ssl-secret", verifies && options.proxy_ssl.secret.is_none()),
        (
            "proxy-ssl-verify",
            "backend-protocol: HTTPS",
            verifies && matches!(options.protocol, Protocol::Http | Protocol::Grpc | Protocol::AsClient),
        ),
    ];
    for (name, needed, _) in needs.into_iter().filter(|(name, _, is_lacking)| *is_lacking && is_given(name)) {
        options.is_closed = true;
        problems.push(format!("annotation \"{PREFIX}{name}\" needs {PREFIX}{needed}; all requests are refused"));
    }
    if is_given("auth-secret") && !is_given("auth-type") {
        problems.push(format!("annotation \"{PREFIX}auth-secret\" needs {PREFIX}auth-type; it has no effect"));
    }
    let canary = &options.canary;
    if !canary.is_on && (canary.weight > 0 || canary.header.is_some() || canary.cookie.is_some()) {
        problems.push(format!("the canary annotations need {PREFIX}canary: \"true\"; they have no effect"));
    }
    if options.passthrough && options.protocol == Protocol::Http {
        options.protocol = Protocol::Https;
    }
}

/// The beginning of a value, for a message.
pub(super) fn short(value: &str) -> String {
    const SHOWN: usize = 60;
    match value.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &value[..end]),
        None => value.to_owned(),
    }
}
