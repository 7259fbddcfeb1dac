//! Startup, readiness and liveness probes as state machines over (now, result).
//!
//! Guarantees: the defaults of SC-06. The other probes start when the startup probe has succeeded. A verdict changes
//! after a threshold of equal results in a row, and a failed startup or liveness probe stays failed until the container
//! is restarted. At most one probe of each kind is in flight. Until a container is ready for the first time, its
//! readiness is probed more often than its period says, as upstream allows, so that a StatefulSet does not wait 10 s
//! for an application that started in 300 ms.
//! Upstream: pkg/kubelet/prober/worker.go.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{self as core, Probe};

use crate::action::{ProbeKind, ProbeResult};
use crate::event::Event;

/// The first interval between readiness probes of a container that was never ready. It doubles up to the probe's
/// period.
const EARLY_FIRST: SignedDuration = SignedDuration::from_millis(20);

/// The state of one probe of one attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeState {
    is_in_flight: bool,
    next_at: Option<Timestamp>,
    /// The last result, and how many times it occurred in a row.
    last: Option<bool>,
    in_a_row: i32,
    verdict: Option<bool>,
    /// Whether the probe ever succeeded, and how many early probes there were until then.
    has_succeeded: bool,
    early: u32,
}

/// The probes of one attempt of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probes {
    startup: ProbeState,
    readiness: ProbeState,
    liveness: ProbeState,
}

/// The container's probe of this kind, if it has one.
pub fn of(container: &core::Container, kind: ProbeKind) -> Option<&Probe> {
    match kind {
        ProbeKind::Startup => container.startup_probe.as_ref(),
        ProbeKind::Readiness => container.readiness_probe.as_ref(),
        ProbeKind::Liveness => container.liveness_probe.as_ref(),
    }
}

fn seconds(value: Option<i32>, default: i32) -> SignedDuration {
    let value = value.filter(|v| *v > 0).unwrap_or(default);
    SignedDuration::from_secs(value.into())
}

pub fn threshold(value: Option<i32>, default: i32) -> i32 {
    value.filter(|v| *v > 0).unwrap_or(default)
}

fn period(probe: &Probe) -> SignedDuration {
    seconds(probe.period_seconds, 10)
}

impl Probes {
    /// The probes of a container that an earlier run of the agent started. The results in its status hold until the
    /// next probe.
    pub fn adopted(started: bool, ready: bool) -> Probes {
        let settled = |verdict: bool| ProbeState {
            verdict: verdict.then_some(true),
            has_succeeded: verdict,
            ..ProbeState::default()
        };
        Probes { startup: settled(started), readiness: settled(ready), liveness: ProbeState::default() }
    }

    fn state(&mut self, kind: ProbeKind) -> &mut ProbeState {
        match kind {
            ProbeKind::Startup => &mut self.startup,
            ProbeKind::Readiness => &mut self.readiness,
            ProbeKind::Liveness => &mut self.liveness,
        }
    }

    /// Whether the startup probe has succeeded, or there is none.
    pub fn has_started(&self, container: &core::Container) -> bool {
        container.startup_probe.is_none() || self.startup.verdict == Some(true)
    }

    pub fn is_ready(&self, container: &core::Container) -> bool {
        self.has_started(container) && (container.readiness_probe.is_none() || self.readiness.verdict == Some(true))
    }

    /// The failed probe because of which the container has to be restarted.
    pub fn failed(&self, container: &core::Container) -> Option<&'static str> {
        if container.startup_probe.is_some() && self.startup.verdict == Some(false) {
            return Some("startup");
        }
        (container.liveness_probe.is_some() && self.liveness.verdict == Some(false)).then_some("liveness")
    }

    /// The `terminationGracePeriodSeconds` of the failed probe.
    pub fn failed_grace(&self, container: &core::Container) -> Option<i64> {
        let probe = match self.failed(container)? {
            "startup" => container.startup_probe.as_ref(),
            _ => container.liveness_probe.as_ref(),
        };
        probe?.termination_grace_period_seconds
    }

    /// A probe was handed to the machine.
    pub fn issued(&mut self, kind: ProbeKind) {
        self.state(kind).is_in_flight = true;
    }

    /// The machine could not run the probe. It is tried again after a period.
    pub fn lost(&mut self, container: &core::Container, kind: ProbeKind, at: Timestamp) {
        let wait = of(container, kind).map_or(EARLY_FIRST, period);
        let state = self.state(kind);
        state.is_in_flight = false;
        state.next_at = Some(at + wait);
    }

    /// Takes a result. Returns the Event to record, if any.
    pub fn answered(
        &mut self,
        container: &core::Container,
        kind: ProbeKind,
        result: &ProbeResult,
        asked_at: Timestamp,
    ) -> Option<Event> {
        let probe = of(container, kind)?;
        let period = period(probe);
        let state = self.state(kind);
        state.is_in_flight = false;
        state.next_at = Some(asked_at + period);
        let name = match kind {
            ProbeKind::Startup => "Startup",
            ProbeKind::Readiness => "Readiness",
            ProbeKind::Liveness => "Liveness",
        };
        let warn = |reason: &'static str, text: String| Some(Event::warning(reason, text).of(&container.name));
        let is_success = match result {
            ProbeResult::Success | ProbeResult::Warning(_) => true,
            ProbeResult::Failure(_) => false,
            ProbeResult::Errored(why) => {
                return warn("Unhealthy", format!("{name} probe errored and resulted in {why}"));
            }
            ProbeResult::Unknown(_) => return None,
        };
        state.in_a_row = if state.last == Some(is_success) { state.in_a_row.saturating_add(1) } else { 1 };
        state.last = Some(is_success);
        let needed = match is_success {
            true if kind == ProbeKind::Readiness => threshold(probe.success_threshold, 1),
            true => 1,
            false => threshold(probe.failure_threshold, 3),
        };
        if state.in_a_row >= needed {
            state.verdict = Some(is_success);
            state.has_succeeded |= is_success;
        }
        let mut is_early = false;
        if kind == ProbeKind::Readiness && !state.has_succeeded {
            let wait = EARLY_FIRST * (1 << state.early.min(16));
            if wait < period {
                state.early += 1;
                state.next_at = Some(asked_at + wait);
                is_early = true;
            }
        }
        match result {
            ProbeResult::Failure(text) if !is_early => warn("Unhealthy", format!("{name} probe failed: {text}")),
            ProbeResult::Warning(text) => warn("ProbeWarning", format!("{name} probe warning: {text}")),
            _ => None,
        }
    }

    /// The kinds of probes that are due now, and when the next one is.
    pub fn due(
        &self,
        container: &core::Container,
        running_since: Timestamp,
        now: Timestamp,
    ) -> (Vec<ProbeKind>, Option<Timestamp>) {
        let kinds: &[ProbeKind] = if self.has_started(container) {
            &[ProbeKind::Readiness, ProbeKind::Liveness]
        } else {
            &[ProbeKind::Startup]
        };
        let (mut due, mut wake) = (Vec::new(), None::<Timestamp>);
        for kind in kinds {
            let Some(probe) = of(container, *kind) else { continue };
            let state = match kind {
                ProbeKind::Startup => &self.startup,
                ProbeKind::Readiness => &self.readiness,
                ProbeKind::Liveness => &self.liveness,
            };
            let is_held = *kind != ProbeKind::Readiness && state.verdict == Some(false);
            if state.is_in_flight || is_held {
                continue;
            }
            let first = running_since + seconds(probe.initial_delay_seconds, 0);
            let at = state.next_at.unwrap_or(first);
            if at <= now {
                due.push(*kind);
            } else {
                wake = Some(wake.map_or(at, |w| w.min(at)));
            }
        }
        (due, wake)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Feeds the results `+` and `-` at the times when they are due, and prints the state after each.
    fn check(kind: ProbeKind, probe: &str, results: &str, expect: Expect) {
        let probe: Probe = serde_json::from_str(probe).unwrap();
        let mut container = core::Container { name: "c".into(), ..core::Container::default() };
        match kind {
            ProbeKind::Startup => container.startup_probe = Some(probe),
            ProbeKind::Readiness => container.readiness_probe = Some(probe),
            ProbeKind::Liveness => container.liveness_probe = Some(probe),
        }
        let start = Timestamp::UNIX_EPOCH;
        let (mut probes, mut now, mut out) = (Probes::default(), start, String::new());
        for result in results.chars() {
            let (mut due, wake) = probes.due(&container, start, now);
            if due.is_empty() {
                let Some(at) = wake else {
                    out.push_str("not asked again\n");
                    break;
                };
                now = at;
                due = probes.due(&container, start, now).0;
            }
            assert_eq!(due, [kind]);
            probes.issued(kind);
            assert_eq!(probes.due(&container, start, now), (vec![], None), "one probe at a time");
            let answer = if result == '+' { ProbeResult::Success } else { ProbeResult::Failure("no answer".into()) };
            let event = probes.answered(&container, kind, &answer, now);
            out.push_str(&format!(
                "{:.1}s {result} started={} ready={} failed={:?}{}\n",
                now.duration_since(start).as_secs_f64(),
                probes.has_started(&container),
                probes.is_ready(&container),
                probes.failed(&container),
                event.map(|n| format!(" event {} {}", n.reason, n.message)).unwrap_or_default()
            ));
        }
        expect.assert_eq(&out);
    }

    #[test]
    fn readiness_is_probed_more_often_until_the_first_success() {
        check(
            ProbeKind::Readiness,
            "{}",
            "--+---+",
            expect![[r#"
                0.0s - started=true ready=false failed=None
                0.0s - started=true ready=false failed=None
                0.1s + started=true ready=true failed=None
                10.1s - started=true ready=true failed=None event Unhealthy Readiness probe failed: no answer
                20.1s - started=true ready=true failed=None event Unhealthy Readiness probe failed: no answer
                30.1s - started=true ready=false failed=None event Unhealthy Readiness probe failed: no answer
                40.1s + started=true ready=true failed=None
            "#]],
        );
    }

    #[test]
    fn liveness_fails_at_its_threshold_and_stays_failed() {
        check(
            ProbeKind::Liveness,
            r#"{"initialDelaySeconds": 3, "periodSeconds": 5, "failureThreshold": 2}"#,
            "+-+--+",
            expect![[r#"
                3.0s + started=true ready=true failed=None
                8.0s - started=true ready=true failed=None event Unhealthy Liveness probe failed: no answer
                13.0s + started=true ready=true failed=None
                18.0s - started=true ready=true failed=None event Unhealthy Liveness probe failed: no answer
                23.0s - started=true ready=true failed=Some("liveness") event Unhealthy Liveness probe failed: no answer
                not asked again
            "#]],
        );
    }

    #[test]
    fn readiness_waits_for_the_startup_probe() {
        check(
            ProbeKind::Startup,
            r#"{"periodSeconds": 1, "failureThreshold": 3}"#,
            "--+",
            expect![[r#"
                0.0s - started=false ready=false failed=None event Unhealthy Startup probe failed: no answer
                1.0s - started=false ready=false failed=None event Unhealthy Startup probe failed: no answer
                2.0s + started=true ready=true failed=None
            "#]],
        );
    }
}
