//! Compares the flags of `stead up` with the settings of a server that runs already, and prints how to apply the
//! difference.

use std::path::Path;

use anyhow::{Result, bail};
use stead_cli::flags::{Cluster, Command, Up};
use stead_client::profile;
use stead_client::profile::{place, quoted};
use stead_client::settings::{Running, Settings};
use stead_serve::config::flags;
use stead_serve::config::flags::Change;

/// Which flags are not in force and how to apply them; None when all are.
///
/// # Errors
/// When a flag's value is wrong, or the server does not answer.
pub fn look(up: &Up) -> Result<Option<String>> {
    let flags = up.server.words();
    if flags.is_empty() {
        return Ok(None);
    }
    let (asked, data_dir) = (understood(&flags)?, &up.cluster.data_dir);
    Ok(tell(&asked, &Running::of(data_dir)?, data_dir))
}

/// A single server that gets `--ha` keeps the name of its node, because its volumes refer to that.
pub fn kept_node_name(up: &Up) -> Option<String> {
    let asked = Settings::from([("--node-name".to_owned(), up.server.get("--node-name")?.trim().to_lowercase())]);
    tell(&asked, &Running::of(&up.cluster.data_dir).ok()?, &up.cluster.data_dir)
}

/// Parses flags as the server does.
///
/// # Errors
/// The first flag whose value is wrong.
pub fn understood(flags: &[String]) -> Result<Settings> {
    let settings = stead_serve::settings::of_options(&crate::server::options(flags)?);
    Ok(settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// `stead up` with another number of nodes, for a restart that changes nothing else.
///
/// # Errors
/// When systemd started the server: the flags are its unit's then. The message says how to change them.
pub fn with_nodes(cluster: &Cluster, nodes: u32) -> Result<Up> {
    let running = Running::of(&cluster.data_dir)?;
    let asked = Settings::from([("--nodes".to_owned(), nodes.to_string())]);
    if let Some(how) = tell(&asked, &running, &cluster.data_dir).filter(|_| running.is_service) {
        bail!("{how}");
    }
    let flags = asked.iter().chain(running.passing(&asked)).map(|(name, value)| format!("{name}={value}"));
    let words: Vec<String> = ["up".to_owned()].into_iter().chain(flags).collect();
    match stead_cli::args::parse(&words)? {
        Command::Up(up) => Ok(Up { cluster: cluster.clone(), ..up }),
        _ => bail!("the server's own flags are not understood: {}", words.join(" ")),
    }
}

fn tell(asked: &Settings, running: &Running, data_dir: &Path) -> Option<String> {
    let differs = |(name, value): &(&String, &String)| running.settings.get(*name) != Some(*value);
    let (never, later): (Vec<_>, Vec<_>) =
        asked.iter().filter(differs).partition(|(name, _)| changes(name, Change::Never));
    let describe = |(name, value): &(&String, &String)| match running.settings.get(*name) {
        Some(now) => format!("{name} {value} (it is {now})"),
        None => format!("{name} {value}"),
    };
    let list = |flags: &[(&String, &String)]| flags.iter().map(describe).collect::<Vec<_>>().join(", ");
    let mut lines = Vec::new();
    if !never.is_empty() {
        lines.push(format!(
            "not changed: {}; a cluster keeps that for life, another --data-dir is another cluster",
            list(&never)
        ));
    }
    if !later.is_empty() {
        let (place, unit) = (place(data_dir), profile::unit(data_dir));
        let flags: String = later
            .iter()
            .copied()
            .chain(running.passing(asked))
            .map(|(name, value)| format!(" {name} {}", quoted(value)))
            .collect();
        let is_moved = later.iter().any(|(name, _)| changes(name, Change::ReplacesAddresses));
        let gets_disk = asked.contains_key("--volume-disk") && !data_dir.join("volume-disk.json").exists();
        let cost = if is_moved {
            "all pods, which get new addresses"
        } else if gets_disk {
            "all pods, while their volumes are copied"
        } else {
            running.lost_with(asked)
        };
        let how = match (running.is_service, is_moved || gets_disk) {
            (false, false) => format!("stead down --keep-containers{place} && stead up{place}{flags}"),
            (false, true) => format!("stead down{place} && stead up{place}{flags}"),
            (true, false) => {
                format!("stead install-service{place}{flags} && systemctl daemon-reload && systemctl restart {unit}")
            }
            (true, true) => format!(
                "stead install-service{place}{flags} && systemctl daemon-reload && stead down{place} && systemctl start {unit}"
            ),
        };
        lines.push(format!(
            "not in force yet: {}; flags count from a start on, and this one stops {cost}: {how}",
            list(&later)
        ));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn changes(flag: &str, how: Change) -> bool {
    flags::named(flag).is_ok_and(|flag| flag.change == how)
}

#[cfg(test)]
mod tests {
    use stead_client::profile::DATA_DIR;

    use super::*;

    fn settings(text: &str) -> Settings {
        text.split_whitespace().filter_map(|one| one.split_once('=')).map(|(a, b)| (a.into(), b.into())).collect()
    }

    #[test]
    fn only_flags_that_are_not_in_force_are_told_of() {
        let settings_now = "--nodes=1 --domain=cluster.local --audit-log-path=/a --eviction-hard=nodefs.available<10%";
        let running = Running { settings: settings(settings_now), is_service: false };
        let tell = |asked: &str| tell(&settings(asked), &running, Path::new(DATA_DIR));
        assert_eq!(tell("--nodes=1 --domain=cluster.local"), None);
        assert_eq!(
            tell("--nodes=3 --eviction-hard=nodefs.available<1Gi").unwrap(),
            "not in force yet: --eviction-hard nodefs.available<1Gi (it is nodefs.available<10%), --nodes 3 (it is 1); flags count \
             from a start on, and this one stops no pod: stead down --keep-containers && stead up \
             --eviction-hard 'nodefs.available<1Gi' --nodes 3 --audit-log-path /a"
        );
        let disk = super::tell(&settings("--volume-disk=1Gi"), &running, Path::new("/new")).unwrap();
        assert!(disk.contains("stops all pods") && !disk.contains("--keep-containers"), "{disk}");
        let fewer = tell("--nodes=0").unwrap();
        assert!(
            fewer.contains("this one stops only pods of the nodes that go: stead down --keep-containers &&"),
            "{fewer}"
        );
        let moved = tell("--nodes=0 --pod-cidr=10.9.0.0/16").unwrap();
        assert!(
            moved.contains(
                "this one stops all pods, which get new addresses: stead down && stead up --nodes 0 --pod-cidr"
            ),
            "{moved}"
        );
        assert_eq!(
            tell("--domain=shop").unwrap(),
            "not changed: --domain shop (it is cluster.local); a cluster keeps that for life, another --data-dir is another cluster"
        );
    }

    #[test]
    fn a_service_gets_its_flags_through_its_unit() {
        let running = Running { settings: settings("--nodes=1"), is_service: true };
        let told = tell(&settings("--nodes=0"), &running, Path::new("/my data")).unwrap();
        assert!(
            told.ends_with(
                "stead install-service --data-dir '/my data' --nodes 0 && systemctl daemon-reload && systemctl restart stead"
            ),
            "{told}"
        );
    }
}
