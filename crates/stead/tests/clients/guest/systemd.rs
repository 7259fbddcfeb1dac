//! Stead as users run it: under systemd with the packaged unit, and with cgroup v2 alone.

use super::Guest;

/// The server's directory in `/proc`.
const SERVER: &str = "/proc/$(systemctl show --value -p MainPID stead)";

fn query(guest: &Guest, sql: &str) -> String {
    guest.host.kubectl(&format!("exec db-0 -- psql -qAt -h db -c \"{sql}\"")).ok()
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn a_database_outlasts_restarts_of_the_service_and_a_reboot() {
    let mut guest = Guest::boot_systemd("systemd");
    guest.eventually("modprobe nvme && test -b /dev/nvme0n1");
    guest.sh("stead up --volume-disk /dev/nvme0n1 && stead image load box.tar").ok();
    guest.sh("cat /proc/$(stead status -o json | jq .pid)/oom_score_adj").says("-999");
    guest.sh("stead down && systemctl enable --now stead").ok();
    guest.connect();
    guest.host.apply(&include_str!("postgres.yaml").replace("/usr/lib/postgresql/15", &crate::images::postgres_home()));
    guest.wait("statefulset/db", "jsonpath={.status.readyReplicas}=1");
    query(&guest, "create table kept as select 'running' as moment");

    restarts_leave_it_running(&guest);
    a_reboot_stops_it_cleanly(&mut guest);
    the_service_gets_the_proxy_of_the_shell(&guest);
}

fn restarts_leave_it_running(guest: &Guest) {
    let started = query(guest, "select pg_postmaster_start_time()");
    guest.sh("systemctl daemon-reload && systemctl restart stead").ok();
    guest.sh("systemctl kill --signal KILL stead").ok();
    guest.eventually("systemctl show -p NRestarts stead | grep =1 && systemctl is-active stead");
    guest.host.eventually("kubectl exec db-0 -- pg_isready -h db");
    assert_eq!(query(guest, "select pg_postmaster_start_time()"), started);
    // At a reload, systemd turns off the cgroup controllers that it thinks nobody needs.
    let limits = guest.host.kubectl("exec db-0 -- cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/cpu.max").ok();
    assert_eq!(limits, "536870912\n100000 100000\n");
}

fn a_reboot_stops_it_cleanly(guest: &mut Guest) {
    guest.reboot();
    // The volume disk comes late. By default, systemd gives up after five starts.
    guest.eventually("[ $(systemctl show --value -p NRestarts stead) -gt 5 ]");
    guest.sh("journalctl -u stead").says("the disk that was /dev/nvme0n1 is not connected");
    guest.eventually("modprobe nvme && systemctl is-active stead");
    guest.eventually("pgrep -x postgres");
    guest.host.eventually("kubectl exec db-0 -- pg_isready -h db");
    guest.host.kubectl("logs db-0").says("Database cluster state: shut down\n");
    assert_eq!(query(guest, "select moment from kept order by 1"), "running\nstopping\n");
}

fn the_service_gets_the_proxy_of_the_shell(guest: &Guest) {
    let proxy = r#"http://a\b:"$c%40@127.0.0.1:3128"#;
    guest.sh(&format!("HTTPS_PROXY='{proxy}' stead install-service && stead install-service")).ok();
    guest.sh("echo NO_PROXY=nas > /etc/default/stead && systemctl daemon-reload && systemctl restart stead").ok();
    let environment = guest.sh(&format!("grep -z _PROXY {SERVER}/environ | sort -z")).ok();
    assert_eq!(environment, format!("HTTPS_PROXY={proxy}\0NO_PROXY=nas\0"));
    guest.sh("stat -c %a /etc/systemd/system/stead.service.env").says("600");
    assert!(!guest.sh("systemctl show stead").ok().contains("127.0.0.1:3128"));
}
