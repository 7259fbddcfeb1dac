//! The declarations of all kinds. Every fact about a kind is written once, here, and everything else is derived
//! from it (Once).
//!
//! [`Kind`] is plain data and `Copy`. Built-in kinds are constants in [`ALL`]; a CustomResourceDefinition makes
//! the same type at run time, with interned names. [`Registry`] is the immutable table of all kinds that are
//! served at one moment.
//!
//! To add a kind, add a file with a constant, and its name to `ALL` (`all.rs`). If it has defaults or
//! validation, implement [`Behavior`] for its type:
//!
//! ```
//! use stead_json::{Value, json};
//! use stead_api::{Errors, FieldPath};
//! use stead_kinds::{Behavior, Hooks, Kind, Names};
//!
//! #[derive(serde::Deserialize)]
//! struct Widget { size: i64 }
//!
//! impl Behavior for Widget {
//!     fn default(new: &mut Value) {
//!         stead_kinds::defaulting::set(new, "size", 1);
//!     }
//!     fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
//!         if self.size < 0 {
//!             errors.invalid(&FieldPath::new("size"), self.size, stead_kinds::validation::NOT_NEGATIVE);
//!         }
//!     }
//! }
//!
//! const NAMES: Names = Names { kind: "Widget", list_kind: "WidgetList", plural: "widgets", singular: "widget" };
//! const WIDGET: Kind = Kind {
//!     short: &["wd"],
//!     namespaced: false,
//!     hooks: Hooks::of::<Widget>(),
//!     ..Kind::plain("widgets.example.com", "example.com", "v1", NAMES, "com.example.v1.Widget")
//! };
//!
//! let mut widget = json!({"metadata": {"name": "w"}});
//! (WIDGET.hooks.default)(&mut widget);
//! assert_eq!(widget["size"], 1);
//! assert!(WIDGET.check(&widget, None).unwrap().errors.is_empty());
//! widget["size"] = json!(-1);
//! assert_eq!(WIDGET.check(&widget, None).unwrap().errors.0.len(), 1);
//! ```
//!
//! Defaults work on JSON values and validation on decoded types, because a typed round trip would lose fields that a
//! newer client wrote.

pub mod admissionpolicy;
mod all;
pub mod apiservice;
pub mod binding;
pub mod certificatesigningrequest;
pub mod columns;
pub mod componentstatus;
pub mod configmap;
pub mod controllerrevision;
pub mod cronjob;
pub mod csi;
pub mod custom_resource;
pub mod customresourcedefinition;
pub mod daemonset;
pub mod default_class;
pub mod defaulting;
pub mod deployment;
pub mod dra;
pub mod endpoints;
pub mod event;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
pub mod flowcontrol;
pub mod gateway;
pub mod horizontalpodautoscaler;
pub mod ingress;
pub mod job;
mod kind;
pub mod lease;
pub mod limitrange;
pub mod machine;
pub mod names;
pub mod namespace;
pub mod networkpolicy;
pub mod node;
pub mod persistentvolume;
pub mod persistentvolumeclaim;
pub mod pod;
pub mod pod_spec;
pub mod poddisruptionbudget;
pub mod podtemplate;
pub mod priorityclass;
pub mod rbac;
pub mod registry;
pub mod removed_versions;
pub mod replicaset;
pub mod replicationcontroller;
pub mod resourcequota;
pub mod review;
pub mod runtimeclass;
pub mod secret;
pub mod service;
pub mod serviceaccount;
pub mod servicecidr;
pub mod shipped;
pub mod site;
pub mod statefulset;
pub mod stead;
pub mod storageclass;
pub mod validation;
pub mod webhook;
pub mod workload;

pub use all::ALL;
pub use columns::{AGE_COLUMN, Cell, Column, DEFAULT_COLUMNS, NAME_COLUMN};
pub use kind::{
    Behavior, Convert, Hooks, Kind, METADATA, Names, Plain, RemovedVersion, SchemaRef, Subresource, Validated,
    ValidationScope, Verbs,
};
pub use registry::{Document, Registry};
