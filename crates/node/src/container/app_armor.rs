//! The AppArmor profile of a container, and the rejection of pods that need AppArmor on a machine without it.
//!
//! Upstream: pkg/security/apparmor. The container's field wins, then its deprecated annotation, then the pod's field.

use k8s_openapi::api::core::v1::{self as core, AppArmorProfile, Pod};

use crate::action::AppArmor;

const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

pub fn profile(pod: &Pod, container: &core::Container) -> AppArmor {
    let own = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    let annotations = pod.metadata.annotations.as_ref();
    let annotated = annotations.and_then(|all| all.get(&format!("{ANNOTATION}{}", container.name)));
    let of_pod = of_pod(pod).map(of_field);
    own.map(of_field).or_else(|| annotated.and_then(|text| of_annotation(text))).or(of_pod).unwrap_or_default()
}

/// Why a machine without AppArmor rejects the pod.
pub fn refusal(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut all = containers.map(|container| profile(pod, container)).chain(of_pod(pod).map(of_field));
    let is_wanted = all.any(|profile| matches!(profile, AppArmor::RuntimeDefault | AppArmor::Localhost(_)));
    is_wanted.then(|| "Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned())
}

fn of_pod(pod: &Pod) -> Option<&AppArmorProfile> {
    pod.spec.as_ref()?.security_context.as_ref()?.app_armor_profile.as_ref()
}

fn of_field(profile: &AppArmorProfile) -> AppArmor {
    match profile.type_.as_str() {
        "Unconfined" => AppArmor::Unconfined,
        "Localhost" => AppArmor::Localhost(profile.localhost_profile.clone().unwrap_or_default()),
        _ => AppArmor::RuntimeDefault,
    }
}

fn of_annotation(text: &str) -> Option<AppArmor> {
    match text {
        "runtime/default" => Some(AppArmor::RuntimeDefault),
        "unconfined" => Some(AppArmor::Unconfined),
        _ => text.strip_prefix("localhost/").map(|name| AppArmor::Localhost(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    fn check(pod: stead_json::Value) -> (AppArmor, bool) {
        let pod: Pod = stead_json::from_value(pod).unwrap();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        (profile(&pod, container), refusal(&pod).is_some())
    }

    #[test]
    fn the_container_comes_before_its_annotation_and_that_before_the_pod() {
        let pod =
            json!({"securityContext": {"appArmorProfile": {"type": "Unconfined"}}, "containers": [{"name": "a"}]});
        let mut all = json!({"metadata": {}, "spec": pod});
        assert_eq!(check(all.clone()), (AppArmor::Unconfined, false));
        all["metadata"]["annotations"] = json!({format!("{ANNOTATION}a"): "localhost/mine"});
        assert_eq!(check(all.clone()), (AppArmor::Localhost("mine".into()), true));
        let own = json!({"appArmorProfile": {"type": "RuntimeDefault"}});
        all["spec"]["containers"][0]["securityContext"] = own;
        assert_eq!(check(all), (AppArmor::RuntimeDefault, true));
        assert_eq!(check(json!({"spec": {"containers": [{"name": "a"}]}})), (AppArmor::Unset, false));
    }
}
