//! A machine with faults: the fake machine of the node crate, but actions take time and may fail, and containers may
//! end.
//!
//! Contract: that of `stead_node::action`, with one observation per action and one `Exited` per end. Containers named
//! `init` or `task` run to completion.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use jiff::{SignedDuration, Timestamp};
use stead_node::action::{Action, ContainerRef, Failure, Observation, ProbeResult, Reason};
use stead_node::machine::FakeMachine;

use crate::rng::Rng;

pub struct Machine {
    pub fake: FakeMachine,
    /// Increases with every reboot.
    pub boot: u64,
}

/// The effects of an action.
pub struct Effects {
    pub observation: Observation,
    /// Containers that ended.
    pub exits: Vec<Observation>,
    /// A started container that will end by itself, with the time and the exit code.
    pub ends: Option<(ContainerRef, SignedDuration, i32)>,
}

impl Machine {
    pub fn new(network: Ipv4Addr) -> Machine {
        let mut fake = FakeMachine::new(network);
        fake.images = Some(BTreeSet::new());
        Machine { fake, boot: 0 }
    }

    pub fn running(&self) -> BTreeSet<ContainerRef> {
        self.fake.running().map(|c| c.container.clone()).collect()
    }

    /// The time until an action takes effect.
    pub fn duration(action: &Action, faults: bool, rng: &mut Rng) -> SignedDuration {
        match action {
            Action::StopContainer { grace, .. } => {
                let grace = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX).min(60_000);
                // Most programs exit at the stop signal, some only when they are killed.
                if rng.percent(if faults { 30 } else { 5 }) {
                    SignedDuration::from_millis(grace as i64)
                } else {
                    rng.millis(1, 300).min(SignedDuration::from_millis(grace as i64))
                }
            }
            Action::PullImage { .. } => rng.millis(20, if faults { 4000 } else { 400 }),
            _ if faults && rng.percent(3) => rng.millis(500, 8000),
            _ => rng.micros(200, 60_000),
        }
    }

    /// Performs an action now.
    pub fn perform(&mut self, action: Action, now: Timestamp, faults: bool, rng: &mut Rng) -> Effects {
        let before = self.running();
        if faults && rng.percent(4) {
            let observation = failure_of(action, now, rng);
            return Effects { observation, exits: Vec::new(), ends: None };
        }
        let observation = self.fake.perform(action, now);
        let after = self.running();
        let exits = before.difference(&after).filter_map(|c| self.fake.containers.get(c).cloned());
        let exits = exits.map(Observation::Exited).collect();
        let started = after.difference(&before).next().cloned();
        let ends = started.and_then(|container| end_of(container, faults, rng));
        Effects { observation, exits, ends }
    }

    /// Reboots the machine.
    pub fn reboot(&mut self, now: Timestamp) {
        self.boot += 1;
        self.fake.reboot(now);
    }
}

pub fn runs_to_completion(container: &ContainerRef) -> bool {
    matches!(&*container.name, "init" | "task")
}

fn end_of(container: ContainerRef, faults: bool, rng: &mut Rng) -> Option<(ContainerRef, SignedDuration, i32)> {
    if runs_to_completion(&container) {
        let code = i32::from(faults && rng.percent(20));
        return Some((container, rng.millis(10, 500), code));
    }
    if !faults || !rng.percent(15) {
        return None;
    }
    let code = *rng.pick(&[0, 1, 137]).unwrap_or(&1);
    Some((container, rng.millis(1, 40_000), code))
}

fn failure_of(action: Action, now: Timestamp, rng: &mut Rng) -> Observation {
    let reason = match &action {
        Action::Probe { container, kind, .. } => {
            let failure = ProbeResult::Failure("refused".into());
            let result = if rng.percent(20) { ProbeResult::Unknown("lost".into()) } else { failure };
            return Observation::Probed { container: container.clone(), kind: *kind, result, at: now };
        }
        Action::RunHook { container, hook, .. } => {
            let result = Err("the hook failed".into());
            return Observation::HookDone { container: container.clone(), hook: *hook, result, at: now };
        }
        Action::FindImage { .. } => Reason::ImageInspectError,
        Action::PullImage { .. } if rng.percent(50) => Reason::RegistryUnavailable,
        Action::PullImage { .. } => Reason::ErrImagePull,
        Action::EnsureSandbox(_) => Reason::FailedCreatePodSandBox,
        Action::EnsureVolumes { .. } => Reason::FailedMount,
        Action::EnsureContainer(_) if rng.percent(50) => Reason::CreateContainerError,
        Action::EnsureContainer(_) => Reason::RunContainerError,
        Action::StopContainer { .. } | Action::StopSandbox { .. } | Action::RemovePod { .. } => Reason::FailedKillPod,
        Action::CopyDirectory { .. } | Action::FindDirectory { .. } | Action::ChangeNfsDirectory { .. } => {
            Reason::ProvisioningFailed
        }
        Action::RemoveImage { .. }
        | Action::RemoveContainer { .. }
        | Action::ResizeContainer { .. }
        | Action::ResizePod { .. }
        | Action::DeleteDirectory { .. }
        | Action::Copies(_)
        | Action::MeasurePods { .. }
        | Action::EmptyPod { .. }
        | Action::LookAtMemory { .. }
        | Action::LookAtVolumeDisks { .. }
        | Action::LookForFiles { .. }
        | Action::LookAtDisk => Reason::FailedCleanup,
    };
    let failure = Failure { reason, message: "the machine failed".into() };
    Observation::Failed { action: Box::new(action), failure, at: now }
}

/// A short description of an action.
pub fn show(action: &Action) -> String {
    let of = |c: &ContainerRef| format!("{}/{}#{}", short(&c.pod), c.name, c.attempt);
    match action {
        Action::FindImage { image } => format!("find {image}"),
        Action::PullImage { image, .. } => format!("pull {image}"),
        Action::RemoveImage { image } => format!("remove image {image}"),
        Action::LookAtDisk => "look at the disk".into(),
        Action::LookForFiles { .. } => "look for files".into(),
        Action::LookAtVolumeDisks { .. } => "look at the disks of volumes".into(),
        Action::LookAtMemory { .. } => "look at the memory".into(),
        Action::MeasurePods { pods } => format!("measure {} pods", pods.len()),
        Action::ResizeContainer { container, .. } => format!("resize {}", of(container)),
        Action::ResizePod { pod, .. } => format!("resize pod {}", short(pod)),
        Action::EmptyPod { pod } => format!("empty pod {}", short(pod)),
        Action::EnsureSandbox(spec) => format!("sandbox {} {}#{}", spec.pod.name, short(&spec.pod.uid), spec.attempt),
        Action::EnsureVolumes { pod, .. } => format!("volumes {}", short(pod)),
        Action::StopSandbox { pod } => format!("stop sandbox {}", short(pod)),
        Action::RemovePod { pod } => format!("remove pod {}", short(pod)),
        Action::EnsureContainer(spec) => format!("start {}", of(&spec.container)),
        Action::StopContainer { container, grace, .. } => format!("stop {} grace={}", of(container), grace.as_secs()),
        Action::RemoveContainer { container } => format!("remove {}", of(container)),
        Action::Probe { container, kind, .. } => format!("probe {} {kind:?}", of(container)),
        Action::RunHook { container, hook, .. } => format!("hook {} {hook:?}", of(container)),
        Action::ChangeNfsDirectory { share, subdirectory, change, .. } => {
            format!("{change:?} {subdirectory} in {}:{}", share.server, share.path)
        }
        Action::DeleteDirectory { path, .. } => format!("delete {}", path.display()),
        Action::Copies(task) => format!("{task:?}"),
        Action::FindDirectory { path } => format!("find {}", path.display()),
        Action::CopyDirectory { to, .. } => format!("copy to {}", to.display()),
    }
}

/// A short description of an observation.
pub fn show_observation(observation: &Observation) -> String {
    match observation {
        Observation::Failed { action, failure, .. } => {
            format!("failed: {} ({})", show(action), failure.reason.as_str())
        }
        Observation::Container(c) => {
            format!("container {}/{}#{}", short(&c.container.pod), c.container.name, c.container.attempt)
        }
        Observation::Exited(c) => {
            format!("exited {}/{}#{}", short(&c.container.pod), c.container.name, c.container.attempt)
        }
        Observation::Sandbox(sandbox) => format!("sandbox {} {:?}", short(&sandbox.pod.uid), sandbox.state),
        Observation::SandboxStopped { pod } => format!("sandbox stopped {}", short(pod)),
        Observation::PodRemoved { pod } => format!("pod removed {}", short(pod)),
        Observation::Volumes { pod, .. } => format!("volumes {}", short(pod)),
        Observation::Probed { container, kind, result, .. } => {
            format!("probed {}/{} {kind:?} {}", short(&container.pod), container.name, *result == ProbeResult::Success)
        }
        Observation::Image { image, found } => format!("image {image} {}", found.is_some()),
        Observation::HookDone { .. } => "hook done".into(),
        Observation::ContainerRemoved { .. } => "container removed".into(),
        Observation::PodResized { pod } => format!("resized pod {}", short(pod)),
        Observation::Resized { .. } => "container resized".into(),
        Observation::ImageRemoved { .. }
        | Observation::PullProgress { .. }
        | Observation::Formatted { .. }
        | Observation::Stalled { .. }
        | Observation::Warning { .. }
        | Observation::DirectoryDeleted { .. }
        | Observation::DirectoryCopied { .. }
        | Observation::PodsOnDisk(_)
        | Observation::Memory(_)
        | Observation::VolumeDisks { .. }
        | Observation::PodEmptied { .. }
        | Observation::Csi(_)
        | Observation::Devices(_)
        | Observation::Copies(_)
        | Observation::NfsDirectoryChanged { .. }
        | Observation::DirectoryFound { .. }
        | Observation::FilesSeen(_)
        | Observation::FilesGone { .. }
        | Observation::Disk(_) => "image or directory".into(),
    }
}

/// The beginning of a uid.
pub fn short(uid: &str) -> &str {
    uid.get(..8).unwrap_or(uid)
}
