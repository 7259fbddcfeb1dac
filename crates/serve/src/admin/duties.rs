//! All recurring duties that a server knows of, and the problems that their tests of disks and clocks show.

use jiff::{SignedDuration, Timestamp};
use stead_client::routes::problems::Problem;
use stead_control::duties::{self, Duty};
use stead_control::names::{LEASE, REPOSITORY, SET_BACKUP};
use stead_etcd::own::OwnEtcd;
use stead_io::clock;
use stead_io::prometheus::Page;
use stead_kinds::cronjob::schedule::Schedule;

use super::facts;
use crate::Server;
use crate::node::kubelet_api::Probe;

/// Half of what tokens allow for.
const SKEW_MAX: SignedDuration = SignedDuration::from_secs(30);

pub(super) struct Assigned {
    namespace: String,
    subject: String,
    duty: Duty,
    /// `None` if another rule makes its problem.
    advice: Option<&'static str>,
}

impl Assigned {
    fn to(subject: &str, duty: Duty, advice: Option<&'static str>) -> Assigned {
        Assigned { namespace: String::new(), subject: subject.into(), duty, advice }
    }

    pub fn problem(&self) -> Option<Problem> {
        let text = format!("{}; {}", self.duty.lapse(clock::now())?, self.advice?);
        Some(Problem::new("Overdue", &self.subject, text).in_namespace(&self.namespace))
    }
}

fn every(server: &Server, name: &'static str, period: std::time::Duration, last_success: Option<Timestamp>) -> Duty {
    let now = clock::now();
    let schedule = Schedule::Every(period.try_into().unwrap_or_default());
    Duty::new(name, &schedule, last_success, now - server.admin.started.elapsed(), now)
}

pub(super) fn of_machine(server: &Server) -> Vec<Assigned> {
    let own = &facts::own_name(server);
    let mut all = vec![Assigned::to(own, server.plane.commits(), None)];
    if let Some(etcd) = server.role.own_etcd() {
        let last = etcd.snapshot_time().and_then(|time| time.try_into().ok());
        all.push(Assigned::to(
            own,
            every(server, "snapshot of etcd", OwnEtcd::SNAPSHOT_EVERY, last),
            Some("see `stead logs`"),
        ));
    }
    for (name, validity) in facts::own_certificates(server) {
        all.push(Assigned::to(&format!("certificate {name} on {own}"), super::problems::renewal(validity), None));
    }
    all
}

/// A node judges by itself how long its tests may take.
pub(super) fn of_nodes(server: &Server) -> Vec<Assigned> {
    const ADVICE: Option<&str> = Some("its disk or its file server hangs; see `dmesg` on that machine");
    let duty = |name, probe: &Probe| Duty {
        name,
        last_success: probe.time,
        overdue_at: if probe.hangs { Timestamp::MIN } else { Timestamp::MAX },
    };
    let mut all = Vec::new();
    for (node, report) in server.fills.reports() {
        let reports = every(server, "report of its disks", crate::fills::INTERVAL, Some(report.received));
        all.push(Assigned::to(
            &node,
            reports,
            Some("see whether this server reaches its port, and whether their clocks agree"),
        ));
        for (name, probe) in &report.disks {
            all.push(Assigned::to(&format!("disk {name} on {node}"), duty("write", probe), ADVICE));
        }
        for (pod, probe) in &report.pods {
            all.push(Assigned {
                namespace: pod.namespace.to_string(),
                ..Assigned::to(&pod.name, duty("measurement of its claims", probe), ADVICE)
            });
        }
    }
    all
}

fn of_objects(server: &Server, kind: stead_api::KindName) -> Vec<Assigned> {
    let mut all = Vec::new();
    for object in server.plane.head().store.snapshot.list(kind, "") {
        for duty in duties::of(object, clock::now()) {
            all.push(Assigned {
                namespace: object.key.namespace.to_string(),
                ..Assigned::to(&object.key.name, duty, None)
            });
        }
    }
    all
}

fn without_sets(server: &Server) -> impl Iterator<Item = Assigned> {
    [of_machine(server), of_nodes(server), of_objects(server, REPOSITORY)].into_iter().flatten()
}

/// A tenant must not be able to stop the heartbeat.
pub(super) fn is_site_overdue(server: &Server) -> bool {
    without_sets(server).any(|one| one.namespace.is_empty() && one.duty.lapse(clock::now()).is_some())
}

pub(super) fn faults_of_nodes(server: &Server) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut skews = std::collections::BTreeMap::new();
    // A machine that is far ahead refuses the certificate with which this server asks it.
    for lease in server.plane.head().store.snapshot.list(LEASE, "kube-node-lease") {
        let renewed = lease.value()["spec"]["renewTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
        skews.extend(
            renewed
                .map(|time| (lease.key.name.to_string(), time.duration_since(clock::now()).max(SignedDuration::ZERO))),
        );
    }
    for (node, report) in server.fills.reports() {
        // The data directory and the volumes are usually on one disk.
        if let Some((name, why)) = report.disks.iter().find_map(|(name, probe)| Some((name, probe.refusal.as_ref()?))) {
            let text = format!("disk {name} takes no writes: {why}; see `dmesg` there, and repair or replace it");
            all.push(Problem::new("DiskRefusesWrites", &node, text));
        }
        for (pod, why) in report.pods.iter().filter_map(|(pod, probe)| Some((pod, probe.refusal.as_ref()?))) {
            let text = format!("its writes fail, because {why}; enlarge the claim, or repair its disk");
            all.push(Problem::new("ClaimRefusesWrites", &pod.name, text).in_namespace(&pod.namespace));
        }
        if report.skew.is_negative() {
            skews.insert(node, report.skew);
        }
    }
    for (node, skew) in skews.into_iter().filter(|(_, skew)| skew.abs() > SKEW_MAX) {
        let way = if skew.is_negative() { "behind" } else { "ahead of" };
        let text = format!(
            "its clock is {} s {way} that of {}; run `timedatectl set-ntp true` on both",
            skew.as_secs().abs(),
            facts::own_name(server)
        );
        all.push(Problem::new("ClockSkew", &node, text));
    }
    all
}

pub(super) fn metrics(page: &mut Page, server: &Server) {
    let all = Vec::from_iter(without_sets(server).chain(of_objects(server, SET_BACKUP)));
    let mut gauge = |name: &str, help: &str, value: fn(&Duty) -> i64| {
        page.gauge(name, help);
        for Assigned { namespace, subject, duty, .. } in &all {
            page.sample(&[("duty", duty.name), ("namespace", namespace), ("subject", subject)], value(duty));
        }
    };
    gauge("stead_duty_overdue", "1 while the next success of recurring work is overdue.", |duty| {
        duty.lapse(clock::now()).is_some().into()
    });
    gauge("stead_duty_last_success_timestamp_seconds", "Time of its last success, or 0.", |duty| {
        duty.last_success.map_or(0, Timestamp::as_second)
    });
}
