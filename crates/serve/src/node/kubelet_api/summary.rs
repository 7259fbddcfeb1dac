//! `/stats/summary`: what a node, its pods and their containers use.
//!
//! The sizes of directories come from the last measurement (`background.rs`), so a new pod may lack them for a while.
//! Upstream: k8s.io/kubelet/pkg/apis/stats/v1alpha1.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use stead_api::time::rfc3339;
use stead_control::facts::list;
use stead_file_tree::usage::DiskUsage;
use stead_host::Host;
use stead_host::counters::{self, Counters};
use stead_host::usage::Usage;
use stead_json::{Value, json};
use stead_node::action::ContainerRef;

use super::background::Background;
use super::volume_stats::{Space, Volumes};
use super::{Machine, PodUsage, usage_of_node, usage_of_pods};

/// A request that follows another sooner gets the same rates.
const RATE_WINDOW_MIN: SignedDuration = SignedDuration::from_secs(5);

/// What one request leaves for the next.
#[derive(Default)]
pub struct Memory {
    containers: Background<BTreeMap<ContainerRef, ContainerFiles>>,
    images: Background<Option<Space>>,
    rates: Mutex<BTreeMap<String, Rate>>,
}

struct ContainerFiles {
    layer: Space,
    log: Space,
}

#[derive(Clone, Copy)]
struct Rate {
    at: Timestamp,
    cpu: Duration,
    nano_cores: u64,
}

impl Rate {
    /// The use of processors since the last look, or since the start if the counter is new.
    fn after(last: Option<Rate>, start: Timestamp, now: Timestamp, cpu: Duration) -> Rate {
        let since = match last.filter(|last| (start..=now).contains(&last.at) && last.cpu <= cpu) {
            Some(last) if now.duration_since(last.at) < RATE_WINDOW_MIN => return last,
            Some(last) => last,
            None => Rate { at: start, cpu: Duration::ZERO, nano_cores: 0 },
        };
        let seconds = now.duration_since(since.at).as_secs_f64().max(1.0);
        Rate { at: now, cpu, nano_cores: (cpu.saturating_sub(since.cpu).as_secs_f64() / seconds * 1e9) as u64 }
    }
}

struct Disks {
    own: Space,
    images: Option<Space>,
    containers: Arc<BTreeMap<ContainerRef, ContainerFiles>>,
    volumes: Arc<Volumes>,
}

impl Disks {
    fn of(machine: &Machine) -> Disks {
        let memory = &machine.activity.summary;
        let host = Arc::clone(machine.host);
        let own = Space::of_disk(host.data_directory()).unwrap_or_default();
        let images = host.image_store().directory().to_owned();
        Disks {
            own,
            images: *memory.images.latest(move || Space::of_directory(&images)),
            containers: memory.containers.latest(move || measure_containers(&host, own)),
            volumes: machine.volumes(),
        }
    }
}

fn measure_containers(host: &Host, disk: Space) -> BTreeMap<ContainerRef, ContainerFiles> {
    let mut found = BTreeMap::new();
    for container in host.running_containers() {
        let layer = Space { used: host.usage_of_layer(&container), ..disk };
        let log = Space { used: host.usage_of_log(&container), ..disk };
        found.insert(container, ContainerFiles { layer, log });
    }
    found
}

pub(super) fn of(machine: &Machine, query: &str) -> Value {
    let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let wants_disks = parameter("only_cpu_and_memory") != Some("true") && parameter("volumesOf").is_none();
    let disks = wants_disks.then(|| Disks::of(machine));
    let rates = || machine.activity.summary.rates.lock().unwrap_or_else(PoisonError::into_inner);
    let last_rates = rates().clone();
    let mut summary =
        Summary { machine, disks: disks.as_ref(), now: stead_io::clock::now(), last_rates, rates: BTreeMap::new() };
    let pods = usage_of_pods(machine.server, machine.host, machine.node);
    let node = summary.node(&pods);
    let mut shown = Vec::new();
    for used in &pods {
        let mut pod = summary.pod(used);
        // The dashboard gets the claims of one pod as they are now.
        if parameter("volumesOf") == Some(used.pod.meta.uid.as_str()) {
            let value = used.pod.value();
            let volumes = list(&value["spec"]["volumes"]).iter();
            pod["volume"] = volumes.filter_map(|volume| machine.volume(&used.pod.key.namespace, volume)).collect();
        }
        shown.push(pod);
    }
    *rates() = summary.rates;
    json!({"node": node, "pods": shown})
}

struct Summary<'a> {
    machine: &'a Machine<'a>,
    /// `None` if only processors and memory are wanted.
    disks: Option<&'a Disks>,
    now: Timestamp,
    last_rates: BTreeMap<String, Rate>,
    rates: BTreeMap<String, Rate>,
}

impl Summary<'_> {
    /// The fields that nodes, pods and containers share.
    fn common(&mut self, id: &str, start: Option<Timestamp>, usage: &Usage, counters: Counters) -> Value {
        let time = rfc3339(self.now);
        let start = start.unwrap_or(self.now);
        let rate = Rate::after(self.last_rates.remove(id), start, self.now, usage.cpu);
        self.rates.insert(id.to_owned(), rate);
        let cpu = u64::try_from(usage.cpu.as_nanos()).unwrap_or(u64::MAX);
        let mut shown = json!({
            "startTime": rfc3339(start),
            "cpu": {"time": self.now.to_string(), "usageNanoCores": rate.nano_cores, "usageCoreNanoSeconds": cpu},
            "memory": {"time": time, "usageBytes": usage.memory, "workingSetBytes": usage.working_set,
                "rssBytes": usage.rss, "pageFaults": counters.page_faults,
                "majorPageFaults": counters.major_page_faults},
            "swap": {"time": time, "swapUsageBytes": counters.swap_bytes},
        });
        if let Some(limit) = counters.memory_limit {
            shown["memory"]["availableBytes"] = json!(limit.saturating_sub(usage.working_set));
        }
        if let Some(available) = counters.swap_available {
            shown["swap"]["swapAvailableBytes"] = json!(available);
        }
        shown
    }

    fn node(&mut self, pods: &[PodUsage]) -> Value {
        let Machine { server, host, node, .. } = *self.machine;
        let boot = counters::boot_time();
        let mut all_pods = self.common("pods", boot, &host.usage_of_all_pods(), host.counters_of_all_pods());
        all_pods["name"] = json!("pods");
        let mut shown = self.common("node", boot, &usage_of_node(server, pods), counters::of_machine());
        shown["nodeName"] = json!(node);
        shown["systemContainers"] = json!([all_pods]);
        let Some(disks) = self.disks else { return shown };
        shown["network"] = self.network(Path::new("/proc/thread-self/net"));
        shown["rlimit"] =
            json!({"time": rfc3339(self.now), "maxpid": counters::tasks_max(), "curproc": counters::tasks()});
        shown["fs"] = disks.own.to_json();
        if let Some(images) = disks.images {
            shown["runtime"] = json!({"imageFs": images.to_json(), "containerFs": images.to_json()});
        }
        shown
    }

    fn pod(&mut self, used: &PodUsage) -> Value {
        let host = self.machine.host;
        let pod = &used.pod;
        let uid = &pod.meta.uid;
        let status = &pod.value()["status"];
        let mut ephemeral = DiskUsage::default();
        let mut containers = Vec::new();
        for (name, usage) in &used.containers {
            let Some(container) = host.current(uid, name) else { continue };
            let counters = host.counters_of_container(&container);
            let mut shown = self.common(&format!("{uid}/{name}"), started(status, name), usage, counters);
            shown["name"] = json!(name);
            if let Some(files) = self.disks.and_then(|disks| disks.containers.get(&container)) {
                shown["rootfs"] = files.layer.to_json();
                shown["logs"] = files.log.to_json();
                ephemeral += files.layer.used;
                ephemeral += files.log.used;
            }
            containers.push(shown);
        }
        let mut shown = self.common(uid, time(&status["startTime"]), &used.usage, host.counters_of_pod(uid));
        shown["podRef"] = json!({"name": &*pod.key.name, "namespace": &*pod.key.namespace, "uid": uid});
        shown["containers"] = containers.into();
        let Some(disks) = self.disks else { return shown };
        let mut volumes = Vec::new();
        for volume in disks.volumes.get(uid).into_iter().flatten() {
            let mut shown = volume.space.to_json();
            shown["name"] = json!(volume.name);
            if let Some(claim) = &volume.claim {
                shown["pvcRef"] = json!({"name": &*claim.name, "namespace": &*claim.namespace});
            }
            if volume.is_ephemeral {
                ephemeral += volume.space.used;
            }
            volumes.push(shown);
        }
        stead_kinds::defaulting::put_list(&mut shown, "volume", volumes);
        shown["ephemeral-storage"] = Space { used: ephemeral, ..disks.own }.to_json();
        shown["process_stats"] = json!({"process_count": host.processes_of_pod(uid)});
        if let Some(tables) = host.network_tables(uid) {
            shown["network"] = self.network(&tables);
        }
        shown
    }

    fn network(&self, tables: &Path) -> Value {
        let read = |name: &str| std::fs::read_to_string(tables.join(name)).unwrap_or_default();
        let mut shown = interfaces(&read("dev"), &read("route"), |name| self.machine.host.is_link_to_pod(name));
        shown["time"] = json!(rfc3339(self.now));
        shown
    }
}

fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// When a container began to run.
fn started(status: &Value, container: &str) -> Option<Timestamp> {
    let mut all = list(&status["containerStatuses"]).iter().chain(list(&status["initContainerStatuses"]));
    time(&all.find(|one| one["name"] == container)?["state"]["running"]["startedAt"])
}

/// From `/proc/net/dev` and `/proc/net/route`. The interface of the default route also stands at the top.
fn interfaces(devices: &str, routes: &str, leads_to_pod: impl Fn(&str) -> bool) -> Value {
    let default =
        routes.lines().filter_map(|line| line.split_once('\t')).find(|(_, rest)| rest.starts_with("00000000"));
    let default = default.map_or("eth0", |(name, _)| name);
    let mut all = Vec::new();
    for (name, counts) in devices.lines().filter_map(|line| line.trim_start().split_once(':')) {
        let count = |column| counts.split_whitespace().nth(column).and_then(|count| count.parse::<u64>().ok());
        if name != "lo" && !name.starts_with("veth") && !leads_to_pod(name) {
            all.push(json!({"name": name, "rxBytes": count(0), "rxErrors": count(2),
                "txBytes": count(8), "txErrors": count(10)}));
        }
    }
    let mut shown = all.iter().find(|one| one["name"] == default).cloned().unwrap_or_else(|| json!({"name": ""}));
    shown["interfaces"] = all.into();
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_covers_the_time_since_the_last_look_or_the_restart() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let first = Rate::after(None, at(0), at(100), Duration::from_secs(50));
        assert_eq!(first.nano_cores, 500_000_000);
        let next = |start, now, cpu| Rate::after(Some(first), at(start), at(now), Duration::from_secs(cpu)).nano_cores;
        assert_eq!(next(0, 101, 52), 500_000_000);
        assert_eq!(next(0, 110, 70), 2_000_000_000);
        assert_eq!(next(110, 170, 60), 1_000_000_000);
    }

    #[test]
    fn the_interface_of_the_default_route_stands_at_the_top() {
        let counts = "1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16";
        let devices = format!(" face |bytes\n    lo: {counts}\n  eno1: {counts}\n  eno2: {counts}\npod: {counts}\n");
        let mut shown =
            interfaces(&devices, "eno1\t0001A8C0\t00000000\neno2\t00000000\t0101A8C0\n", |name| name == "pod");
        assert_eq!(list(&shown["interfaces"]).len(), 2);
        shown["interfaces"] = Value::Null;
        assert_eq!(
            shown,
            json!({"name": "eno2", "rxBytes": 1, "rxErrors": 3, "txBytes": 9, "txErrors": 11, "interfaces": null})
        );
    }
}
