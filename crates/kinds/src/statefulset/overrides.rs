//! What differs between the pods of a StatefulSet, by ordinal. It is an annotation of the pod template, and so
//! part of each revision.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use k8s_openapi::api::apps::v1::StatefulSetSpec;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde::{Deserialize, Deserializer};
use stead_api::{Errors, Quantity};
use stead_json::{Value, json};

use crate::defaulting::put;
use crate::pod_spec::defaults::default_template;
use crate::validation::Path;
use crate::workload::validate_pods;

pub const OVERRIDES: &str = "stead.local/overrides";
const OVERRIDES_MAX: usize = 100;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Override {
    #[serde(deserialize_with = "ordinals")]
    pub ordinals: Vec<RangeInclusive<i64>>,
    #[serde(default)]
    containers: Vec<ContainerOverride>,
    #[serde(default)]
    node_selector: BTreeMap<String, String>,
    node_affinity: Option<Value>,
    /// Sizes by the name of the claim template.
    #[serde(default)]
    pub claims: BTreeMap<String, Value>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ContainerOverride {
    name: String,
    #[serde(default)]
    env: Vec<Value>,
    resources: Option<Value>,
}

/// A number, a text with ranges, or a list of both.
fn ordinals<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<RangeInclusive<i64>>, D::Error> {
    super::options::ordinals(&Value::deserialize(from)?.to_string().replace(['"', '[', ']'], ""))
        .map_err(serde::de::Error::custom)
}

fn parse(text: &str) -> Result<Vec<Override>, String> {
    let document = stead_api::document::parse_yaml(text).map_err(|error| error.to_string())?;
    Vec::deserialize(&document.value).map_err(|error| error.to_string())
}

/// The overrides in a valid pod template.
pub fn of(template: &Value) -> Vec<Override> {
    template["metadata"]["annotations"][OVERRIDES].as_str().and_then(|text| parse(text).ok()).unwrap_or_default()
}

/// The pod template of one ordinal.
pub fn applied(template: &Value, ordinal: i64) -> Value {
    let mut own = of(template)
        .iter()
        .find(|one| one.is_for(ordinal))
        .and_then(|one| one.apply(template).ok())
        .unwrap_or_else(|| template.clone());
    if own["metadata"]["annotations"].get(OVERRIDES).is_some() {
        put(&mut own["metadata"]["annotations"], OVERRIDES, None);
    }
    own
}

impl Override {
    pub fn is_for(&self, ordinal: i64) -> bool {
        self.ordinals.iter().any(|range| range.contains(&ordinal))
    }

    fn apply(&self, template: &Value) -> Result<Value, String> {
        let mut set = json!({"template": template});
        let spec = &mut set["template"]["spec"];
        for wanted in &self.containers {
            let place = |list: &'static str| {
                Some((list, spec[list].as_array()?.iter().position(|one| one["name"] == *wanted.name)?))
            };
            let (list, index) = place("containers")
                .or(place("initContainers"))
                .ok_or_else(|| format!("the template has no container {:?}", wanted.name))?;
            let container = &mut spec[list][index];
            if let Some(resources) = &wanted.resources {
                container["resources"] = resources.clone();
            }
            let mut env = container["env"].as_array().cloned().unwrap_or_default();
            for variable in &wanted.env {
                match env.iter_mut().rfind(|one| one["name"] == variable["name"]) {
                    Some(known) => *known = variable.clone(),
                    None => env.push(variable.clone()),
                }
            }
            crate::defaulting::put_list(container, "env", env);
        }
        self.node_selector.iter().for_each(|(label, value)| spec["nodeSelector"][label.as_str()] = json!(value));
        if let Some(affinity) = &self.node_affinity {
            spec["affinity"]["nodeAffinity"] = affinity.clone();
        }
        default_template(&mut set);
        Ok(set["template"].take())
    }
}

pub(super) fn validate(at: Path, spec: &StatefulSetSpec, errors: &mut Errors) {
    let text = spec.template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref()?.get(OVERRIDES));
    if let Some(text) = text.filter(|_| errors.is_empty())
        && let Err(why) = check(text, spec, errors)
    {
        at.child("template.metadata.annotations").key(OVERRIDES).invalid(errors, text.as_str(), why);
    }
}

fn check(text: &str, spec: &StatefulSetSpec, errors: &mut Errors) -> Result<(), String> {
    let all = parse(text)?;
    if all.len() > OVERRIDES_MAX {
        return Err(format!("must have at most {OVERRIDES_MAX} entries"));
    }
    let mut ranges: Vec<_> = all.iter().flat_map(|one| &one.ordinals).collect();
    ranges.sort_by_key(|range| range.start());
    if let Some(pair) = ranges.windows(2).find(|pair| pair[0].end() >= pair[1].start()) {
        return Err(format!("ordinal {} is named twice", pair[1].start()));
    }
    let template = json!(super::with_claim_volumes(spec));
    for (index, one) in all.iter().enumerate() {
        for (name, size) in &one.claims {
            if !super::claim_names(spec).contains(&Some(name.as_str())) {
                return Err(format!("the set has no claim template {name:?}"));
            }
            Quantity::from_value(size)
                .ok()
                .filter(|size| size.sign() > 0)
                .ok_or_else(|| format!("{size} is not a size such as 10Gi"))?;
        }
        let merged = one.apply(&template)?;
        let typed = PodTemplateSpec::deserialize(&merged).map_err(|error| error.to_string())?;
        if let Some(field) = unknown_field(&merged, &json!(typed)) {
            return Err(format!("unknown field {field:?}"));
        }
        validate_pods(Path::root(OVERRIDES).index(index), "StatefulSet", &spec.selector, &typed, errors);
    }
    Ok(())
}

/// A field that decoding has dropped.
fn unknown_field<'v>(given: &'v Value, decoded: &Value) -> Option<&'v str> {
    if let Some(items) = given.as_array() {
        return items.iter().enumerate().find_map(|(index, item)| unknown_field(item, &decoded[index]));
    }
    let mut fields = given.as_object()?.iter().filter(|(_, value)| !value.is_null());
    fields.find_map(|(name, value)| {
        decoded.get(name.as_str()).map_or(Some(name.as_str()), |known| unknown_field(value, known))
    })
}
