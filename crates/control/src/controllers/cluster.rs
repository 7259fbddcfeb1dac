//! The controllers of nodes, namespaces, garbage and the API's extensions.

pub mod apiservice;
pub mod built_in_classes;
pub mod definition;
pub mod garbage;
pub mod namespace;
pub mod node;
