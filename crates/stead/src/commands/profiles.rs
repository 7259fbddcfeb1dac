//! Prints the clusters with a name: `stead profile list`.

use anyhow::Result;
use stead_cli::flags::Output;
use stead_client::profile::{clusters, description, name_of};
use stead_client::{Client, kubeconfig, rights};
use stead_json::json;

use crate::tell;
use crate::terminal::out;
use crate::terminal::table::Table;

/// Performs `stead profile list`.
pub fn list(output: Option<Output>) -> Result<()> {
    let mut found = Vec::new();
    for data_dir in clusters() {
        let mut config = description(&data_dir);
        if rights::is_foreign(&data_dir) {
            let status = Client::new(&data_dir).status().unwrap_or_default();
            let number = |flag: &str| status.setting(flag)?.parse::<u32>().ok();
            config = json!({"apiPort": number("--api-port"), "nodes": number("--nodes")});
        }
        let idle = if rights::check_api(&data_dir).is_ok() { "Stopped" } else { "Unknown" };
        let state = if Client::new(&data_dir).is_up() { "Running" } else { idle };
        let context = kubeconfig::context(&data_dir);
        found.push(json!({"Name": name_of(&data_dir), "Status": state,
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
    out::text(format_args!("{table}"));
    Ok(())
}
