//! `stead certificates`.

use anyhow::Result;
use stead_cli::flags::Certificates;
use stead_client::client;

use crate::tell;
use crate::terminal::progress;

pub fn run(asked: &Certificates) -> Result<()> {
    let (cluster, route, done) = match asked {
        Certificates::Revoke { cluster } => {
            (cluster, "revoke".into(), "all earlier kubeconfigs of the administrator are revoked")
        }
        Certificates::Rotate { cluster, force } => (
            cluster,
            format!("rotate?force={force}"),
            "the cluster has a new CA, and admits no certificate of the old one",
        ),
    };
    let dir = &cluster.data_dir;
    stead_client::rights::check(dir)?;
    let left = progress::during("replacing", |_| {
        client::accepted(client::request(dir, "POST", &format!("/-/certificates/{route}"), "", "")?)
    })?;
    tell!("{done}");
    left.as_array()
        .into_iter()
        .flatten()
        .filter_map(|node| node.as_str())
        .for_each(|node| tell!("node {node} has to join again"));
    stead_client::kubeconfig::follow(dir)?;
    tell!("the kubeconfigs on the servers are updated; copy {} to other machines", dir.join("kubeconfig").display());
    Ok(())
}
