//! The conversions of removed versions: their own defaults and field names.

use stead_json::{Value, json};

use crate::defaulting::{each, object, object_or_new, put, set, set_text};

fn take(value: &mut Value, field: &str) -> Option<Value> {
    value.as_object_mut()?.remove(field).filter(|found| !found.is_null())
}

/// The selector used to default to the template's labels.
pub(super) fn selector(value: &mut Value) {
    let labels = value["spec"]["template"]["metadata"]["labels"].clone();
    if let Some(spec) = object(value, "spec")
        && labels.as_object().is_some_and(|labels| !labels.is_empty())
    {
        set(spec, "selector", json!({"matchLabels": labels}));
    }
}

fn rolling(spec: &mut Value, amount: &Value) {
    if let Some(strategy) = object_or_new(spec, "strategy") {
        set_text(strategy, "type", "RollingUpdate");
        if strategy["type"] == "RollingUpdate"
            && let Some(rolling) = object_or_new(strategy, "rollingUpdate")
        {
            set(rolling, "maxUnavailable", amount.clone());
            set(rolling, "maxSurge", amount.clone());
        }
    }
}

/// extensions/v1beta1 had no progress deadline, an unlimited revision history, and replaced one pod at a time.
pub(super) fn extensions_deployment(value: &mut Value) {
    selector(value);
    let Some(spec) = object(value, "spec") else { return };
    take(spec, "rollbackTo");
    set(spec, "progressDeadlineSeconds", i32::MAX);
    set(spec, "revisionHistoryLimit", i32::MAX);
    rolling(spec, &json!(1));
}

/// apps/v1beta1 kept two revisions.
pub(super) fn first_deployment(value: &mut Value) {
    selector(value);
    let Some(spec) = object(value, "spec") else { return };
    take(spec, "rollbackTo");
    set(spec, "revisionHistoryLimit", 2);
    rolling(spec, &json!("25%"));
}

fn on_delete(value: &mut Value) {
    selector(value);
    if let Some(spec) = object(value, "spec")
        && let Some(strategy) = object_or_new(spec, "updateStrategy")
    {
        set_text(strategy, "type", "OnDelete");
    }
}

/// apps/v1beta1 had the update strategy OnDelete.
pub(super) fn first_statefulset(value: &mut Value) {
    on_delete(value);
}

pub(super) fn extensions_daemonset(value: &mut Value) {
    on_delete(value);
    if let Some(spec) = object(value, "spec") {
        take(spec, "templateGeneration");
    }
}

/// Converts `serviceName` and `servicePort` to `service`.
fn backend_to_stored(backend: &mut Value) {
    let (name, port) = (take(backend, "serviceName"), take(backend, "servicePort"));
    let Some(name) = name else { return };
    let port = match port {
        Some(Value::String(text)) => json!({"name": text}),
        Some(number) => json!({"number": number}),
        None => json!({}),
    };
    set(backend, "service", json!({"name": name, "port": port}));
}

fn backend_from_stored(backend: &mut Value) {
    let Some(service) = take(backend, "service") else { return };
    put(backend, "serviceName", Some(service["name"].clone()));
    let port = &service["port"];
    let port = if port["name"].is_string() { &port["name"] } else { &port["number"] };
    put(backend, "servicePort", Some(port.clone()));
}

fn each_path(spec: &mut Value, act: fn(&mut Value)) {
    for rule in each(spec, "rules") {
        if let Some(http) = object(rule, "http") {
            each(http, "paths").for_each(act);
        }
    }
}

pub(super) fn ingress_to_stored(value: &mut Value) {
    let Some(spec) = object(value, "spec") else { return };
    if let Some(backend) = take(spec, "backend") {
        set(spec, "defaultBackend", backend);
    }
    if let Some(backend) = object(spec, "defaultBackend") {
        backend_to_stored(backend);
    }
    each_path(spec, |path| {
        if let Some(backend) = object(path, "backend") {
            backend_to_stored(backend);
        }
        set_text(path, "pathType", "ImplementationSpecific");
    });
}

pub(super) fn ingress_from_stored(value: &mut Value) {
    let Some(spec) = object(value, "spec") else { return };
    if let Some(mut backend) = take(spec, "defaultBackend") {
        backend_from_stored(&mut backend);
        put(spec, "backend", Some(backend));
    }
    each_path(spec, |path| {
        if let Some(backend) = object(path, "backend") {
            backend_from_stored(backend);
        }
    });
}

/// The metric source fields of an autoscaler.
const SOURCES: &[&str] = &["object", "pods", "resource", "containerResource", "external"];

/// The removed target field, its current field and target type.
const TARGETS: &[(&str, &str, &str)] = &[
    ("targetAverageUtilization", "averageUtilization", "Utilization"),
    ("targetAverageValue", "averageValue", "AverageValue"),
    ("averageValue", "averageValue", "AverageValue"),
    ("targetValue", "value", "Value"),
];

pub(super) fn autoscaler_to_stored(value: &mut Value) {
    let Some(spec) = object(value, "spec") else { return };
    for metric in each(spec, "metrics") {
        for name in SOURCES {
            if let Some(source) = object(metric, name) {
                source_to_stored(source, name);
            }
        }
    }
}

fn source_to_stored(source: &mut Value, name: &str) {
    // In an object metric, `target` used to be the described object.
    if name == "object"
        && source["target"]["kind"].is_string()
        && let Some(target) = take(source, "target")
    {
        put(source, "describedObject", Some(target));
    }
    if let Some(metric) = take(source, "metricName") {
        let mut found = json!({"name": metric});
        let selector = if name == "external" { "metricSelector" } else { "selector" };
        put(&mut found, "selector", take(source, selector));
        if found["selector"].is_null() {
            put(&mut found, "selector", None);
        }
        put(source, "metric", Some(found));
    }
    for (old, new, of) in TARGETS {
        if let Some(amount) = take(source, old)
            && let Some(target) = object_or_new(source, "target")
        {
            set(target, "type", *of);
            put(target, new, Some(amount));
        }
    }
}

pub(super) fn autoscaler_from_stored(value: &mut Value) {
    if let Some(spec) = object(value, "spec") {
        for metric in each(spec, "metrics") {
            for name in SOURCES {
                if let Some(source) = object(metric, name) {
                    source_from_stored(source, name);
                }
            }
        }
    }
    let Some(status) = object(value, "status") else { return };
    for metric in each(status, "currentMetrics") {
        for name in SOURCES {
            let Some(source) = object(metric, name) else { continue };
            let Some(current) = take(source, "current") else { continue };
            for (new, old) in [
                ("averageUtilization", "currentAverageUtilization"),
                ("averageValue", "currentAverageValue"),
                ("value", "currentValue"),
            ] {
                if !current[new].is_null() {
                    put(source, old, Some(current[new].clone()));
                }
            }
        }
    }
}

fn source_from_stored(source: &mut Value, name: &str) {
    if let Some(target) = take(source, "target") {
        let is_object = name == "object";
        for (new, old) in [
            ("averageUtilization", "targetAverageUtilization"),
            ("averageValue", if is_object { "averageValue" } else { "targetAverageValue" }),
            ("value", "targetValue"),
        ] {
            if !target[new].is_null() {
                put(source, old, Some(target[new].clone()));
            }
        }
    }
    if let Some(described) = take(source, "describedObject") {
        put(source, "target", Some(described));
    }
    if let Some(metric) = take(source, "metric") {
        put(source, "metricName", Some(metric["name"].clone()));
        let selector = if name == "external" { "metricSelector" } else { "selector" };
        if !metric["selector"].is_null() {
            put(source, selector, Some(metric["selector"].clone()));
        }
    }
}
