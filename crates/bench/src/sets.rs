//! Workloads with many pods: up, rolling update and down; `sets` runs them on a fake kubelet of our own.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use http::Method;
use http_body_util::BodyExt;
use stead_json::{Value, json};

use crate::client::Target;
use crate::crud::{make_namespace, remove_namespace};
use crate::form::Events;
use crate::kubelet::{Kubelet, NODE};
use crate::plan::Plan;
use crate::stats::report;

const NAMESPACE: &str = "stead-bench-sets";
/// What a workload has for one step beside its pods' share.
const DEADLINE: Duration = Duration::from_secs(300);
const DEADLINE_PER_POD: Duration = Duration::from_millis(200);

pub async fn run(target: &Target, plan: &Plan) -> Result<()> {
    make_namespace(target, NAMESPACE).await?;
    let kubelet = Kubelet::start(target).await?;
    for policy in ["OrderedReady", "Parallel"] {
        let set = Workload { kind: Kind::StatefulSet(policy), pods: plan.pods, namespace: NAMESPACE, node: Some(NODE) };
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
}

pub struct Workload {
    pub kind: Kind,
    pub pods: usize,
    pub namespace: &'static str,
    /// The node for all its pods; None: wherever the scheduler puts them.
    pub node: Option<&'static str>,
}

impl Workload {
    fn title(&self) -> &'static str {
        match self.kind {
            Kind::Deployment => "Deployment",
            Kind::StatefulSet(policy) => policy,
        }
    }

    fn name(&self) -> String {
        self.title().to_lowercase()
    }

    fn collection(&self) -> String {
        let plural = match self.kind {
            Kind::Deployment => "deployments",
            Kind::StatefulSet(_) => "statefulsets",
        };
        format!("/apis/apps/v1/namespaces/{}/{plural}", self.namespace)
    }

    /// Brings it up, replaces every pod, takes it down, and reports how many pods a second each took.
    pub async fn measure(&self, target: &Target) -> Result<()> {
        let (pods, path) = (self.pods, format!("{}/{}", self.collection(), self.name()));
        let mut connection = target.connect().await?;
        let timed = |what: &str, begun: Instant| {
            report(&format!("{} {what} (pods)", self.title()), pods, begun.elapsed(), &mut []);
        };

        let begun = Instant::now();
        connection.post(&self.collection(), &self.object()).await?;
        self.wait(target, |status| status["readyReplicas"] == pods).await?;
        timed("up", begun);

        let begun = Instant::now();
        let patch = json!({"spec": {"template": {"metadata": {"annotations": {"round": "2"}}}}});
        connection.merge_patch(&path, &patch).await?;
        self.wait(target, |status| {
            status["updatedReplicas"] == pods
                && status["readyReplicas"] == pods
                && status["replicas"] == pods
                && status["observedGeneration"] == 2
                && status["currentRevision"] == status["updateRevision"]
        })
        .await?;
        timed("rolling update", begun);

        let begun = Instant::now();
        connection.merge_patch(&path, &json!({"spec": {"replicas": 0}})).await?;
        self.wait(target, |status| status["replicas"].as_u64().unwrap_or(0) == 0 && status["observedGeneration"] == 3)
            .await?;
        timed("down", begun);
        connection.delete(&path, &json!({})).await
    }

    fn object(&self) -> Value {
        let name = self.name();
        let mut template = json!({"metadata": {"labels": {"app": name}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "none"}]}});
        if let Some(node) = self.node {
            template["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        }
        let mut spec = json!({"replicas": self.pods, "selector": {"matchLabels": {"app": name}}, "template": template});
        let kind = match self.kind {
            Kind::Deployment => "Deployment",
            Kind::StatefulSet(policy) => {
                spec["serviceName"] = json!(name);
                spec["podManagementPolicy"] = json!(policy);
                "StatefulSet"
            }
        };
        json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
    }

    /// Watches it until its status is as wanted. A watch that the server ends begins anew.
    async fn wait(&self, target: &Target, wanted: impl Fn(&Value) -> bool) -> Result<()> {
        let path = format!("{}?watch=true&fieldSelector=metadata.name%3D{}", self.collection(), self.name());
        let watch = async {
            loop {
                let mut connection = target.connect().await?;
                let mut body = connection.open(Method::GET, &path, "", Default::default()).await?;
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
