//! Runs probes (commands, HTTP, TCP and gRPC) and lifecycle hooks.
//!
//! Upstream: the kubelet's probers and lifecycle handlers, including the texts of their failures.

mod grpc;
mod http;
mod url;

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use stead_node::action::{ContainerRef, Hook, HookAction, ProbeAction, ProbeResult};

use crate::Host;
use crate::shim::exec::{CANNOT_RUN, NOT_FOUND, REASON_PREFIX, TIMED_OUT};
use http::{BODY_BYTES_MAX, NoAnswer};
use url::Url;

const PROBE_AGENT: &str = "kube-probe/1.36";
const HOOK_AGENT: &str = "kube-lifecycle/1.36";

impl Host {
    pub(crate) fn probe(&self, container: &ContainerRef, check: &ProbeAction, timeout: Duration) -> ProbeResult {
        if self.has_ended(container) {
            return ProbeResult::Unknown("container is not running".into());
        }
        if self.is_paused(container) {
            return ProbeResult::Unknown("container is paused".into());
        }
        let result = match check {
            ProbeAction::Exec { command } => self.run_check(container, command, timeout),
            ProbeAction::Tcp { host, port } => {
                connect(host, *port, timeout).map_or_else(ProbeResult::Failure, |()| ProbeResult::Success)
            }
            ProbeAction::Http { https, host, port, path, headers } => {
                judge(http::get(&Url::new(*https, host, *port, path), headers, PROBE_AGENT, timeout))
            }
            ProbeAction::Grpc { address, service } => {
                grpc::check(*address, service, timeout).map_or_else(ProbeResult::Failure, |()| ProbeResult::Success)
            }
            ProbeAction::Impossible { why } => ProbeResult::Errored(format!("unknown state: {why}")),
        };
        match result {
            ProbeResult::Failure(_) | ProbeResult::Errored(_) if self.has_ended(container) => {
                ProbeResult::Unknown("container ended during the probe".into())
            }
            ProbeResult::Failure(_) | ProbeResult::Errored(_) if self.is_paused(container) => {
                ProbeResult::Unknown("container was paused during the probe".into())
            }
            result => result,
        }
    }

    fn run_check(&self, container: &ContainerRef, command: &[String], timeout: Duration) -> ProbeResult {
        let start = Instant::now();
        match self.run_command(container, command, timeout, false, BODY_BYTES_MAX) {
            Ok((0, _)) => ProbeResult::Success,
            // The command itself may exit with this code, as `timeout` does.
            Ok((TIMED_OUT, _)) if start.elapsed() >= timeout => {
                ProbeResult::Failure(format!("command timed out: {command:?} timed out after {}", seconds(timeout)))
            }
            // A command that could not be started says nothing about the container's health.
            Ok((CANNOT_RUN | NOT_FOUND, why)) if why.starts_with(REASON_PREFIX) => {
                ProbeResult::Errored(format!("unknown state: failed to exec in container: {}", why.trim_end()))
            }
            Ok((_, output)) => ProbeResult::Failure(output),
            Err(e) => ProbeResult::Errored(format!("unknown state: {e}")),
        }
    }

    /// Runs a lifecycle hook. On success, returns a message for an event, if there is one.
    pub(crate) fn run_hook(
        &self,
        container: &ContainerRef,
        hook: Hook,
        action: &HookAction,
        timeout: Duration,
    ) -> Result<Option<String>, String> {
        if let Some(known) = self.tracked(container) {
            self.wake(&known);
        }
        match action {
            HookAction::Sleep(length) => {
                // Ends early if the container exits.
                self.inner.sleep_while_running(container, (*length).min(timeout));
                Ok(None)
            }
            HookAction::Run(ProbeAction::Exec { command }) => {
                // Nothing of a hook that locks a database may outlive it: the one that unlocks comes next.
                // The next agent runs an unfinished postStart hook again, which must not meet the first run.
                let is_supervised = hook != Hook::PreStop;
                match self
                    .run_command(container, command, timeout, is_supervised, BODY_BYTES_MAX)
                    .map_err(|e| e.to_string())?
                {
                    (0, _) => Ok(None),
                    (TIMED_OUT, output) if is_supervised => {
                        Err(format!("timed out after {} {output}", seconds(timeout)))
                    }
                    (code, output) if output.is_empty() => Err(format!("command {command:?} exited with {code}")),
                    (_, output) => Err(output),
                }
            }
            HookAction::Run(ProbeAction::Http { https, host, port, path, headers }) => {
                tell(&Url::new(*https, host, *port, path), headers, timeout)
            }
            HookAction::Run(ProbeAction::Impossible { why }) => Err(why.clone()),
            HookAction::Run(ProbeAction::Tcp { .. } | ProbeAction::Grpc { .. }) => Err("invalid handler".into()),
        }
    }
}

fn judge(answer: Result<http::Answer, NoAnswer>) -> ProbeResult {
    match answer {
        Ok(answer) if (200..300).contains(&answer.status) => ProbeResult::Success,
        // The redirect leads to another host, which is not followed.
        Ok(answer) if (300..400).contains(&answer.status) => {
            ProbeResult::Warning(format!("Probe terminated redirects, Response body: {}", answer.body))
        }
        Ok(answer) => ProbeResult::Failure(format!("HTTP probe failed with statuscode: {}", answer.status)),
        Err(NoAnswer::Failed(why) | NoAnswer::Plain(why)) => ProbeResult::Failure(why),
        Err(NoAnswer::Body(why)) => ProbeResult::Errored(format!("failure state: {why}")),
    }
}

/// Sends the request of an HTTP hook. Any response is a success. If an HTTPS request gets a plain HTTP response, it is
/// repeated over HTTP.
fn tell(url: &Url, headers: &[(String, String)], timeout: Duration) -> Result<Option<String>, String> {
    let until = Instant::now() + timeout;
    let failed = match http::get(url, headers, HOOK_AGENT, timeout) {
        Ok(_) | Err(NoAnswer::Body(_)) => return Ok(None),
        Err(NoAnswer::Failed(why)) => return Err(why),
        Err(NoAnswer::Plain(why)) => why,
    };
    let public: Vec<_> =
        headers.iter().filter(|(name, _)| !name.eq_ignore_ascii_case("authorization")).cloned().collect();
    let left = until.saturating_duration_since(Instant::now());
    match http::get(&Url { https: false, ..url.clone() }, &public, HOOK_AGENT, left) {
        Ok(_) | Err(NoAnswer::Body(_)) => {
            let place = url.authority();
            Ok(Some(format!("request to HTTPS lifecycle hook {place} got HTTP response, retry with HTTP succeeded")))
        }
        Err(_) => Err(failed),
    }
}

fn connect(host: &str, port: u16, timeout: Duration) -> Result<(), String> {
    let all: Vec<SocketAddr> = (host, port).to_socket_addrs().map(Iterator::collect).unwrap_or_default();
    let mut last = format!("dial tcp: lookup {host}: no such host");
    for address in all {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(_) => return Ok(()),
            Err(e) => last = dial_error(address, &e),
        }
    }
    Err(last)
}

fn seconds(timeout: Duration) -> String {
    format!("{}s", timeout.as_secs_f32())
}

pub(crate) fn dial_error(address: SocketAddr, error: &io::Error) -> String {
    let why = match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused",
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => "i/o timeout",
        io::ErrorKind::HostUnreachable => "connect: no route to host",
        _ => return format!("dial tcp {address}: {error}"),
    };
    format!("dial tcp {address}: {why}")
}
