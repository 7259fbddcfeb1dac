//! Tests exec, attach, terminals, probes and lifecycle hooks.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use stead_host::{Exec, ExecRequest};
use stead_node::action::*;

use crate::Test;
use crate::fixture::{PATIENCE, World, container, key, sandbox};

pub const TESTS: &[Test] = &[
    ("exec_returns_output_and_an_exit_code", exec_returns_output_and_an_exit_code),
    (
        "exec_has_the_containers_seccomp_filter_and_capabilities",
        exec_has_the_containers_seccomp_filter_and_capabilities,
    ),
    ("a_container_can_open_only_its_own_devices", a_container_can_open_only_its_own_devices),
    ("a_pod_can_have_a_user_namespace", a_pod_can_have_a_user_namespace),
    (
        "the_first_process_of_a_shared_pid_namespace_has_no_files",
        the_first_process_of_a_shared_pid_namespace_has_no_files,
    ),
    ("mount_points_behind_symlinks_are_resolved", mount_points_behind_symlinks_are_resolved),
    ("environment_variables_are_read_from_files", environment_variables_are_read_from_files),
    ("any_user_can_open_its_standard_streams", any_user_can_open_its_standard_streams),
    ("children_of_probes_and_hooks_never_reach_process_1", children_of_probes_and_hooks_never_reach_process_1),
    ("a_hangup_hands_nothing_to_process_1", a_hangup_hands_nothing_to_process_1),
    ("exec_can_use_a_terminal", exec_can_use_a_terminal),
    ("exec_works_after_a_restart_of_the_server", exec_works_after_a_restart_of_the_server),
    ("attach_connects_to_the_first_process", attach_connects_to_the_first_process),
    ("attach_can_use_a_terminal", attach_can_use_a_terminal),
    ("a_slow_client_never_blocks_the_container", a_slow_client_never_blocks_the_container),
    ("probes_report_success_failure_and_timeouts", probes_report_success_failure_and_timeouts),
    ("hooks_report_success_and_failure", hooks_report_success_and_failure),
];

const IDLE: &str = "trap 'exit 0' TERM; while :; do sleep 0.02; done";

fn exec(world: &World, script: &str, stdin: bool) -> Exec {
    let command = vec!["sh".into(), "-c".into(), script.into()];
    world.host().exec(&key("uid-1", "main", 0), &ExecRequest { command, stdin, ..ExecRequest::default() }).unwrap()
}

fn read_all(fd: Option<OwnedFd>) -> String {
    let mut text = String::new();
    File::from(fd.unwrap()).read_to_string(&mut text).unwrap();
    text
}

/// Reads until the text has arrived. A terminal does not end with the command.
fn read_until(file: &mut File, text: &str) -> String {
    let mut seen = Vec::new();
    let mut buffer = [0; 1024];
    while !String::from_utf8_lossy(&seen).contains(text) {
        let n = file.read(&mut buffer).unwrap_or(0);
        assert!(n > 0, "{text:?} never came, but {:?}", String::from_utf8_lossy(&seen));
        seen.extend_from_slice(&buffer[..n]);
    }
    String::from_utf8_lossy(&seen).into_owned()
}

fn exec_returns_output_and_an_exit_code() {
    let world = World::new("exec");
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "main", IDLE);
    spec.env = vec![("MINE".into(), "yes".into())];
    spec.security.run_as_user = Some(33);
    world.start_spec(spec);
    let mut run = exec(&world, "cat; echo err >&2; id -u; echo $MINE; pwd; exit 42", true);
    let streams = run.take_streams();
    File::from(streams.stdin.unwrap()).write_all(b"in\n").unwrap();
    assert_eq!(read_all(streams.stdout), "in\n33\nyes\n/srv\n");
    assert_eq!(read_all(streams.stderr), "err\n");
    assert_eq!(run.wait().unwrap(), 42);
    assert_eq!(exec(&world, "kill -9 $$", false).wait().unwrap(), 137);
    // A missing program gives the exit code of a shell, and the reason on stderr.
    let request = ExecRequest { command: vec!["nonsense".into()], ..ExecRequest::default() };
    let mut run = world.host().exec(&key("uid-1", "main", 0), &request).unwrap();
    let streams = run.take_streams();
    let why = read_all(streams.stderr);
    assert_eq!(why, "exec: \"nonsense\": executable file not found in $PATH\n");
    assert_eq!(run.wait().unwrap(), 127);
    let missing = world.host().exec(&key("uid-1", "other", 0), &request).unwrap_err();
    assert_eq!(missing.kind(), std::io::ErrorKind::NotFound);
}

fn exec_has_the_containers_seccomp_filter_and_capabilities() {
    let world = World::new("execsec");
    world.sandbox("uid-1");
    let root = Security { seccomp: Seccomp::RuntimeDefault, ..Security::default() };
    let no_more = Security { no_new_privileges: true, ..root.clone() };
    let user = Security { run_as_user: Some(1000), ..root.clone() };
    let open = Security { seccomp: Seccomp::Unconfined, ..root.clone() };
    let each = [("root", root, "2"), ("no-more", no_more, "2"), ("user", user, "2"), ("open", open, "0")];
    for (name, security, mode) in each {
        let mut spec = container("uid-1", name, IDLE);
        spec.security = security;
        world.perform(Action::EnsureContainer(Box::new(spec)));
        let script = "grep -hE '^(Seccomp|NoNewPrivs|Cap...):' /proc/$0/status";
        let of = |process: &str| {
            let command = vec!["sh".into(), "-c".into(), script.into(), process.into()];
            let request = ExecRequest { command, ..ExecRequest::default() };
            let mut run = world.host().exec(&key("uid-1", name, 0), &request).unwrap();
            read_all(run.take_streams().stdout)
        };
        let (own, first) = (of("self"), of("1"));
        assert_eq!(own, first, "{name}");
        assert!(own.contains(&format!("Seccomp:\t{mode}\n")), "{name}: {own}");
    }
}

/// Uses nodes of devices that do not exist: the kernel denies access before it looks for the device.
fn a_container_can_open_only_its_own_devices() {
    let world = World::new("devices");
    world.sandbox("uid-1");
    let script = "for place in /dev /srv; do cd $place; mknod disk b 240 7; mknod tun c 10 200; mknod zero-too c 1 5
        for node in disk tun zero-too /dev/zero /dev/full; do head -c 1 $node 2>&1 | tr '\\0' 0; echo; done; done
        : 2>&1 > /sys/fs/cgroup/cgroup.procs; ls /sys/fs/cgroup | head -1 | grep -c .";
    let mut spec = container("uid-1", "main", script);
    spec.security.capabilities_add = vec!["MKNOD".into()];
    let (_, said) = world.run_spec(spec.clone());
    let lines: Vec<&str> = said.lines().filter(|line| !line.is_empty()).collect();
    let refused = |name: &str| format!("head: {name}: Operation not permitted");
    let (disk, tun) = (refused("disk"), refused("tun"));
    let once = [disk.as_str(), tun.as_str(), "0", "0", "0"];
    assert_eq!(lines[..10], [once, once].concat(), "{said}");
    assert!(lines[10].ends_with("Read-only file system"), "{said}");
    // A privileged container has a node for each of the machine's devices and may open it.
    spec.container.name = "privileged".into();
    spec.security.privileged = true;
    spec.command = ["sh", "-c", "ls -d /dev/kmsg; mknod disk b 240 7; head -c 1 disk 2>&1"].map(String::from).to_vec();
    let (_, said) = world.run_spec(spec);
    assert_eq!(said, "/dev/kmsg\nhead: disk: No such device or address\n");
}

/// `hostUsers: false`: root in the pod is an unprivileged user on the machine, and the owners of files on disk are the
/// same as without it.
fn a_pod_can_have_a_user_namespace() {
    let world = World::new("users");
    let owners = |name: &str| {
        let meta = std::fs::metadata(world.dir.join("kept").join(name)).unwrap();
        (meta.uid(), meta.gid(), meta.mode() & 0o7777)
    };
    let who =
        "id -u; sed 's/  */ /g' /proc/self/uid_map; grep -E '^(Groups|Seccomp|NoNewPrivs|Cap...):' /proc/self/status";
    for (pod, shares) in [("uid-1", false), ("uid-2", true)] {
        let sysctls = [("kernel.shm_rmid_forced".into(), "1".into())].into();
        let spec = SandboxSpec { user_namespace: true, share_process_namespace: shares, sysctls, ..sandbox(pod) };
        let made = world.perform(Action::EnsureSandbox(Box::new(spec)));
        assert!(matches!(made, Observation::Sandbox(_)), "{made:?}");
        let directory = VolumeSource::Directory { limit: None, path: world.dir.join("kept") };
        let fs_group = Some(FsGroup { gid: 2000, only_on_root_mismatch: true });
        let volumes =
            vec![Volume { kubelet_path: None, awaiting_claim: None, name: "v".into(), source: directory, fs_group }];
        world.perform(Action::EnsureVolumes { pod: pod.into(), volumes });
        let mut spec = container(pod, "main", &format!("{who}; touch /v/{pod}; {IDLE}"));
        spec.security.run_as_user = Some(if shares { 33 } else { 0 });
        spec.security.seccomp = Seccomp::RuntimeDefault;
        spec.mounts = vec![mount("v", "/v")];
        world.start_spec(spec);
        let run = |script: &str| {
            let command = vec!["sh".into(), "-c".into(), script.into()];
            let request = ExecRequest { command, ..ExecRequest::default() };
            let mut run = world.host().exec(&key(pod, "main", 0), &request).unwrap();
            let streams = run.take_streams();
            read_all(streams.stdout) + &read_all(streams.stderr)
        };
        run(&format!("while [ ! -e /v/{pod} ]; do sleep 0.02; done"));
        assert_eq!(run("cat /proc/sys/kernel/shm_rmid_forced"), "1\n");
        // A command that joins the container runs as the same user, on the machine, too.
        assert_eq!(run(who), world.log(&key(pod, "main", 0)));
        assert_eq!(run(&format!("touch /v/exec-{pod}")), "");
        assert_eq!(owners(&format!("exec-{pod}")), owners(pod));
    }
    assert_eq!(owners("uid-1"), (0, 2000, 0o644));
    assert_eq!(owners("uid-2"), (33, 2000, 0o644));
    // The id ranges of two pods do not overlap with each other or with the machine's own ids.
    let first = |pod: &str| {
        let log = world.log(&key(pod, "main", 0));
        let map = log.lines().nth(1).unwrap().trim().split(' ').map(|n| n.parse::<u32>().unwrap()).collect::<Vec<_>>();
        assert_eq!((map[0], map[2]), (0, 65_536), "{log}");
        map[1]
    };
    assert!(first("uid-1") >= 65_536 && first("uid-1").abs_diff(first("uid-2")) >= 65_536);
}

/// With `shareProcessNamespace`, a container with CAP_SYS_PTRACE can look into all processes of the pod.
fn the_first_process_of_a_shared_pid_namespace_has_no_files() {
    let world = World::new("first");
    for (pod, user_namespace) in [("uid-1", false), ("uid-2", true)] {
        let spec = SandboxSpec { share_process_namespace: true, user_namespace, ..sandbox(pod) };
        world.perform(Action::EnsureSandbox(Box::new(spec)));
        let mut spec = container(pod, "main", "ls -a /proc/1/root/ /proc/1/cwd/../ 2>&1");
        spec.security.privileged = true;
        let (_, said) = world.run_spec(spec);
        // The process belongs to root of the machine, so a pod with a user namespace is denied access.
        let expected = match user_namespace {
            true => "ls: /proc/1/root/: Permission denied\nls: /proc/1/cwd/../: Permission denied\n",
            false => "/proc/1/cwd/../:\n.\n..\n\n/proc/1/root/:\n.\n..\n",
        };
        assert_eq!(said, expected);
    }
}

/// Dangling symlinks in an image and in a volume are resolved. A working directory in a volume is created there.
fn mount_points_behind_symlinks_are_resolved() {
    let world = World::new("links");
    world.sandbox("uid-1");
    let directory = |name: &str| Volume {
        kubelet_path: None,
        awaiting_claim: None,
        name: name.into(),
        source: VolumeSource::Directory { limit: None, path: world.dir.join(name) },
        fs_group: None,
    };
    let volumes = vec![directory("app"), directory("data")];
    world.perform(Action::EnsureVolumes { pod: "uid-1".into(), volumes });
    std::os::unix::fs::symlink("/srv/data", world.dir.join("app/data")).unwrap();
    std::fs::write(world.dir.join("data/file"), "here\n").unwrap();
    let mut spec = container("uid-1", "main", "cat /app/data/file /srv/data/file; pwd");
    spec.mounts = vec![mount("data", "/app/data"), mount("app", "/app")];
    spec.working_dir = Some("/app/new/place".into());
    let (_, said) = world.run_spec(spec);
    assert_eq!(said, "here\nhere\n/app/new/place\n");
    assert!(world.dir.join("app/new/place").is_dir());
}

fn environment_variables_are_read_from_files() {
    let world = World::new("envfile");
    world.sandbox("uid-1");
    let volume = Volume::plain("v", VolumeSource::EmptyDir);
    world.perform(Action::EnsureVolumes { pod: "uid-1".into(), volumes: vec![volume] });
    let mut spec = container("uid-1", "writer", "echo \"ROLE='primary'\" > /v/env");
    spec.mounts = vec![mount("v", "/v")];
    world.run_spec(spec);
    let mut spec = container("uid-1", "main", "echo $ROLE \"$0\"");
    let mark = "\0role\0".to_string();
    spec.env = vec![("ROLE".into(), mark.clone())];
    spec.args = vec![format!("is {mark}")];
    let value = |key: &str| FileValue {
        name: "ROLE".into(),
        mark: mark.clone(),
        volume: "v".into(),
        path: "env".into(),
        key: key.into(),
        is_optional: false,
    };
    spec.file_values = vec![value("OTHER")];
    let failure = world.failure(Action::EnsureContainer(Box::new(spec.clone())));
    let why = "environment variable key \"OTHER\" not found in file \"env\"";
    assert_eq!((failure.reason, failure.message.as_str()), (Reason::CreateContainerConfigError, why));
    spec.file_values = vec![value("ROLE")];
    assert_eq!(world.run_spec(spec).1, "primary is primary\n");
}

fn mount(volume: &str, path: &str) -> Mount {
    Mount {
        volume: volume.into(),
        container_path: path.into(),
        sub_path: None,
        read_only: false,
        recursive_read_only: false,
        propagation: Propagation::None,
    }
}

fn exec_can_use_a_terminal() {
    let world = World::new("tty");
    world.sandbox("uid-1");
    world.start("uid-1", "main", IDLE);
    let request = ExecRequest { command: vec!["sh".into()], tty: true, stdin: true, ..ExecRequest::default() };
    let mut run = world.host().exec(&key("uid-1", "main", 0), &request).unwrap();
    run.resize(101, 33).unwrap();
    let streams = run.take_streams();
    assert!(streams.stderr.is_none());
    let (mut input, mut output) = (File::from(streams.stdin.unwrap()), File::from(streams.stdout.unwrap()));
    input.write_all(b"stty size; echo $((40+2)); exit 6\n").unwrap();
    let text = read_until(&mut output, "42\r\n");
    assert!(text.contains("33 101\r\n"), "{text:?}");
    assert_eq!(run.wait().unwrap(), 6);
}

fn exec_works_after_a_restart_of_the_server() {
    let mut world = World::new("execre");
    world.sandbox("uid-1");
    world.start("uid-1", "main", IDLE);
    world.reopen();
    let mut run = exec(&world, "echo here", false);
    assert_eq!(read_all(run.take_streams().stdout), "here\n");
    assert_eq!(run.wait().unwrap(), 0);
}

fn attach_connects_to_the_first_process() {
    let world = World::new("attach");
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "main", "while read line; do echo got $line; echo err >&2; done; echo end");
    (spec.stdin, spec.stdin_once) = (true, true);
    world.start_spec(spec);
    let mut attached = world.host().attach(&key("uid-1", "main", 0), true, true, true).unwrap();
    let mut input = File::from(attached.streams.stdin.take().unwrap());
    let mut output = File::from(attached.streams.stdout.take().unwrap());
    input.write_all(b"one\n").unwrap();
    assert_eq!(read_until(&mut output, "got one\n"), "got one\n");
    // stdinOnce: the end of the first client's input is the end of the container's.
    drop(input);
    assert_eq!(read_until(&mut output, "end\n"), "end\n");
    assert_eq!(read_all(attached.streams.stderr.take()), "err\n");
    attached.wait().unwrap();
    assert_eq!(world.exited().1.code, 0);
    let mut log: Vec<String> = world.log(&key("uid-1", "main", 0)).lines().map(str::to_string).collect();
    log.sort();
    assert_eq!(log, ["end", "err", "got one"]);
}

fn attach_can_use_a_terminal() {
    let world = World::new("atty");
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "main", "exec sh");
    (spec.stdin, spec.tty) = (true, true);
    world.start_spec(spec);
    let mut attached = world.host().attach(&key("uid-1", "main", 0), true, true, true).unwrap();
    attached.resize(77, 22).unwrap();
    let mut input = File::from(attached.streams.stdin.take().unwrap());
    let mut output = File::from(attached.streams.stdout.take().unwrap());
    input.write_all(b"stty size; exit 3\n").unwrap();
    read_until(&mut output, "22 77\r\n");
    assert_eq!(world.exited().1.code, 3);
}

fn a_slow_client_never_blocks_the_container() {
    let world = World::new("slow");
    world.sandbox("uid-1");
    world.start(
        "uid-1",
        "main",
        "while [ ! -e /dev/shm/go ]; do sleep 0.02; done; yes $(seq 30) | head -c 4000000; echo done",
    );
    let attached = world.host().attach(&key("uid-1", "main", 0), false, true, false).unwrap();
    exec(&world, "touch /dev/shm/go", false).wait().unwrap();
    // Nobody reads from `attached`.
    assert_eq!(world.exited().1.code, 0);
    assert!(world.log(&key("uid-1", "main", 0)).ends_with("done\n"));
    drop(attached);
}

fn probe(world: &World, check: ProbeAction, timeout: Duration) -> ProbeResult {
    let container = key("uid-1", "main", 0);
    match world.perform(Action::Probe { container, kind: ProbeKind::Readiness, check, timeout }) {
        Observation::Probed { result, .. } => result,
        other => panic!("{other:?}"),
    }
}

fn shell(script: &str) -> ProbeAction {
    ProbeAction::Exec { command: vec!["sh".into(), "-c".into(), script.into()] }
}

fn probes_report_success_failure_and_timeouts() {
    let world = World::new("probe");
    world.sandbox("uid-1");
    world.start("uid-1", "main", IDLE);
    assert_eq!(probe(&world, shell("true"), PATIENCE), ProbeResult::Success);
    assert_eq!(probe(&world, shell("echo no; exit 1"), PATIENCE), ProbeResult::Failure("no\n".into()));
    let late = probe(&world, shell("echo begun; sleep 3600"), Duration::from_millis(500));
    assert!(matches!(&late, ProbeResult::Failure(why) if why.contains("timed out")), "{late:?}");
    // The command that timed out was killed.
    let mut run = exec(&world, "ps | grep -c '[s]leep 3600'", false);
    assert_eq!(read_all(run.take_streams().stdout), "0\n");
    run.wait().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let connect = || ProbeAction::Tcp { host: "127.0.0.1".into(), port: address.port() };
    assert_eq!(probe(&world, connect(), PATIENCE), ProbeResult::Success);
    drop(listener);
    let refused = format!("dial tcp {address}: connect: connection refused");
    assert_eq!(probe(&world, connect(), PATIENCE), ProbeResult::Failure(refused));
    let missing = probe(&world, ProbeAction::Exec { command: vec!["no-such-command".into()] }, PATIENCE);
    let why =
        "unknown state: failed to exec in container: exec: \"no-such-command\": executable file not found in $PATH";
    assert_eq!(missing, ProbeResult::Errored(why.into()));
    world.perform(Action::StopContainer { container: key("uid-1", "main", 0), signal: None, grace: PATIENCE });
    assert!(matches!(probe(&world, shell("true"), PATIENCE), ProbeResult::Unknown(_)));
}

fn hooks_report_success_and_failure() {
    let world = World::new("hook");
    world.sandbox("uid-1");
    world.start("uid-1", "main", IDLE);
    let run = |action| {
        let container = key("uid-1", "main", 0);
        match world.perform(Action::RunHook { container, hook: Hook::PreStop, action, timeout: PATIENCE }) {
            Observation::HookDone { result, .. } => result,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(run(HookAction::Run(shell("exit 0"))), Ok(None));
    assert_eq!(run(HookAction::Run(shell("echo bad; exit 3"))), Err("bad\n".into()));
    let start = Instant::now();
    assert_eq!(run(HookAction::Sleep(Duration::from_millis(200))), Ok(None));
    assert!(start.elapsed() >= Duration::from_millis(200));
}

fn any_user_can_open_its_standard_streams() {
    let world = World::new("stdio");
    let script = "for stream in in out err; do : <> /dev/std$stream || exit 1; done";
    for (pod, user_namespace) in [("uid-1", false), ("uid-2", true)] {
        world.perform(Action::EnsureSandbox(Box::new(SandboxSpec { user_namespace, ..sandbox(pod) })));
        let as_user = |name: &str, script: &str| {
            let security = Security { run_as_user: Some(101), ..Security::default() };
            ContainerSpec { security, stdin: true, ..container(pod, name, script) }
        };
        world.start_spec(as_user("main", IDLE));
        for tty in [false, true] {
            let (exit, said) = world.run_spec(ContainerSpec { tty, ..as_user(&format!("tty-{tty}"), script) });
            assert_eq!(exit.code, 0, "{pod}: {said}");
            let command = vec!["sh".into(), "-c".into(), script.into()];
            let request = ExecRequest { command, tty, stdin: true, ..ExecRequest::default() };
            assert_eq!(world.host().exec(&key(pod, "main", 0), &request).unwrap().wait().unwrap(), 0, "{pod} {tty}");
        }
    }
}

fn children_of_probes_and_hooks_never_reach_process_1() {
    let world = World::new("reaper");
    world.sandbox("uid-1");
    // It waits for no child, so each one that it is handed stays in the list.
    world.start("uid-1", "main", "exec sleep 999");
    let count = |pattern: &str| {
        read_all(exec(&world, &format!("ps -o ppid,args | grep -c '{pattern}'"), false).take_streams().stdout)
    };
    let hook = |hook: Hook, script: &str, timeout: Duration| {
        let action = HookAction::Run(shell(script));
        match world.perform(Action::RunHook { container: key("uid-1", "main", 0), hook, action, timeout }) {
            Observation::HookDone { result, .. } => result,
            other => panic!("{other:?}"),
        }
    };
    let slow = "(setsid sleep 3600 &); sh -c 'sleep 3600; true'; true";
    let short = Duration::from_millis(500);
    assert!(matches!(probe(&world, shell(slow), short), ProbeResult::Failure(_)));
    assert!(hook(Hook::Requested, slow, short).is_err());
    assert_eq!(count("[s]leep 3600"), "0\n");
    // A hook may start a daemon.
    assert_eq!(hook(Hook::PostStart, "sleep 3601 > /dev/null 2>&1 &", PATIENCE), Ok(None));
    assert_eq!(count("[s]leep 3601"), "1\n");
    assert_eq!(count("^ *1 "), "0\n");
}

fn a_hangup_hands_nothing_to_process_1() {
    let world = World::new("hangup");
    world.sandbox("uid-1");
    world.start("uid-1", "main", "exec sleep 999");
    let script = "(trap '' HUP; sleep 3601 &); sh -c 'echo begun > /dev/tty; exec sleep 3600'; true";
    let command = vec!["sh".into(), "-c".into(), script.into()];
    let request = ExecRequest { command, tty: true, stdin: true, ..ExecRequest::default() };
    let mut run = world.host().exec(&key("uid-1", "main", 0), &request).unwrap();
    read_until(&mut File::from(run.take_streams().stdout.unwrap()), "begun");
    drop(run.take_terminal());
    assert_eq!(run.wait().unwrap(), 129);
    let list = read_all(exec(&world, "ps -o ppid,args", false).take_streams().stdout);
    assert!(list.contains("sleep 3601"), "{list}");
    assert!(!list.lines().any(|line| line.trim().starts_with("1 ")), "{list}");
}
