//! Creates Events for the problems of the Ingress proxy, once for as long as a problem lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use stead_api::Key;
use stead_io::logging::warn;
use stead_net::ingress::Table;

use super::passwords;
use crate::Server;

/// The object of an Event, its reason and its message.
type Found = (Key, &'static str, String);

pub struct ProblemReporter {
    server: Weak<dyn Server>,
    /// The component that Events name as their source.
    source: &'static str,
    /// The problems of the last check.
    of_objects: BTreeSet<Found>,
    of_address: BTreeSet<Found>,
}

impl ProblemReporter {
    pub fn new(server: Weak<dyn Server>, source: &'static str) -> ProblemReporter {
        ProblemReporter { server, source, of_objects: BTreeSet::new(), of_address: BTreeSet::new() }
    }

    /// Nobody can be served, because the address is taken.
    pub fn report_address(&mut self, table: &Table, why: &str) {
        if self.of_address.is_empty() {
            warn(format_args!("Ingresses are not served: {why}"));
        }
        let ingresses = table.routes().map(|(_, route)| route.settings.ingress.clone());
        let text = format!("Nothing answers for this Ingress: {why}");
        let found: BTreeSet<Found> = ingresses.map(|ingress| (ingress, "AddressInUse", text.clone())).collect();
        found.difference(&self.of_address).for_each(|found| self.tell(found));
        self.of_address = found;
    }

    /// Reports missing or unusable objects that Ingresses refer to. `bad` has the Secrets that hold no certificate,
    /// `closed` the Ingresses whose authorities of clients cannot be read, each with the reason.
    pub fn report_objects(&mut self, table: &Table, bad: &BTreeMap<Key, String>, closed: &BTreeMap<Key, String>) {
        let mut found = BTreeSet::new();
        for (_, route) in table.routes() {
            let settings = &route.settings;
            found.extend(settings.missing.iter().map(|text| (settings.ingress.clone(), "Missing", text.clone())));
            if !settings.options.basic_auth.is_digest
                && settings.users.values().any(|digest| !passwords::is_known(digest))
            {
                let text = "Some users cannot sign in: their passwords are not stored as htpasswd, openssl passwd or mkpasswd do, or take too long to check";
                found.insert((settings.ingress.clone(), "UnknownDigest", text.to_owned()));
            }
        }
        found.extend(table.unserved().iter().map(|(key, why)| {
            (key.clone(), if key.kind == "configmaps" { "SettingNotApplied" } else { "PathNotServed" }, why.clone())
        }));
        found.extend(bad_certificates(bad));
        for (ingress, why) in closed {
            found.insert((ingress.clone(), "BadAuthority", format!("All requests are refused: {why}")));
        }
        found.difference(&self.of_objects).for_each(|found| self.tell(found));
        self.of_objects = found;
    }

    /// The Secrets that hold no certificate, and why.
    pub fn report_secrets(&mut self, bad: &BTreeMap<Key, String>) {
        let found = bad_certificates(bad).collect();
        BTreeSet::difference(&found, &self.of_objects).for_each(|found| self.tell(found));
        self.of_objects = found;
    }

    /// Best effort, as an Event is.
    fn tell(&self, (about, reason, message): &Found) {
        let Some(server) = self.server.upgrade() else { return };
        let head = server.head();
        let Some(object) = head.store.snapshot.get(about) else { return };
        let kind = match about.kind {
            "secrets" => ("v1", "Secret"),
            "configmaps" => ("v1", "ConfigMap"),
            _ => ("networking.k8s.io/v1", "Ingress"),
        };
        server.warn(self.source, kind, object, reason, message);
    }
}

fn bad_certificates(bad: &BTreeMap<Key, String>) -> impl Iterator<Item = Found> {
    bad.iter().map(|(secret, why)| (secret.clone(), "BadCertificate", format!("It is not used for TLS: {why}")))
}
