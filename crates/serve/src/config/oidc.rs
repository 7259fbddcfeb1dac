//! Reads and checks an AuthenticationConfiguration. The `--oidc-*` flags are translated to one.

pub mod signatures;

use anyhow::{Context, Result, anyhow, bail, ensure};
use jsonwebtoken::Algorithm;
use serde::Deserialize;
use stead_io::tls_client::Trust;

use self::signatures::ALGORITHMS;
use super::flags::{Flag, Form};
use crate::config::Config;

const FILE: &str = "--authentication-config";

pub const FLAGS: &[Flag] = &[
    Flag::new(FILE, Form::FileOrNone)
        .help("AuthenticationConfiguration with OIDC providers, in place of the --oidc-* flags"),
    Flag::new("--oidc-issuer-url", Form::Text("URL")).help("OIDC provider whose tokens name users"),
    Flag::new("--oidc-client-id", Form::Text("ID")).help("Audience that those tokens must have"),
    Flag::new("--oidc-ca-file", Form::FileOrNone)
        .help("CA of the provider's certificate (default: those that this machine trusts)"),
    Flag::new("--oidc-username-claim", Form::Text("CLAIM")).help("Claim with the user's name (default: sub)"),
    Flag::new("--oidc-username-prefix", Form::Text("TEXT"))
        .help("Prefix of that name; `-` for none (default: the URL and #, unless the claim is email)"),
    Flag::new("--oidc-groups-claim", Form::Text("CLAIM")).help("Claim with the user's groups"),
    Flag::new("--oidc-groups-prefix", Form::Text("TEXT")).help("Prefix of those groups"),
    Flag::new("--oidc-required-claim", Form::List("CLAIMS")).help("Claims that a token must have, as CLAIM=VALUE"),
    Flag::new("--oidc-signing-algs", Form::List("NAMES")).help("Accepted algorithms (default: RS256)"),
];

const AUTHENTICATORS_MAX: usize = 64;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Configuration {
    api_version: String,
    kind: String,
    pub jwt: Vec<Authenticator>,
    anonymous: Option<Anonymous>,
    #[serde(skip)]
    pub algorithms: Vec<Algorithm>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Anonymous {
    enabled: bool,
    conditions: Vec<AnonymousPath>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct AnonymousPath {
    path: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Authenticator {
    pub issuer: Issuer,
    pub claim_validation_rules: Vec<ClaimRule>,
    pub claim_mappings: Mappings,
    pub user_validation_rules: Vec<ClaimRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Issuer {
    pub url: String,
    #[serde(rename = "discoveryURL")]
    pub discovery_url: Option<String>,
    pub certificate_authority: String,
    pub audiences: Vec<String>,
    audience_match_policy: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ClaimRule {
    pub claim: Option<String>,
    pub required_value: String,
    pub expression: Option<Expression>,
    pub message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Mappings {
    pub username: Mapping,
    pub groups: Mapping,
    pub uid: Mapping,
    pub extra: Vec<ExtraMapping>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Mapping {
    pub claim: Option<String>,
    pub prefix: Option<String>,
    pub expression: Option<Expression>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ExtraMapping {
    pub key: String,
    pub value_expression: Expression,
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
pub struct Expression(pub stead_cel::Program);

impl TryFrom<String> for Expression {
    type Error = String;

    fn try_from(source: String) -> Result<Expression, String> {
        stead_cel::compile_new(
            &source,
            &["claims", "user"].map(|name| (name, stead_cel::VariableType::Dyn)),
            stead_cel::ResultType::Any,
        )
        .map(Expression)
    }
}

fn read(path: &str) -> Result<String> {
    stead_io::settings::read_text(path.as_ref()).with_context(|| format!("read {path}"))
}

impl Configuration {
    /// `None` without any of the flags.
    pub fn load(config: &Config) -> Result<Option<Configuration>> {
        match (config.local_value(FILE), FLAGS[1..].iter().any(|flag| config.local_value(flag.name).is_some())) {
            (None, false) => Ok(None),
            (Some(_), true) => bail!("authentication-config file and oidc-* flags are mutually exclusive"),
            (Some(path), false) => Configuration::parse(&read(path)?).map(Some).with_context(|| path.to_owned()),
            (None, true) => Configuration::of_flags(config).map(Some),
        }
    }

    pub(crate) fn parse(text: &str) -> Result<Configuration> {
        let own: Configuration = stead_json::from_value(stead_io::settings::parse(text)?)?;
        let is_known =
            matches!(own.api_version.strip_prefix("apiserver.config.k8s.io/"), Some("v1" | "v1beta1" | "v1alpha1"));
        ensure!(
            is_known && own.kind == "AuthenticationConfiguration",
            "it is no AuthenticationConfiguration of apiserver.config.k8s.io/v1"
        );
        ensure!(own.jwt.len() <= AUTHENTICATORS_MAX, "jwt: must have at most {AUTHENTICATORS_MAX} items");
        ensure!(
            own.anonymous.as_ref().is_none_or(|one| one.enabled || one.conditions.is_empty()),
            "anonymous: enabled should be set to true when conditions are defined"
        );
        for (place, one) in own.jwt.iter().enumerate() {
            ensure!(
                own.jwt[..place].iter().all(|other| other.issuer.url != one.issuer.url),
                "jwt[{place}].issuer.url: Duplicate value"
            );
            one.check().map_err(|why| anyhow!("jwt[{place}].{why}"))?;
        }
        Ok(Configuration { algorithms: ALGORITHMS.into(), ..own })
    }

    fn of_flags(config: &Config) -> Result<Configuration> {
        let flag = |name: &str| config.local_value(&format!("--oidc-{name}")).map(str::to_owned);
        let (url, client) = flag("issuer-url")
            .zip(flag("client-id"))
            .context("oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set")?;
        let name = flag("username-claim").unwrap_or("sub".into());
        let prefix =
            flag("username-prefix").or((name != "email").then(|| format!("{url}#"))).filter(|prefix| prefix != "-");
        let mapping = |claim: Option<String>, prefix: Option<String>| Mapping {
            prefix: prefix.or(claim.as_ref().map(|_| String::new())),
            claim,
            expression: None,
        };
        let rule = |text: &String| {
            let (claim, value) =
                text.split_once('=').with_context(|| format!("--oidc-required-claim {text}: write CLAIM=VALUE"))?;
            Ok(ClaimRule { claim: Some(claim.into()), required_value: value.into(), ..ClaimRule::default() })
        };
        let authenticator = Authenticator {
            issuer: Issuer {
                url,
                audiences: vec![client],
                certificate_authority: flag("ca-file").map_or(Ok(String::new()), |path| read(&path))?,
                ..Issuer::default()
            },
            claim_validation_rules: config
                .local_list("--oidc-required-claim")
                .iter()
                .map(rule)
                .collect::<Result<_>>()?,
            claim_mappings: Mappings {
                username: mapping(Some(name), prefix),
                groups: mapping(flag("groups-claim"), flag("groups-prefix")),
                ..Mappings::default()
            },
            user_validation_rules: Vec::new(),
        };
        authenticator.check().context("the --oidc-* flags")?;
        let algorithm = |name: &str| {
            name.trim().parse().ok().filter(|one| ALGORITHMS.contains(one)).with_context(|| {
                format!("--oidc-signing-algs {name}: there are RS256 to RS512, PS256 to PS512, ES256 and ES384")
            })
        };
        let algorithms =
            flag("signing-algs").unwrap_or("RS256".into()).split(',').map(algorithm).collect::<Result<_>>()?;
        Ok(Configuration { jwt: vec![authenticator], algorithms, ..Configuration::default() })
    }

    pub fn allows_anonymous(&self, path: &str) -> bool {
        self.anonymous.as_ref().is_none_or(|one| {
            one.enabled && (one.conditions.is_empty() || one.conditions.iter().any(|open| open.path == path))
        })
    }
}

impl Authenticator {
    fn check(&self) -> Result<()> {
        let issuer = &self.issuer;
        let Mappings { username, groups, uid, extra } = &self.claim_mappings;
        for url in issuer.discovery_url.iter().chain([&issuer.url]) {
            ensure!(
                url.starts_with("https://") && url.parse::<http::Uri>().is_ok(),
                "issuer: {url:?}: URL scheme must be https"
            );
            ensure!(
                !url.contains(['?', '#', '@']),
                "issuer: {url:?}: URL must not contain a query, a fragment or a username"
            );
        }
        stead_io::tls_client::client_config(&Trust::bundle(issuer.certificate_authority.as_bytes()), None)
            .map_err(|why| anyhow!("issuer.certificateAuthority: {why}"))?;
        ensure!(
            !issuer.audiences.is_empty() && !issuer.audiences.contains(&String::new()),
            "issuer.audiences: Required value"
        );
        ensure!(
            issuer.audience_match_policy.as_ref().map_or(issuer.audiences.len() == 1, |policy| policy == "MatchAny"),
            "issuer.audienceMatchPolicy: must be MatchAny for multiple audiences"
        );
        ensure!(
            username.claim.is_some() || username.expression.is_some(),
            "claimMappings.username: claim or expression is required"
        );
        for (name, one) in [("username", username), ("groups", groups), ("uid", uid)] {
            ensure!(
                one.claim.is_none() || one.expression.is_none(),
                "claimMappings.{name}: claim and expression can't both be set"
            );
            ensure!(
                one.prefix.is_some() == (one.claim.is_some() && name != "uid"),
                "claimMappings.{name}: a claim for the username or the groups needs a prefix, which may be empty, and nothing else has one"
            );
        }
        for key in extra.iter().map(|one| &one.key) {
            let is_free = |domain: &str| {
                !["k8s.io", "kubernetes.io"].iter().any(|own| domain == *own || domain.ends_with(&format!(".{own}")))
            };
            ensure!(
                key.split_once('/').is_some_and(|(domain, _)| is_free(domain)) && *key == key.to_lowercase(),
                "claimMappings.extra: {key:?} must be a lowercase domain-prefixed path outside of k8s.io and kubernetes.io"
            );
        }
        let is_clear = |rule: &ClaimRule| {
            if rule.expression.is_some() {
                rule.claim.is_none() && rule.required_value.is_empty()
            } else {
                rule.claim.is_some() && rule.message.is_empty()
            }
        };
        ensure!(
            self.claim_validation_rules.iter().all(is_clear),
            "claimValidationRules: each has either claim and requiredValue, or expression and message"
        );
        ensure!(
            self.user_validation_rules.iter().all(|rule| is_clear(rule) && rule.claim.is_none()),
            "userValidationRules: each has an expression"
        );
        let names = |one: &Expression, claim: &str| {
            one.0.source().split(|letter: char| !letter.is_alphanumeric() && letter != '_').any(|word| word == claim)
        };
        let mut checks = self
            .claim_validation_rules
            .iter()
            .flat_map(|rule| &rule.expression)
            .chain(&username.expression)
            .chain(extra.iter().map(|one| &one.value_expression));
        ensure!(
            !username.expression.iter().any(|one| names(one, "email"))
                || checks.any(|one| names(one, "email_verified")),
            "claimMappings.username: claims.email_verified must be used when claims.email is used"
        );
        Ok(())
    }
}

pub fn check(config: &Config) -> Result<()> {
    Configuration::load(config).map(drop)
}
