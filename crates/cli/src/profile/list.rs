//! Prints the clusters with a name: `stead profile list`.

use anyhow::Result;
use stead_json::json;

use super::{clusters, description, name_of};
use crate::flags::Output;
use crate::table::Table;
use crate::{client, kubeconfig, tell};

/// Performs `stead profile list`.
///
/// # Errors
/// When a cluster is another user's.
pub fn list(output: Option<Output>) -> Result<()> {
    let mut found = Vec::new();
    for data_dir in clusters() {
        crate::rights::check(&data_dir)?;
        let config = description(&data_dir);
        let context = kubeconfig::context(&data_dir);
        found.push(json!({"Name": name_of(&data_dir), "Status": if client::is_up(&data_dir) { "Running" } else { "Stopped" },
            "Port": config["apiPort"], "Nodes": config["nodes"], "Context": context.as_ref().map_or("", |context| &context.name),
            "ActiveKubeContext": context.is_some_and(|context| context.is_current),
            "DataDir": data_dir.to_string_lossy()}));
    }
    if output == Some(Output::Json) {
        tell!("{}", json!({"invalid": [], "valid": found}));
        return Ok(());
    }
    let mut table = Table::new(&["Profile", "Port", "Status", "Nodes", "Context", "Active Kubecontext"]);
    for one in &found {
        let text = |field: &str| one[field].as_str().map_or_else(|| one[field].to_string(), str::to_owned);
        let mark = if one["ActiveKubeContext"] == true { "*" } else { "" };
        table.row([text("Name"), text("Port"), text("Status"), text("Nodes"), text("Context"), mark.to_owned()]);
    }
    crate::out::text(format_args!("{table}"));
    Ok(())
}
