//! Prints what the sets and claims survive, for `stead status` and `stead volume list`.

use jiff::{SignedDuration, Timestamp};
use stead_safety::{Outcome, Subject, Verdict};

const STEPS_SHOWN_MAX: usize = 2;

pub fn lines(all: &[Subject], shown_max: usize) -> Vec<String> {
    let now = stead_io::clock::now();
    let mut lines = Vec::new();
    for subject in all.iter().take(shown_max) {
        lines.push(format!("safety    {}/{} {}", subject.namespace, subject.name, survival(subject, now)));
        let details: Vec<String> = [proof(subject, now), fullest(subject, now)].into_iter().flatten().collect();
        if !details.is_empty() {
            lines.push(format!("          {}", details.join("; ")));
        }
        if let Some(why) = &subject.drill_failure {
            lines.push(format!("          the last drill did not pass: {why}").replace(char::is_control, " "));
        }
        for step in subject.steps.iter().take(STEPS_SHOWN_MAX) {
            lines.push(format!("          next: {}  # {}", step.command, step.effect).replace(char::is_control, " "));
        }
    }
    if all.len() > shown_max {
        lines.push(format!("safety    `stead volume list` has {} more", all.len() - shown_max));
    }
    lines
}

fn survival(subject: &Subject, now: Timestamp) -> String {
    let mut parts = Vec::new();
    for (lead, outcomes) in [
        ("survives", &[Outcome::Whole, Outcome::FromCopy][..]),
        ("stops during", &[Outcome::Waits]),
        ("may survive", &[Outcome::Depends]),
        ("does not survive", &[Outcome::Lost]),
    ] {
        let own = subject.verdicts.iter().filter(|verdict| outcomes.contains(&verdict.outcome));
        let hazards: Vec<String> = own.map(|verdict| hazard(subject, verdict, now)).collect();
        if !hazards.is_empty() {
            parts.push(format!("{lead} {}", hazards.join(", ")));
        }
    }
    parts.join("; ")
}

/// Names the claims with the set's bad outcome, if others have a better one.
fn worst_claims(subject: &Subject, worst: &Verdict) -> Option<String> {
    let is_as_bad = |verdict: &Verdict| verdict.hazard == worst.hazard && verdict.outcome == worst.outcome;
    let claims = Vec::from_iter(subject.claims.iter().filter(|claim| claim.verdicts.iter().any(is_as_bad)));
    match claims[..] {
        _ if worst.outcome >= Outcome::FromCopy || claims.len() == subject.claims.len() => None,
        // The verdict is that of a claim that is gone.
        [] => None,
        [only] => Some(format!("for {}", only.name)),
        _ => Some(format!("for {} of {} claims", claims.len(), subject.claims.len())),
    }
}

fn hazard(subject: &Subject, verdict: &Verdict, now: Timestamp) -> String {
    let mut remarks = Vec::from_iter(worst_claims(subject, verdict));
    remarks.extend(verdict.as_of.map(|time| format!("loses {}", span(now.duration_since(time)))));
    if verdict.outcome == Outcome::Depends {
        remarks.push(verdict.why.clone());
    }
    let words = verdict.hazard.words();
    if remarks.is_empty() { words.into() } else { format!("{words} ({})", remarks.join(": ")) }
}

fn proof(subject: &Subject, now: Timestamp) -> Option<String> {
    let Some(proof) = &subject.proof else {
        return subject.verdicts.iter().any(|one| one.as_of.is_some()).then(|| "no restore was proven".into());
    };
    let took = proof.restore_seconds.map(|seconds| format!(" and took {seconds} s")).unwrap_or_default();
    let age = span(now.duration_since(proof.time));
    if proof.lacks_check {
        return Some(format!("a restore started {age} ago{took}, but no check has read its data"));
    }
    let backup = proof.backup.as_ref().map(|name| format!(", from backup {name}")).unwrap_or_default();
    Some(format!("a restore was proven {age} ago{took}{backup}"))
}

fn fullest(subject: &Subject, now: Timestamp) -> Option<String> {
    let fills = || subject.claims.iter().filter_map(|claim| Some((&claim.name, claim.fill?)));
    let (name, fill) = fills().max_by_key(|(_, fill)| fill.percent())?;
    let mut text = format!("{name} is {}% full", fill.percent());
    if let Some((end, name)) = fills().filter_map(|(name, fill)| Some((fill.full_at?, name))).min() {
        text += &format!("; at this rate {name} is full in {}", span(end.duration_since(now)));
    }
    Some(text)
}

/// Rounded up, so that a loss is never understated.
pub fn span(length: SignedDuration) -> String {
    match length.as_secs().max(1).unsigned_abs().div_ceil(60) {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2880 => format!("{} h", minutes.div_ceil(60)),
        minutes => format!("{} days", minutes.div_ceil(1440)),
    }
}
