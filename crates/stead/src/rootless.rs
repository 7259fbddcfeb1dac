//! Which commands of an ordinary user enter the namespaces of their cluster.

use std::path::Path;

use anyhow::{Result, bail};
use stead_cli::Command;
use stead_cli::flags::{Image, Repositories, Volumes};
use stead_client::Client;
use stead_host::rootless::{self, Session};
use stead_io::user;

/// Has to run before any thread starts.
pub fn prepare(command: &Command) -> Result<()> {
    let cluster = match command {
        Command::Ssh(asked) if Client::new(&asked.cluster.data_dir).is_up() => {
            return enter(&asked.cluster.data_dir);
        }
        Command::Up(asked) | Command::Try(asked) => return Ok(rootless::refuse_other_user(&asked.cluster.data_dir)?),
        Command::InstallService(asked) => return refuse("a system service", &asked.cluster.data_dir),
        Command::Join(_) => return Ok(rootless::require_root("joining a cluster")?),
        Command::Restore(asked) if is_new_cluster_of_user(&asked.cluster.data_dir) => {
            return Ok(rootless::enter_user_namespace(&asked.cluster.data_dir)?);
        }
        Command::Sandbox(asked) if is_new_cluster_of_user(&asked.cluster().data_dir) => {
            return Ok(rootless::enter_user_namespace(&asked.cluster().data_dir)?);
        }
        Command::Sandbox(asked) => asked.cluster(),
        Command::Migrate(asked) => return refuse("etcd", &asked.cluster.data_dir),
        Command::Upgrade(asked) => return refuse("`stead upgrade`", &asked.cluster.data_dir),
        Command::Backup(asked) => &asked.cluster,
        Command::Backups(asked) => &asked.cluster,
        Command::Verify(place)
        | Command::Repository(Repositories::Prune { place, .. } | Repositories::Forget { place, .. }) => &place.cluster,
        Command::Restore(asked) => &asked.cluster,
        Command::Checkpoint(asked) => &asked.cluster,
        Command::Reset(asked) => &asked.cluster,
        Command::Repair(asked) => &asked.cluster,
        Command::Recover(asked) => &asked.cluster,
        Command::Delete(asked) => &asked.cluster,
        Command::Image(Image::Pull(asked)) => &asked.cluster,
        Command::Volume(Volumes::Adopt(asked)) => &asked.cluster,
        Command::Image(Image::Ls { cluster } | Image::Rm { cluster, .. })
        | Command::Volume(Volumes::List { cluster, .. }) => cluster,
        _ => return Ok(()),
    };
    own_files(&cluster.data_dir)
}

fn is_new_cluster_of_user(data_dir: &Path) -> bool {
    !user::is_root() && !data_dir.join("cluster.json").exists() && rootless::is_possible()
}

pub fn enter(data_dir: &Path) -> Result<()> {
    if user::is_rootless_cluster(data_dir) || user::is_sandbox(data_dir) {
        rootless::enter(data_dir, Session::Keep)?;
    }
    Ok(())
}

pub fn own_files(data_dir: &Path) -> Result<()> {
    if user::is_rootless_cluster(data_dir) {
        rootless::enter_user_namespace(data_dir)?;
    }
    Ok(())
}

pub fn refuse(feature: &str, data_dir: &Path) -> Result<()> {
    if user::is_rootless_cluster(data_dir) {
        bail!("{feature} cannot work for a cluster without root; use one of `sudo stead up`");
    }
    Ok(())
}
