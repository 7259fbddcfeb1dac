//! Turns probes and lifecycle hooks of a pod into [`ProbeAction`]s, with hosts, ports and variables resolved.

use std::net::SocketAddr;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, LifecycleHandler, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::action::{Action, Container, HookAction, ProbeAction};
use crate::container::env;
use crate::pod::plan::Plan;
use crate::pod::spec::post_start;
use crate::pod::state::{HookState, PodState};
use crate::probe::{of, threshold};

/// Plans the probes of a running container that are due.
pub fn plan_due_probes(
    pod: &PodState,
    container: &core::Container,
    current: &Container,
    running_since: Timestamp,
    now: Timestamp,
    plan: &mut Plan,
) {
    let Some(run) = pod.runs.get(&container.name) else { return };
    if post_start(container).is_some() && run.post_start != HookState::Done {
        return;
    }
    let (due, wake) = run.probes.due(container, running_since, now);
    for kind in due {
        let Some(probe) = of(container, kind) else { continue };
        let check = probe_action(pod, container, probe);
        let timeout = Duration::from_secs(threshold(probe.timeout_seconds, 1).unsigned_abs().into());
        plan.actions.push(Action::Probe { container: current.container.clone(), kind, check, timeout });
    }
    if let Some(at) = wake {
        plan.wake(at);
    }
}

/// The action of a probe.
fn probe_action(pod: &PodState, container: &core::Container, probe: &Probe) -> ProbeAction {
    if let Some(exec) = &probe.exec {
        let command = expanded(container, exec.command.as_deref().unwrap_or_default());
        return possible(command.map(|command| ProbeAction::Exec { command }));
    }
    if let Some(get) = &probe.http_get {
        return http(pod, container, get);
    }
    if let Some(socket) = &probe.tcp_socket {
        let host = given(socket.host.as_ref()).unwrap_or_else(|| pod.ip().to_string());
        return possible(port(container, &socket.port).map(|port| ProbeAction::Tcp { host, port }));
    }
    let Some(grpc) = &probe.grpc else { return ProbeAction::Impossible { why: "missing probe handler".into() } };
    let service = grpc.service.clone().unwrap_or_default();
    possible(number(grpc.port).map(|port| ProbeAction::Grpc { address: SocketAddr::new(pod.ip(), port), service }))
}

/// Expands `$(VAR)` in a probe's command with the values in the container's spec. Variables with `valueFrom` are empty
/// here, as upstream.
fn expanded(container: &core::Container, command: &[String]) -> Result<Vec<String>, String> {
    let variables = || container.env.iter().flatten().rev();
    let lookup = |name: &str| variables().find(|v| v.name == name).map(|v| v.value.clone().unwrap_or_default());
    env::expand_all(command, &lookup)
}

/// The HTTP request of a probe or a hook.
fn http(pod: &PodState, container: &core::Container, get: &core::HTTPGetAction) -> ProbeAction {
    let path = get.path.as_deref().unwrap_or_default();
    possible(port(container, &get.port).map(|port| ProbeAction::Http {
        https: get.scheme.as_deref().is_some_and(|s| s.eq_ignore_ascii_case("https")),
        host: given(get.host.as_ref()).unwrap_or_else(|| pod.ip().to_string()),
        port,
        path: if path.starts_with('/') { path.to_owned() } else { format!("/{path}") },
        headers: get.http_headers.iter().flatten().map(|h| (h.name.clone(), h.value.clone())).collect(),
    }))
}

fn given(text: Option<&String>) -> Option<String> {
    text.filter(|text| !text.is_empty()).cloned()
}

fn possible(check: Result<ProbeAction, String>) -> ProbeAction {
    check.unwrap_or_else(|why| ProbeAction::Impossible { why })
}

/// A port by number or by the name of a container port.
fn port(container: &core::Container, port: &IntOrString) -> Result<u16, String> {
    match port {
        IntOrString::Int(port) => number(*port),
        IntOrString::String(name) => {
            let named = container.ports.iter().flatten().find(|p| p.name.as_deref() == Some(name));
            let found = named.map(|p| p.container_port).or_else(|| name.parse().ok());
            number(found.ok_or_else(|| format!("strconv.Atoi: parsing {name:?}: invalid syntax"))?)
        }
    }
}

fn number(port: i32) -> Result<u16, String> {
    u16::try_from(port).ok().filter(|port| *port > 0).ok_or_else(|| format!("invalid port number: {port}"))
}

/// The timeout of a postStart hook. Upstream has none; this one only keeps a lost hook from blocking a pod for ever.
pub const HOOK_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The action of a lifecycle hook. The API accepts `tcpSocket` here, but it is not a valid hook.
pub fn hook_action(pod: &PodState, container: &core::Container, handler: &LifecycleHandler) -> HookAction {
    if let Some(exec) = &handler.exec {
        return HookAction::Run(ProbeAction::Exec { command: exec.command.clone().unwrap_or_default() });
    }
    if let Some(get) = &handler.http_get {
        return HookAction::Run(http(pod, container, get));
    }
    match &handler.sleep {
        Some(sleep) => HookAction::Sleep(Duration::from_secs(sleep.seconds.max(0).unsigned_abs())),
        None => HookAction::Run(ProbeAction::Impossible { why: "invalid handler".into() }),
    }
}
