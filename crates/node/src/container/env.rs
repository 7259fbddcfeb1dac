//! The environment of a container, and `$(VAR)` in its values, command and arguments.
//!
//! Guarantees: `envFrom` comes before `env`, and a value may refer to variables before it. Both override the Service
//! variables (N-17). A missing required reference prevents the start with the kubelet's message
//! (CreateContainerConfigError).
//! Upstream: `makeEnvironmentVariables` of the kubelet, its envvars package, and third_party expansion.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{self as core, ConfigMap, Pod, Secret, Service};
use stead_api::Quantity;
use stead_store::Snapshot;

use crate::NodeConfig;
use crate::pod::plan::PlanContext;
use crate::pod::spec::quantity;
use crate::pod::state::PodState;

/// Linux starts no program with more arguments and environment than this; see execve(2).
const BYTES_MAX: usize = 6 << 20;

/// Counts the bytes that references produce. Each variable can double the one before it, or repeat a ConfigMap.
#[derive(Default)]
pub struct Budget {
    spent: usize,
}

impl Budget {
    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent += bytes;
        if self.spent > BYTES_MAX {
            return Err(format!("the variables of the container expand to more than {} MiB", BYTES_MAX >> 20));
        }
        Ok(())
    }
}

/// The variables of a container in order. Later ones override earlier ones.
///
/// # Errors
/// The text of `state.waiting.message`.
pub fn environment(
    pod: &PodState,
    typed: &Pod,
    container: &core::Container,
    context: &PlanContext,
) -> Result<Vec<(String, String)>, String> {
    let services = services(typed, context.snapshot);
    let mut own: Vec<(String, String)> = Vec::new();
    let mut budget = Budget::default();
    for source in container.env_from.iter().flatten() {
        add_all(source, &pod.pod.namespace, context.snapshot, &mut own, &mut budget)?;
    }
    for variable in &container.env.clone().unwrap_or_default() {
        let value = match (&variable.value, &variable.value_from) {
            (Some(text), _) if !text.is_empty() => Some(expand(text, &lookup(&own, &services), &mut budget)?),
            (_, Some(source)) => {
                let value = referenced(pod, typed, container, source, context)?;
                budget.spend(value.as_ref().map_or(0, String::len))?;
                value
            }
            (_, None) => Some(String::new()),
        };
        if let Some(value) = value {
            own.push((variable.name.clone(), value));
        }
    }
    let mut all: Vec<(String, String)> = vec![("HOSTNAME".into(), crate::sandbox::hostname(typed, context.config))];
    all.extend(services);
    all.extend(own);
    Ok(all)
}

/// Looks up the last value of a variable; the container's own variables override those of Services.
pub fn lookup<'a>(
    own: &'a [(String, String)],
    services: &'a BTreeMap<String, String>,
) -> impl Fn(&str) -> Option<String> + 'a {
    move |name| {
        let found = own.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value);
        found.or_else(|| services.get(name)).cloned()
    }
}

/// Replaces `$(NAME)` by the variable's value and `$$` by `$`. Unknown references stay as they are.
pub fn expand(text: &str, lookup: &dyn Fn(&str) -> Option<String>, budget: &mut Budget) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
        } else if let Some((name, after)) = rest.strip_prefix('(').and_then(|r| r.split_once(')')) {
            match lookup(name) {
                Some(value) => {
                    budget.spend(value.len())?;
                    out.push_str(&value);
                }
                None => {
                    out.push_str("$(");
                    out.push_str(name);
                    out.push(')');
                }
            }
            rest = after;
        } else {
            out.push('$');
        }
    }
    out.push_str(rest);
    Ok(out)
}

/// The same for the words of a command.
pub fn expand_all(words: &[String], lookup: &dyn Fn(&str) -> Option<String>) -> Result<Vec<String>, String> {
    let mut budget = Budget::default();
    words.iter().map(|word| expand(word, lookup, &mut budget)).collect()
}

fn add_all(
    source: &core::EnvFromSource,
    namespace: &str,
    snapshot: &Snapshot,
    own: &mut Vec<(String, String)>,
    budget: &mut Budget,
) -> Result<(), String> {
    let prefix = source.prefix.as_deref().unwrap_or_default();
    let mut add = |key: &str, value: &str| {
        budget.spend(prefix.len() + key.len() + value.len() + size_of::<(String, String)>())?;
        own.push((format!("{prefix}{key}"), value.to_owned()));
        Ok::<(), String>(())
    };
    if let Some(reference) = &source.config_map_ref {
        match snapshot.find("configmaps", namespace, &reference.name) {
            Some(object) => {
                let map = object.view::<ConfigMap>();
                for (key, value) in map.data.iter().flatten() {
                    add(key, value)?;
                }
            }
            None if reference.optional == Some(true) => {}
            None => return Err(format!("configmap \"{}\" not found", reference.name)),
        }
    }
    if let Some(reference) = &source.secret_ref {
        match snapshot.find("secrets", namespace, &reference.name) {
            Some(object) => {
                let secret = object.view::<Secret>();
                for (key, value) in secret.data.iter().flatten() {
                    add(key, &String::from_utf8_lossy(&value.0))?;
                }
            }
            None if reference.optional == Some(true) => {}
            None => return Err(format!("secret \"{}\" not found", reference.name)),
        }
    }
    Ok(())
}

fn referenced(
    pod: &PodState,
    typed: &Pod,
    container: &core::Container,
    source: &core::EnvVarSource,
    context: &PlanContext,
) -> Result<Option<String>, String> {
    let (namespace, snapshot) = (&pod.pod.namespace, context.snapshot);
    if let Some(field) = &source.field_ref {
        let path = &field.field_path;
        return this_field(pod, typed, path, context.config)
            .map(Some)
            .ok_or_else(|| format!("unsupported fieldPath: {path}"));
    }
    if let Some(selector) = &source.resource_field_ref {
        return resource_field(typed, selector, Some(&container.name), context.config).map(Some);
    }
    if let Some(key) = &source.config_map_key_ref {
        let is_optional = key.optional == Some(true);
        let Some(object) = snapshot.find("configmaps", namespace, &key.name) else {
            return if is_optional { Ok(None) } else { Err(format!("configmap \"{}\" not found", key.name)) };
        };
        return match object.view::<ConfigMap>().data.as_ref().and_then(|data| data.get(&key.key)) {
            Some(value) => Ok(Some(value.clone())),
            None if is_optional => Ok(None),
            None => Err(format!("couldn't find key {} in ConfigMap {namespace}/{}", key.key, key.name)),
        };
    }
    if let Some(key) = &source.secret_key_ref {
        let is_optional = key.optional == Some(true);
        let Some(object) = snapshot.find("secrets", namespace, &key.name) else {
            return if is_optional { Ok(None) } else { Err(format!("secret \"{}\" not found", key.name)) };
        };
        return match object.view::<Secret>().data.as_ref().and_then(|data| data.get(&key.key)) {
            Some(value) => Ok(Some(String::from_utf8_lossy(&value.0).into_owned())),
            None if is_optional => Ok(None),
            None => Err(format!("couldn't find key {} in Secret {namespace}/{}", key.key, key.name)),
        };
    }
    Ok(None)
}

fn this_field(pod: &PodState, typed: &Pod, path: &str, config: &NodeConfig) -> Option<String> {
    match path {
        "status.podIPs" => Some(config.addresses(pod.ip()).join(",")),
        "status.podIP" => Some(pod.ip().to_string()),
        _ => field(typed, path, config),
    }
}

/// A field of the pod as the downward API prints it (ID-09).
pub fn field(typed: &Pod, path: &str, config: &NodeConfig) -> Option<String> {
    let meta = &typed.metadata;
    let spec = typed.spec.as_ref();
    let text = |value: Option<&String>| Some(value.cloned().unwrap_or_default());
    match path {
        "metadata.name" => text(meta.name.as_ref()),
        "metadata.namespace" => text(meta.namespace.as_ref()),
        "metadata.uid" => text(meta.uid.as_ref()),
        "metadata.labels" => Some(pairs(meta.labels.as_ref())),
        "metadata.annotations" => Some(pairs(meta.annotations.as_ref())),
        "spec.nodeName" => text(spec.and_then(|s| s.node_name.as_ref())),
        "spec.serviceAccountName" => text(spec.and_then(|s| s.service_account_name.as_ref())),
        "status.hostIPs" => Some(config.addresses(config.node_ip).join(",")),
        "status.hostIP" => Some(config.node_ip.to_string()),
        _ => {
            let (map, key) = path.strip_suffix("']").and_then(|p| p.split_once("['"))?;
            let map = match map {
                "metadata.labels" => meta.labels.as_ref(),
                "metadata.annotations" => meta.annotations.as_ref(),
                _ => return None,
            };
            text(map.and_then(|m| m.get(key)))
        }
    }
}

/// `key="value"` lines, quoted as by Go's %q.
fn pairs(map: Option<&BTreeMap<String, String>>) -> String {
    let lines: Vec<String> = map.into_iter().flatten().map(|(k, v)| format!("{k}={}", quoted(v))).collect();
    lines.join("\n")
}

fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            c if (c as u32) < 0x20 => out.push_str(&format!("\\x{:02x}", c as u32)),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// The value of a `resourceFieldRef` such as `limits.cpu`, divided and rounded up. Without a limit it is the node's
/// allocatable amount.
///
/// # Errors
/// When the container or the resource does not exist.
pub fn resource_field(
    typed: &Pod,
    selector: &core::ResourceFieldSelector,
    own_name: Option<&str>,
    config: &NodeConfig,
) -> Result<String, String> {
    let name = selector.container_name.as_deref().filter(|n| !n.is_empty()).or(own_name).unwrap_or_default();
    let spec = typed.spec.as_ref();
    let mut all = spec.into_iter().flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    let container = all.find(|c| c.name == name).ok_or_else(|| format!("container {name} not found"))?;
    let (side, which) = selector
        .resource
        .split_once('.')
        .ok_or_else(|| format!("unsupported container resource : {}", selector.resource))?;
    let resources = container.resources.as_ref();
    let list = match side {
        "limits" => resources.and_then(|r| r.limits.as_ref()),
        "requests" => resources.and_then(|r| r.requests.as_ref()),
        _ => return Err(format!("unsupported container resource : {}", selector.resource)),
    };
    let given = list.and_then(|l| l.get(which)).and_then(quantity);
    let of_pod = || spec?.resources.as_ref()?.limits.as_ref()?.get(which).and_then(quantity).filter(|q| !q.is_zero());
    let of_node = || config.allocatable(which).filter(|_| crate::huge_pages::page_size(which).is_none());
    let found =
        given.filter(|q| !q.is_zero()).or_else(|| (side == "limits").then(|| of_pod().or_else(of_node)).flatten());
    let value = found.unwrap_or(Quantity::ZERO);
    let divisor =
        selector.divisor.as_ref().and_then(quantity).filter(|d| !d.is_zero()).unwrap_or(Quantity::from_int(1));
    let (value, divisor) =
        if which == "cpu" { (value.milli_value(), divisor.milli_value()) } else { (value.value(), divisor.value()) };
    let divisor = divisor.max(1);
    Ok(((i128::from(value) + i128::from(divisor) - 1) / i128::from(divisor)).to_string())
}

/// The variables of the Services that are visible to the pod (N-17).
pub fn services(typed: &Pod, snapshot: &Snapshot) -> BTreeMap<String, String> {
    let namespace = typed.metadata.namespace.as_deref().unwrap_or_default();
    let all = typed.spec.as_ref().and_then(|s| s.enable_service_links) != Some(false);
    let mut variables = BTreeMap::new();
    if let Some(object) = snapshot.find("services", "default", "kubernetes") {
        add_service(&object.view::<Service>(), &mut variables);
    }
    if all {
        for object in snapshot.list("services", namespace) {
            add_service(&object.view::<Service>(), &mut variables);
        }
    }
    variables
}

fn add_service(service: &Service, variables: &mut BTreeMap<String, String>) {
    let Some(spec) = &service.spec else { return };
    let Some(ip) = spec.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && *ip != "None") else { return };
    let name = service.metadata.name.as_deref().unwrap_or_default().to_uppercase().replace('-', "_");
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    variables.insert(format!("{name}_SERVICE_HOST"), ip.to_owned());
    for (index, port) in spec.ports.iter().flatten().enumerate() {
        let number = port.port;
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let lower = protocol.to_lowercase();
        if index == 0 {
            variables.insert(format!("{name}_SERVICE_PORT"), number.to_string());
            variables.insert(format!("{name}_PORT"), format!("{lower}://{host}:{number}"));
        }
        if let Some(port_name) = port.name.as_deref().filter(|n| !n.is_empty()) {
            let port_name = port_name.to_uppercase().replace('-', "_");
            variables.insert(format!("{name}_SERVICE_PORT_{port_name}"), number.to_string());
        }
        let prefix = format!("{name}_PORT_{number}_{protocol}");
        variables.insert(prefix.clone(), format!("{lower}://{host}:{number}"));
        variables.insert(format!("{prefix}_PROTO"), lower);
        variables.insert(format!("{prefix}_PORT"), number.to_string());
        variables.insert(format!("{prefix}_ADDR"), ip.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_expand_as_upstream() {
        let lookup = |name: &str| (name == "A").then(|| "x".to_owned());
        for (text, expected) in
            [("$(A)/$(B)", "x/$(B)"), ("$$(A)", "$(A)"), ("a$", "a$"), ("$(A", "$(A"), ("$A $()", "$A $()")]
        {
            assert_eq!(expand(text, &lookup, &mut Budget::default()).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_service_becomes_its_variables() {
        let service = stead_json::json!({"metadata": {"name": "my-db"}, "spec": {"clusterIP": "10.96.0.7",
            "ports": [{"name": "sql", "port": 5432}]}});
        let mut variables = BTreeMap::new();
        add_service(&stead_json::from_value(service).unwrap(), &mut variables);
        let text: Vec<String> = variables.iter().map(|(k, v)| format!("{k}={v}")).collect();
        expect_test::expect![[r#"
            MY_DB_PORT=tcp://10.96.0.7:5432
            MY_DB_PORT_5432_TCP=tcp://10.96.0.7:5432
            MY_DB_PORT_5432_TCP_ADDR=10.96.0.7
            MY_DB_PORT_5432_TCP_PORT=5432
            MY_DB_PORT_5432_TCP_PROTO=tcp
            MY_DB_SERVICE_HOST=10.96.0.7
            MY_DB_SERVICE_PORT=5432
            MY_DB_SERVICE_PORT_SQL=5432
        "#]]
        .assert_eq(&(text.join("\n") + "\n"));
    }

    #[test]
    fn variables_that_double_each_other_are_refused() {
        let doubled = |times: usize| {
            let mut budget = Budget::default();
            (0..times).try_fold("x".to_owned(), |last, _| expand("$(A)$(A)", &|_| Some(last.clone()), &mut budget))
        };
        assert_eq!(doubled(17).unwrap().len(), 128 << 10);
        assert!(doubled(24).unwrap_err().contains("more than 6 MiB"));
    }
}
