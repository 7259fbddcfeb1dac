//! Machines as they come: with AppArmor, with SELinux, and without the memory cgroup.

use super::Guest;

fn run(guest: &Guest, name: &str, fields: &str) {
    guest.host.apply(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {{containers: [{{name: c, image: 'box:1', command: [sleep, '999'], {fields}}}]}}"));
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn containers_get_the_built_in_apparmor_profile() {
    let guest = &Guest::boot("apparmor");
    guest.sh("mount -t securityfs none /sys/kernel/security").ok();
    guest.up();
    for (name, context, profile) in [
        ("plain", "capabilities: {add: [SYS_ADMIN]}", "stead-default (enforce)"),
        (
            "default",
            "appArmorProfile: {type: RuntimeDefault}, seccompProfile: {type: RuntimeDefault}, runAsUser: 9, allowPrivilegeEscalation: false",
            "stead-default (enforce)",
        ),
        ("privileged", "privileged: true", "unconfined"),
    ] {
        run(guest, name, &format!("securityContext: {{{context}}}"));
        guest.wait(&format!("pod/{name}"), "condition=Ready");
        guest
            .host
            .kubectl(&format!("exec {name} -- cat /proc/1/attr/current /proc/self/attr/current"))
            .says(&format!("{profile}\n{profile}"));
        assert_eq!(
            guest.host.kubectl(&format!("exec {name} -- mount -t tmpfs none /tmp")).code == 0,
            name == "privileged"
        );
    }
    guest
        .host
        .kubectl(
            "exec plain -- sh -c 'httpd -f -h /etc & until wget -qO- 127.0.0.1/hostname; do sleep 1; done; kill $!'",
        )
        .says("plain");
    guest.host.kubectl("delete pods --all --now").ok();
    guest.sh("stead doctor --data-dir data").says("ok AppArmor");
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn pods_run_with_selinux_and_without_the_memory_cgroup() {
    let guest = &Guest::boot_with("selinux", "security=selinux cgroup_disable=memory");
    guest.sh("mount -t selinuxfs none /sys/fs/selinux").ok();
    guest.up();
    guest.sh("stead up --data-dir data 2>&1").says("add cgroup_enable=memory");
    guest.sh("! stead doctor --data-dir data").says("fault cgroups: the controller memory is off");
    run(guest, "empty", "securityContext: {seLinuxOptions: {}}");
    run(guest, "labelled", "securityContext: {seLinuxOptions: {level: s0}}");
    run(guest, "limited", "resources: {limits: {memory: 64Mi}}");
    guest.wait("pod/empty", "condition=Ready");
    guest.eventually("stead why pod/labelled --data-dir data | grep seLinuxOptions");
    guest.eventually("stead why pod/limited --data-dir data | grep 'controller memory is off'");
}
