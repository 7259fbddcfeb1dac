//! The leader of three servers is killed again and again, while clients write, read and watch at all of them. Or its
//! machine is lost.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::rack::{Rack, SERVERS, address};

const KILLS: usize = 20;
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Keeps the log short enough for a start to read it at once.
const PACE: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(60);

struct Clients<'a> {
    rack: &'a Rack,
    is_over: AtomicBool,
    /// The resourceVersion of each write that was acknowledged, with its name and when it was sent.
    acknowledged: Mutex<BTreeMap<u64, (String, Instant)>>,
}

/// Ends the clients also if the test fails.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn version(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

impl Clients<'_> {
    /// The lines of JSON that a server answers. A server that is dead, or dies, gives fewer.
    fn call(&self, machine: &str, method: &str, path: &str, body: &str) -> impl Iterator<Item = Value> + use<> {
        let head =
            format!("{method} {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        let stream = UnixStream::connect(self.rack.cluster.dir.join(machine).join("run/api.sock"));
        let stream =
            stream.and_then(|mut stream| stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).map(|()| stream));
        let lines = stream.into_iter().flat_map(|stream| BufReader::new(stream).lines().map_while(Result::ok));
        lines.skip_while(|line| !line.is_empty()).skip(1).map_while(|line| serde_json::from_str(&line).ok())
    }

    /// Creates objects at one server, and reads each at once at another.
    fn write(&self, machine: &str, reader: &str) {
        for number in (0..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let (name, sent) = (format!("{machine}-{number}"), Instant::now());
            let created = self
                .call(machine, "POST", MAPS, &json!({"metadata": {"name": name}}).to_string())
                .next()
                .unwrap_or_default();
            assert_ne!(created["reason"], "AlreadyExists", "{name} was sent to a leader twice");
            if created["kind"] == "ConfigMap" {
                let read = self.call(reader, "GET", &format!("{MAPS}/{name}"), "").next().unwrap_or_default();
                assert_ne!(read["reason"], "NotFound", "{reader} does not show {name}");
                assert!(
                    self.acknowledged.lock().unwrap().insert(version(&created), (name, sent)).is_none(),
                    "a revision was used twice"
                );
            }
            std::thread::sleep(PACE);
        }
    }

    /// Watches until the object `last` comes, at one server after the other.
    fn watch(&self, first: usize, mut seen: u64) -> BTreeMap<u64, String> {
        let (mut events, mut over_since) = (BTreeMap::new(), None);
        for machine in SERVERS.iter().cycle().skip(first) {
            let path = format!("{MAPS}?watch=1&timeoutSeconds=2&resourceVersion={seen}");
            for event in self.call(machine, "GET", &path, "").filter(|event| event["type"] == "ADDED") {
                let name = event["object"]["metadata"]["name"].as_str().unwrap_or_default();
                assert!(version(&event["object"]) > seen, "{event} comes after {seen}");
                if name == "last" {
                    return events;
                }
                seen = version(&event["object"]);
                events.insert(seen, name.to_owned());
            }
            let is_over = self.is_over.load(Ordering::Relaxed);
            assert!(
                !is_over || over_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE,
                "the watch is stuck at {seen}"
            );
            std::thread::sleep(PACE);
        }
        events
    }

    /// The time until a write that is sent from now on has been acknowledged.
    fn wait_for_write(&self) -> Duration {
        let begun = Instant::now();
        while self.acknowledged.lock().unwrap().last_key_value().is_none_or(|(_, (_, sent))| *sent < begun) {
            assert!(begun.elapsed() < PATIENCE, "no write is acknowledged any more");
            std::thread::sleep(Duration::from_millis(2));
        }
        begun.elapsed()
    }

    fn kill_leader(&self) -> Duration {
        let status = |machine: &str| self.call(machine, "GET", "/-/status", "").next().unwrap_or_default();
        let leader = loop {
            self.wait_for_write();
            let servers = status("a")["servers"].as_array().cloned().unwrap_or_default();
            let leads = |machine: &&str| {
                servers
                    .iter()
                    .any(|one| one["leader"] == true && one["address"] == format!("{}:6443", address(machine)))
            };
            if let Some(leader) = SERVERS.into_iter().find(leads) {
                break leader;
            }
        };
        self.rack.cluster.sh(&format!("kill -9 {}", status(leader)["pid"])).ok();
        let outage = self.wait_for_write();
        self.rack.cluster.sh(&format!("on {leader} stead up --data-dir {leader}")).ok();
        outage
    }
}

#[test]
fn no_acknowledged_write_is_lost_and_watches_go_on() {
    let rack = Rack::new("failover", 1, "");
    rack.start_servers("--no-node");
    rack.cluster.eventually("kubectl get configmap kube-root-ca.crt");
    let clients = &Clients { rack: &rack, is_over: AtomicBool::new(false), acknowledged: Mutex::default() };
    let list = |machine: &str| clients.call(machine, "GET", MAPS, "").next().unwrap();
    let from = version(&list("a"));
    let (mut outages, watched) = std::thread::scope(|scope| {
        let ending = Ending(&clients.is_over);
        let writers = [0, 1, 2].map(|n| scope.spawn(move || clients.write(SERVERS[n], SERVERS[(n + 1) % 3])));
        let watchers = [0, 1, 2].map(|n| scope.spawn(move || clients.watch(n, from)));
        let kills = std::env::var("STEAD_KILLS").map_or(KILLS, |kills| kills.parse().expect("it is a number"));
        let outages: Vec<Duration> = (0..kills).map(|_| clients.kill_leader()).collect();
        drop(ending);
        writers.into_iter().for_each(|writer| writer.join().unwrap());
        rack.cluster.kubectl("create configmap last").ok();
        (outages, watchers.map(|watcher| watcher.join().unwrap()))
    });
    let acknowledged = clients.acknowledged.lock().unwrap();
    for (machine, events) in SERVERS.into_iter().zip(watched) {
        let named = |map: &Value| (version(map), map["metadata"]["name"].as_str().unwrap_or_default().to_owned());
        let stored: BTreeMap<u64, String> = list(machine)["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(named)
            .filter(|(at, name)| *at > from && name != "last")
            .collect();
        let lost: Vec<_> = acknowledged.iter().filter(|(at, (name, _))| stored.get(at) != Some(name)).collect();
        assert!(lost.is_empty(), "{machine} has lost {lost:?}");
        assert!(events == stored, "a watch has delivered {} of {} objects", events.len(), stored.len());
    }
    outages.sort();
    println!(
        "{} writes; the next one came after {:?} (median), {:?} at most",
        acknowledged.len(),
        outages[outages.len() / 2],
        outages[outages.len() - 1]
    );
    assert!(outages[outages.len() / 2] < Duration::from_secs(3));
}

#[test]
fn a_lost_leader_is_replaced_before_its_lease_expires() {
    // etcd extends every lease after an election of its own, so waiting for the lease takes four seconds at least.
    const LEASE_EXPIRES: Duration = Duration::from_secs(4);
    let rack = Rack::new("failover-machine", 3, "");
    rack.start_servers("--no-node");
    let rounds = std::env::var("STEAD_LOSSES").map_or(3, |rounds| rounds.parse().expect("it is a number"));
    let lose_leader = |_| {
        let lost = rack.leader("a");
        let other = SERVERS.into_iter().find(|other| *other != lost).unwrap();
        let outage = rack.lose(lost, other);
        let successor = rack.leader(other);
        rack.connect(lost, true);
        rack.cluster.eventually(&format!("via {lost} create configmap back-$RANDOM"));
        rack.cluster.eventually(&rack.etcdctl("endpoint health"));
        assert_eq!(rack.leader(lost), successor, "a server that comes back deposes nobody");
        outage
    };
    let mut outages: Vec<Duration> = (0..rounds).map(lose_leader).collect();
    outages.sort();
    println!("writes went on after {outages:.2?}");
    assert!(outages[0] < LEASE_EXPIRES, "{outages:?}");
}

#[test]
fn a_follower_that_was_cut_off_does_not_take_the_leader_for_lost() {
    let rack = Rack::new("failover-follower", 1, "");
    rack.start_servers("--no-node");
    let leader = rack.leader("a");
    // The only member of etcd is on machine a.
    let follower = if leader == "b" { "c" } else { "b" };
    let write = format!("via {follower} create configmap note-$RANDOM");
    rack.cluster.eventually(&write);
    rack.connect(follower, false);
    rack.cluster.eventually(&format!("stead status --data-dir {follower} | grep 'trouble .*etcd'"));
    rack.connect(follower, true);
    rack.cluster.eventually(&write);
    assert_eq!(rack.leader(follower), leader);
}
