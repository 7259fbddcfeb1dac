//! An ordinary user's cluster under systemd with cgroup v2, from a cgroup that is not theirs, as a login session's is.

use super::Guest;

fn as_user(command: &str) -> String {
    let variables = "HOME=/disk/student XDG_RUNTIME_DIR=/run/user/4101 PATH=/usr/bin";
    format!("setpriv --reuid 4101 --regid 4101 --clear-groups env -C /disk/student {variables} {command}")
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn a_user_gets_limits_and_pauses_from_systemd() {
    let guest = Guest::boot_systemd("rootless");
    guest
        .sh("modprobe tun; chmod 666 /dev/net/tun; useradd --uid 4101 --create-home --home-dir /disk/student student")
        .ok();
    guest.sh("systemctl start user@4101").ok();
    guest.sh(&as_user("stead doctor")).says("ok cgroups");
    let started = guest.sh(&as_user("stead up --bind-address 0.0.0.0"));
    assert!(started.code == 0 && started.err.is_empty(), "{started}");
    guest.sh("cp -r /disk/student/.kube . && cp box.tar /disk/student").ok();
    guest.sh(&as_user("stead image load box.tar")).ok();
    guest.connect();
    guest.host.apply(include_str!("../../system/rootless/db.yaml"));
    let has_limit = || {
        guest.host.eventually("kubectl exec db-0 -- cat /sys/fs/cgroup/memory.max | grep 67108864");
    };
    guest.wait("statefulset/db", "jsonpath={.status.readyReplicas}=1");
    has_limit();

    guest.sh(&as_user("sh -c 'stead pause -A && stead down --keep-containers && stead up'")).ok();
    guest.sh("find /sys/fs/cgroup/user.slice -name cgroup.events | xargs cat").says("frozen 1");
    guest.sh(&as_user("sh -c 'stead unpause -A && stead checkpoint one && stead reset one --wait'")).ok();
    has_limit();
    guest.sh(&as_user("stead delete")).ok();
    guest.eventually("! find /sys/fs/cgroup/user.slice | grep stead-");
}
