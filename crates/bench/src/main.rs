//! `stead-bench`: measures any Kubernetes API server through its kubeconfig, so that two servers can be compared with
//! one program.
//!
//! Start at `main`; each suite is a file: `crud.rs` (create, get, patch, list), `contract.rs` (server-side apply,
//! custom resources), `fanout.rs` (watch), `sets.rs` (StatefulSets with a fake kubelet of our own), `scale.rs` (large
//! workloads on the cluster's nodes, and who waits meanwhile), `dns.rs` (the cluster's DNS beside knot), `ingress.rs`
//! (its proxy beside nginx), `process.rs` (start-up, idle memory and CPU), `memory.rs` (memory beside the objects'
//! JSON), `curve.rs` (rates at three sizes, on servers of its own).

// The scheduler's suite runs the control plane in this process, so it needs the server's allocator.
extern crate stead_allocator;

mod beside;
mod client;
mod contract;
mod crud;
mod curve;
mod dns;
mod fanout;
mod ingress;
mod kubelet;
mod media_type;
mod memory;
mod plan;
mod process;
mod scale;
mod scan;
mod scheduler;
mod sets;
mod slices;
mod stats;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use tokio::signal::unix::{SignalKind, signal};

use client::Target;
use plan::Plan;
use stead_api::Format;

const HELP: &str = "\
usage: stead-bench --kubeconfig FILE [FLAGS] SUITE…
       stead-bench scheduler [--percent N] [WORKLOAD…]: Stead's scheduler alone, in this process
       stead-bench --binary STEAD [--pods N] [--workload NAME] curve: N, N/10 and N/100 pods, on new servers that take turns
suites: crud watch sets scale apply custom dns ingress idle memory startup all (crud watch sets)
  --beside FILE     measure this cluster after the other in each suite, and print how many times faster the first is
  --context NAME    the context to use (default: the current one)
  --objects N       objects made by crud, apply and custom (default 20000)
  --calls N         gets and patches made by crud (default: as many as objects)
  --keep            leave crud's objects there, and scale's workloads as they are once they are up
  --workers N       requests in flight (default 64)
  --watchers N      watchers of watch (default 100)
  --changes N       objects made while they watch (default 10000)
  --protobuf        send and ask for protobuf, as Go's controllers do (default: JSON)
  --http2 N         speak HTTP/2, N workers or watchers to a connection (default: HTTP/1.1, a connection for each)
  --pods N          replicas of sets and scale (default 100); scale runs them on the cluster's own nodes (`stead up --fake-nodes N`)
  --workload NAME   one workload of scale and curve: Deployment, Parallel, OrderedReady or Claims; repeat for more (default: the first three)
  --pid N           process of idle, memory and ingress, and whose memory crud and scale tell: repeat for servers of several processes
  --seconds N       how long idle looks, and each run of dns and ingress lasts (default 20)
  --via CMD         what runs dnsperf for dns (`nsenter --net=FILE`: from a pod's network)
  --start CMD       command of startup: returns when the API answers; measured with --stop CMD between runs
  --stop CMD
";

fn main() -> Result<ExitCode> {
    let args = Vec::from_iter(std::env::args().skip(1));
    if let [suite, flags @ ..] = &args[..]
        && suite == "scheduler"
    {
        return scheduler::run(flags).map(|()| ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(run_until_signal(&args))
}

/// A signal drops the running suite, which stops the servers that it has started and removes their files.
async fn run_until_signal(args: &[String]) -> Result<ExitCode> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        biased;
        // What a shell reports for a process that these signals have killed.
        _ = interrupt.recv() => Ok(ExitCode::from(130)),
        _ = terminate.recv() => Ok(ExitCode::from(143)),
        result = run(args) => result.map(|()| ExitCode::SUCCESS),
    }
}

async fn run(args: &[String]) -> Result<()> {
    let mut plan = Plan {
        objects: 20_000,
        calls: None,
        keep: false,
        workers: 64,
        watchers: 100,
        changes: 10_000,
        pods: 100,
        workloads: Vec::new(),
        pids: Vec::new(),
        seconds: 20,
        binary: None,
        via: None,
        start: None,
        stop: None,
    };
    let (mut kubeconfig, mut beside, mut context, mut shared_by) = (None, None, None, None);
    let mut suites = Vec::new();
    let mut format = Format::Json;
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "--kubeconfig" => kubeconfig = Some(value()?.clone()),
            "--beside" => beside = Some(value()?.clone()),
            "--context" => context = Some(value()?.clone()),
            "--objects" => plan.objects = value()?.parse()?,
            "--calls" => plan.calls = Some(value()?.parse()?),
            "--keep" => plan.keep = true,
            "--protobuf" => format = Format::Protobuf,
            "--http2" => shared_by = Some(value()?.parse()?),
            "--changes" => plan.changes = value()?.parse()?,
            "--workers" => plan.workers = value()?.parse()?,
            "--watchers" => plan.watchers = value()?.parse()?,
            "--pods" => plan.pods = value()?.parse()?,
            "--workload" => plan.workloads.push(value()?.to_lowercase()),
            "--pid" => plan.pids.push(value()?.parse()?),
            "--seconds" => plan.seconds = value()?.parse()?,
            "--binary" => plan.binary = Some(value()?.clone()),
            "--via" => plan.via = Some(value()?.clone()),
            "--start" => plan.start = Some(value()?.clone()),
            "--stop" => plan.stop = Some(value()?.clone()),
            "--help" | "-h" => {
                print!("{HELP}");
                return Ok(());
            }
            flag if flag.starts_with("--") => bail!("there is no flag {flag}\n{HELP}"),
            suite => suites.push(suite.to_owned()),
        }
    }
    if suites.is_empty() {
        bail!("name a suite\n{HELP}");
    }
    let load = |kubeconfig: &str, context: Option<&str>| Target::load(kubeconfig, context, shared_by, format);
    let first = || load(kubeconfig.as_deref().context("--kubeconfig is needed")?, context.as_deref());
    println!("{:<34} {:>12} {:>10} {:>10}", "measured", "per second", "p50 ms", "p99 ms");
    for suite in &suites {
        match suite.as_str() {
            "curve" => curve::run(&plan).await?,
            "idle" => process::idle(&plan).await?,
            "memory" => memory::run(&first()?, &plan).await?,
            "startup" => process::startup(&plan).await?,
            _ => {
                measure(suite, &first()?, &plan).await?;
                if let Some(beside) = &beside {
                    let fast = stats::take();
                    // The processes are the first server's.
                    let others = Plan { pids: Vec::new(), ..plan.clone() };
                    measure(suite, &load(beside, None)?, &others).await?;
                    stats::compare(&fast, &stats::take());
                }
            }
        }
    }
    Ok(())
}

/// Runs a suite against one server.
async fn measure(suite: &str, target: &Target, plan: &Plan) -> Result<()> {
    match suite {
        "crud" => crud::run(target, plan).await,
        "watch" => fanout::run(target, plan).await,
        "apply" => contract::apply(target, plan).await,
        "custom" => contract::custom(target, plan).await,
        "sets" => sets::run(target, plan).await,
        "scale" => scale::run(target, plan).await,
        "ingress" => ingress::run(target, plan).await,
        "dns" => dns::run(target, plan).await,
        "all" => {
            crud::run(target, plan).await?;
            fanout::run(target, plan).await?;
            sets::run(target, plan).await
        }
        other => bail!("there is no suite {other}\n{HELP}"),
    }
}
