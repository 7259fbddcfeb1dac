//! Pods of ordinary users, who have no cgroup here. `clients/guest/rootless.rs` has a user of systemd.

pub mod shared_machine;

use self::shared_machine::SharedMachine;
use crate::cluster::Cluster;
use crate::images;

#[test]
fn ordinary_users_run_pods_side_by_side() {
    let machine = SharedMachine::new("shared");
    let owner = machine.user("owner", 4101);
    owner.sh("stead doctor").says("ok way out");
    let started = owner.start("");
    assert!(started.code == 0 && started.err.contains("limits are not enforced"), "{started}");
    images::load(&owner, &images::busybox("box:1"));
    owner.apply(include_str!("rootless/db.yaml"));
    owner.eventually("kubectl exec db-0 -- sh -c 'echo first > /data/row'");
    owner.sh("stead ssh --data-dir data 'stead doctor'").ok();
    owner.sh("script -qec \"kubectl exec -it db-0 -- sh -c 'cat /data/row > /dev/tty'\" /dev/null").says("first");
    let url = traffic_flows(&owner);
    deleted_services_free_their_ports(&owner);
    others_stay_out(&machine, &owner, &url);
    copies_run_in_sandboxes(&owner);
    data_outlasts_all(&owner, &url);
    owner.stead("delete").ok();
    assert!(!owner.data().exists());
    machine.root.eventually(&format!("! pgrep -f '[k]eeper {}'", owner.data().display()));
}

fn traffic_flows(owner: &Cluster) -> String {
    let url = format!("{}/row", owner.stead("service db --url").says("http://127.0.0.1:").trim());
    owner.eventually(&format!("curl -s {url} | grep first"));
    owner.kubectl("create ingress db --rule '/*=db:8080'").ok();
    owner.stead("tunnel").says("127.0.0.1:18080");
    owner.eventually("curl -s localhost:18080/row | grep first");
    owner
        .sh("stead ssh --data-dir data 'curl -s $(kubectl get pod db-0 -o jsonpath={.status.podIP}):8080/row'")
        .says("first");
    let spec = r#"{"spec": {"shareProcessNamespace": true, "terminationGracePeriodSeconds": 1}}"#;
    owner
        .kubectl(&format!(
            "run client --image stead.local/demo:1 --privileged --overrides '{spec}' --command sleep 900"
        ))
        .ok();
    let get = |url: &str| format!("kubectl exec client -- curl -s --max-time 3 {url}");
    owner.eventually(&format!("{} | grep first", get("db:8080/row")));
    owner.eventually(&format!("{} | grep outside", get("192.0.2.1:8000")));
    owner.eventually("kubectl exec db-0 -- nslookup -type=a web.example.test. | grep 192.0.2.1");
    for loopback in ["10.0.2.2:8000", "10.0.2.3:8000"] {
        owner.sh(&get(loopback)).fails();
    }
    owner.apply(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: closed}\nspec: {podSelector: {}}",
    );
    owner.eventually(&format!("! {}", get("db:8080/row")));
    owner.kubectl("delete networkpolicy/closed pod/client").ok();
    url
}

fn deleted_services_free_their_ports(owner: &Cluster) {
    for ports in ["1001 1200", "2001 2200"] {
        owner.kubectl(&format!("create service loadbalancer many --tcp $(seq -s, {ports})")).ok();
        owner.eventually("stead tunnel --data-dir data | grep -c many | grep 200");
        owner.kubectl("delete service many").ok();
    }
    owner.eventually("curl -s localhost:18080/row | grep first");
}

fn others_stay_out(machine: &SharedMachine, owner: &Cluster, url: &str) {
    let data = owner.data().display().to_string();
    for command in ["image rm box:1", "up"] {
        assert!(machine.root.sh(&format!("stead {command} --data-dir {data}")).fails().contains("as user 4101"));
    }
    let without_ids = machine.user("without-ids", 4103);
    assert!(without_ids.sh("stead doctor").out.contains("sudo usermod --add-subuids 3000165536-3000231071"));
    assert!(without_ids.sh("stead up").fails().contains("user4103 lacks 65536 subordinate ids"));
    assert!(without_ids.sh("stead up --ha").fails().contains("--ha cannot work without root"));

    let other = machine.user("other", 4102);
    other.sh(&format!("curl -s {url}")).fails();
    other.sh(&format!("stead ssh --data-dir {data} true")).fails();
    // A device is no program, so these clusters get pasta.
    machine.root.sh("mount --bind /dev/null /usr/bin/slirp4netns").ok();
    let inside = "curl -s 192.0.2.1:8000 && ! curl -sm 2 10.0.2.2:8000 && ! curl -sm 2 127.0.0.1:8000";
    other.sh(&format!("TMPDIR=$PWD stead run -- stead run -- stead ssh '{inside}'")).says("outside");
    other.sh("! ls | grep stead-run").ok();
}

fn copies_run_in_sandboxes(owner: &Cluster) {
    owner.stead("sandbox create copy sts/db").ok();
    owner.eventually("kubectl --context sandbox-copy exec db-0 -- grep first /data/row");
    owner.kubectl("--context sandbox-copy exec db-0 -- timeout 3 wget -qO- 192.0.2.1:8000").fails();
    owner.stead("sandbox delete copy").ok();
    owner.stead("backup sts/db").ok();
    let said = owner.stead("drill sts/db 2>&1").says("has started");
    assert!(!said.contains("no sandbox"), "{said}");
    owner.sh("kubectl delete setbackups --all && ! ls data/sandbox/*").ok();
    owner.eventually("! ls data/nodes/*/volumes | grep snapcontent");
}

fn data_outlasts_all(owner: &Cluster, url: &str) {
    let has_row = || owner.eventually(&format!("curl -s {url} | grep first"));
    owner.stead("pause -A").ok();
    owner.sh(&format!("curl -sm 1 {url}")).fails();
    owner.sh(&format!("kill -9 {}", owner.pid())).ok();
    // As earlier releases wrote it.
    let configs = "$(find data -path '*/containers/*/config.json' -not -path '*/rootfs/*' 2> /dev/null)";
    owner.sh(&format!(r#"sed -i 's,"cgroupsPath":null,"cgroupsPath":"/earlier",' {configs}"#)).ok();
    owner.sh(&format!("grep -q /earlier {configs}")).ok();
    assert_eq!(owner.start("").err, "");
    owner.stead("unpause -A").says("Unpaused 1");
    has_row();
    owner.kubectl("exec db-0 -- cat /data/row").says("first");
    assert_eq!(owner.value("pod db-0", "{..restartCount}"), "0");

    owner.stead("backup --volumes saved.tar").ok();
    let lines = |name: &str| owner.sh(&format!("tar -xOf saved.tar --wildcards '*/{name}'")).ok().len();
    assert!(lines("a") - lines("b") <= 1);
    owner.stead("backup --extract saved.tar --claim data-db-0 --to found").ok();
    owner.sh("cat found/*/row && rm -r found").says("first");
    owner.sh("stead ssh --data-dir data 'stead node add'").ok();
    owner.sh(&format!("grep -a server /proc/{}/cmdline", owner.pid())).ok();
    owner.stead("status").says("limits are not enforced");
    owner.stead("node delete node-1").ok();
    owner.stead("checkpoint first").ok();
    owner.kubectl("exec db-0 -- rm /data/row").ok();
    owner.stead("reset first").ok();
    has_row();

    // The keeper's death is a power cut.
    owner.sh(&format!("kill -9 $(pgrep -f '[k]eeper {}')", owner.data().display())).ok();
    owner.eventually("! stead status --data-dir data");
    owner.start("--wait").ok();
    owner.sh(&format!("curl -s {url}")).says("first");

    owner.stead("delete").ok();
    owner.stead("restore saved.tar").ok();
    owner.start("").ok();
    images::load(owner, &images::busybox("box:1"));
    owner.eventually("kubectl exec db-0 -- stat -c %u:%g /data/row | grep 999:998");
}
