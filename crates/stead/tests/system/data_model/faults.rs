//! Runs the command of an operation while a fault strikes, and ends the fault again.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::machine::{STORE, VOLUMES};
use super::{Run, oracle};

const PAUSE_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    None,
    KillServer,
    KillCommand,
    PowerCut,
    FullVolumes,
    FullStore,
    MissingMount,
}

impl Run {
    pub fn draw_fault(&mut self) -> Fault {
        use Fault::*;
        self.dice
            .pick(&[
                None,
                None,
                None,
                KillServer,
                KillServer,
                KillCommand,
                PowerCut,
                PowerCut,
                FullVolumes,
                FullStore,
                MissingMount,
            ])
            .unwrap()
    }

    /// Runs a command under a fault, and once more after it if it has failed. `meanwhile` is told whether it has
    /// succeeded, while a lasting fault still lasts.
    pub fn attempt(&mut self, fault: Fault, command: &str, meanwhile: impl FnOnce(&Run, bool)) {
        println!("{} {}: {fault:?}: {command}", self.machine.file_system, self.step);
        self.prepare(fault);
        let outcome = self.run_and_strike(fault, command);
        meanwhile(self, outcome.is_ok());
        self.heal(fault);
        if let Err(said) = outcome {
            assert!(fault != Fault::None, "{command}: {said}");
            println!("  again after: {}", said.lines().last().unwrap_or_default());
            self.machine.sh(command);
        }
    }

    fn prepare(&mut self, fault: Fault) {
        let fill = |disk: &str, left: u64| {
            format!(
                "mkdir {disk}/.filler; cd {disk}/.filler; fallocate -l {left}M left; for size in 64M 4M 256K 16K 4K; do \
             while fallocate -l $size $((++n)); do :; done; done; rm -f left"
            )
        };
        match fault {
            Fault::FullVolumes => drop(self.machine.sh(&fill(VOLUMES, self.dice.pick(&[0, 8, 17, 19, 22]).unwrap()))),
            Fault::FullStore => drop(self.machine.sh(&fill(STORE, 0))),
            Fault::MissingMount => {
                // The second hook of an interrupted backup would wait five minutes for its pods, and so would the step.
                self.machine.cluster.eventually("kubectl -n m get setbackups > held && ! grep cluster-hooks held");
                self.machine.down();
                self.machine.unmount(VOLUMES);
                self.machine.up();
                oracle::nothing_is_ready(&self.machine, &self.model);
            }
            _ => {}
        }
    }

    fn run_and_strike(&mut self, fault: Fault, command: &str) -> Result<(), String> {
        let (machine, server) = (&self.machine, self.machine.server());
        let id = server.map(|_| crate::stopping::id(&machine.cluster));
        let is_move = command.contains(" move ");
        let in_use = if fault == Fault::KillServer && !is_move {
            oracle::directories_in_use(machine, &self.model)
        } else {
            Vec::new()
        };
        let mut child = machine
            .cluster
            .shell(command)
            .process_group(0)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (moment, delay) = (self.dice.below(4), Duration::from_millis(self.dice.below(16).pow(2)));
        if matches!(fault, Fault::KillServer | Fault::KillCommand | Fault::PowerCut) {
            // A fault before the command has done anything would test nothing.
            while child.try_wait().unwrap().is_none()
                && !is_move
                && stead_host::workspace::find(&machine.cluster.data()).is_empty()
            {
                std::thread::sleep(Duration::from_millis(1));
            }
            match moment {
                0 => drop(child.wait()),
                // A move has no pause, but waits a second for its pod.
                2.. if is_move => std::thread::sleep(delay * 6),
                1 => std::thread::sleep(delay),
                _ => self.wait_for_pause(if command.contains(" restore ") { delay } else { PAUSE_WAIT }),
            }
            if let Some(server) = server.filter(|_| fault != Fault::KillCommand) {
                kill_process(Pid::from_raw(server).unwrap(), Signal::KILL).unwrap();
            }
            if fault != Fault::KillServer && child.try_wait().unwrap().is_none() {
                let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            }
        }
        let output = child.wait_with_output().unwrap();
        oracle::are_written_to(&in_use);
        if fault == Fault::PowerCut {
            id.iter().for_each(|id| crate::reboot::end_everything(&machine.cluster, id, ""));
            machine.lose_caches();
        }
        if matches!(fault, Fault::KillServer | Fault::PowerCut) && server.is_some() {
            machine.up();
        }
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
    }

    /// A pause takes milliseconds, so a fault would hardly ever meet one by chance.
    fn wait_for_pause(&self, limit: Duration) {
        let says = |file: String, word: &str| fs::read_to_string(file).is_ok_and(|text| text.contains(word));
        let is_frozen = |group: &str| {
            says(format!("/sys/fs/cgroup/freezer{group}/freezer.state"), "FR")
                || says(format!("/sys/fs/cgroup{group}/cgroup.freeze"), "1")
        };
        let (begin, record) = (Instant::now(), self.machine.path(VOLUMES).join("pause.frozen"));
        while begin.elapsed() < limit && !fs::read_to_string(&record).is_ok_and(|groups| groups.lines().any(is_frozen))
        {
            std::thread::sleep(Duration::from_micros(200));
        }
    }

    fn heal(&self, fault: Fault) {
        let machine = &self.machine;
        match fault {
            Fault::FullVolumes => drop(machine.sh(&format!("rm -r {VOLUMES}/.filler && sync -f {VOLUMES}"))),
            Fault::FullStore => {
                machine.sh(&format!("rm -r {STORE}/.filler && sync -f {STORE}"));
                machine
                    .cluster
                    .eventually(&format!("kubectl annotate --overwrite namespace default step={}", self.step));
            }
            Fault::MissingMount => {
                machine.down();
                assert_eq!(machine.sh(&format!("ls -A {VOLUMES}")), "", "Tidy: this will be hidden by the disk");
                machine.mount(VOLUMES);
                machine.up();
            }
            // The boot id is the same, so the containers count as crashed, and would wait longer each time.
            // The pods have to be gone before the next attempt, because a backup's hook fails in a pod that stops.
            Fault::PowerCut if machine.server().is_some() => drop(machine.sh("kubectl -n m delete pods --all")),
            _ => {}
        }
    }
}
