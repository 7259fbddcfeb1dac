//! Tests volumes, security settings, limits and shared namespaces of containers.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_node::action::*;

use crate::Test;
use crate::fixture::{World, container, key, open, sandbox};

pub const TESTS: &[Test] = &[
    (
        "volumes_are_shared_by_containers_and_mounted_as_specified",
        volumes_are_shared_by_containers_and_mounted_as_specified,
    ),
    (
        "fs_group_is_applied_once_for_all_pods_that_use_a_volume",
        fs_group_is_applied_once_for_all_pods_that_use_a_volume,
    ),
    ("the_disk_usage_of_a_pod_is_measured_and_freed", the_disk_usage_of_a_pod_is_measured_and_freed),
    ("files_of_a_volume_are_updated_for_running_containers", files_of_a_volume_are_updated_for_running_containers),
    ("capabilities_users_and_groups_are_applied", capabilities_users_and_groups_are_applied),
    ("paths_are_masked_and_roots_read_only", paths_are_masked_and_roots_read_only),
    ("the_default_seccomp_profile_is_enforced", the_default_seccomp_profile_is_enforced),
    ("privileged_containers_are_not_restricted", privileged_containers_are_not_restricted),
    ("resource_limits_are_set_in_the_kernel", resource_limits_are_set_in_the_kernel),
    ("a_pod_shares_ipc_and_has_its_own_sysctls", a_pod_shares_ipc_and_has_its_own_sysctls),
    ("containers_can_use_the_hosts_namespaces", containers_can_use_the_hosts_namespaces),
    ("containers_can_share_a_pid_namespace", containers_can_share_a_pid_namespace),
    (
        "provisioned_directories_are_deleted_only_where_they_belong",
        provisioned_directories_are_deleted_only_where_they_belong,
    ),
    ("a_copied_cluster_does_not_affect_the_original", a_copied_cluster_does_not_affect_the_original),
    ("a_local_device_is_formatted_only_if_it_is_blank", a_local_device_is_formatted_only_if_it_is_blank),
    ("volumes_can_be_mounted_inside_a_config_map", volumes_can_be_mounted_inside_a_config_map),
    ("copies_show_a_volume_at_one_moment", copies_show_a_volume_at_one_moment),
];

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

fn volume(name: &str, source: VolumeSource) -> Volume {
    Volume::plain(name, source)
}

fn files(list: &[(&str, &str)]) -> VolumeSource {
    let content = |text: &str| FileContent { data: text.into(), mode: 0o644, uid: None };
    VolumeSource::Files { files: list.iter().map(|(n, t)| (n.to_string(), content(t))).collect() }
}

fn ensure(world: &World, volumes: Vec<Volume>) {
    let answer = world.perform(Action::EnsureVolumes { pod: "uid-1".into(), volumes });
    assert_eq!(answer, Observation::Volumes { pod: "uid-1".into(), empty: vec![] });
}

/// Databases close their directory to others. fsGroup is applied only for the first of the pods that use a volume at
/// the same time.
fn fs_group_is_applied_once_for_all_pods_that_use_a_volume() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let mut world = World::new("group");
    let claim = world.dir.join("volumes/pv-1");
    let database = claim.join("pg");
    let mount = |world: &World, uid: &str, only_on_root_mismatch: bool| {
        let fs_group = Some(FsGroup { gid: 2000, only_on_root_mismatch });
        let volumes =
            vec![Volume { fs_group, ..volume("claim", VolumeSource::Directory { limit: None, path: claim.clone() }) }];
        let mounted = world.perform(Action::EnsureVolumes { pod: uid.into(), volumes });
        assert_eq!(mounted, Observation::Volumes { pod: uid.into(), empty: vec![] });
        std::fs::metadata(&database).map_or(0, |meta| meta.mode() & 0o7777)
    };
    world.sandbox("uid-1");
    mount(&world, "uid-1", false);
    std::fs::create_dir(&database).unwrap();
    std::fs::set_permissions(&database, std::fs::Permissions::from_mode(0o700)).unwrap();
    assert_eq!(mount(&world, "uid-1", false), 0o700, "a token was renewed, say");
    world.reopen();
    assert_eq!(mount(&world, "uid-1", false), 0o700, "another life of the agent");
    world.sandbox("uid-2");
    assert_eq!(mount(&world, "uid-2", false), 0o700, "the first pod uses it");
    world.perform(Action::RemovePod { pod: "uid-1".into() });
    world.perform(Action::RemovePod { pod: "uid-2".into() });
    world.sandbox("uid-3");
    assert_eq!(mount(&world, "uid-3", true), 0o700, "its root is as the group wants it");
    world.perform(Action::RemovePod { pod: "uid-3".into() });
    world.sandbox("uid-4");
    assert_eq!(mount(&world, "uid-4", false), 0o2770, "as upstream");
}

fn the_disk_usage_of_a_pod_is_measured_and_freed() {
    let world = World::new("measure");
    world.sandbox("uid-1");
    ensure(&world, vec![volume("scratch", VolumeSource::EmptyDir)]);
    let write = "dd if=/dev/zero of=/scratch/f bs=1M count=3 2>/dev/null; dd if=/dev/zero of=/own bs=1M count=2 2>/dev/null; echo done";
    let mut writer = container("uid-1", "writer", write);
    writer.mounts = vec![mount("scratch", "/scratch")];
    assert_eq!(world.run_spec(writer).1, "done\n");
    let measure = || {
        let pods = vec!["uid-1".to_owned(), "uid-2".to_owned()];
        let Observation::PodsOnDisk(found) = world.perform(Action::MeasurePods { pods }) else { panic!("no measure") };
        assert_eq!(found["uid-2"], PodDisk::default(), "what is not here has nothing");
        assert!(found["uid-1"].containers.is_empty(), "an ended container counts against no limit");
        (found["uid-1"].ended >> 20, found["uid-1"].volumes.values().sum::<u64>() >> 20)
    };
    assert_eq!(measure(), (2, 3));
    world.perform(Action::StopSandbox { pod: "uid-1".into() });
    let emptied = world.perform(Action::EmptyPod { pod: "uid-1".into() });
    assert_eq!(emptied, Observation::PodEmptied { pod: "uid-1".into() });
    assert_eq!(measure(), (0, 0));
    assert_eq!(world.log(&key("uid-1", "writer", 0)), "done\n", "logs stay");
}

fn volumes_are_shared_by_containers_and_mounted_as_specified() {
    let world = World::new("vol");
    world.sandbox("uid-1");
    let claim = world.dir.join("volumes/pv-1");
    let host = world.dir.join("hostpath");
    ensure(
        &world,
        vec![
            volume("scratch", VolumeSource::EmptyDir),
            volume("mem", VolumeSource::Memory { size_bytes: Some(1 << 20) }),
            volume("host", VolumeSource::HostPath { path: host.clone(), kind: HostPathKind::DirectoryOrCreate }),
            Volume {
                fs_group: Some(FsGroup { gid: 2000, only_on_root_mismatch: false }),
                ..volume("claim", VolumeSource::Directory { limit: None, path: claim.clone() })
            },
        ],
    );
    let mut writer = container(
        "uid-1",
        "writer",
        "set -e; echo a > /scratch/f; echo b > /claim/f; echo c > /part/f; echo d > /host/f; \
         stat -c '%u:%g %a' /claim /claim/f; dd if=/dev/zero of=/mem/big bs=1M count=2 2>/dev/null || echo full",
    );
    writer.mounts =
        vec![mount("scratch", "/scratch"), mount("mem", "/mem"), mount("host", "/host"), mount("claim", "/claim")];
    writer.mounts.push(Mount { sub_path: Some("deep/er".into()), ..mount("claim", "/part") });
    writer.security.run_as_user = Some(1000);
    writer.security.supplementary_groups = vec![2000];
    std::fs::create_dir_all(&host).unwrap();
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(&host, std::fs::Permissions::from_mode(0o777)).unwrap();
    let (exit, log) = world.run_spec(writer);
    assert_eq!((exit.code, log.as_str()), (0, "0:2000 2777\n1000:2000 644\nfull\n"));
    assert_eq!(std::fs::read_to_string(claim.join("deep/er/f")).unwrap(), "c\n");
    assert_eq!(std::fs::read_to_string(host.join("f")).unwrap(), "d\n");
    let mut reader = container("uid-1", "reader", "cat /scratch/f /claim/f; echo x > /scratch/g || echo refused");
    reader.mounts = vec![Mount { read_only: true, ..mount("scratch", "/scratch") }, mount("claim", "/claim")];
    assert_eq!(
        world.run_spec(reader).1.replace("sh: can't create /scratch/g: Read-only file system\n", ""),
        "a\nb\nrefused\n"
    );
    // The directory of a persistent volume is kept when the pod is removed; emptyDir volumes are not.
    world.perform(Action::RemovePod { pod: "uid-1".into() });
    assert!(claim.join("f").exists() && !world.dir.join("sandboxes/uid-1").exists());
    let bad = volume("bad", VolumeSource::HostPath { path: "/nonexistent".into(), kind: HostPathKind::Directory });
    let failure = world.failure(Action::EnsureVolumes { pod: "uid-1".into(), volumes: vec![bad] });
    world.perform(Action::RemovePod { pod: "uid-1".into() });
    assert_eq!(failure.reason, Reason::FailedMount);
    assert_eq!(
        failure.message,
        "MountVolume.SetUp failed for volume \"bad\" : hostPath type check failed: /nonexistent is not a directory"
    );
}

fn files_of_a_volume_are_updated_for_running_containers() {
    let world = World::new("files");
    world.sandbox("uid-1");
    ensure(&world, vec![volume("config", files(&[("a", "one"), ("b", "x")]))]);
    let mut spec = container(
        "uid-1",
        "main",
        "cat /etc/config/a; while ! grep -q two /etc/config/a; do sleep 0.02; done; ls /etc/config",
    );
    spec.mounts = vec![Mount { read_only: true, ..mount("config", "/etc/config") }];
    world.start_spec(spec);
    ensure(&world, vec![volume("config", files(&[("a", "two")]))]);
    assert_eq!(world.exited().1.code, 0);
    let log = world.log(&key("uid-1", "main", 0));
    assert!(log == "onea\n" || log == "twoa\n", "{log}");
}

fn capabilities_users_and_groups_are_applied() {
    let world = World::new("caps");
    world.sandbox("uid-1");
    let show = "grep -E 'CapEff|CapBnd|NoNewPrivs' /proc/self/status | tr -s '\\t' ' '; id";
    let (_, log) = world.run("uid-1", "default", show);
    // The default capabilities, with both cgroup versions.
    let set = "00000000a80425fb";
    assert!(log.starts_with(&format!("CapEff: {set}\nCapBnd: {set}\nNoNewPrivs: 0\nuid=0(root)")), "{log}");
    let mut spec = container("uid-1", "web", show);
    spec.security.run_as_user = Some(33);
    spec.security.run_as_group = Some(7);
    spec.security.supplementary_groups = vec![99];
    spec.security.capabilities_drop = vec!["ALL".into()];
    spec.security.capabilities_add = vec!["NET_ADMIN".into()];
    spec.security.no_new_privileges = true;
    let (_, log) = world.run_spec(spec);
    assert!(log.starts_with("CapEff: 0000000000000000\nCapBnd: 0000000000001000\nNoNewPrivs: 1\n"), "{log}");
    assert!(
        log.contains("uid=33(web) gid=7 groups=4(log),7,99\n")
            || log.contains("uid=33(web) gid=7 groups=7,4(log),99\n"),
        "{log}"
    );
}

fn paths_are_masked_and_roots_read_only() {
    let world = World::new("mask");
    world.sandbox("uid-1");
    let mut spec = container(
        "uid-1",
        "main",
        "cat /proc/kcore | wc -c; echo 1 > /proc/sys/kernel/panic; echo 1 > /sys/kernel/x; touch /file; touch /dev/shm/ok && echo ok",
    );
    spec.security.read_only_root = true;
    let (_, log) = world.run_spec(spec);
    let read_only = log.matches("Read-only file system").count();
    assert!(log.contains("0\n") && log.contains("ok\n") && read_only == 3, "{log}");
}

fn the_default_seccomp_profile_is_enforced() {
    let world = World::new("seccomp");
    world.sandbox("uid-1");
    let mut spec = container(
        "uid-1",
        "main",
        "grep '^Seccomp:' /proc/self/status; mkdir /tmp/x /x && echo made; mount -t tmpfs none /x; echo mount=$?",
    );
    spec.security.seccomp = Seccomp::RuntimeDefault;
    spec.security.capabilities_add = vec!["NET_ADMIN".into()];
    let (_, log) = world.run_spec(spec.clone());
    assert!(log.contains("Seccomp:\t2\n") && log.contains("mount=1\n"), "{log}");
    spec.container.name = "localhost".into();
    spec.security.seccomp = Seccomp::Localhost("none.json".into());
    let failure = world.failure(Action::EnsureContainer(Box::new(spec.clone())));
    assert_eq!(failure.message, "seccomp profile \"none.json\": no such file");
    std::fs::create_dir_all(world.dir.join("seccomp")).unwrap();
    let profile =
        r#"{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["mkdir","mkdirat"],"action":"SCMP_ACT_ERRNO"}]}"#;
    std::fs::write(world.dir.join("seccomp/none.json"), profile).unwrap();
    spec.command[2] = "mkdir /y || echo no".into();
    let (_, log) = world.run_spec(spec);
    assert!(log.contains("no\n"), "{log}");
}

fn privileged_containers_are_not_restricted() {
    let world = World::new("priv");
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "main", "mkdir /x && mount -t tmpfs none /x && echo mounted");
    spec.security.privileged = true;
    let (exit, log) = world.run_spec(spec);
    assert_eq!((exit.code, log.as_str()), (0, "mounted\n"));
}

fn resource_limits_are_set_in_the_kernel() {
    let world = World::new("limits");
    world.sandbox("uid-1");
    let script = "cd /sys/fs/cgroup; cat cpu/cpu.shares cpu/cpu.cfs_quota_us pids/pids.max cpu.weight cpu.max pids.max 2>/dev/null";
    let mut spec = container("uid-1", "main", script);
    spec.resources =
        Resources { cpu_shares: Some(512), cpu_quota_us: Some(25_000), pids: Some(50), ..Resources::default() };
    let (_, log) = world.run_spec(spec);
    assert!(log == "512\n25000\n50\n" || log == "20\n25000 100000\n50\n", "{log}");
}

fn a_pod_shares_ipc_and_has_its_own_sysctls() {
    let world = World::new("ipc");
    let mut spec = sandbox("uid-1");
    spec.sysctls =
        BTreeMap::from([("kernel.shm_rmid_forced".into(), "1".into()), ("net.ipv4.tcp_syncookies".into(), "0".into())]);
    world.perform(Action::EnsureSandbox(Box::new(spec.clone())));
    let script = "echo x > /dev/shm/f; cat /proc/sys/kernel/shm_rmid_forced /proc/sys/net/ipv4/tcp_syncookies; stat -Lc %i /proc/self/ns/ipc";
    let (_, first) = world.run("uid-1", "a", script);
    let (_, second) = world.run("uid-1", "b", &script.replace("echo x > /dev/shm/f", "cat /dev/shm/f"));
    assert_eq!(second, format!("x\n{first}"));
    assert!(first.starts_with("1\n0\n"), "{first}");
    spec.pod.uid = "uid-2".into();
    spec.sysctls = BTreeMap::from([("vm.swappiness".into(), "1".into())]);
    let failure = world.failure(Action::EnsureSandbox(Box::new(spec)));
    world.perform(Action::RemovePod { pod: "uid-2".into() });
    assert!(failure.message.contains("sysctl \"vm.swappiness\" is not namespaced"), "{failure:?}");
}

fn containers_can_use_the_hosts_namespaces() {
    let world = World::new("hostns");
    let mut spec = sandbox("uid-1");
    (spec.host_network, spec.host_pid, spec.host_ipc) = (true, true, true);
    let answer = world.perform(Action::EnsureSandbox(Box::new(spec)));
    assert!(matches!(answer, Observation::Sandbox(Sandbox { ip: None, .. })), "{answer:?}");
    let links = |kind: &str| std::fs::read_link(format!("/proc/self/ns/{kind}")).unwrap().display().to_string();
    let mut script =
        container("uid-1", "main", "for n in net pid ipc uts; do readlink /proc/self/ns/$n; done; sleep 1000 & echo");
    script.command[0] = "busybox".into();
    script.command.insert(1, "sh".into());
    let (_, log) = world.run_spec(script);
    let expected: String = ["net", "pid", "ipc", "uts"].iter().map(|k| links(k) + "\n").collect();
    assert_eq!(log, expected + "\n");
    // Its background processes ended with it, although it shares the machine's PID namespace.
    world.perform(Action::RemovePod { pod: "uid-1".into() });
}

fn containers_can_share_a_pid_namespace() {
    let world = World::new("share");
    let mut spec = sandbox("uid-1");
    spec.share_process_namespace = true;
    world.perform(Action::EnsureSandbox(Box::new(spec)));
    world.start("uid-1", "main", "while :; do sleep 0.3; done");
    world.run("uid-1", "early", "sleep 0.5 & echo");
    // Tests for existence instead of counting: a shell that is about to execute `sleep` has the same command line.
    let look = "ps | grep -q 'while [:]' && echo seen; echo $$ > /dev/shm/pid; [ $$ -gt 1 ] && echo shared";
    let (exit, log) = world.run("uid-1", "side", look);
    assert_eq!((exit.code, log.as_str()), (0, "seen\nshared\n"));
    // When one container exits, the other one continues.
    assert!(matches!(world.state(&key("uid-1", "main", 0)), ContainerState::Running { .. }));
    let stop = Action::StopContainer {
        container: key("uid-1", "main", 0),
        signal: Some("KILL".into()),
        grace: Duration::from_secs(9),
    };
    world.perform(stop);
}

fn provisioned_directories_are_deleted_only_where_they_belong() {
    let world = World::new("delete");
    let inside = world.dir.join("volumes/pv-1");
    std::fs::create_dir_all(inside.join("x")).unwrap();
    let delete = |path: std::path::PathBuf| Action::DeleteDirectory { path, owner: "v1".into() };
    assert_eq!(world.perform(delete(inside.clone())), Observation::DirectoryDeleted { path: inside.clone() });
    assert!(!inside.exists());
    assert_eq!(world.perform(delete(inside.clone())), Observation::DirectoryDeleted { path: inside.clone() });
    for outside in ["/etc", "volumes/../sandboxes", "volumes", "volumes/."] {
        let failure = world.failure(delete(world.dir.join(outside)));
        assert_eq!(failure.reason, Reason::FailedCleanup, "{outside}");
    }
}

/// Copies a volume while backups pause its container, too, and while that is killed and started again. It writes a
/// number into one file after the other, so that no file may be ahead of the one before.
fn copies_show_a_volume_at_one_moment() {
    const COPIES: usize = 20;
    let world = World::new("moment");
    let from = world.dir.join("volumes/pv-1");
    // Between the others by its name: a copy takes a while from the first files to the last.
    let many = from.join("4-many");
    std::fs::create_dir_all(&many).unwrap();
    (0..1000).for_each(|file| std::fs::write(many.join(file.to_string()), "").unwrap());
    world.sandbox("uid-1");
    ensure(&world, vec![volume("claim", VolumeSource::Directory { limit: None, path: from.clone() })]);
    let script = "cd /data; i=$(cat 8 || echo 0); while :; do i=$((i+1)); for f in 1 2 3 4 5 6 7 8; do echo $i > new; mv new $f; done; done";
    let start = |attempt| {
        let mut spec = ContainerSpec { mounts: vec![mount("claim", "/data")], ..container("uid-1", "main", script) };
        spec.container.attempt = attempt;
        world.start_spec(spec).container
    };
    let (host, from) = (world.host(), &from);
    let copy = |number: usize| {
        let to = from.with_file_name(format!("copy-{number}"));
        let copied = host.perform(Action::CopyDirectory { from: from.clone(), to: to.clone(), is_unused: false });
        assert!(matches!(copied, Observation::DirectoryCopied { .. }), "{copied:?}");
        let number = |file: u8| {
            std::fs::read_to_string(to.join(file.to_string())).map_or(0, |text| text.trim().parse().unwrap())
        };
        (1..=8).map(number).collect::<Vec<u64>>()
    };
    let running = start(0);
    let copies: Vec<Vec<u64>> = std::thread::scope(|scope| {
        let copying = scope.spawn(move || (0..COPIES).map(copy).collect());
        let mut container = running;
        for attempt in 1.. {
            if copying.is_finished() {
                break;
            }
            (0..20).for_each(|_| drop(stead_host::CopyPause::begin([host], std::slice::from_ref(from)).unwrap()));
            world.perform(Action::StopContainer { container, signal: None, grace: Duration::ZERO });
            container = start(attempt);
        }
        copying.join().unwrap()
    });
    for copy in &copies {
        assert!(copy.is_sorted_by(|a, b| a >= b) && copy[0] - copy[7] <= 1, "{copies:?}");
    }
}

/// A second cluster that starts with a copy of the files of a running one: their records describe containers of the
/// other cluster.
fn a_copied_cluster_does_not_affect_the_original() {
    let world = World::new("original");
    world.sandbox("uid-1");
    world.start("uid-1", "main", "echo hello; sleep 1000");
    let copy = world.dir.with_extension("copy");
    let copied = std::process::Command::new("cp").arg("-a").arg(&world.dir).arg(&copy).status().unwrap();
    assert!(copied.success());
    let (host, _seen) = open(&copy, &format!("{}-copy", world.cluster));
    let found = host.observe().unwrap().containers;
    let ContainerState::Exited(exit) = &found[0].state else { panic!("{found:?}") };
    assert!(exit.is_lost);
    host.perform(Action::RemovePod { pod: "uid-1".into() });
    host.leave().unwrap();
    std::fs::remove_dir_all(copy).unwrap();
    assert!(matches!(world.state(&key("uid-1", "main", 0)), ContainerState::Running { .. }));
    assert_eq!(world.log(&key("uid-1", "main", 0)), "hello\n");
}

fn a_local_device_is_formatted_only_if_it_is_blank() {
    let world = World::new("device");
    let disk = world.dir.join("disk");
    let sh = |script: &str| {
        let output = std::process::Command::new("sh").args(["-ec", script]).arg(&disk).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let device = sh("truncate -s 16M $0; mkswap -q $0; losetup --find --show $0");
    // The kernel detaches the device when this is closed.
    let _open = std::fs::File::open(&device).unwrap();
    sh(&format!("losetup -d {device}"));
    let ensure_for = |pod: &str, read_only: bool| {
        let source =
            VolumeSource::Local(LocalVolume { path: device.clone().into(), read_only, ..LocalVolume::default() });
        Action::EnsureVolumes { pod: pod.into(), volumes: vec![volume("disk", source)] }
    };
    assert!(world.failure(ensure_for("uid-1", false)).message.contains("holds swap"));
    assert!(sh(&format!("wipefs --all {device}")).contains("swap"));
    sh(&format!("dd if=/dev/zero of={device} bs=1M count=1"));
    let raw = || Action::EnsureVolumes {
        pod: "raw".into(),
        volumes: vec![volume("disk", VolumeSource::Block { device: device.clone().into() })],
    };
    world.perform(raw());
    assert!(world.failure(ensure_for("uid-1", false)).message.contains("with volumeMode Block"));
    world.perform(Action::RemovePod { pod: "raw".into() });
    assert!(world.failure(ensure_for("uid-1", true)).message.contains("cannot mount unformatted disk"));
    let append = |pod: &str| {
        world.sandbox(pod);
        world.perform(ensure_for(pod, false));
        let mounts = vec![mount("disk", "/disk")];
        world.run_spec(ContainerSpec { mounts, ..container(pod, "main", "echo >> /disk/f; wc -l < /disk/f") }).1
    };
    assert_eq!([append("uid-1"), append("uid-2")], ["1\n", "2\n"]);
    assert!(world.failure(raw()).message.contains("with volumeMode Filesystem"));
    let claims = vec![MountedClaim { pod: "uid-1".into(), volume: "disk".into(), claim: "n/c".into() }];
    let seen = world.perform(Action::LookAtVolumeDisks { claims });
    assert!(
        matches!(&seen, Observation::VolumeDisks { disks, .. } if disks[0].path.to_str() == Some(&device)),
        "{seen:?}"
    );
    for pod in ["uid-1", "uid-2"] {
        world.perform(Action::RemovePod { pod: pod.into() });
    }
    sh(&format!("dd if=/dev/zero of={device} bs=1K seek=1 count=1"));
    assert!(world.failure(ensure_for("uid-3", false)).message.contains("repair it with `e2fsck"));
    sh(&format!("e2fsck -y {device} || [ $? = 1 ]"));
    assert_eq!(append("uid-3"), "3\n");
}

fn volumes_can_be_mounted_inside_a_config_map() {
    let world = World::new("nested");
    world.sandbox("uid-1");
    let set =
        |text| ensure(&world, vec![volume("outer", files(&[("a", text)])), volume("inner", files(&[("b", "2")]))]);
    set("old");
    let script = "until grep -q 1 /app/a; do sleep 0.02; done; cat /app/a /app/conf.d/tls/b /app/single";
    let mounts = vec![
        mount("inner", "/app/conf.d/tls"),
        Mount { sub_path: Some("b".into()), ..mount("inner", "/app/single") },
        Mount { read_only: true, ..mount("outer", "/app") },
    ];
    world.start_spec(ContainerSpec { mounts, ..container("uid-1", "main", script) });
    // An update keeps the mount points.
    set("1");
    assert_eq!(world.exited().1.code, 0);
    assert_eq!(world.log(&key("uid-1", "main", 0)).trim(), "122");
}
