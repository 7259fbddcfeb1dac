//! The server flags for the addresses of a site, for its nodes and for its users.

use clap::{Args, ValueHint};

use super::list;

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct SiteFlags {
    /// Free address on the machines' link for the API, Ingresses and Gateways; it moves when a machine fails
    #[arg(long, value_name = "IP")]
    pub site_address: Option<String>,
    /// Free addresses on that link for load balancers and Gateways, as FIRST-LAST or a CIDR
    #[arg(long, value_name = "RANGE")]
    pub site_range: Option<String>,
    /// Labels of this machine's nodes, as KEY=VALUE
    #[arg(long, value_name = "LABELS")]
    pub node_label: Vec<String>,
    /// Taints with which they register, as KEY=VALUE:EFFECT
    #[arg(long, value_name = "TAINTS")]
    pub node_taint: Vec<String>,
    /// Most pods on each of them (default: 250)
    #[arg(long, value_name = "N")]
    pub max_pods: Option<String>,
    /// What pods leave to the machine, such as cpu=500m,memory=1Gi
    #[arg(long, value_name = "AMOUNTS")]
    pub system_reserved: Vec<String>,
    /// What they leave to Stead and etcd in addition
    #[arg(long, value_name = "AMOUNTS")]
    pub kube_reserved: Vec<String>,
    /// Further sysctls that pods may set, such as net.core.somaxconn,kernel.shm*
    #[arg(long, value_name = "NAMES")]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Limits of processes in containers (default: nofile=1048576,nproc=unlimited,memlock=8Mi)
    #[arg(long, value_name = "LIMITS")]
    pub default_ulimit: Vec<String>,
    /// How far a pod may raise them, such as memlock=unlimited (default: to the default hard limits)
    #[arg(long, value_name = "LIMITS")]
    pub max_ulimit: Vec<String>,
    /// KubeletConfiguration for this machine's nodes; flags win over it
    #[arg(long, value_name = "FILE", value_parser = super::absolute_or_none, value_hint = ValueHint::FilePath)]
    pub kubelet_config: Option<String>,
}

impl SiteFlags {
    pub(super) fn values(&self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("--site-address", self.site_address.clone()),
            ("--site-range", self.site_range.clone()),
            ("--node-label", list(&self.node_label)),
            ("--node-taint", list(&self.node_taint)),
            ("--max-pods", self.max_pods.clone()),
            ("--system-reserved", list(&self.system_reserved)),
            ("--kube-reserved", list(&self.kube_reserved)),
            ("--allowed-unsafe-sysctls", list(&self.allowed_unsafe_sysctls)),
            ("--default-ulimit", list(&self.default_ulimit)),
            ("--max-ulimit", list(&self.max_ulimit)),
            ("--kubelet-config", self.kubelet_config.clone()),
        ]
    }
}

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct OidcFlags {
    /// AuthenticationConfiguration with OIDC providers, in place of the --oidc-* flags
    #[arg(long, value_name = "FILE", value_parser = super::absolute_or_none, value_hint = ValueHint::FilePath)]
    pub authentication_config: Option<String>,
    /// OIDC provider whose tokens name users
    #[arg(long, value_name = "URL")]
    pub oidc_issuer_url: Option<String>,
    /// Audience that those tokens must have
    #[arg(long, value_name = "ID")]
    pub oidc_client_id: Option<String>,
    /// CA of the provider's certificate (default: those that this machine trusts)
    #[arg(long, value_name = "FILE", value_parser = super::absolute_or_none, value_hint = ValueHint::FilePath)]
    pub oidc_ca_file: Option<String>,
    /// Claim with the user's name (default: sub)
    #[arg(long, value_name = "CLAIM")]
    pub oidc_username_claim: Option<String>,
    /// Prefix of that name; `-` for none (default: the URL and #, unless the claim is email)
    #[arg(long, value_name = "TEXT")]
    pub oidc_username_prefix: Option<String>,
    /// Claim with the user's groups
    #[arg(long, value_name = "CLAIM")]
    pub oidc_groups_claim: Option<String>,
    /// Prefix of those groups
    #[arg(long, value_name = "TEXT")]
    pub oidc_groups_prefix: Option<String>,
    /// Claims that a token must have, as CLAIM=VALUE
    #[arg(long, value_name = "CLAIMS")]
    pub oidc_required_claim: Vec<String>,
    /// Accepted algorithms (default: RS256)
    #[arg(long, value_name = "NAMES")]
    pub oidc_signing_algs: Vec<String>,
}

impl OidcFlags {
    pub(super) fn values(&self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("--authentication-config", self.authentication_config.clone()),
            ("--oidc-issuer-url", self.oidc_issuer_url.clone()),
            ("--oidc-client-id", self.oidc_client_id.clone()),
            ("--oidc-ca-file", self.oidc_ca_file.clone()),
            ("--oidc-username-claim", self.oidc_username_claim.clone()),
            ("--oidc-username-prefix", self.oidc_username_prefix.clone()),
            ("--oidc-groups-claim", self.oidc_groups_claim.clone()),
            ("--oidc-groups-prefix", self.oidc_groups_prefix.clone()),
            ("--oidc-required-claim", list(&self.oidc_required_claim)),
            ("--oidc-signing-algs", list(&self.oidc_signing_algs)),
        ]
    }
}
