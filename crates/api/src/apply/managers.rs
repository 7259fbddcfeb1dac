//! The entries of `metadata.managedFields`.

use stead_json::{Map, Text, Value, json_name};

use super::Write;
use super::fields::FieldSet;

/// The maximum number of update managers; the oldest beyond it are merged into one entry per version.
const UPDATE_MANAGERS_MAX: usize = 10;
const ANCIENT_MANAGER: &str = "ancient-changes";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Apply,
    Update,
}

/// A manager, its operation and the fields that it owns by it.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub manager: Text,
    pub operation: Operation,
    pub api_version: Text,
    pub subresource: Text,
    /// RFC 3339 in UTC with whole seconds, so that strings compare as times. Empty if unknown.
    pub time: Text,
    pub fields: FieldSet,
}

impl Entry {
    /// Whether two entries belong to the same manager. An applier is identified by its name, regardless of the
    /// API version.
    pub fn is_same_manager(&self, other: &Entry) -> bool {
        self.operation == other.operation
            && self.manager == other.manager
            && self.subresource == other.subresource
            && (self.operation == Operation::Apply || self.api_version == other.api_version)
    }

    fn from_value(value: &Value) -> Option<Entry> {
        let text = |key: &str| if let Value::String(text) = &value[key] { text.clone() } else { Text::default() };
        let operation = match text("operation").as_str() {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return None,
        };
        if text("fieldsType") != "FieldsV1" {
            return None;
        }
        let (manager, api_version) = (text("manager"), text("apiVersion"));
        let (subresource, time) = (text("subresource"), text("time"));
        let fields = value.get("fieldsV1").cloned().filter(Value::is_object)?;
        Some(Entry { manager, operation, api_version, subresource, time, fields: FieldSet::from_value(fields) })
    }

    fn into_value(self) -> Value {
        let operation = match self.operation {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        };
        let mut members = Vec::with_capacity(7);
        members.push((json_name!("manager"), self.manager.into()));
        members.push((json_name!("operation"), operation.into()));
        members.push((json_name!("apiVersion"), self.api_version.into()));
        members.extend((!self.time.is_empty()).then(|| (json_name!("time"), self.time.into())));
        members.push((json_name!("fieldsType"), "FieldsV1".into()));
        members.push((json_name!("fieldsV1"), self.fields.into_value()));
        members.extend((!self.subresource.is_empty()).then(|| (json_name!("subresource"), self.subresource.into())));
        Value::Object(Map::of_members(members))
    }

    /// The manager as conflict messages name it.
    pub fn describe(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if self.operation == Operation::Update {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }
}

/// Decodes a list of entries; None if one of them is malformed.
pub fn decode(list: &Value) -> Option<Vec<Entry>> {
    list.as_array()?.iter().map(Entry::from_value).collect()
}

/// Whether the list is `[]` or `[{}]`, with which a client resets ownership.
pub fn is_reset(list: &Value) -> bool {
    match list.as_array().map(Vec::as_slice) {
        Some([]) => true,
        Some([Value::Object(only)]) => only.is_empty(),
        _ => false,
    }
}

/// The list to store: without empty entries, capped, and in Kubernetes' order. None if no field has an owner.
pub fn encode(mut entries: Vec<Entry>) -> Option<Value> {
    entries.retain(|entry| !entry.fields.is_empty());
    cap(&mut entries);
    entries.sort_by(|a, b| order(a).cmp(&order(b)));
    if entries.is_empty() { None } else { Some(entries.into_iter().map(Entry::into_value).collect()) }
}

fn order(entry: &Entry) -> impl Ord {
    (entry.operation, &entry.time, &entry.manager, &entry.api_version, &entry.subresource)
}

/// Merges the oldest update entries of the same version until the limit is met.
fn cap(entries: &mut Vec<Entry>) {
    let updaters = |entries: &[Entry]| entries.iter().filter(|one| one.operation == Operation::Update).count();
    while updaters(entries) > UPDATE_MANAGERS_MAX {
        let mut oldest: Vec<usize> =
            (0..entries.len()).filter(|at| entries[*at].operation == Operation::Update).collect();
        oldest.sort_by_key(|at| (&entries[*at].time, &entries[*at].manager));
        let same_version = |a: usize, b: usize| entries[a].api_version == entries[b].api_version;
        let pair = oldest.iter().enumerate().find_map(|(later, at)| {
            let earlier = oldest[..later].iter().find(|before| same_version(**before, *at))?;
            Some((*earlier, *at))
        });
        // More than ten versions with one entry each: nothing can be merged.
        let Some((bucket, merged)) = pair else { return };
        let newer = entries[merged].clone();
        let into = &mut entries[bucket];
        into.manager = ANCIENT_MANAGER.into();
        into.subresource = Text::default();
        into.time = newer.time;
        into.fields.union(&newer.fields);
        entries.remove(merged);
    }
}

/// The list after an update of fields that the last entry's manager owns alone already: only that entry's time changes.
/// None for other updates.
pub fn renewed(list: &Value, write: &Write, changed: &FieldSet) -> Option<Value> {
    let (last, others) = list.as_array()?.split_last()?;
    let time = crate::time::rfc3339(write.now);
    let is_writer = last["operation"] == "Update"
        && last["manager"] == write.manager
        && last["apiVersion"] == write.api_version
        && last["subresource"].as_str().unwrap_or_default() == write.subresource;
    let fields = |entry: &Value| entry["fieldsV1"].as_object().cloned().map(FieldSet);
    let is_unaffected = |other| fields(other).is_some_and(|theirs| changed.intersection(&theirs).is_empty());
    let stays_last = last["time"].as_str()? <= time.as_str();
    (is_writer && stays_last && fields(last)?.contains(changed) && others.iter().all(is_unaffected)).then(|| {
        let mut list = list.clone();
        list[others.len()]["time"] = time.into();
        list
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    fn entry(manager: &str, time: &str, field: &str) -> Value {
        let mut fields = stead_json::Map::new();
        fields.insert(format!("f:{field}").into(), json!({}));
        json!({"manager": manager, "operation": "Update", "apiVersion": "v1", "time": time, "fieldsType": "FieldsV1", "fieldsV1": fields})
    }

    #[test]
    fn the_oldest_update_managers_are_merged() {
        let list: Vec<Value> = (0..12)
            .map(|n| entry(&format!("m{n:02}"), &format!("2024-01-01T00:00:{n:02}Z"), &format!("x{n}")))
            .collect();
        let stored = encode(decode(&Value::Array(list)).expect("entries")).expect("owners");
        let names: Vec<&str> =
            stored.as_array().expect("a list").iter().filter_map(|one| one["manager"].as_str()).collect();
        assert_eq!(names[0], "ancient-changes");
        assert_eq!(names.len(), 10);
        assert_eq!(stored[0]["fieldsV1"], json!({"f:x0": {}, "f:x1": {}, "f:x2": {}}));
        assert_eq!(stored[0]["time"], "2024-01-01T00:00:02Z");
    }

    #[test]
    fn malformed_entries_are_refused() {
        assert!(
            decode(&json!([{"manager": "x", "operation": "Jump", "fieldsType": "FieldsV1", "fieldsV1": {}}])).is_none()
        );
        assert!(decode(&json!([{}])).is_none());
    }
}
