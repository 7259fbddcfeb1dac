//! Validates host namespaces, user namespaces, and the fields that only Linux or only Windows supports.

use k8s_openapi::api::core::v1::{Container, PodSpec};
use stead_api::Errors;
use stead_api::names::dns1123_subdomain;
use stead_json::{Value, json};

use super::ephemeral::as_container;
use crate::validation::{Path, list, text};

const HOSTNAME_MAX: usize = 64;

/// The fields of a pod's securityContext that Windows does not support, in the order of the errors.
const NOT_OF_WINDOWS_PODS: &[&str] = &[
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];

/// The same for containers.
const NOT_OF_WINDOWS_CONTAINERS: &[&str] = &[
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
];

pub fn validate(at: Path, spec: &PodSpec, errors: &mut Errors) {
    validate_host_process(at, spec, errors);
    validate_users(at, spec, errors);
    validate_hostname(at, spec, errors);
    match spec.os.as_ref().map(|os| os.name.as_str()) {
        Some("linux") => validate_linux(at, spec, errors),
        Some("windows") => validate_windows(at, spec, errors),
        _ => {}
    }
    validate_files_of_variables(at, spec, errors);
}

fn each_container(at: Path, spec: &PodSpec, visit: &mut dyn FnMut(Path, &Container)) {
    for (field, containers) in [("initContainers", list(&spec.init_containers)), ("containers", &spec.containers)] {
        let all = at.child(field);
        for (index, container) in containers.iter().enumerate() {
            visit(all.index(index), container);
        }
    }
    let all = at.child("ephemeralContainers");
    for (index, container) in list(&spec.ephemeral_containers).iter().enumerate() {
        visit(all.index(index), &as_container(container));
    }
}

/// A pod with its own user namespace (`hostUsers: false`) cannot use other namespaces or block devices of the
/// host.
fn validate_users(at: Path, spec: &PodSpec, errors: &mut Errors) {
    let is_own = spec.host_users == Some(false);
    each_container(at, spec, &mut |at, container| {
        let context = container.security_context.as_ref();
        if !is_own && context.is_some_and(|context| text(&context.proc_mount) == "Unmasked") {
            let at = at.child("securityContext");
            at.child("procMount").invalid(errors, "Unmasked", "`hostUsers` must be false to use `Unmasked`");
        }
    });
    if !is_own {
        return;
    }
    let shared = [("hostNetwork", spec.host_network), ("HostPID", spec.host_pid), ("HostIPC", spec.host_ipc)];
    for (field, _) in shared.iter().filter(|(_, is_shared)| *is_shared == Some(true)) {
        at.child(field).forbidden(errors, "when `hostUsers` is false");
    }
    each_container(at, spec, &mut |at, container| {
        if !list(&container.volume_devices).is_empty() {
            at.child("volumeDevices").forbidden(errors, "when `hostUsers` is false");
        }
    });
}

fn validate_hostname(at: Path, spec: &PodSpec, errors: &mut Errors) {
    let Some(name) = &spec.hostname_override else { return };
    let at = at.child("hostnameOverride");
    if spec.set_hostname_as_fqdn == Some(true) {
        at.forbidden(errors, "may not be specified when setHostnameAsFQDN is true");
    }
    if spec.host_network == Some(true) {
        at.forbidden(errors, "may not be specified when hostNetwork is true");
    }
    if name.len() > HOSTNAME_MAX {
        at.too_long(errors, HOSTNAME_MAX);
    }
    for message in dns1123_subdomain(name) {
        at.invalid(errors, name.as_str(), message);
    }
}

fn validate_linux(at: Path, spec: &PodSpec, errors: &mut Errors) {
    const DETAIL: &str = "windows options cannot be set for a linux pod";
    if spec.security_context.as_ref().is_some_and(|context| context.windows_options.is_some()) {
        at.child("securityContext").child("windowsOptions").forbidden(errors, DETAIL);
    }
    each_container(at, spec, &mut |at, container| {
        if container.security_context.as_ref().is_some_and(|context| context.windows_options.is_some()) {
            at.child("securityContext").child("windowsOptions").forbidden(errors, DETAIL);
        }
    });
}

fn validate_windows(at: Path, spec: &PodSpec, errors: &mut Errors) {
    const DETAIL: &str = "cannot be set for a windows pod";
    let forbid = |at: Path, context: Value, fields: &[&str], errors: &mut Errors| {
        for field in fields.iter().filter(|field| !context[**field].is_null()) {
            at.child(field).forbidden(errors, DETAIL);
        }
    };
    if spec.resources.is_some() {
        at.child("resources").forbidden(errors, "may not be set for a windows pod");
    }
    for (field, is_set) in [
        ("hostUsers", spec.host_users.is_some()),
        ("hostPID", spec.host_pid == Some(true)),
        ("hostIPC", spec.host_ipc == Some(true)),
        ("shareProcessNamespace", spec.share_process_namespace.is_some()),
    ] {
        if is_set {
            at.child(field).forbidden(errors, DETAIL);
        }
    }
    forbid(at.child("securityContext"), json!(spec.security_context), NOT_OF_WINDOWS_PODS, errors);
    each_container(at, spec, &mut |at, container| {
        let context = json!(container.security_context);
        forbid(at.child("securityContext"), context, NOT_OF_WINDOWS_CONTAINERS, errors);
    });
}

/// HostProcess containers of Windows: either all containers of a pod, or none.
fn validate_host_process(at: Path, spec: &PodSpec, errors: &mut Errors) {
    let of_pod = spec.security_context.as_ref().and_then(|context| context.windows_options.as_ref()?.host_process);
    let (mut all, mut chosen) = (0, 0);
    each_container(at, spec, &mut |at, container| {
        let context = container.security_context.as_ref();
        let own = context.and_then(|context| context.windows_options.as_ref()?.host_process);
        if let (Some(of_pod), Some(own)) = (of_pod, own)
            && of_pod != own
        {
            let detail = format!("pod hostProcess value must be identical if both are specified, was {of_pod}");
            let at = at.child("securityContext");
            at.child("windowsOptions").child("hostProcess").invalid(errors, own, detail);
        }
        all += 1;
        chosen += usize::from(own.or(of_pod) == Some(true));
    });
    if chosen == 0 {
        return;
    }
    if chosen != all {
        let detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        at.invalid(errors, "", detail);
    }
    if spec.host_network != Some(true) {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        at.child("hostNetwork").invalid(errors, false, detail);
    }
}

/// Validates `fileKeyRef`, which reads a file that another container of the pod has written.
fn validate_files_of_variables(at: Path, spec: &PodSpec, errors: &mut Errors) {
    each_container(at, spec, &mut |at, container| {
        let all = at.child("env");
        for (index, variable) in list(&container.env).iter().enumerate() {
            let key = variable.value_from.as_ref().and_then(|source| source.file_key_ref.as_ref());
            let Some(name) = key.map(|key| key.volume_name.as_str()) else { continue };
            let at = all.index(index);
            let at = at.child("valueFrom");
            let at = at.child("fileKeyRef");
            let at = at.child("volumeName");
            match list(&spec.volumes).iter().find(|volume| volume.name == name) {
                None => at.not_found(errors, name),
                Some(volume) if volume.empty_dir.is_none() => {
                    at.invalid(errors, name, "referenced volume must be of type emptyDir");
                }
                Some(_) => {}
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(spec: Value) -> Vec<String> {
        let mut errors = Errors::default();
        validate(Path::root("spec"), &stead_json::from_value(spec).unwrap(), &mut errors);
        errors.0.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn host_namespaces_need_host_users() {
        let container = json!({"name": "a", "volumeDevices": [{"name": "d", "devicePath": "/d"}]});
        let pod = json!({"hostUsers": false, "hostNetwork": true, "hostPID": true, "containers": [container]});
        assert_eq!(
            faults(pod),
            [
                "spec.hostNetwork: Forbidden: when `hostUsers` is false",
                "spec.HostPID: Forbidden: when `hostUsers` is false",
                "spec.containers[0].volumeDevices: Forbidden: when `hostUsers` is false",
            ]
        );
        let mut pod = json!({"containers": [{"name": "a", "securityContext": {"procMount": "Unmasked"}}]});
        let why = "spec.containers[0].securityContext.procMount: Invalid value: \"Unmasked\": `hostUsers` must be false to use `Unmasked`";
        assert_eq!(faults(pod.clone()), [why]);
        pod["hostUsers"] = json!(false);
        assert_eq!(faults(pod), Vec::<String>::new());
    }

    #[test]
    fn templates_can_omit_host_ports() {
        let check = |port: Value| {
            let ports = json!([{"containerPort": 9100, "protocol": "TCP", "hostPort": port}]);
            let mut spec = json!({"hostNetwork": true, "containers": [{"name": "a", "image": "i", "ports": ports}]});
            crate::pod_spec::default_pod_spec(&mut spec);
            let mut errors = Errors::default();
            let spec = stead_json::from_value(spec).unwrap();
            crate::pod_spec::validate_pod_spec(Path::root("spec"), &spec, &mut errors);
            errors.0.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!((check(json!(null)), check(json!(9100))), (vec![], vec![]));
        let why = "spec.containers[0].ports[0].hostPort: Invalid value: 80: must match `containerPort` when `hostNetwork` is true";
        assert_eq!(check(json!(80)), [why]);
    }

    #[test]
    fn fields_of_the_other_operating_system_are_rejected() {
        let mut pod = json!({"os": {"name": "windows"}, "securityContext": {"runAsUser": 1},
            "containers": [{"name": "a", "securityContext": {"privileged": true}}]});
        assert_eq!(
            faults(pod.clone()),
            [
                "spec.securityContext.runAsUser: Forbidden: cannot be set for a windows pod",
                "spec.containers[0].securityContext.privileged: Forbidden: cannot be set for a windows pod",
            ]
        );
        pod["os"]["name"] = json!("linux");
        pod["securityContext"]["windowsOptions"] = json!({"hostProcess": true});
        let expected = [
            "spec.hostNetwork: Invalid value: false: hostNetwork must be true if pod contains any hostProcess containers",
            "spec.securityContext.windowsOptions: Forbidden: windows options cannot be set for a linux pod",
        ];
        assert_eq!(faults(pod), expected);
    }

    #[test]
    fn file_key_references_need_an_empty_dir_volume() {
        let variable = |volume: &str| json!({"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": volume, "path": "f", "key": "A"}}});
        let container = json!({"name": "a", "env": [variable("made"), variable("config"), variable("none")]});
        let volumes = json!([{"name": "made", "emptyDir": {}}, {"name": "config", "configMap": {"name": "c"}}]);
        let at = |index: usize| format!("spec.containers[0].env[{index}].valueFrom.fileKeyRef.volumeName");
        assert_eq!(
            faults(json!({"volumes": volumes, "containers": [container]})),
            [
                format!("{}: Invalid value: \"config\": referenced volume must be of type emptyDir", at(1)),
                format!("{}: Not found: \"none\"", at(2)),
            ]
        );
    }
}
