//! Draws pods from a seed. `@DIR@` and `@DEVICE-name@` in their objects stand for what each side has of its own.

use serde_json::{Value, json};

use crate::cluster::repository;
use crate::images::{Image, Layer};

/// Images with `look.c` that differ in their users.
pub fn images() -> Vec<Image> {
    let program =
        format!("{}/look-{}-{:?}", env!("CARGO_TARGET_TMPDIR"), std::process::id(), std::thread::current().id());
    let source = repository().join("crates/stead/tests/system/kubelet/look.c");
    let mut compiler = std::process::Command::new("gcc");
    compiler.args(["-static", "-O1", "-Wall", "-Wextra", "-Werror", "-o", &program]).arg(source);
    let compiled = compiler.output().unwrap();
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    let mut layer = Layer::default();
    layer.busybox();
    layer.file("bin/look", &std::fs::read(&program).unwrap(), 0o755);
    std::fs::remove_file(program).unwrap();
    layer.file("etc/passwd", b"root:x:0:0::/root:/bin/sh\napp:x:999:998::/home/app:/bin/sh\n", 0o644);
    layer.file("etc/group", b"root:x:0:\nwheel:x:10:root\napp:x:998:\ncerts:x:101:app\n", 0o644);
    layer.file("image-volume/file", b"", 0o644);
    let layer = layer.done();
    let configs = [
        ("root", json!({"Cmd": ["/bin/look", "pause"]})),
        ("name", json!({"User": "app", "Env": ["PATH=/bin", "A=image"], "Volumes": {"/image-volume": {}}})),
        ("number", json!({"User": "1001", "Env": ["HOME=/opt"], "WorkingDir": "/srv/new"})),
        ("group", json!({"User": "app:app", "Env": ["HOME=", "TERM=dumb"]})),
    ];
    let image =
        |(tag, config)| Image { names: vec![format!("docker.io/library/look:{tag}")], layer: layer.clone(), config };
    configs.into_iter().map(image).collect()
}

/// The objects that all pods refer to.
pub fn common() -> Vec<Value> {
    let data = json!({"key": "value", "other": "two\nlines"});
    vec![
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": data}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "settings"}, "stringData": data}),
    ]
}

pub struct Drawn {
    pub name: String,
    /// The pod, after its claims and volumes.
    pub objects: Vec<Value>,
    /// The flags of `kubectl exec`.
    pub exec_flags: &'static str,
    /// The reports that its processes write.
    pub roles: Vec<&'static str>,
    draws: u64,
}

impl Drawn {
    pub fn new(seed: u64) -> Drawn {
        let roles = vec!["main", "probe", "exec"];
        let mut drawn = Drawn { name: format!("pod-{seed}"), objects: Vec::new(), exec_flags: "", roles, draws: 0 };
        drawn.exec_flags = ["", "-i", "-it"][drawn.below(3)];
        let metadata = json!({"name": drawn.name, "labels": {"b": "2", "a": "1"}});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": drawn.spec()});
        drawn.objects.push(pod);
        drawn
    }

    fn below(&mut self, bound: usize) -> usize {
        self.draws += 1;
        let digest = ring::digest::digest(&ring::digest::SHA256, format!("{} {}", self.name, self.draws).as_bytes());
        usize::from(digest.as_ref()[0]) % bound
    }

    fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    fn one_of(&mut self, values: &Value) -> Value {
        values[self.below(values.as_array().unwrap().len())].clone()
    }

    /// An object in which each field is present one time in `times`, with one of its listed values.
    fn some_of(&mut self, times: usize, choices: Value) -> Value {
        let mut object = json!({});
        for (field, values) in choices.as_object().unwrap() {
            if self.one_in(times) {
                object[field] = self.one_of(values);
            }
        }
        object
    }

    fn spec(&mut self) -> Value {
        let choices = json!({"shareProcessNamespace": [true], "hostNetwork": [true], "hostname": ["other"], "subdomain": ["set"],
            "setHostnameAsFQDN": [true], "automountServiceAccountToken": [false], "restartPolicy": ["OnFailure"],
            "hostAliases": [[{"ip": "192.0.2.1", "hostnames": ["one", "two"]}]]});
        let mut spec = self.some_of(6, choices);
        let choices = json!({"runAsUser": [0, 999, 1001], "runAsGroup": [0, 3000], "fsGroup": [0, 2000],
            "supplementalGroups": [[5, 4000]], "fsGroupChangePolicy": ["Always", "OnRootMismatch"],
            "seccompProfile": [{"type": "RuntimeDefault"}], "sysctls": [[{"name": "kernel.shm_rmid_forced", "value": "1"}]]});
        spec["securityContext"] = self.some_of(2, choices);
        if spec["securityContext"]["runAsUser"].is_null() {
            // containerd 1.6 cannot start a sandbox that has only a group.
            spec["securityContext"].as_object_mut().unwrap().remove("runAsGroup");
        }
        let mut volumes = self.volumes();
        let mut main = self.container("main", &volumes);
        main["startupProbe"] = json!({"exec": {"command": ["look", "probe"]}, "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 99});
        if self.one_in(5) {
            main["args"] = json!(["crash-once"]);
        } else {
            main["lifecycle"] = json!({"postStart": {"exec": {"command": ["look", "hook"]}}});
            self.roles.push("hook");
        }
        let mut first = Vec::new();
        if self.one_in(3) {
            first.push(self.container("init", &volumes));
            self.roles.push("init");
        }
        if self.one_in(3) {
            let mut sidecar = self.container("sidecar", &volumes);
            sidecar["restartPolicy"] = json!("Always");
            sidecar["startupProbe"] = main["startupProbe"].clone();
            sidecar["startupProbe"]["exec"]["command"] = json!(["ls", "/out/sidecar"]);
            first.push(sidecar);
            self.roles.push("sidecar");
        }
        if self.one_in(8) && main["securityContext"]["privileged"].is_null() {
            volumes.push(self.claim("block"));
            main["volumeDevices"] = json!([{"name": "block", "devicePath": "/dev/block-volume"}]);
        }
        volumes.push(json!({"name": "out", "emptyDir": {}}));
        spec["volumes"] = json!(volumes);
        spec["initContainers"] = json!(first);
        spec["containers"] = json!([main]);
        spec
    }

    fn volumes(&mut self) -> Vec<Value> {
        let mode = self.one_of(&json!([0o644, 0o400, 0o755]));
        let items = json!([{"key": "key", "path": "key"}, {"key": "other", "path": "deep/key", "mode": 0o600}]);
        let fields = json!([{"path": "key", "fieldRef": {"fieldPath": "metadata.labels"}},
            {"path": "deep/key", "resourceFieldRef": {"containerName": "main", "resource": "limits.memory"}}]);
        let sources =
            json!([{"secret": {"name": "settings", "items": items}}, {"serviceAccountToken": {"path": "token"}}]);
        let mut volumes = vec![
            json!({"name": "empty", "emptyDir": {}}),
            json!({"name": "memory", "emptyDir": self.one_of(&json!([{"medium": "Memory"}, {"medium": "Memory", "sizeLimit": "8Mi"}]))}),
            json!({"name": "host", "hostPath": {"path": format!("@DIR@/host/{}", self.name), "type": "DirectoryOrCreate"}}),
            json!({"name": "files-map", "configMap": {"name": "settings", "defaultMode": mode, "items": items}}),
            json!({"name": "files-secret", "secret": {"secretName": "settings", "defaultMode": mode}}),
            json!({"name": "files-downward", "downwardAPI": {"defaultMode": mode, "items": fields}}),
            json!({"name": "files-projected", "projected": {"defaultMode": mode, "sources": sources}}),
        ];
        volumes.retain(|_| self.one_in(2));
        for (kind, times) in [("local", 3), ("disk", 8)] {
            if self.one_in(times) {
                volumes.push(self.claim(kind));
            }
        }
        volumes
    }

    /// A claim of a `local` volume: a directory (`local`), or a device with a file system (`disk`) or without
    /// (`block`).
    fn claim(&mut self, kind: &str) -> Value {
        let name = format!("{}-{kind}", self.name);
        let path = if kind == "local" { format!("@DIR@/local/{}", self.name) } else { format!("@DEVICE-{name}@") };
        let mode = if kind == "block" { "Block" } else { "Filesystem" };
        let anywhere = json!([{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]);
        let options = if kind == "block" { json!([]) } else { self.one_of(&json!([[], ["noatime"]])) };
        self.objects.push(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "16Mi"}, "volumeMode": mode, "storageClassName": name,
            "local": {"path": path}, "mountOptions": options, "nodeAffinity": {"required": {"nodeSelectorTerms": anywhere}}}}));
        self.objects.push(
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}, "volumeMode": mode,
            "storageClassName": name}}),
        );
        json!({"name": kind, "persistentVolumeClaim": {"claimName": name}})
    }

    fn container(&mut self, role: &str, volumes: &[Value]) -> Value {
        let variables = json!([{"name": "A", "value": "pod"}, {"name": "B", "value": "$(A) $$(A) $(C)"},
            {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
            {"name": "SECRET", "valueFrom": {"secretKeyRef": {"name": "settings", "key": "key"}}}]);
        let choices = json!({"tty": [true], "stdin": [true], "workingDir": ["/new/place", "/etc"], "env": [variables]});
        let mut container = self.some_of(4, choices);
        container["name"] = json!(role);
        container["image"] = self.one_of(&json!(["look:root", "look:root", "look:name", "look:number", "look:group"]));
        container["imagePullPolicy"] = json!("Never");
        container["command"] = json!(["look", role]);
        container["resources"] = self.one_of(&json!([{}, {"requests": {"cpu": "10m", "memory": "100Mi"}},
            {"limits": {"cpu": "100m", "memory": "64Mi"}},
            {"limits": {"cpu": "1500m", "memory": "200M"}, "requests": {"cpu": "1m", "memory": "32Mi"}}]));
        let capabilities = json!([{"drop": ["ALL"]}, {"drop": ["ALL"], "add": ["NET_BIND_SERVICE", "SYS_NICE"]},
            {"add": ["IPC_LOCK", "SYS_PTRACE"], "drop": ["NET_RAW"]}, {"add": ["SYS_ADMIN", "SYSLOG", "SYS_TIME"]},
            {"add": ["CHOWN", "KILL"], "drop": ["ALL", "KILL"]}]);
        let choices = json!({"capabilities": capabilities, "readOnlyRootFilesystem": [true], "runAsUser": [0, 101],
            "runAsGroup": [101], "seccompProfile": [{"type": "RuntimeDefault"}, {"type": "Unconfined"}]});
        container["securityContext"] = self.some_of(3, choices);
        match self.below(8) {
            0 => container["securityContext"]["privileged"] = json!(true),
            1..4 => container["securityContext"]["allowPrivilegeEscalation"] = json!(false),
            _ => {}
        }
        container["volumeMounts"] = json!(self.mounts(role, volumes));
        container
    }

    fn mounts(&mut self, role: &str, volumes: &[Value]) -> Vec<Value> {
        let mut mounts = vec![json!({"name": "out", "mountPath": "/out"})];
        for volume in volumes {
            let name = volume["name"].as_str().unwrap();
            let has_files = name.starts_with("files-");
            let read_only = self.one_in(4);
            mounts.push(json!({"name": name, "mountPath": format!("/v/{name}"), "readOnly": read_only}));
            if self.one_in(3) {
                let part = if has_files { "key" } else { "made/here" };
                mounts.push(json!({"name": name, "mountPath": format!("/v/part-of-{name}"), "subPath": part}));
            }
            if self.one_in(3) && (has_files || !read_only) {
                let inner = volumes[self.below(volumes.len())]["name"].as_str().unwrap();
                mounts.push(json!({"name": inner, "mountPath": format!("/v/{name}/{role}-nests-{inner}")}));
            }
            if name == "memory" && self.one_in(3) {
                mounts.push(json!({"name": name, "mountPath": "/dev/shm"}));
            }
        }
        mounts
    }
}
