//! How the rate of a workload depends on its size, on a machine whose speed varies.
//!
//! Each size runs on a new server, and the servers take turns (`curve/server.rs`). The smaller sizes repeat a step for
//! as long as the largest one needs for it, so a slow minute counts against all sizes alike.

mod server;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::server::{Machine, Server};
use crate::plan::Plan;
use crate::sets::Workload;

/// The largest size determines how long a run takes, so it gets most of the time.
const LONG_TURN: Duration = Duration::from_secs(3);
const SHORT_TURN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq)]
enum Step {
    Up,
    RollingUpdate,
}

/// The times of one step at one size.
struct Runs {
    pods: usize,
    times: Vec<Duration>,
}

impl Runs {
    /// Not the median, because the one run of the largest size includes its slow moments, too.
    fn pods_per_second(&self) -> f64 {
        (self.pods * self.times.len()) as f64 / self.times.iter().sum::<Duration>().as_secs_f64()
    }
}

pub async fn run(plan: &Plan) -> Result<()> {
    ensure!(plan.pods >= 100, "curve also runs a hundredth of --pods, so that has to be at least 100");
    let machine = Machine::new(plan.binary.clone().context("curve needs --binary, the path of stead")?);
    for workload in crate::scale::chosen(plan)? {
        let server = Server::start(&machine, &workload, LONG_TURN).await?;
        for (step, name) in [(Step::Up, "up"), (Step::RollingUpdate, "rolling")] {
            let is_over = Cell::new(false);
            let largest = async {
                let took = measure(&server, &workload, step).await?;
                is_over.set(true);
                Ok(Runs { pods: workload.pods, times: vec![took] })
            };
            let smaller =
                |times| repeat(&machine, Workload { pods: workload.pods / times, ..workload }, step, &is_over);
            let sizes: [Runs; 3] = tokio::try_join!(smaller(100), smaller(10), largest)?.into();
            let title = format!("{} {name}", workload.title());
            for runs in &sizes {
                let line = format!("{title}, {} x {}", runs.times.len(), runs.pods);
                println!("{line:<34} {:>12.0}", runs.pods_per_second());
            }
            println!("{title}: the slowest size is {:.0} % below the fastest", 100.0 * spread(&sizes));
        }
    }
    Ok(())
}

/// Measures a step on one new server after another, at least once.
async fn repeat(machine: &Machine, workload: Workload, step: Step, is_over: &Cell<bool>) -> Result<Runs> {
    let mut times = Vec::new();
    while times.is_empty() || !is_over.get() {
        let server = Server::start(machine, &workload, SHORT_TURN).await?;
        if step == Step::RollingUpdate {
            measure(&server, &workload, Step::Up).await?;
        }
        times.push(measure(&server, &workload, step).await?);
        server.remove().await;
    }
    Ok(Runs { pods: workload.pods, times })
}

async fn measure(server: &Server<'_>, workload: &Workload, step: Step) -> Result<Duration> {
    match step {
        Step::Up => server.time(workload.bring_up(&server.target)).await,
        Step::RollingUpdate => server.time(workload.update(&server.target)).await,
    }
}

/// By which fraction the lowest rate is below the highest.
fn spread(sizes: &[Runs]) -> f64 {
    let rates = || sizes.iter().map(Runs::pods_per_second);
    1.0 - rates().fold(f64::INFINITY, f64::min) / rates().fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_runs_count_with_their_whole_time() {
        let runs =
            |pods, seconds: &[u64]| Runs { pods, times: seconds.iter().copied().map(Duration::from_secs).collect() };
        let sizes = [runs(1_000, &[1, 1, 4]), runs(10_000, &[25]), runs(75_000, &[200])];
        assert_eq!(sizes.each_ref().map(Runs::pods_per_second), [500.0, 400.0, 375.0]);
        assert_eq!(spread(&sizes), 0.25);
    }
}
