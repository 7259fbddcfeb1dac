//! ComponentStatus: the health of the control plane, computed for clients that still ask for it, never stored.

use stead_api::Object;
use stead_json::Value;

use crate::columns::{self, NAME_COLUMN};
use crate::kind::kind_names;
use crate::{Kind, Verbs};

pub const COMPONENTSTATUS: Kind = Kind {
    short: &["cs"],
    namespaced: false,
    verbs: Verbs::ReadOnly,
    columns: &[
        NAME_COLUMN,
        columns::text("Status", |object, _| health(object, "status"), "Whether it is healthy."),
        columns::text("Message", |object, _| health(object, "message"), "What it says."),
        columns::text("Error", |object, _| health(object, "error"), "What is wrong."),
    ],
    ..Kind::plain(
        "componentstatuses",
        "",
        "v1",
        kind_names!("ComponentStatus", "componentstatus", "componentstatuses"),
        "io.k8s.api.core.v1.ComponentStatus",
    )
};

/// A field of the condition `Healthy`; the status `True` prints as `Healthy`.
fn health(object: &Object, field: &str) -> Value {
    let value = object.value();
    let found = value["conditions"][0][field].as_str().unwrap_or("");
    match (field, found) {
        ("status", "True") => "Healthy".into(),
        ("status", "False") => "Unhealthy".into(),
        ("status", _) => "Unknown".into(),
        (_, text) => text.into(),
    }
}
