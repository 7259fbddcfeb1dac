//! `stead certificates`.

use anyhow::Result;
use stead_cli::flags::Certificates;
use stead_client::{Client, kubeconfig, rights};

use crate::tell;
use crate::terminal::progress;

pub fn run(asked: &Certificates) -> Result<()> {
    let (Certificates::Revoke { cluster } | Certificates::Rotate { cluster, .. }) = asked;
    let dir = &cluster.data_dir;
    rights::check(dir)?;
    let client = Client::new(dir);
    match asked {
        Certificates::Revoke { .. } => {
            progress::during("replacing", |_| client.revoke_certificates())?;
            tell!("all earlier kubeconfigs of the administrator are revoked");
        }
        Certificates::Rotate { force, .. } => {
            let late = progress::during("replacing", |_| client.rotate_certificates(*force))?;
            tell!("the cluster has a new CA, and admits no certificate of the old one");
            tell!(
                "the keys of tokens, of the front proxy and of etcd are unchanged; if a server's disk or a backup of the \
                 cluster was stolen, restore your namespaces into a new cluster"
            );
            for node in late {
                tell!("node {node} has to join again");
            }
        }
    }
    kubeconfig::follow(dir)?;
    tell!("the kubeconfigs on the servers are updated; copy {} to other machines", dir.join("kubeconfig").display());
    Ok(())
}
