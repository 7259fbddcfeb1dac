//! Workloads with many pods: up, rolling update and down; `sets` runs them on a fake kubelet of our own.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use stead_json::{Value, json};

use crate::client::{Connection, Target};
use crate::crud::{make_namespace, remove_namespace};
use crate::kubelet::{Kubelet, NODE};
use crate::media_type::Events;
use crate::plan::Plan;
use crate::stats::report;

const NAMESPACE: &str = "stead-bench-sets";
/// What a workload has for one step beside its pods' share.
const DEADLINE: Duration = Duration::from_secs(300);
const DEADLINE_PER_POD: Duration = Duration::from_millis(200);

type Watch = (Incoming, Connection);

pub async fn run(target: &Target, plan: &Plan) -> Result<()> {
    make_namespace(target, NAMESPACE).await?;
    let kubelet = Kubelet::start(target).await?;
    for policy in ["OrderedReady", "Parallel"] {
        let set = Workload {
            kind: Kind::StatefulSet(policy),
            pods: plan.pods,
            namespace: NAMESPACE,
            node: Some(NODE),
            max_unavailable: None,
        };
        set.measure(target).await?;
    }
    drop(kubelet);
    remove_namespace(target, NAMESPACE).await?;
    target.connect().await?.delete(&format!("/api/v1/nodes/{NODE}"), &json!({})).await
}

#[derive(Clone, Copy)]
pub enum Kind {
    Deployment,
    /// With this podManagementPolicy.
    StatefulSet(&'static str),
    /// A Parallel StatefulSet with a claim for each pod and a headless Service.
    Claims,
}

pub struct Workload {
    pub kind: Kind,
    pub pods: usize,
    pub namespace: &'static str,
    /// The node for all its pods; None: wherever the scheduler puts them.
    pub node: Option<&'static str>,
    /// The `maxUnavailable` of a Parallel StatefulSet; None: one pod.
    pub max_unavailable: Option<&'static str>,
}

impl Workload {
    pub fn title(&self) -> &'static str {
        match self.kind {
            Kind::Deployment => "Deployment",
            Kind::StatefulSet(policy) => policy,
            Kind::Claims => "Claims",
        }
    }

    pub fn name(&self) -> String {
        self.title().to_lowercase()
    }

    fn collection(&self) -> String {
        let plural = match self.kind {
            Kind::Deployment => "deployments",
            Kind::StatefulSet(_) | Kind::Claims => "statefulsets",
        };
        format!("/apis/apps/v1/namespaces/{}/{plural}", self.namespace)
    }

    /// Brings it up, replaces every pod, takes it down, and reports how many pods a second each took.
    pub async fn measure(&self, target: &Target) -> Result<()> {
        self.report("up", self.bring_up(target).await?);
        self.update_and_remove(target).await
    }

    pub fn report(&self, step: &str, took: Duration) {
        report(&format!("{} {step} (pods)", self.title()), self.pods, took, &mut []);
    }

    /// Creates it. Returns the time until all its pods were ready.
    pub async fn bring_up(&self, target: &Target) -> Result<Duration> {
        let mut connection = target.connect().await?;
        if matches!(self.kind, Kind::Claims) {
            let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": self.name()},
                "spec": {"clusterIP": "None", "selector": {"app": self.name()}, "ports": [{"port": 80}]}});
            connection.post(&format!("/api/v1/namespaces/{}/services", self.namespace), &service).await?;
        }
        // The handshake of the watch would be a large part of the time of a small set.
        let watch = self.watch(target).await?;
        let begun = Instant::now();
        connection.post(&self.collection(), &self.object()).await?;
        self.wait(target, Some(watch), |status| status["readyReplicas"] == self.pods).await?;
        Ok(begun.elapsed())
    }

    fn path(&self) -> String {
        format!("{}/{}", self.collection(), self.name())
    }

    /// Replaces every pod and takes it down, and reports both.
    pub async fn update_and_remove(&self, target: &Target) -> Result<()> {
        self.report("rolling update", self.update(target).await?);
        self.report("down", self.remove(target).await?);
        Ok(())
    }

    /// Changes its template. Returns the time until every pod was replaced.
    pub async fn update(&self, target: &Target) -> Result<Duration> {
        let pods = self.pods;
        let begun = Instant::now();
        let patch = json!({"spec": {"template": {"metadata": {"annotations": {"round": "2"}}}}});
        // A connection for each step: the server closes idle ones.
        target.connect().await?.merge_patch(&self.path(), &patch).await?;
        self.wait(target, None, |status| {
            status["updatedReplicas"] == pods
                && status["readyReplicas"] == pods
                && status["replicas"] == pods
                && status["observedGeneration"] == 2
                && status["currentRevision"] == status["updateRevision"]
        })
        .await?;
        Ok(begun.elapsed())
    }

    /// Scales it to zero and deletes it. Returns the time until its pods were gone.
    pub async fn remove(&self, target: &Target) -> Result<Duration> {
        let begun = Instant::now();
        target.connect().await?.merge_patch(&self.path(), &json!({"spec": {"replicas": 0}})).await?;
        self.wait(target, None, |status| {
            ["replicas", "terminatingReplicas"].iter().all(|count| status[count].as_u64().unwrap_or(0) == 0)
        })
        .await?;
        let took = begun.elapsed();
        target.connect().await?.delete(&self.path(), &json!({})).await?;
        Ok(took)
    }

    fn object(&self) -> Value {
        let name = self.name();
        let mut template = json!({"metadata": {"labels": {"app": name}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "none"}]}});
        if let Some(node) = self.node {
            template["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        }
        let mut spec = json!({"replicas": self.pods, "selector": {"matchLabels": {"app": name}}, "template": template});
        let policy = match self.kind {
            Kind::Deployment => None,
            Kind::StatefulSet(policy) => Some(policy),
            Kind::Claims => {
                spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"},
                    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}]);
                Some("Parallel")
            }
        };
        if let Some(policy) = policy {
            spec["serviceName"] = json!(name);
            spec["podManagementPolicy"] = json!(policy);
        }
        if let Some(most) = self.max_unavailable.filter(|_| policy == Some("Parallel")) {
            spec["updateStrategy"] = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": most}});
        }
        let kind = if policy.is_some() { "StatefulSet" } else { "Deployment" };
        json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
    }

    async fn watch(&self, target: &Target) -> Result<Watch> {
        let path = format!("{}?watch=true&fieldSelector=metadata.name%3D{}", self.collection(), self.name());
        let mut connection = target.connect().await?;
        Ok((connection.open(Method::GET, &path, "", Default::default()).await?, connection))
    }

    /// Watches it until its status is as wanted. A watch that the server ends begins anew.
    async fn wait(&self, target: &Target, mut opened: Option<Watch>, wanted: impl Fn(&Value) -> bool) -> Result<()> {
        let watch = async {
            loop {
                let (mut body, _connection) = match opened.take() {
                    Some(watch) => watch,
                    None => self.watch(target).await?,
                };
                let (mut events, mut is_done) = (Events::of(target.format, 1), false);
                while let Some(Ok(frame)) = body.frame().await {
                    let Ok(data) = frame.into_data() else { continue };
                    events.feed(&data, |event| {
                        is_done = is_done || wanted(&event["object"]["status"]);
                        Ok(())
                    })?;
                    if is_done {
                        return Ok(());
                    }
                }
            }
        };
        let limit = DEADLINE + DEADLINE_PER_POD * self.pods as u32;
        match tokio::time::timeout(limit, watch).await {
            Ok(outcome) => outcome,
            Err(_) => bail!("{} was not as wanted within {} s", self.name(), limit.as_secs()),
        }
    }
}
