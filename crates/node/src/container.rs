//! Turns a container of a pod into the [`ContainerSpec`] of its next attempt: command, environment, mounts, user and
//! limits.
//!
//! Upstream: `generateContainerConfig` of the kubelet (security context merge, cgroup values, OOM score, runAsNonRoot).

pub mod app_armor;
pub mod env;
mod env_file;

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{self as core, Pod, PodSpec};

use crate::action::{
    ContainerRef, ContainerSpec, Device, DeviceRequest, Image, Mount, Propagation, Seccomp, Security,
    TerminationMessage,
};
use crate::cgroup;
use crate::image;
use crate::pod::plan::PlanContext;
use crate::pod::state::PodState;
use crate::policy::ulimits;
use crate::sandbox;
use crate::volume;

/// The spec of the container's next attempt.
///
/// # Errors
/// The message of a CreateContainerConfigError.
pub fn spec(
    pod: &PodState,
    typed: &Pod,
    container: &core::Container,
    image: &Image,
    context: &PlanContext,
) -> Result<ContainerSpec, String> {
    let (container, file_values) = env_file::marked(container);
    let container = container.as_ref();
    let security = security(typed, container);
    check_user(pod, typed, container, &security, image)?;
    let variables = env::environment(pod, typed, container, context)?;
    let none = Default::default();
    let expand = |list: &Option<Vec<String>>| {
        let lookup = env::lookup(&variables, &none);
        env::expand_all(list.as_deref().unwrap_or_default(), &lookup)
    };
    let command = expand(&container.command)?;
    let args = expand(&container.args)?;
    let mut mounts = mounts(typed, container, &variables)?;
    image::volume::resolve_mounts(pod, &mut mounts);
    let has_own_hosts = mounts.iter().any(|m| m.container_path == Path::new("/etc/hosts"));
    let policy = &context.config.policy;
    let asked_ulimits = pod.object.as_ref().and_then(|object| object.meta.annotation(ulimits::ANNOTATION));
    Ok(ContainerSpec {
        has_fence: context.config.fence_after.is_some()
            && pod.object.as_deref().is_some_and(stead_kinds::machine::has_fence),
        container: ContainerRef {
            pod: pod.pod.uid.clone(),
            name: container.name.clone(),
            attempt: pod.next_attempt(&container.name),
        },
        image_id: image.id.clone(),
        command,
        args,
        working_dir: container.working_dir.clone().filter(|d| !d.is_empty()),
        devices: devices(typed, container),
        device_requests: device_requests(typed, container),
        etc_hosts: (!has_own_hosts).then(|| sandbox::hosts(pod, typed, context.config)),
        security,
        resources: cgroup::resources(container.resources.as_ref(), typed.spec.as_ref().unwrap_or(&PodSpec::default())),
        ulimits: policy.ulimits.of_pod(asked_ulimits.unwrap_or_default())?,
        oom_score_adj: cgroup::oom_score_adj(typed, container, context.config.machine.memory_bytes),
        single_process_oom_kill: policy.single_process_oom_kill == Some(true),
        log_rotation: policy.logs,
        process_namespace_of: target(pod, &container.name)?,
        tty: container.tty == Some(true),
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
        termination_message: TerminationMessage {
            path: container.termination_message_path.as_deref().unwrap_or("/dev/termination-log").into(),
            fallback_to_logs_on_error: container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError"),
        },
        env: variables,
        file_values,
        filled_claims: crate::volume::seen_files::filled_claims(pod, typed, context.snapshot, &mounts),
        mounts,
    })
}

fn device_requests(typed: &Pod, container: &core::Container) -> Vec<DeviceRequest> {
    let mut init_containers = typed.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let is_init = init_containers.any(|init| init.name == container.name);
    let is_reusable = is_init && container.restart_policy.as_deref() != Some("Always");
    let mut requests = Vec::new();
    for (resource, amount) in container.resources.iter().flat_map(|all| all.limits.iter().flatten()) {
        let count = crate::pod::spec::quantity(amount).map_or(0, |amount| amount.value());
        if count > 0 && stead_kinds::pod_spec::resources::is_extended(resource) {
            requests.push(DeviceRequest { resource: resource.clone(), count: count as usize, is_reusable });
        }
    }
    requests
}

/// The running container whose process namespace an ephemeral container joins (`targetContainerName`).
fn target(pod: &PodState, name: &str) -> Result<Option<ContainerRef>, String> {
    let Some(target) = pod.target_of(name) else { return Ok(None) };
    let running = pod.newest(target).filter(|_| pod.is_running(target));
    let running = running.ok_or_else(|| format!("unable to find target container {target}"))?;
    Ok(Some(running.container.clone()))
}

fn mounts(typed: &Pod, container: &core::Container, variables: &[(String, String)]) -> Result<Vec<Mount>, String> {
    let none = Default::default();
    let lookup = env::lookup(variables, &none);
    let mut mounts = Vec::new();
    let mut budget = env::Budget::default();
    for mount in container.volume_mounts.iter().flatten() {
        let sub_path = match (mount.sub_path_expr.as_deref(), mount.sub_path.as_deref()) {
            (Some(expression), _) if !expression.is_empty() => {
                let path = env::expand(expression, &lookup, &mut budget)?;
                if path.contains("$(") {
                    return Err(format!("missing value for a variable of subPathExpr \"{expression}\""));
                }
                Some(path)
            }
            (_, Some(path)) if !path.is_empty() => Some(path.to_owned()),
            (_, _) => None,
        };
        if sub_path.as_ref().is_some_and(|path| path.starts_with('/') || path.split('/').any(|part| part == "..")) {
            return Err(format!("subPath \"{}\" must not be absolute or contain '..'", sub_path.unwrap_or_default()));
        }
        mounts.push(Mount {
            volume: mount.name.clone(),
            container_path: absolute(&mount.mount_path),
            sub_path,
            recursive_read_only: is_recursive_read_only(mount)?,
            read_only: mount.read_only == Some(true) || volume::is_read_only(typed, &mount.name),
            propagation: match mount.mount_propagation.as_deref() {
                Some("HostToContainer") => Propagation::HostToContainer,
                Some("Bidirectional") => Propagation::Bidirectional,
                Some(_) | None => Propagation::None,
            },
        });
    }
    Ok(mounts)
}

/// `recursiveReadOnly`. Every kernel that can run these containers supports it.
fn is_recursive_read_only(mount: &core::VolumeMount) -> Result<bool, String> {
    let refuse = |why: String| {
        let name = &mount.name;
        Err(format!(
            "failed to resolve recursive read-only mode: volume \"{name}\" requested recursive read-only mode, but it is {why}"
        ))
    };
    match (mount.recursive_read_only.as_deref(), mount.mount_propagation.as_deref()) {
        (None | Some("Disabled"), _) => Ok(false),
        _ if mount.read_only != Some(true) => refuse("not read-only".into()),
        (_, Some(propagation)) if propagation != "None" => {
            refuse(format!("not compatible with propagation \"{propagation}\""))
        }
        _ => Ok(true),
    }
}

fn devices(typed: &Pod, container: &core::Container) -> Vec<Device> {
    let device = |device: &core::VolumeDevice| Device {
        volume: device.name.clone(),
        container_path: absolute(&device.device_path),
        read_only: volume::is_read_only(typed, &device.name),
    };
    container.volume_devices.iter().flatten().map(device).collect()
}

fn absolute(path: &str) -> PathBuf {
    if path.starts_with('/') { PathBuf::from(path) } else { PathBuf::from(format!("/{path}")) }
}

/// Merges the container's securityContext over the pod's.
fn security(typed: &Pod, container: &core::Container) -> Security {
    let pod = typed.spec.as_ref().and_then(|s| s.security_context.clone()).unwrap_or_default();
    let own = container.security_context.clone().unwrap_or_default();
    let id = |value: Option<i64>| value.and_then(|v| u32::try_from(v).ok());
    let mut groups: Vec<u32> =
        pod.supplemental_groups.iter().flatten().filter_map(|g| u32::try_from(*g).ok()).collect();
    groups.extend(id(pod.fs_group));
    let capabilities = own.capabilities.unwrap_or_default();
    let seccomp = own.seccomp_profile.or(pod.seccomp_profile);
    Security {
        run_as_user: id(own.run_as_user.or(pod.run_as_user)),
        run_as_group: id(own.run_as_group.or(pod.run_as_group)),
        supplementary_groups: groups,
        strict_groups: pod.supplemental_groups_policy.as_deref() == Some("Strict"),
        app_armor: app_armor::profile(typed, container),
        selinux_label: own.se_linux_options.or(pod.se_linux_options).and_then(|options| label(&options)),
        privileged: own.privileged == Some(true),
        capabilities_add: capabilities.add.unwrap_or_default(),
        capabilities_drop: capabilities.drop.unwrap_or_default(),
        read_only_root: own.read_only_root_filesystem == Some(true),
        no_new_privileges: own.allow_privilege_escalation == Some(false),
        seccomp: match seccomp.as_ref().map(|s| s.type_.as_str()) {
            Some("RuntimeDefault") => Seccomp::RuntimeDefault,
            Some("Localhost") => Seccomp::Localhost(seccomp.and_then(|s| s.localhost_profile).unwrap_or_default()),
            Some(_) | None => Seccomp::Unconfined,
        },
        unmasked_proc: own.proc_mount.as_deref() == Some("Unmasked"),
    }
}

/// `seLinuxOptions: {}`, which many charts write, asks for nothing.
fn label(options: &core::SELinuxOptions) -> Option<String> {
    let parts =
        [&options.user, &options.role, &options.type_, &options.level].map(|part| part.as_deref().unwrap_or_default());
    parts.iter().any(|part| !part.is_empty()).then(|| parts.join(":"))
}

/// Enforces `runAsNonRoot`.
fn check_user(
    pod: &PodState,
    typed: &Pod,
    container: &core::Container,
    security: &Security,
    image: &Image,
) -> Result<(), String> {
    let of_pod = typed.spec.as_ref().and_then(|s| s.security_context.as_ref()).and_then(|s| s.run_as_non_root);
    let own = container.security_context.as_ref().and_then(|s| s.run_as_non_root);
    if own.or(of_pod) != Some(true) {
        return Ok(());
    }
    let place = format!("(pod: \"{}\", container: {})", pod.full_name(), container.name);
    let user = image.config.user.split(':').next().unwrap_or_default();
    match (security.run_as_user, user.parse::<u32>()) {
        (Some(0), _) => Err(format!("container's runAsUser breaks non-root policy {place}")),
        (Some(_), _) => Ok(()),
        (None, Ok(0)) => Err(format!("container has runAsNonRoot and image will run as root {place}")),
        (None, Ok(_)) => Ok(()),
        (None, Err(_)) if user.is_empty() => {
            Err(format!("container has runAsNonRoot and image will run as root {place}"))
        }
        (None, Err(_)) => Err(format!(
            "container has runAsNonRoot and image has non-numeric user ({user}), cannot verify user is non-root {place}"
        )),
    }
}
