//! Tests the lifecycle of containers: start, exit, logs, stop, OOM, at most one instance, and adoption after crashes.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use stead_node::action::*;

use crate::Test;
use crate::fixture::{PATIENCE, World, container, key, open, sandbox};

pub const TESTS: &[Test] = &[
    ("a_container_runs_and_its_exit_is_reported", a_container_runs_and_its_exit_is_reported),
    (
        "a_container_has_the_hostname_files_and_environment_of_its_pod",
        a_container_has_the_hostname_files_and_environment_of_its_pod,
    ),
    ("stop_kills_after_the_grace_period", stop_kills_after_the_grace_period),
    (
        "a_short_grace_period_is_skipped_if_the_signal_is_not_delivered",
        a_short_grace_period_is_skipped_if_the_signal_is_not_delivered,
    ),
    ("shared_memory_that_prevents_restarts_is_freed", shared_memory_that_prevents_restarts_is_freed),
    ("an_oom_kill_is_reported", an_oom_kill_is_reported),
    (
        "a_restarted_server_adopts_running_and_exited_containers",
        a_restarted_server_adopts_running_and_exited_containers,
    ),
    ("containers_survive_kill_9_of_the_server", containers_survive_kill_9_of_the_server),
    ("kill_9_of_the_shim_ends_its_container", kill_9_of_the_shim_ends_its_container),
    ("a_probe_that_cannot_enter_its_container_has_not_failed", a_probe_that_cannot_enter_its_container_has_not_failed),
    ("at_most_one_container_runs_per_name", at_most_one_container_runs_per_name),
    (
        "a_container_that_cannot_start_counts_as_exited_or_leaves_nothing",
        a_container_that_cannot_start_counts_as_exited_or_leaves_nothing,
    ),
    ("containers_end_with_a_reboot_and_data_is_kept", containers_end_with_a_reboot_and_data_is_kept),
    ("twenty_containers_run_in_one_pod", twenty_containers_run_in_one_pod),
    ("nothing_is_left_of_a_removed_container", nothing_is_left_of_a_removed_container),
    ("the_log_replaces_a_missing_termination_message", the_log_replaces_a_missing_termination_message),
];

fn a_container_runs_and_its_exit_is_reported() {
    let world = World::new("run");
    world.sandbox("uid-1");
    let (exit, log) = world.run("uid-1", "main", "echo out; echo err >&2; echo done > /dev/termination-log; exit 7");
    assert_eq!((exit.code, exit.signal, exit.oom_killed, exit.is_lost), (7, None, false, false));
    assert_eq!(exit.message, "done\n");
    assert!(exit.started_at.unwrap() <= exit.finished_at);
    let mut lines: Vec<&str> = log.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["err", "out"]);
    // Starting the same attempt again returns the same result without running it again.
    let again = world.start("uid-1", "main", "echo never");
    assert!(matches!(again.state, ContainerState::Exited(Exit { code: 7, .. })));
}

fn a_container_has_the_hostname_files_and_environment_of_its_pod() {
    let world = World::new("pod");
    world.sandbox("uid-1");
    let script = "hostname; cat /etc/resolv.conf /etc/hosts; pwd; echo $FROM_IMAGE $MINE; id -u; ls /proc | head -1";
    let mut spec = container("uid-1", "main", script);
    spec.env = vec![("MINE".into(), "too".into())];
    let (exit, log) = world.run_spec(spec);
    assert_eq!(exit.code, 0, "{log}");
    assert_eq!(log, "web-0\nnameserver 10.96.0.10\n127.0.0.1 localhost\n/srv\nyes too\n0\n1\n");
}

fn stop(world: &World, name: &str, signal: Option<&str>, grace: Duration) -> (Exit, Duration) {
    let start = Instant::now();
    let stopped = world.perform(Action::StopContainer {
        container: key("uid-1", name, 0),
        signal: signal.map(str::to_string),
        grace,
    });
    match stopped {
        Observation::Container(Container { state: ContainerState::Exited(exit), .. }) => (exit, start.elapsed()),
        other => panic!("{other:?}"),
    }
}

/// Waits until the script has set its traps.
fn wait_for_line(world: &World, name: &str, line: &str) {
    world.wait_for_line(&key("uid-1", name, 0), line);
}

fn stop_kills_after_the_grace_period() {
    let world = World::new("stop");
    world.sandbox("uid-1");
    world.start("uid-1", "polite", "trap 'echo bye; exit 3' TERM; echo up; while :; do sleep 0.02; done");
    world.start("uid-1", "stubborn", "trap '' TERM; echo up; while :; do sleep 0.02; done");
    world.start("uid-1", "own", "trap 'exit 5' USR1; echo up; while :; do sleep 0.02; done");
    for name in ["polite", "stubborn", "own"] {
        wait_for_line(&world, name, "up");
    }
    let (exit, _) = stop(&world, "polite", None, PATIENCE);
    assert_eq!((exit.code, exit.signal), (3, None));
    let (exit, took) = stop(&world, "stubborn", None, Duration::from_millis(300));
    assert_eq!((exit.code, exit.signal), (137, Some(9)));
    assert!(took >= Duration::from_millis(300), "{took:?}");
    let (exit, _) = stop(&world, "own", Some("SIGUSR1"), PATIENCE);
    assert_eq!(exit.code, 5);
    // Stopping it again returns the same result immediately.
    assert_eq!(stop(&world, "own", None, PATIENCE).0.code, 5);
}

/// The first process has no handler for SIGTERM, so the kernel does not deliver the signal, and waiting for the grace
/// period would be useless.
fn a_short_grace_period_is_skipped_if_the_signal_is_not_delivered() {
    let world = World::new("deaf");
    world.sandbox("uid-1");
    world.start("uid-1", "forced", "echo up; exec sleep 1000");
    world.start("uid-1", "patient", "echo up; exec sleep 1000");
    world.start("uid-1", "told", "trap : TERM; echo up; while :; do sleep 0.02; done");
    for name in ["forced", "patient", "told"] {
        wait_for_line(&world, name, "up");
    }
    // Both have the same short grace. Only the process that gets the signal uses it.
    let host = world.host();
    std::thread::scope(|scope| {
        for name in ["forced", "told"] {
            let (container, grace) = (key("uid-1", name, 0), Duration::from_secs(2));
            scope.spawn(move || host.perform(Action::StopContainer { container, signal: None, grace }));
        }
    });
    let ended = [world.exited(), world.exited()].map(|(container, exit)| (container.name, exit.signal));
    assert_eq!(ended, [("forced".to_owned(), Some(9)), ("told".to_owned(), Some(9))]);
    let (exit, took) = stop(&world, "patient", None, Duration::from_secs(3));
    assert_eq!(exit.signal, Some(9));
    assert!(took >= Duration::from_secs(3), "a grace that somebody asked for is given: {took:?}");
}

fn an_oom_kill_is_reported() {
    let world = World::new("oom");
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "greedy", "dd if=/dev/zero of=/dev/null bs=200M count=1");
    spec.resources.memory_bytes = Some(32 << 20);
    let (exit, log) = world.run_spec(spec);
    assert!(exit.oom_killed, "{exit:?} {log}");
    let mut spec = container(
        "uid-1",
        "modest",
        "cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max 2>/dev/null; exit 1",
    );
    spec.resources.memory_bytes = Some(32 << 20);
    let (exit, log) = world.run_spec(spec);
    assert!(!exit.oom_killed);
    assert_eq!(log, format!("{}\n", 32 << 20));
}

fn a_restarted_server_adopts_running_and_exited_containers() {
    let mut world = World::new("readopt");
    let before = world.sandbox("uid-1");
    world.start("uid-1", "long", "trap 'exit 4' TERM; echo up; while :; do sleep 0.02; done");
    world.start("uid-1", "short", "echo up; while [ ! -e /dev/shm/go ]; do sleep 0.02; done; echo late; exit 9");
    wait_for_line(&world, "long", "up");
    wait_for_line(&world, "short", "up");
    world.close();
    // The container exits while no server is running. Its shim writes the log and the exit.
    std::fs::write(Path::new("/run/stead").join(&world.cluster).join("node/pods/uid-1/shm/go"), "").unwrap();
    let exit_file = world.dir.join("sandboxes/uid-1/containers/short/0/exit.json");
    let until = Instant::now() + PATIENCE;
    while !exit_file.exists() && Instant::now() < until {
        std::thread::yield_now();
    }
    world.reopen();
    let seen = world.host().observe().unwrap();
    assert_eq!(seen.sandboxes, [before]);
    assert!(matches!(world.state(&key("uid-1", "long", 0)), ContainerState::Running { .. }));
    let ContainerState::Exited(exit) = world.state(&key("uid-1", "short", 0)) else { panic!("short still runs") };
    assert_eq!((exit.code, exit.is_lost), (9, false));
    assert_eq!(world.log(&key("uid-1", "short", 0)), "up\nlate\n");
    // The new server watches the container that is still running.
    assert_eq!(stop(&world, "long", None, PATIENCE).0.code, 4);
    assert_eq!(world.exited().0, key("uid-1", "long", 0));
}

/// `machine agent DIR CLUSTER`: opens a host, starts a container, reports that, and waits to be killed.
pub fn agent(args: &[String]) {
    let [dir, cluster] = args else { panic!("agent DIR CLUSTER") };
    let (host, _seen) = open(Path::new(dir), cluster);
    host.perform(Action::EnsureSandbox(Box::new(sandbox("uid-1"))));
    let script = "echo up; n=0; while :; do n=$((n+1)); echo tick $n; sleep 0.05; done";
    let started = host.perform(Action::EnsureContainer(Box::new(container("uid-1", "main", script))));
    assert!(matches!(started, Observation::Container(_)), "{started:?}");
    println!("started");
    std::io::stdout().flush().unwrap();
    let _ = std::io::stdin().lines().next();
}

fn containers_survive_kill_9_of_the_server() {
    let mut world = World::new("kill9");
    world.close();
    let mut agent = Command::new("/proc/self/exe");
    agent.arg("agent").arg(&world.dir).arg(&world.cluster).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut agent = agent.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(agent.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "started\n");
    agent.kill().unwrap();
    agent.wait().unwrap();
    world.reopen();
    let main = key("uid-1", "main", 0);
    assert!(matches!(world.state(&main), ContainerState::Running { .. }));
    // The container keeps writing to its log under the new server.
    let ticks = world.log(&main).lines().count();
    wait_for_line(&world, "main", &format!("tick {}", ticks + 5));
    assert_eq!(stop(&world, "main", Some("KILL"), PATIENCE).0.code, 137);
}

fn pid_of(world: &World, name: &str) -> i32 {
    let running = std::fs::read(world.dir.join(format!("sandboxes/uid-1/containers/{name}/0/running.json"))).unwrap();
    let running: serde_json::Value = serde_json::from_slice(&running).unwrap();
    serde_json::from_value(running["pid"].clone()).unwrap()
}

fn shim_of(world: &World, name: &str) -> i32 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid_of(world, name))).unwrap();
    status.lines().find_map(|l| l.strip_prefix("PPid:")).unwrap().trim().parse().unwrap()
}

fn kill_9(pid: i32) {
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
}

fn kill_9_of_the_shim_ends_its_container() {
    let world = World::new("shim");
    world.sandbox("uid-1");
    world.start("uid-1", "main", "trap '' PIPE; echo up; while :; do sleep 0.02; done");
    wait_for_line(&world, "main", "up");
    kill_9(shim_of(&world, "main"));
    let (ended, exit) = world.exited();
    assert_eq!((ended, exit.code, exit.is_lost), (key("uid-1", "main", 0), 137, true));
    // The container is really gone: the next attempt may run.
    let mut next = container("uid-1", "main", "exit 0");
    next.container.attempt = 1;
    assert_eq!(world.run_spec(next).0.code, 0);
}

fn a_probe_that_cannot_enter_its_container_has_not_failed() {
    use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};
    let world = World::new("unentered");
    world.sandbox("uid-1");
    world.start("uid-1", "main", "exec sleep 3600");
    // While its shim stands still, the host does not learn that the container has ended.
    let shim = Pid::from_raw(shim_of(&world, "main")).unwrap();
    let first = pid_of(&world, "main");
    let pidfd = pidfd_open(Pid::from_raw(first).unwrap(), PidfdFlags::empty()).unwrap();
    kill_process(shim, Signal::STOP).unwrap();
    kill_9(first);
    rustix::event::poll(&mut [rustix::event::PollFd::new(&pidfd, rustix::event::PollFlags::IN)], None).unwrap();
    let check = ProbeAction::Exec { command: vec!["true".into()] };
    let container = key("uid-1", "main", 0);
    let seen = world.perform(Action::Probe { container, kind: ProbeKind::Liveness, check, timeout: PATIENCE });
    kill_process(shim, Signal::CONT).unwrap();
    let Observation::Probed { result, .. } = seen else { panic!("{seen:?}") };
    let why = "unknown state: failed to exec in container: exec: cannot exec in a stopped container";
    assert_eq!(result, ProbeResult::Errored(why.into()));
    assert_eq!(world.exited().1.code, 137);
}

fn at_most_one_container_runs_per_name() {
    let world = World::new("one");
    world.sandbox("uid-1");
    world.start("uid-1", "main", "echo up; while :; do sleep 0.02; done");
    let mut second = container("uid-1", "main", "echo second");
    second.container.attempt = 1;
    let refused = world.failure(Action::EnsureContainer(Box::new(second.clone())));
    assert_eq!(refused.reason, Reason::CreateContainerError);
    assert_eq!(refused.message, "an earlier attempt of main still runs");
    // The lock also stops a second server that knows nothing of the first one, from many threads at once.
    let (other, _seen) = open(&world.dir, &world.cluster);
    std::thread::scope(|scope| {
        for host in [world.host(), &other] {
            for _ in 0..4 {
                scope.spawn(|| {
                    let answer = host.perform(Action::EnsureContainer(Box::new(second.clone())));
                    assert!(matches!(answer, Observation::Failed { .. }), "{answer:?}");
                });
            }
        }
    });
    drop(other);
    stop(&world, "main", Some("KILL"), PATIENCE);
    assert_eq!(world.exited().1.code, 137);
    // Eight threads start the same attempt: it runs once.
    second.command[2] = "echo once >> /dev/shm/runs; cat /dev/shm/runs".into();
    let host = world.host();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let answer = host.perform(Action::EnsureContainer(Box::new(second.clone())));
                assert!(matches!(answer, Observation::Container(_)), "{answer:?}");
            });
        }
    });
    assert_eq!(world.exited().1.code, 0);
    assert_eq!(world.log(&second.container), "once\n");
}

fn a_container_that_cannot_start_counts_as_exited_or_leaves_nothing() {
    let mut world = World::new("bad");
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "main", "");
    spec.command = vec!["nonsense".into()];
    let ContainerState::Exited(exit) = world.start_spec(spec.clone()).state else { panic!("it runs") };
    assert_eq!((exit.code, exit.started_at, exit.is_lost), (128, None, false));
    let text = "failed to start container: exec: \"nonsense\": executable file not found in $PATH";
    assert_eq!(exit.message, text);
    // Also for a server that starts later.
    world.reopen();
    assert_eq!(world.state(&spec.container), ContainerState::Exited(exit));
    world.perform(Action::RemoveContainer { container: spec.container.clone() });
    assert_eq!(world.host().observe().unwrap().containers, []);
    spec.image_id = "registry.test/other:1".into();
    let failure = world.failure(Action::EnsureContainer(Box::new(spec.clone())));
    assert_eq!(failure.reason, Reason::ImageInspectError);
    // The same attempt with a corrected specification.
    assert_eq!(world.run("uid-1", "main", "exit 2").0.code, 2);
    let failure = world.failure(Action::EnsureContainer(Box::new(container("uid-2", "main", ""))));
    assert_eq!(failure.reason, Reason::NotFound);
}

fn containers_end_with_a_reboot_and_data_is_kept() {
    let mut world = World::new("reboot");
    world.sandbox("uid-1");
    let volume = Volume::plain("data", VolumeSource::EmptyDir);
    let volumes = Action::EnsureVolumes { pod: "uid-1".into(), volumes: vec![volume] };
    assert_eq!(world.perform(volumes.clone()), Observation::Volumes { pod: "uid-1".into(), empty: vec![] });
    let mut spec =
        container("uid-1", "main", "cat /data/f; echo kept > /data/f; echo up; while :; do sleep 0.02; done");
    spec.mounts = vec![Mount {
        volume: "data".into(),
        container_path: "/data".into(),
        sub_path: None,
        read_only: false,
        recursive_read_only: false,
        propagation: Propagation::None,
    }];
    world.start_spec(spec.clone());
    wait_for_line(&world, "main", "up");
    // A reboot ends processes and mounts, keeps the disk, and changes the boot id.
    let shim = shim_of(&world, "main");
    world.close();
    kill_9(shim);
    for record in ["sandbox.json", "containers/main/0/container.json"] {
        let path = world.dir.join("sandboxes/uid-1").join(record);
        let mut value: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        value["boot_id"] = "another boot".into();
        std::fs::write(&path, value.to_string()).unwrap();
    }
    world.reopen();
    let seen = world.host().observe().unwrap();
    assert_eq!(seen.sandboxes[0].state, SandboxState::NotReady);
    let ContainerState::Exited(exit) = world.state(&key("uid-1", "main", 0)) else { panic!("still runs") };
    assert!(exit.is_lost);
    let mut again = sandbox("uid-1");
    again.attempt = 1;
    let answer = world.perform(Action::EnsureSandbox(Box::new(again)));
    assert!(
        matches!(answer, Observation::Sandbox(Sandbox { state: SandboxState::Ready, attempt: 1, .. })),
        "{answer:?}"
    );
    world.perform(volumes);
    spec.container.attempt = 1;
    world.start_spec(spec.clone());
    world.wait_for_line(&spec.container, "up");
    assert_eq!(world.log(&spec.container), "kept\nup\n");
}

fn twenty_containers_run_in_one_pod() {
    let world = World::new("twenty");
    world.sandbox("uid-1");
    for number in 0..20 {
        world.start("uid-1", &format!("c{number}"), "while :; do sleep 1; done");
    }
    let containers = world.host().observe().unwrap().containers;
    let running = containers.iter().filter(|c| matches!(c.state, ContainerState::Running { .. }));
    assert_eq!(running.map(|c| &c.id).collect::<BTreeSet<_>>().len(), 20, "{containers:?}");
}

fn nothing_is_left_of_a_removed_container() {
    let world = World::new("remove");
    world.sandbox("uid-1");
    world.run("uid-1", "main", "echo x");
    let container = key("uid-1", "main", 0);
    let removed = Observation::ContainerRemoved { container: container.clone() };
    assert_eq!(world.perform(Action::RemoveContainer { container: container.clone() }), removed);
    assert_eq!(world.perform(Action::RemoveContainer { container: container.clone() }), removed);
    assert_eq!(world.host().observe().unwrap().containers, []);
    assert!(!world.dir.join("sandboxes/uid-1/containers/main/0").exists());
    assert!(!world.dir.join("pods/default_web-0_uid-1/main/0.log").exists());
    world.start("uid-1", "other", "while :; do sleep 0.1; done");
    let failure = world.failure(Action::RemoveContainer { container: key("uid-1", "other", 0) });
    assert_eq!(failure.reason, Reason::FailedCleanup);
}

fn the_log_replaces_a_missing_termination_message() {
    let world = World::new("fallback");
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "main", "echo why; exit 1");
    spec.termination_message.fallback_to_logs_on_error = true;
    assert_eq!(world.run_spec(spec.clone()).0.message, "why\n");
    spec.container.name = "fine".into();
    spec.command[2] = "echo fine".into();
    assert_eq!(world.run_spec(spec).0.message, "");
}

fn shared_memory_that_prevents_restarts_is_freed() {
    let world = World::new("shm");
    let resources = Resources { memory_bytes: Some(64 << 20), ..Resources::default() };
    world.perform(Action::EnsureSandbox(Box::new(SandboxSpec { resources, ..crate::fixture::sandbox("uid-1") })));
    world.run_spec(container("uid-1", "init", "echo > /dev/shm/of-init"));
    let attempt = |number: u32, script: &str| {
        let spec = container("uid-1", "main", script);
        world.run_spec(ContainerSpec { container: key("uid-1", "main", number), oom_score_adj: 1000, ..spec })
    };
    attempt(0, "mkdir /dev/shm/d; head -c 45000000 /dev/zero > /dev/shm/d/segment");
    world.start("uid-1", "other", "exec sleep 999 > /dev/shm/in-use");
    let start = "until [ -e /dev/shm/in-use ]; do sleep 0.02; done
        dd if=/dev/zero of=/dev/null bs=30M count=1 2> /dev/null && find /dev/shm -type f | sort";
    assert!(attempt(1, start).0.oom_killed);
    assert_eq!(attempt(2, start).1, "/dev/shm/in-use\n/dev/shm/of-init\n");
}
