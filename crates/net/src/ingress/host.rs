//! What holds for all paths of a host, whichever of its Ingresses says so.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_kinds::ingress::config::ACME_CHALLENGES;
use stead_kinds::ingress::options::VerifyClient;

use super::route::{Matcher, Route, Settings};
use super::rules::Rules;

#[derive(Default)]
pub(super) struct HostSettings<'a> {
    pub uses_patterns: bool,
    has_tls: bool,
    verified_by: Option<&'a Arc<Settings>>,
    closed_by: Option<&'a Settings>,
    /// The host's Ingresses in the namespace of its oldest one. Only they may lead the requests of the others
    /// elsewhere.
    pub owners: Vec<&'a Arc<Settings>>,
}

impl<'a> HostSettings<'a> {
    /// By host. Earlier Ingresses win.
    pub fn of_all(ingresses: &[&'a Rules]) -> BTreeMap<&'a str, HostSettings<'a>> {
        let mut all = BTreeMap::<&str, HostSettings>::new();
        for (rules, name) in ingresses.iter().flat_map(|rules| rules.hosts.iter().map(move |name| (*rules, name))) {
            let (host, settings) = (all.entry(name).or_default(), &rules.settings);
            host.uses_patterns |= settings.options.uses_patterns();
            host.has_tls |= rules.has_tls(name);
            host.verified_by = host.verified_by.or(settings.client_authorities.as_ref().map(|_| settings));
            if host.owners.is_empty() || host.is_owner(settings) {
                host.owners.push(settings);
            }
            let closes = settings.options.closes_hosts
                || (!host.is_owner(settings) && settings.options.server_snippet.decides());
            host.closed_by = host.closed_by.or(closes.then_some(&**settings));
        }
        all
    }

    pub fn is_owner(&self, settings: &Settings) -> bool {
        self.owners.first().is_some_and(|oldest| oldest.ingress.namespace == settings.ingress.namespace)
    }

    /// Completes a route of the host with this name, which is empty for any. Returns why that has closed it.
    pub fn apply(&self, name: &str, route: &mut Route) -> Option<String> {
        let options = &route.settings.options;
        route.has_tls |= self.has_tls;
        if !name.is_empty() {
            route.host = name.into();
        }
        route.id = super::digest(&format!("{} {name}{}", route.settings.ingress, route.path));
        let guest = Some(&route.settings).filter(|own| !self.is_owner(own));
        route.server_snippets = self
            .owners
            .iter()
            .copied()
            .chain(guest)
            .filter(|one| !one.options.server_snippet.directives.is_empty())
            .cloned()
            .collect();
        route.server_snippets.dedup_by(|a, b| a.options.server_snippet == b.options.server_snippet);
        let is_exempt =
            options.client_certificate.verify == VerifyClient::Off || route.path.starts_with(ACME_CHALLENGES);
        if route.verified_by.is_none() && !is_exempt {
            route.verified_by = self.verified_by.cloned();
        }
        let server = options.external_auth.url.as_deref().and_then(|url| url.split(['/', '?']).nth(2));
        let why = if let Some(other) = self.closed_by {
            format!(
                "a protection that Ingress {}/{} wants for the host cannot be applied",
                other.ingress.namespace, other.ingress.name
            )
        } else if name.is_empty()
            && server.is_some_and(|server| {
                server.split_once('$').is_some_and(|(_, variables)| variables.to_ascii_lowercase().contains("host"))
            })
        {
            "without a host in the rule, clients could choose the server of auth-url".to_owned()
        } else if matches!(route.matcher, Matcher::Unknown(_)) {
            "the regular expression is not understood".to_owned()
        } else {
            return None;
        };
        (!std::mem::replace(&mut route.is_closed, true))
            .then(|| format!("Requests for {name}{} are refused: {why}", route.path))
    }
}
