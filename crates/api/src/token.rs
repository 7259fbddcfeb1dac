//! The claims in the JWT of a ServiceAccount token (ID-02, ID-05).
//!
//! The API server decides on the claims of new tokens and whether those of presented tokens still hold. The
//! server process, which has the key, creates and verifies the signatures.

use serde::{Deserialize, Serialize};

/// The payload of a bound token. Times are seconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenClaims {
    #[serde(default)]
    pub aud: Vec<String>,
    #[serde(default)]
    pub exp: i64,
    #[serde(default)]
    pub iat: i64,
    /// Set when the token is signed.
    #[serde(default)]
    pub iss: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub jti: String,
    #[serde(rename = "kubernetes.io", default)]
    pub kubernetes: BoundTo,
    #[serde(default)]
    pub nbf: i64,
    #[serde(default)]
    pub sub: String,
}

/// The objects that the token is bound to: it becomes invalid when one of them is deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundTo {
    #[serde(default)]
    pub namespace: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Bound>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Bound>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Bound>,
    #[serde(default)]
    pub serviceaccount: Bound,
    /// From then on, use of the token means that the client does not reload it, which is reported (ID-03).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnafter: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bound {
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub uid: String,
}

/// The payload of a token in a Secret, which does not expire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegacyClaims {
    pub iss: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub account: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    pub account_uid: String,
    pub sub: String,
}

impl LegacyClaims {
    /// The issuer of tokens in Secrets.
    pub const ISSUER: &str = "kubernetes/serviceaccount";

    pub fn new(namespace: &str, secret: &str, account: &str, account_uid: &str) -> LegacyClaims {
        LegacyClaims {
            iss: LegacyClaims::ISSUER.into(),
            namespace: namespace.into(),
            secret: secret.into(),
            account: account.into(),
            account_uid: account_uid.into(),
            sub: format!("system:serviceaccount:{namespace}:{account}"),
        }
    }
}

/// A bearer token with a verified signature, not yet checked against the objects in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    Bound(TokenClaims),
    /// The user in a verified token of an OIDC provider.
    External(Box<crate::User>),
    Legacy {
        claims: LegacyClaims,
        /// The token itself, since its Secret must still contain it.
        token: String,
    },
    /// A bootstrap token consists of an id and a secret, without a signature.
    Bootstrap {
        id: String,
        secret: String,
    },
}
