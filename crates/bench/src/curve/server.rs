//! Servers that the benchmark starts, and that take turns on the machine. Outside its turns a server is suspended, and
//! its time does not count.

use std::fs::File;
use std::net::TcpListener;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use stead_api::Format;
use tokio::sync::Mutex;

use crate::beside::{START_WAIT, Scratch};
use crate::client::Target;
use crate::crud::make_namespace;
use crate::sets::Workload;

const NODES: usize = 100;
const POLL: Duration = Duration::from_millis(10);

pub struct Machine {
    binary: String,
    /// This lock is fair: servers get their turns in the order in which they ask.
    turn: Mutex<()>,
}

impl Machine {
    pub fn new(binary: String) -> Machine {
        Machine { binary, turn: Mutex::new(()) }
    }

    /// Lets a process run in turns of this length until `work` is done. Returns how long it ran.
    async fn time<T>(
        &self,
        process: &Process,
        turn: Duration,
        work: impl Future<Output = Result<T>>,
    ) -> Result<Duration> {
        let (mut work, mut took) = (std::pin::pin!(work), Duration::ZERO);
        loop {
            let _turn = self.turn.lock().await;
            let begun = Instant::now();
            process.signal(Signal::CONT)?;
            let outcome = tokio::time::timeout(turn, &mut work).await;
            process.signal(Signal::STOP)?;
            took += begun.elapsed();
            if let Ok(result) = outcome {
                return result.map(|_| took);
            }
        }
    }
}

/// A process that is killed with this value.
struct Process(Child);

impl Process {
    fn signal(&self, signal: Signal) -> Result<()> {
        kill_process(Pid::from_child(&self.0), signal).context("suspend or resume the server")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Server<'a> {
    pub target: Target,
    machine: &'a Machine,
    turn: Duration,
    process: Process,
    /// Dropped after the process that writes to it.
    _directory: Scratch,
}

impl<'a> Server<'a> {
    /// Starts a cluster of simulated nodes, with the namespace of a workload.
    pub async fn start(machine: &'a Machine, workload: &Workload, turn: Duration) -> Result<Server<'a>> {
        let _turn = machine.turn.lock().await;
        let directory = Scratch::new(&format!("curve-{}", workload.pods))?;
        let (log, data) = (directory.0.join("log"), directory.0.join("data"));
        let mut command = Command::new(&machine.binary);
        command.args(["server", "--no-node", "--fake-nodes", &NODES.to_string(), "--data-dir"]).arg(&data);
        let free_port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        command.args(["--api-port", &free_port.to_string()]);
        let child = command.stderr(File::create(&log)?).spawn();
        let (mut process, begun) =
            (Process(child.with_context(|| format!("start {}", machine.binary))?), Instant::now());
        while !std::fs::read_to_string(&log)?.contains("the API server listens") {
            let may_start = process.0.try_wait()?.is_none() && begun.elapsed() < START_WAIT;
            ensure!(may_start, "{} did not start: {}", machine.binary, std::fs::read_to_string(&log)?);
            tokio::time::sleep(POLL).await;
        }
        let target = Target::load(&data.join("kubeconfig").display().to_string(), None, None, Format::Json)?;
        while usable_nodes(&target).await? < NODES {
            ensure!(begun.elapsed() < START_WAIT, "the simulated nodes did not become ready");
            tokio::time::sleep(POLL).await;
        }
        make_namespace(&target, workload.namespace).await?;
        process.signal(Signal::STOP)?;
        Ok(Server { target, machine, turn, process, _directory: directory })
    }

    /// How long the server has to run until `work` is done.
    pub async fn time<T>(&self, work: impl Future<Output = Result<T>>) -> Result<Duration> {
        self.machine.time(&self.process, self.turn, work).await
    }

    /// Takes a turn, because freeing its memory and files would slow down another server.
    pub async fn remove(self) {
        let _turn = self.machine.turn.lock().await;
        drop(self);
    }
}

/// A node has a taint until it is ready.
async fn usable_nodes(target: &Target) -> Result<usize> {
    let nodes = target.connect().await?.get("/api/v1/nodes").await?;
    Ok(nodes["items"].as_array().into_iter().flatten().filter(|node| node["spec"]["taints"][0].is_null()).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits until the kernel reports a state: T for suspended, S for sleeping.
    async fn reaches(process: &Process, state: char) -> Result<()> {
        let (begun, path) = (Instant::now(), format!("/proc/{}/status", process.0.id()));
        while !std::fs::read_to_string(&path)?.contains(&format!("State:\t{state}")) {
            ensure!(begun.elapsed() < START_WAIT, "the process is not in state {state}");
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_process_runs_and_is_timed_only_in_its_own_turns() {
        let machine = Machine::new(String::new());
        let [one, other] = [(); 2].map(|()| Process(Command::new("sleep").arg("60").spawn().unwrap()));
        let work = async |own, other| {
            reaches(other, 'T').await?;
            reaches(own, 'S').await
        };
        let (begun, turn) = (Instant::now(), 5 * POLL);
        let (first, second) = tokio::try_join!(
            machine.time(&one, turn, work(&one, &other)),
            machine.time(&other, turn, work(&other, &one))
        )
        .unwrap();
        assert!(first >= turn && first + second <= begun.elapsed(), "{first:?}, {second:?}");
    }
}
