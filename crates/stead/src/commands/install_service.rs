//! `stead install-service`: writes the systemd unit that starts the server at boot and after a crash.
//!
//! Guarantees: stopping or restarting the unit leaves containers running (`KillMode=process`; on SIGTERM the server
//! exits and keeps them), so `systemctl restart stead` completes an upgrade. At shutdown the pods are stopped first, in
//! order. After `stead down` the server exits with 0, so systemd does not restart it. After a failure systemd tries
//! again without end. Proxy settings may hold a password, so they are in a file that only root reads: every user can
//! ask systemd for the text of a unit.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use stead_cli::flags::InstallService;
use stead_client::settings::Running;
use stead_client::{Client, profile};
use stead_maintenance::systemd::quoted;
use stead_serve::Options;
use stead_serve::config::{self, Config};

use super::lifecycle::in_force;
use crate::tell;
use crate::terminal::out;

/// For units that administrators write.
const UNITS: &str = "/etc/systemd/system";
const PROXY_VARIABLES: [&str; 6] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];

/// Writes the unit, or prints it with `--print`.
///
/// # Errors
/// When a flag's value is wrong, or the unit cannot be written.
pub fn install(service: &InstallService) -> Result<()> {
    let binary = std::env::current_exe().context("find this program's own file")?;
    let data_dir = std::path::absolute(&service.cluster.data_dir).context("find the data directory")?;
    // Checked now: systemd would find a wrong flag at the next boot only.
    let mut server = service.server.clone();
    server.choose_port(&data_dir);
    let mut flags = server.words();
    check(&data_dir, &flags)?;
    let asked = in_force::understood(&flags)?;
    let running = Client::new(&data_dir).is_up().then(|| Running::of(&data_dir)).transpose()?;
    let kept = running.iter().flat_map(|running| running.passing(&asked));
    flags.extend(kept.flat_map(|(name, value)| [name.clone(), value.clone()]));
    let text = unit(&binary, &data_dir, &flags)?;
    if service.print {
        out::text(format_args!("{text}"));
        return Ok(());
    }
    let unit = profile::unit(&data_dir);
    let file = format!("{UNITS}/{unit}.service");
    let proxies = proxy_settings(|name| std::env::var(name).ok())?;
    fs::write(&file, text).with_context(|| format!("write {file} (root is needed, and systemd)"))?;
    // `sudo` drops these variables, so a call without any keeps the file of an earlier one.
    if !proxies.is_empty() {
        stead_io::files::write_private(Path::new(&format!("{file}.env")), proxies.as_bytes())?;
        tell!("{file}.env has the proxy settings of this shell");
    }
    let place = profile::place(&data_dir);
    let start = match running.map(|running| running.is_service) {
        None => format!("systemctl enable --now {unit}"),
        Some(true) => format!("systemctl enable {unit} && systemctl restart {unit}"),
        // The server that `stead up` started has to exit first, for a data directory takes one server.
        Some(false) => format!("stead down --keep-containers{place} && systemctl enable --now {unit}"),
    };
    tell!("{file} is written; this starts it, now and at boot: systemctl daemon-reload && {start}");
    if !super::lifecycle::has_joined(&data_dir) {
        tell!("`stead up{place}` then merges its context into your kubeconfig");
    }
    Ok(())
}

fn check(data_dir: &Path, flags: &[String]) -> Result<()> {
    let options = Options { data_dir: data_dir.into(), ..crate::server::options(flags)? };
    // `--print` works for a user who may not read the settings.
    let kept = Config::read(data_dir).ok().flatten();
    if kept.as_ref().is_some_and(|kept| kept.joined.is_some()) {
        stead_serve::joined::check_flags(&options)?;
    }
    stead_serve::settings::check_domain(&options)?;
    config::check_flags(&options, kept)
}

/// Whether systemd runs, and has a unit for this data directory.
pub(crate) fn is_installed(data_dir: &Path) -> bool {
    let text = fs::read_to_string(format!("{UNITS}/{}.service", profile::unit(data_dir))).unwrap_or_default();
    Path::new("/run/systemd/system").exists()
        && quoted(&data_dir.to_string_lossy()).is_ok_and(|data| text.contains(&format!("--data-dir {data}")))
}

fn unit(binary: &Path, data_dir: &Path, flags: &[String]) -> Result<String> {
    let binary = quoted(&binary.to_string_lossy())?;
    let data = quoted(&data_dir.to_string_lossy())?;
    let flags = flags.iter().map(|flag| quoted(flag).map(|flag| format!(" {flag}"))).collect::<Result<String>>()?;
    // systemd expands variables only in command lines.
    let mounted = data.replace("$$", "$");
    Ok(format!(
        "[Unit]
Description=Stead: Kubernetes for stateful applications
Wants=network-online.target
# At shutdown the order is reversed, so pods stop while they still have the network and their NFS volumes.
After=network-online.target remote-fs.target
# These take all replicated volumes down when they stop.
After=drbd.service drbd-graceful-shutdown.service
RequiresMountsFor={mounted}
# The server refuses to start while the disk of its volumes is missing. It is tried again until that is there.
StartLimitIntervalSec=0

[Service]
Type=notify
EnvironmentFile=-{UNITS}/%n.env
EnvironmentFile=-/etc/default/%N
ExecStart={binary} server --data-dir {data}{flags}
# Only the server is systemd's: containers outlive it, and the next start adopts them.
KillMode=process
Restart=on-failure
RestartSec=1
# When the machine goes down, pods stop first, each with its own grace.
ExecStop=/bin/sh -c 'if [ \"$$(systemctl is-system-running)\" = stopping ]; then exec \"$$0\" down --data-dir \"$$1\"; fi' {binary} {data}
# A start may have to move all volumes to a new disk.
TimeoutStartSec=infinity
TimeoutStopSec=600
# When memory runs out, the server is killed last, and it goes on if one of its tasks is killed.
OOMScoreAdjust=-999
OOMPolicy=continue
LimitNOFILE=1048576
LimitNPROC=infinity
LimitMEMLOCK=infinity
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"
    ))
}

/// The proxy variables that are set, as the lines of an `EnvironmentFile`.
fn proxy_settings(variable: impl Fn(&str) -> Option<String>) -> Result<String> {
    let mut lines = String::new();
    for name in PROXY_VARIABLES {
        let value = variable(name).unwrap_or_default();
        let escaped = value.trim().replace('\\', "\\\\").replace('"', "\\\"");
        if escaped.chars().any(char::is_control) {
            bail!("{name} has a line break or another control character");
        }
        if !escaped.is_empty() {
            lines.push_str(&format!("{name}=\"{escaped}\"\n"));
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_names_the_binary_the_data_and_the_flags() {
        let flags = ["--nodes".to_owned(), "2".to_owned()];
        let text = unit(Path::new("/usr/local/bin/stead"), Path::new("/data/my cluster"), &flags).unwrap();
        assert!(
            text.contains("\nExecStart=/usr/local/bin/stead server --data-dir \"/data/my cluster\" --nodes 2\n"),
            "{text}"
        );
        for line in [
            "After=drbd.service drbd-graceful-shutdown.service",
            "Type=notify",
            "KillMode=process",
            "Restart=on-failure",
            "StartLimitIntervalSec=0",
            "OOMScoreAdjust=-999",
            "WantedBy=multi-user.target",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} in {text}");
        }
    }

    #[test]
    fn proxy_variables_become_an_environment_file() {
        let with = |value: &str| proxy_settings(|name| (name == "https_proxy").then(|| value.to_owned()));
        assert_eq!(with("http://a\\b:\"$%40@p\r").unwrap(), "https_proxy=\"http://a\\\\b:\\\"$%40@p\"\n");
        assert_eq!(with("").unwrap(), "");
        assert!(with("p\nPATH=/tmp").is_err());
    }

    #[test]
    fn words_are_quoted_as_systemd_reads_them() {
        assert_eq!(quoted("50%/$a").unwrap(), "50%%/$$a");
        assert_eq!(quoted("a \"b\" \\").unwrap(), "\"a \\\"b\\\" \\\\\"");
        assert_eq!(quoted("").unwrap(), "\"\"");
        assert!(quoted("a\nExecStart=/bad").is_err());
    }

    #[test]
    fn flags_that_a_start_would_refuse_get_no_unit() {
        let outcome = |flags: &str| check(Path::new("/nowhere"), &Vec::from_iter(flags.split(' ').map(String::from)));
        outcome("--ha --node-name a --pod-cidr 10.9.0.0/16").unwrap();
        for (flags, why) in [
            ("--domain a..b", "RFC 1123"),
            ("--bind-address 192.0.2.1", "takes 127.0.0.1"),
            ("--dns-ip 192.0.2.1", "not in the service range"),
            ("--ha --nodes 2", "has one node"),
            ("--node-name a", "needs --etcd or --ha"),
        ] {
            let refusal = outcome(flags).unwrap_err().to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
