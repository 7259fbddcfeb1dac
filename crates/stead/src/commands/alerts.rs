//! `stead alerts`. The server checks and keeps the settings.

use anyhow::Result;
use stead_cli::flags::{Alerts, Cluster};
use stead_client::{client, rights};
use stead_json::{Value, json};

use crate::tell;

const RULES: &str = include_str!("alerts/rules.yaml");

pub fn run(asked: &Alerts) -> Result<()> {
    match asked {
        Alerts::Set { cluster, settings } => post(cluster, "/-/alerts", &json!(settings)),
        Alerts::Test { cluster } => post(cluster, "/-/alerts/test", &Value::Null),
        Alerts::Rules => {
            tell!("{}", RULES.trim_end());
            Ok(())
        }
    }
}

fn post(cluster: &Cluster, path: &str, body: &Value) -> Result<()> {
    rights::check_api(&cluster.data_dir)?;
    let answer = client::request(&cluster.data_dir, "POST", path, "application/json", &body.to_string())?;
    tell!("{}", client::accepted(answer)?["output"].as_str().unwrap_or_default());
    Ok(())
}
