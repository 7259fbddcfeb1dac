//! `stead install-service`: writes the systemd unit that starts the server at boot and after a crash.
//!
//! Guarantees: stopping or restarting the unit leaves containers running (`KillMode=process`; on SIGTERM the server exits and keeps them),
//! so `systemctl restart stead` completes an upgrade. At shutdown the pods are stopped first, in order. After `stead down` the server exits
//! with 0, so systemd does not restart it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::flags::InstallService;
use crate::in_force::{self, Running};
use crate::{client, profile, tell};

/// For units that administrators write.
const UNITS: &str = "/etc/systemd/system";

/// Writes the unit, or prints it with `--print`.
///
/// # Errors
/// When a flag's value is wrong, or the unit cannot be written.
pub fn install(service: &InstallService) -> Result<()> {
    let binary = std::env::current_exe().context("find this program's own file")?;
    let data_dir = std::path::absolute(&service.cluster.data_dir).context("find the data directory")?;
    // Checked now: systemd would find a wrong flag at the next boot only.
    let mut server = service.server.clone();
    profile::choose_port(&data_dir, &mut server);
    let mut flags = server.words();
    let asked = in_force::understood(&flags)?;
    let running = client::is_up(&data_dir).then(|| Running::of(&data_dir)).transpose()?;
    let kept = running.iter().flat_map(|running| running.passing(&asked));
    flags.extend(kept.flat_map(|(name, value)| [name.clone(), value.clone()]));
    let text = unit(&binary, &data_dir, &flags)?;
    if service.print {
        crate::out::text(format_args!("{text}"));
        return Ok(());
    }
    let unit = profile::unit(&data_dir);
    let file = format!("{UNITS}/{unit}.service");
    fs::write(&file, text).with_context(|| format!("write {file} (root is needed, and systemd)"))?;
    let place = in_force::place(&data_dir);
    let start = match running.map(|running| running.is_service) {
        None => format!("systemctl enable --now {unit}"),
        Some(true) => format!("systemctl enable {unit} && systemctl restart {unit}"),
        // The server that `stead up` started has to exit first, for a data directory takes one server.
        Some(false) => format!("stead down --keep-containers{place} && systemctl enable --now {unit}"),
    };
    tell!("{file} is written; this starts it, now and at boot: systemctl daemon-reload && {start}");
    if !crate::lifecycle::has_joined(&data_dir) {
        tell!("`stead up{place}` then merges its context into your kubeconfig");
    }
    Ok(())
}

fn unit(binary: &Path, data_dir: &Path, flags: &[String]) -> Result<String> {
    let binary = quoted(&binary.to_string_lossy())?;
    let data = quoted(&data_dir.to_string_lossy())?;
    let flags = flags.iter().map(|flag| quoted(flag).map(|flag| format!(" {flag}"))).collect::<Result<String>>()?;
    Ok(format!(
        "[Unit]
Description=Stead: Kubernetes for stateful applications
Wants=network-online.target
After=network-online.target
RequiresMountsFor={data}

[Service]
Type=notify
ExecStart={binary} server --data-dir {data}{flags}
# Only the server is systemd's: containers outlive it, and the next start adopts them.
KillMode=process
Restart=on-failure
RestartSec=1
# When the machine goes down, pods stop first, each with its own grace.
ExecStop=/bin/sh -c 'if [ \"$$(systemctl is-system-running)\" = stopping ]; then exec \"$$0\" down --data-dir \"$$1\"; fi' {binary} {data}
TimeoutStartSec=120
TimeoutStopSec=600
LimitNOFILE=1048576
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"
    ))
}

/// Quotes a word for a command line in a unit.
fn quoted(word: &str) -> Result<String> {
    if word.chars().any(char::is_control) {
        bail!("{word:?} cannot stand in a unit");
    }
    // systemd expands `%` and, in command lines, `$`.
    let word = word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$");
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.:=,%$".contains(c));
    Ok(if is_plain && !word.is_empty() { word } else { format!("\"{word}\"") })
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
        for line in ["Type=notify", "KillMode=process", "Restart=on-failure", "WantedBy=multi-user.target"] {
            assert!(text.lines().any(|l| l == line), "{line} in {text}");
        }
    }

    #[test]
    fn words_are_quoted_as_systemd_reads_them() {
        assert_eq!(quoted("50%/$a").unwrap(), "50%%/$$a");
        assert_eq!(quoted("a \"b\" \\").unwrap(), "\"a \\\"b\\\" \\\\\"");
        assert_eq!(quoted("").unwrap(), "\"\"");
        assert!(quoted("a\nExecStart=/bad").is_err());
    }
}
