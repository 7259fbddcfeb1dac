//! `stead alerts`. The server checks and keeps the settings.

use anyhow::Result;
use stead_cli::flags::{Alerts, Cluster};
use stead_client::{Client, rights};
use stead_json::json;

use crate::tell;

const RULES: &str = include_str!("alerts/rules.yaml");

pub fn run(asked: &Alerts) -> Result<()> {
    match asked {
        Alerts::Set { cluster, settings } => {
            tell!("{}", client(cluster)?.set_alerts(&stead_json::from_value(json!(settings))?)?)
        }
        Alerts::Test { cluster } => tell!("{}", client(cluster)?.test_alerts()?),
        Alerts::Rules => tell!("{}", RULES.trim_end()),
    }
    Ok(())
}

fn client(cluster: &Cluster) -> Result<Client<'_>> {
    rights::check_api(&cluster.data_dir)?;
    Ok(Client::new(&cluster.data_dir))
}
