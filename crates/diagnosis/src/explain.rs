//! The answer to a question about one object: the findings, what else is worth knowing, and the path of a request.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_api::{KindName, Object};
use stead_control::facts::has_final_phase;
use stead_control::names::*;
use stead_json::Value;

use crate::path::{self, Path};
use crate::{
    Advice, Cluster, Finding, Rule, addresses, advice, evidence, joined, mounts, network, pods, policies, roles,
    selection, storage, text, workloads,
};

/// The costly rules run on this many objects, beginning with the nearest.
const CLOSE_LOOKS_MAX: usize = 200;

/// These rules cost too much to run on all objects, or find what should wake nobody at night.
const RULES: [(KindName, Rule); 12] = [
    (CLAIM, storage::second_copy),
    (roles::ROLE, roles::role),
    (roles::ROLE_BINDING, roles::binding),
    (STATEFUL_SET, workloads::awaited_peers),
    (STATEFUL_SET, mounts::unused_template),
    (POD, mounts::sub_path),
    (INGRESS, path::ingress),
    (INGRESS, network::certificate_keys),
    (INGRESS, network::passwords),
    (INGRESS, network::shadowed),
    (DISRUPTION_BUDGET, selection::budget),
    (NETWORK_POLICY, selection::policy),
];

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Explanation {
    pub items: Vec<Finding>,
    /// These need no attention by themselves: they are over, intended, or not known to do harm.
    pub notes: Vec<Finding>,
    pub paths: Vec<Path>,
}

impl Explanation {
    fn add(&mut self, finding: Finding, is_fault: bool) {
        let list = if is_fault { &mut self.items } else { &mut self.notes };
        let is_repeated = list.last().is_some_and(|last| last.uids == finding.uids && last.what == finding.what);
        // A second remark on the same run would only repeat its log.
        let has_log = |other: &Finding| other.uids == finding.uids && other.log.is_some() && other.log == finding.log;
        if !is_repeated && (is_fault || !list.iter().take(CLOSE_LOOKS_MAX).any(has_log)) {
            list.push(finding);
        }
    }
}

impl<'a> Cluster<'a> {
    /// Examines an object of any kind, and all that it needs.
    pub fn explain(&self, asked: &'a Arc<Object>) -> Explanation {
        let close = Cluster { is_asked: true, ..*self };
        let mut answer = Explanation::default();
        if matches!(asked.key.kind, SERVICE | INGRESS) {
            answer.paths = path::all(&close, asked);
        }
        let mut unexplained = Vec::new();
        for (index, object) in self.with_dependencies(asked).into_iter().filter(|one| self.is_visible(one)).enumerate()
        {
            let cluster = if index < CLOSE_LOOKS_MAX { &close } else { self };
            let found = cluster.apply_rules(object);
            let is_failing = found.iter().any(|advice| !advice.may_be_intended);
            for advice in found {
                let is_fault = !advice.may_be_intended;
                answer.add(self.finding(object, advice), is_fault);
            }
            if !is_failing {
                unexplained.push(object);
            }
            if cluster.is_asked && !object.meta.is_deleting() {
                cluster.look_closer(object, is_failing, &mut answer);
            }
        }
        let has_cause = !answer.items.is_empty();
        self.add_replaced_claims(asked, &mut answer);
        for object in unexplained {
            for sign in evidence::signs(self, object, &object.value()) {
                // Beside a known cause, most signs are its effects.
                if sign.is_fault || !has_cause || sign.advice.log.is_some() {
                    answer.add(self.finding(object, sign.advice), sign.is_fault && !has_cause);
                }
            }
        }
        answer
    }

    /// `stead status` reports these as problems of their application.
    fn add_replaced_claims(&self, asked: &'a Arc<Object>, answer: &mut Explanation) {
        let mut claims = self.with_dependencies(asked);
        claims.retain(|object| object.key.kind == CLAIM && self.is_visible(object));
        let Some(namespace) = claims.first().map(|claim| &*claim.key.namespace) else { return };
        for question in stead_safety::replacements::questions(self.snapshot, namespace, &self.observer.sightings()) {
            if let Some(claim) =
                claims.iter().find(|claim| question.claims.iter().any(|name| **name == *claim.key.name))
            {
                let what = if question.were_found_empty {
                    "had lost its files, and its data was made anew".into()
                } else {
                    "was made anew, and may lack the data of a deleted claim".into()
                };
                let advice = Advice { what, next: question.next(), log: None, may_be_intended: false };
                answer.add(self.finding(claim, advice), true);
            }
        }
    }

    fn look_closer(&self, object: &Object, is_failing: bool, answer: &mut Explanation) {
        let value = object.value();
        let is_history = object.key.kind == POD && has_final_phase(object) && !is_failing;
        let mut add = |advice: Option<Advice>, is_fault: bool| {
            if let Some(advice) = advice {
                let is_fault = is_fault && !is_history && !advice.may_be_intended;
                answer.add(self.finding(object, advice), is_fault);
            }
        };
        if object.key.kind == POD {
            add(self.refused(object, &value, true), true);
            add(self.refused(object, &value, false), false);
        }
        if self.is_new(&value) || is_history {
            return;
        }
        for (_, rule) in RULES.iter().filter(|(kind, _)| *kind == object.key.kind) {
            add(rule(self, object, &value), true);
        }
        if object.key.kind != POD {
            return;
        }
        let addresses = addresses::of(self, object, &value);
        for address in &addresses {
            // The program may never use this host, or may find it outside the cluster.
            add(address.missing(self), pods::awaits_host(self, &value, &address.host));
            add(address.unreachable(self, object, &value), true);
        }
        if addresses.is_empty() {
            add(policies::dns(self, object, &value), false);
        }
        if self.controller_of(object).is_none_or(|owner| owner.key.kind != STATEFUL_SET) {
            add(mounts::unused_claim(self, object, &value), false);
        }
    }

    fn refused(&self, pod: &Object, value: &Value, is_own: bool) -> Option<Advice> {
        let mut refusals = self.observer.refusals(pod);
        refusals.retain(|one| one.is_own == is_own);
        if refusals.is_empty() {
            return None;
        }
        let why = joined(refusals.into_iter().map(|one| one.message));
        let account = text(&value["spec"]["serviceAccountName"]);
        advice!(
            "uses the ServiceAccount {account}, which the API has refused: {why}",
            "bind a role with that verb, resource and API group to this account, or set serviceAccountName to one that has it"
        )
    }
}
