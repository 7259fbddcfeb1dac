//! The pods that mount claims. Any image with a shell will do, because a static binary is uploaded into it.

use std::cell::Cell;

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_cli::flags::HelperFlags;
use stead_control::facts::list;
use stead_control::names::{POD, VOLUME_MOVE};
use stead_json::{Value, json};

use super::kubectl::{Kubectl, wait};
use super::transfer::Directory;
use super::{HELPER, checksum, shown, text, worker};
use crate::complain;
use crate::terminal::progress;

const IMAGE: &str = "docker.io/library/busybox:1.37";
const SCRATCH: &str = "/scratch";
const UPLOADED: &str = "/scratch/stead";
/// Where the built-in image has the binary of its node.
const BUILT_IN: &str = "/stead";
pub const READER: &str = "reader";
const WRITER: &str = "writer";

/// A helper pod that is not created yet.
pub struct Blueprint<'a> {
    cluster: &'a Kubectl,
    flags: &'a HelperFlags,
    claims: Vec<String>,
    pod: Value,
}

impl<'a> Blueprint<'a> {
    /// A ReadWriteOnce claim can be mounted only on the node of its `user`. Commands with the same `purpose` find
    /// each other's pods.
    pub fn reader(cluster: &'a Kubectl, flags: &'a HelperFlags, claim: &str, user: &Value, purpose: &str) -> Self {
        let mut blueprint = Blueprint::new(cluster, flags, vec![claim.into()], READER, purpose);
        let spec = &mut blueprint.pod["spec"];
        spec["nodeName"] = user["spec"]["nodeName"].clone();
        spec["securityContext"]["seLinuxOptions"] = user["spec"]["securityContext"]["seLinuxOptions"].clone();
        spec["tolerations"] = json!([{"operator": "Exists"}]);
        blueprint
    }

    /// The first pod of a claim decides where its volume is created, so this one is placed like the workload's.
    pub fn writer(cluster: &'a Kubectl, flags: &'a HelperFlags, claims: Vec<String>, pod_spec: &Value) -> Self {
        let mut blueprint = Blueprint::new(cluster, flags, claims, WRITER, "");
        // The replicas of one workload avoid each other.
        let siblings = json!({"stead.local/copy-siblings": checksum::short(&pod_spec.to_string())});
        let mut terms = Vec::new();
        for topology in ["kubernetes.io/hostname", "topology.kubernetes.io/zone"] {
            let term = json!({"topologyKey": topology, "labelSelector": {"matchLabels": siblings}});
            terms.push(json!({"weight": 100, "podAffinityTerm": term}));
        }
        for (name, value) in siblings.as_object().into_iter().flatten() {
            blueprint.pod["metadata"]["labels"][&**name] = value.clone();
        }
        let spec = &mut blueprint.pod["spec"];
        spec["nodeSelector"] = pod_spec["nodeSelector"].clone();
        spec["tolerations"] = pod_spec["tolerations"].clone();
        spec["affinity"] = json!({
            "nodeAffinity": pod_spec["affinity"]["nodeAffinity"],
            "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}
        });
        blueprint
    }

    fn new(cluster: &'a Kubectl, flags: &'a HelperFlags, claims: Vec<String>, role: &str, purpose: &str) -> Self {
        let mut volumes = vec![json!({"name": "scratch", "emptyDir": {}})];
        let mut mounts = vec![json!({"name": "scratch", "mountPath": SCRATCH})];
        for (index, claim) in claims.iter().enumerate() {
            let name = format!("claim-{index}");
            volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": claim}}));
            mounts.push(json!({"name": name, "mountPath": format!("/claims/{claim}"), "readOnly": role == READER}));
        }
        let default_image = if cluster.serves(VOLUME_MOVE) { stead_host::BUILT_IN } else { IMAGE };
        let container = json!({
            "name": "helper",
            "image": flags.helper_image.as_deref().unwrap_or(default_image),
            "command": ["sleep", "100000000"],
            "volumeMounts": mounts,
            // A quota may demand each of these.
            "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"cpu": "2", "memory": "2Gi"}}
        });
        let metadata = json!({
            "name": format!("stead-{role}-{}", checksum::short(&format!("{purpose} {}", claims.join(" ")))),
            "labels": {HELPER: role, "sidecar.istio.io/inject": "false"},
            "annotations": {"linkerd.io/inject": "disabled"}
        });
        // Only root can read all files and keep their owners. An fsGroup would change the files.
        let spec = json!({
            "containers": [container],
            "volumes": volumes,
            "securityContext": {"runAsUser": 0, "runAsGroup": 0},
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 1
        });
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        Blueprint { cluster, flags, claims, pod }
    }

    fn key(&self) -> Key {
        self.cluster.key(POD, text(&self.pod["metadata"]["name"]))
    }

    pub fn check(&self) -> Result<()> {
        for binary in &self.flags.helper_binary {
            binary.metadata().with_context(|| format!("--helper-binary {}", binary.display()))?;
        }
        if self.cluster.get(&self.key())?.is_some() {
            return Ok(());
        }
        self.cluster
            .check(&self.pod)
            .context("a helper pod, which runs as root within Pod Security `baseline`, is refused")
    }

    /// Takes over the pod of an interrupted command, because it knows what that has written.
    pub fn start(self) -> Result<Helper<'a>> {
        let key = self.key();
        let Blueprint { cluster, flags, claims, pod } = self;
        let found = cluster.get(&key)?;
        let is_reused = found.as_ref().is_some_and(is_running);
        let has_stamps = Cell::new(is_reused && pod["metadata"]["labels"][HELPER] == WRITER);
        let mut helper = Helper { cluster, flags, key, claims, program: BUILT_IN, has_stamps };
        progress::during(&format!("mounting {}", helper.claims.join(", ")), |_| {
            if !is_reused {
                if found.is_some() {
                    helper.delete()?;
                }
                cluster.create(&pod)?;
                wait(flags.pod_timeout, || helper.obstacle())?;
            }
            helper.install()
        })?;
        Ok(helper)
    }
}

fn is_running(pod: &Value) -> bool {
    let mut containers = list(&pod["status"]["containerStatuses"]).iter();
    pod["metadata"]["deletionTimestamp"].is_null()
        && containers.any(|container| container["name"] == "helper" && container["state"]["running"].is_object())
}

/// Dropping this deletes the pod, unless a retry needs its stamps.
pub struct Helper<'a> {
    cluster: &'a Kubectl,
    flags: &'a HelperFlags,
    key: Key,
    program: &'static str,
    pub claims: Vec<String>,
    pub has_stamps: Cell<bool>,
}

impl Helper<'_> {
    fn obstacle(&self) -> Result<Option<String>> {
        let pod = self.cluster.get(&self.key)?.context("somebody has deleted the helper pod")?;
        if is_running(&pod) {
            return Ok(None);
        }
        let status = &pod["status"];
        let has_crashed = status["containerStatuses"][0]["restartCount"].as_u64() > Some(0);
        ensure!(!has_crashed, "the helper pod has crashed; its image needs `sleep` and a shell");
        let waiting = &status["containerStatuses"][0]["state"]["waiting"];
        let hints = [&status["message"], &waiting["message"], &waiting["reason"], &status["conditions"][0]["message"]];
        let why = hints.into_iter().find_map(Value::as_str).unwrap_or("its volumes are not ready");
        Ok(Some(format!("the helper pod for {} does not run: {why}; see `kubectl events`", self.claims.join(", "))))
    }

    fn exec<'a>(&'a self, words: &[&'a str]) -> Vec<&'a str> {
        [&["exec", "-i", "-c=helper", &self.key.name, "--"], words].concat()
    }

    fn works(&self) -> bool {
        self.cluster
            .run(&self.exec(&[self.program, worker::COMMAND, "version"]))
            .is_ok_and(|found| found == worker::VERSION)
    }

    fn install(&mut self) -> Result<()> {
        for program in [BUILT_IN, UPLOADED] {
            self.program = program;
            if self.works() {
                return Ok(());
            }
        }
        for binary in self.flags.helper_binary.iter().chain([&std::env::current_exe()?]) {
            let bytes = std::fs::read(binary).with_context(|| binary.display().to_string())?;
            // A part of a binary may start, and crash later.
            let script = format!(
                "cd {SCRATCH} && cat > new && [ $(wc -c < new) = {} ] && chmod 755 new && mv new {UPLOADED}",
                bytes.len()
            );
            self.cluster.feed(&self.exec(&["sh", "-c", &script]), &bytes).context("upload into the helper pod")?;
            if self.works() {
                return Ok(());
            }
        }
        let machine = self.cluster.run(&self.exec(&["uname", "-m"]))?;
        bail!(
            "the helper pod cannot run this binary; give --helper-binary a static stead {} for {machine}",
            worker::VERSION
        )
    }

    pub fn directory(&self, claim: &str) -> Result<Directory> {
        Ok(Directory {
            worker: self.cluster.command(&self.exec(&[self.program]))?,
            path: format!("/claims/{claim}"),
            stamp: format!("{SCRATCH}/{}", checksum::short(claim)),
        })
    }

    /// Returns when the pod is gone.
    pub fn delete(&self) -> Result<()> {
        let timeout = format!("--timeout={}s", self.flags.pod_timeout);
        self.cluster.run(&["delete", &shown(&self.key), "--ignore-not-found", &timeout]).map(drop)
    }
}

impl Drop for Helper<'_> {
    fn drop(&mut self) {
        let pod = shown(&self.key);
        if self.has_stamps.get() {
            complain!("{pod} stays so that a retry can continue; to give up, delete it and {}", self.claims.join(", "));
        } else if let Err(error) = self.cluster.run(&["delete", &pod, "--ignore-not-found", "--wait=false"]) {
            complain!("{pod} could not be deleted: {error:#}");
        }
    }
}
