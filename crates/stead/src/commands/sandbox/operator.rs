//! Brings the operator of an application into its sandbox, if the administrator has named it on its definition.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use stead_api::{Key, KindName, LabelSelector};
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{CLAIM, CLUSTER_ROLE, CUSTOM_RESOURCE, SERVICE, SERVICE_ACCOUNT, SET_BACKUP, VOLUME};
use stead_json::Value;
use stead_planner::claims::{Claims, pod_spec};
use stead_planner::selection::{Objects, fresh, is_built_in, reason_to_leave_out, select};
use stead_planner::target::Target;

use super::objects;
use crate::commands::catalog::local;
use crate::commands::restore::creation;

/// On a CustomResourceDefinition: the Deployment of its operator, as `NAMESPACE/NAME`.
const SANDBOX_OPERATOR: &str = "stead.local/sandbox-operator";
const ROLE: KindName = "roles.rbac.authorization.k8s.io";
const ROLE_BINDING: KindName = "rolebindings.rbac.authorization.k8s.io";
const CLUSTER_ROLE_BINDING: KindName = "clusterrolebindings.rbac.authorization.k8s.io";
const WEBHOOKS: [KindName; 2] = [
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
];

#[derive(Default)]
pub struct Operators {
    pub objects: Objects,
    /// A remark for each owner of claims whose operator does not come along.
    pub absent: Vec<String>,
}

impl Operators {
    /// Only the running cluster can allow it, because a tenant may have written the backup.
    pub fn of(cluster: Option<Client>, saved: &Objects, claims: &Claims) -> Result<Operators> {
        let mut all = Operators::default();
        let owners: BTreeSet<&Target> =
            claims.values().map(|claim| claim.owners.last().unwrap_or(&claim.application)).collect();
        for (key, object) in saved.iter().filter(|(_, one)| !is_built_in(one) && owners.contains(&Target::of(one))) {
            let Some(client) = cluster else {
                all.absent.push(format!("{} has no operator until you install one in the sandbox", Target::of(object)));
                continue;
            };
            let definition = client.object(&Key::new(CUSTOM_RESOURCE, "", key.kind))?.unwrap_or_default();
            match definition["metadata"]["annotations"][SANDBOX_OPERATOR].as_str() {
                Some(name) => all.add(client, name, &key.namespace).with_context(|| format!("{SANDBOX_OPERATOR} of {}", key.kind))?,
                None => all.absent.push(format!(
                    "{} is without its operator; `kubectl annotate crd {} {SANDBOX_OPERATOR}=NAMESPACE/DEPLOYMENT` lets that into sandboxes",
                    Target::of(object),
                    key.kind
                )),
            }
        }
        Ok(all)
    }

    fn add(&mut self, client: Client, name: &str, served_namespace: &str) -> Result<()> {
        let (namespace, name) = name.split_once('/').context("it has to be NAMESPACE/DEPLOYMENT")?;
        let mut own = objects::of_running(client, &Target::new("deployment", namespace, name))?;
        ensure!(!own.is_empty(), "deployment {namespace}/{name} does not exist");
        let chosen = select(&own, namespace, &LabelSelector::EVERYTHING).chosen;
        own.retain(|key, object| {
            let is_wanted = key.namespace.is_empty() || chosen.contains_key(key);
            is_wanted
                && ![VOLUME, SET_BACKUP, stead_control::names::REPOSITORY].contains(&key.kind)
                && reason_to_leave_out(key.kind, object).is_none()
        });
        let is_own = |kind: KindName, reference: &Value| {
            reference["namespace"] == namespace
                && chosen.contains_key(&Key::new(kind, namespace, reference["name"].as_str().unwrap_or_default()))
        };
        let mut bindings = local::read(client, "", &[CLUSTER_ROLE_BINDING])?;
        bindings.extend(local::read(client, served_namespace, &[ROLE_BINDING])?);
        bindings.retain(|_, binding| list(&binding["subjects"]).iter().any(|subject| is_own(SERVICE_ACCOUNT, subject)));
        for (key, binding) in bindings {
            let name = binding["roleRef"]["name"].as_str().unwrap_or_default();
            let role = if binding["roleRef"]["kind"] == "Role" {
                Key::new(ROLE, &key.namespace, name)
            } else {
                Key::new(CLUSTER_ROLE, "", name)
            };
            own.extend(client.object(&role)?.map(|object| (role, object)));
            own.insert(key, binding);
        }
        // An operator does not start without all kinds that it watches.
        let rules = own.values().flat_map(|role| list(&role["rules"]));
        let groups: Vec<Value> = rules.flat_map(|rule| list(&rule["apiGroups"])).cloned().collect();
        let mut others = local::read(client, "", &[CUSTOM_RESOURCE, WEBHOOKS[0], WEBHOOKS[1]])?;
        others.retain(|key, object| match key.kind {
            CUSTOM_RESOURCE => groups.iter().any(|group| *group == object["spec"]["group"] || *group == "*"),
            _ => list(&object["webhooks"]).iter().any(|hook| is_own(SERVICE, &hook["clientConfig"]["service"])),
        });
        self.objects.extend(own.into_iter().chain(others));
        Ok(())
    }

    /// The application is there by now, so the operator sees what it would see after a power cut.
    pub fn create(&self, sandbox: Client) -> Result<()> {
        let mut all = Vec::from_iter(&self.objects);
        all.sort_by_key(|(key, object)| {
            (WEBHOOKS.contains(&key.kind), pod_spec(object)["containers"].is_array(), !key.namespace.is_empty())
        });
        for (key, old) in all {
            let mut new = fresh(key.kind, old);
            if key.kind == CLAIM {
                new = objects::without_data(new);
            }
            stead_kinds::defaulting::put(&mut new["metadata"], "ownerReferences", None);
            stead_kinds::defaulting::put(&mut new, "aggregationRule", None);
            creation::define(sandbox, key, &new)
                .with_context(|| format!("create {}/{} of the operator", key.kind, key.name))?;
        }
        Ok(())
    }
}
