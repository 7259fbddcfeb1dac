//! PodSecurity: restricts pods according to the labels of their namespace.
//!
//! `enforce` rejects pods. `warn` sends warnings to the client, also for pod templates. `audit` adds annotations to the
//! audit event. The levels are in `levels.rs`.

pub(super) mod existing_pods;
mod levels;

use stead_api::{AdmissionOutput, Errors, FieldPath, Object, Request, Status};
use stead_json::Value;
use stead_store::Snapshot;

use crate::Context;
use crate::write::pending_write::{Part, PendingWrite};
use levels::Level;

const PREFIX: &str = "pod-security.kubernetes.io/";
const MODES: [&str; 3] = ["enforce", "audit", "warn"];

/// A level, as a minor version of Kubernetes defines it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Policy {
    level: Level,
    /// None: the latest.
    minor: Option<u32>,
}

impl std::fmt::Display for Policy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let level = match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        };
        match self.minor {
            None => write!(f, "{level}:latest"),
            Some(minor) => write!(f, "{level}:v1.{minor}"),
        }
    }
}

impl Policy {
    /// The policy of a mode. An unknown level counts as the strictest one, as upstream.
    fn of(namespace: &Object, mode: &str) -> Policy {
        let label = |suffix: &str| namespace.meta.label(&format!("{PREFIX}{mode}{suffix}"));
        let level = label("").map_or(Level::Privileged, |text| level(text).unwrap_or(Level::Restricted));
        Policy { level, minor: label("-version").and_then(|text| minor(text).ok().flatten()) }
    }

    /// The pod's violations.
    fn violations(&self, spec: &Value) -> Vec<String> {
        if self.level == Level::Privileged {
            return Vec::new();
        }
        levels::violations(self.level, self.minor.unwrap_or(u32::MAX), spec)
    }
}

fn level(text: &str) -> Option<Level> {
    match text {
        "privileged" => Some(Level::Privileged),
        "baseline" => Some(Level::Baseline),
        "restricted" => Some(Level::Restricted),
        _ => None,
    }
}

fn minor(text: &str) -> Result<Option<u32>, ()> {
    match text.strip_prefix("v1.") {
        Some(number) => number.parse().map(Some).map_err(|_| ()),
        None if text == "latest" => Ok(None),
        None => Err(()),
    }
}

fn namespace_of(snapshot: &Snapshot, pending: &PendingWrite) -> Option<std::sync::Arc<Object>> {
    snapshot.find("namespaces", "", &pending.key.namespace).cloned()
}

/// Rejects a new pod, or new ephemeral containers, that violate the namespace's policy.
pub(super) fn pod(
    ctx: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    admission_output: &mut AdmissionOutput,
) -> Result<(), Status> {
    if !pending.is_creation() && pending.part != Part::EphemeralContainers {
        return Ok(());
    }
    let Some(namespace) = namespace_of(ctx.store.snapshot(), pending) else { return Ok(()) };
    let spec = &pending.new["spec"];
    let enforced = Policy::of(&namespace, "enforce");
    admission_output.note(|| (format!("{PREFIX}enforce-policy"), enforced.to_string()));
    note(&namespace, spec, admission_output);
    let broken = enforced.violations(spec);
    if !broken.is_empty() {
        return Err(pending.forbidden(&format!("violates PodSecurity \"{enforced}\": {}", broken.join(", "))));
    }
    warn(&namespace, spec, admission_output);
    Ok(())
}

/// The message about the violations of a mode's policy.
fn would_violate(namespace: &Object, mode: &str, spec: &Value) -> Option<String> {
    let policy = Policy::of(namespace, mode);
    let broken = policy.violations(spec);
    (!broken.is_empty()).then(|| format!("would violate PodSecurity \"{policy}\": {}", broken.join(", ")))
}

fn note(namespace: &Object, spec: &Value, admission_output: &mut AdmissionOutput) {
    if admission_output.is_noted()
        && let Some(why) = would_violate(namespace, "audit", spec)
    {
        admission_output.note(|| (format!("{PREFIX}audit-violations"), why));
    }
}

fn warn(namespace: &Object, spec: &Value, admission_output: &mut AdmissionOutput) {
    admission_output.warnings.extend(would_violate(namespace, "warn", spec));
}

/// Adds audit annotations and warnings for a pod template that violates the namespace's policy.
pub(super) fn template(
    ctx: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    admission_output: &mut AdmissionOutput,
) -> Result<(), Status> {
    let Some(namespace) = namespace_of(ctx.store.snapshot(), pending) else { return Ok(()) };
    if ["warn", "audit"].iter().all(|mode| Policy::of(&namespace, mode).level == Level::Privileged) {
        return Ok(());
    }
    let of = |value: &Value| -> Value {
        match pending.kind.storage {
            "cronjobs.batch" => value["spec"]["jobTemplate"]["spec"]["template"].clone(),
            "podtemplates" => value["template"].clone(),
            _ => value["spec"]["template"].clone(),
        }
    };
    let template = of(&pending.new);
    if pending.is_creation() || of(&pending.old_value) != template {
        note(&namespace, &template["spec"], admission_output);
        warn(&namespace, &template["spec"], admission_output);
    }
    Ok(())
}

/// Validates the labels of a namespace.
pub(super) fn namespace(
    _: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    let mut errors = Errors::default();
    let at = FieldPath::new("metadata").child("labels");
    for mode in MODES {
        for (suffix, expected) in
            [("", "must be one of privileged, baseline, restricted"), ("-version", "must be \"latest\" or \"v1.x\"")]
        {
            let key = format!("{PREFIX}{mode}{suffix}");
            let (new, old) = (&pending.new["metadata"]["labels"][&key], &pending.old_value["metadata"]["labels"][&key]);
            let Some(text) = new.as_str().filter(|_| new != old) else { continue };
            let is_known = if suffix.is_empty() { level(text).is_some() } else { minor(text).is_ok() };
            if !is_known {
                errors.invalid(&at.key(&key), text, expected);
            }
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(pending.invalid(errors)) }
}
