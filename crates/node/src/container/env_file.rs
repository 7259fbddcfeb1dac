//! Variables whose values are in a file of a volume (`fileKeyRef`). The machine reads them when it starts the
//! container.
//!
//! Guarantees: until then the agent uses a placeholder that no string of a pod can contain, so that everything that
//! refers to the variable contains the placeholder too.
//! Upstream: `makeEnvironmentVariables` of the kubelet.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::Container;

use crate::action::FileValue;

/// The container with placeholders for such values, and the values' places.
pub fn marked(container: &Container) -> (Cow<'_, Container>, Vec<FileValue>) {
    let is_in_file = |source: Option<&k8s_openapi::api::core::v1::EnvVarSource>| {
        source.is_some_and(|source| source.file_key_ref.is_some())
    };
    if !container.env.iter().flatten().any(|variable| is_in_file(variable.value_from.as_ref())) {
        return (Cow::Borrowed(container), Vec::new());
    }
    let mut container = container.clone();
    let mut values = Vec::new();
    for (number, variable) in container.env.iter_mut().flatten().enumerate() {
        let Some(key) = variable.value_from.as_mut().and_then(|source| source.file_key_ref.take()) else { continue };
        // Arguments and variables of a process cannot contain a zero byte.
        let mark = format!("\0{number}\0");
        variable.value_from = None;
        variable.value = Some(mark.clone());
        values.push(FileValue {
            name: variable.name.clone(),
            mark,
            volume: key.volume_name,
            path: key.path,
            key: key.key,
            is_optional: key.optional == Some(true),
        });
    }
    (Cow::Owned(container), values)
}
