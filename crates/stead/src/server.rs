//! `stead server`: the process that `stead up` and the systemd unit start.
//!
//! A short loop reads its flags, not clap: this process stays, and the parser's memory would stay with it.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use stead_client::profile::DATA_DIR;
use stead_etcd::options::parse_endpoints;
use stead_io::logging;
use stead_node::EvictionHard;
use stead_serve::Options;
use stead_serve::config::ipv6::parse_ranges;
use stead_serve::config::{parse_balancer_cidr, parse_listen_address};

use crate::tell;

/// Runs the server, or does what its flags ask for instead.
pub fn main(flags: &[String]) -> ExitCode {
    let (options, task) = match parse(flags) {
        Ok(parsed) => parsed,
        Err(error) => return crate::report(Err(error)),
    };
    match perform(&options, task) {
        // `stead up` was told the reason, and standard error is the log.
        Err(error) if options.notify.is_some() => {
            logging::fail(&error);
            ExitCode::FAILURE
        }
        outcome => crate::report(outcome),
    }
}

fn perform(options: &Options, task: Task) -> Result<()> {
    if matches!(task, Task::Run) {
        crate::commands::lifecycle::refuse_unfinished_restore(&options.data_dir)?;
    }
    if matches!(task, Task::Stop(_) | Task::Forget) {
        crate::rootless::enter(&options.data_dir)?;
    }
    match task {
        Task::Help => {
            tell!(
                "stead server: what `stead up` and the systemd unit start; it takes the flags of `stead up` but --kubeconfig"
            );
            Ok(())
        }
        Task::TellSettings => {
            tell!("{}", serde_json::to_string(&stead_serve::settings::of_options(options))?);
            Ok(())
        }
        Task::Run => {
            crate::umask::set_for_server(&options.data_dir);
            logging::start(options.log);
            stead_serve::run(options, stead_client::kubeconfig::follow)
        }
        Task::Stop(within) => {
            if !stead_serve::stop(&options.data_dir, within)? {
                tell!("{}", crate::commands::lifecycle::NOTHING_LEFT);
            }
            Ok(())
        }
        Task::Forget => stead_serve::forget(&options.data_dir),
    }
}

/// What the process does.
enum Task {
    Run,
    /// Stop the containers that an earlier server left running, within a time.
    Stop(Option<Duration>),
    Forget,
    Help,
    /// Print the flags' values as the server parsed them.
    TellSettings,
}

pub fn options(flags: &[String]) -> Result<Options> {
    parse(flags).map(|(options, _)| options)
}

fn parse(flags: &[String]) -> Result<(Options, Task)> {
    let mut options = Options { data_dir: DATA_DIR.into(), ..Options::default() };
    let mut task = Task::Run;
    let mut words = flags.iter().map(String::as_str).peekable();
    while let Some(word) = words.next() {
        let (flag, given) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
        let mut value = || match given.or_else(|| words.next().filter(|next| !next.starts_with("--"))) {
            Some("") => bail!("the value of {flag} is empty"),
            Some(value) => Ok(value),
            None => bail!("{flag} needs a value"),
        };
        match flag {
            "--help" | "-h" => task = Task::Help,
            "--no-node" => options.no_node = true,
            "--ha" => {
                options.is_ha = given
                    .or_else(|| words.next_if(|next| !next.starts_with("--")))
                    .unwrap_or("true")
                    .parse()
                    .context("--ha")?
            }
            "--tell-settings" => task = Task::TellSettings,
            "--forget" => task = Task::Forget,
            "--stop" => task = Task::Stop(None),
            "--stop-within" => {
                let seconds = value()?;
                let seconds =
                    seconds.parse().with_context(|| format!("{flag} {seconds}: that is no number of seconds"))?;
                task = Task::Stop(Some(Duration::from_secs(seconds)));
            }
            _ if flag.starts_with("--") => set(&mut options, flag, value()?)?,
            _ => bail!("`stead server` takes no {word:?}"),
        }
    }
    Ok((options, task))
}

fn set(options: &mut Options, flag: &str, value: &str) -> Result<()> {
    let wrong = |what: &str| format!("{flag} {value}: that is no {what}");
    match flag {
        "--data-dir" => options.data_dir = std::path::absolute(stead_io::files::without_dot_dot(value.as_ref()))?,
        "--notify" => options.notify = Some(value.to_owned()),
        "--api-port" => options.api_port = Some(value.parse().with_context(|| wrong("port (1 to 65535)"))?),
        "--nodes" => options.nodes = Some(value.parse().with_context(|| wrong("number of nodes"))?),
        "--fake-nodes" => options.fake_nodes = Some(value.parse().with_context(|| wrong("number of nodes"))?),
        "--service-cidr" => {
            let expected = "range such as 10.96.0.0/16 or, with IPv4 first, 10.96.0.0/16,fd00:10:96::/112";
            let (four, six) = parse_ranges(value).with_context(|| wrong(expected))?;
            (options.service_cidr, options.service_cidr_v6) = (Some(four), six);
        }
        "--pod-cidr" => {
            let expected = "range such as 10.244.0.0/16 or, with IPv4 first, 10.244.0.0/16,fd00:10:244::/56";
            let (four, six) = parse_ranges(value).with_context(|| wrong(expected))?;
            (options.pod_cidr, options.pod_cidr_v6) = (Some(four), six);
        }
        "--load-balancer-cidr" => {
            options.balancer_cidr =
                Some(parse_balancer_cidr(value).with_context(|| wrong("range such as 10.64.0.0/24"))?)
        }
        "--listen-address" => {
            options.listen_address =
                Some(parse_listen_address(value).with_context(|| wrong("address of this machine, nor `none`"))?)
        }
        "--site-address" => {
            options.site.address = Some(
                parse_listen_address(value)
                    .with_context(|| wrong("IPv4 address, nor `none`; a range goes to --site-range"))?,
            )
        }
        "--site-range" => {
            options.site.range = Some(
                stead_serve::config::SiteFlags::parse_range(value)
                    .with_context(|| wrong("range of up to 1024 addresses, such as 192.168.1.200-192.168.1.220"))?,
            )
        }
        "--volume-disk" => options.volume_disk = Some(value.parse().map_err(|why| anyhow!("{flag} {value}: {why}"))?),
        "--dns-ip" => options.dns_ip = Some(value.parse().with_context(|| wrong("address"))?),
        "--eviction-hard" if value == "none" => options.eviction_hard = Some(EvictionHard::default()),
        "--eviction-hard" => options.eviction_hard = Some(EvictionHard::parse(value).with_context(|| {
            wrong(
                "threshold such as nodefs.available<10%; others are memory.available, nodefs.inodesFree and imagefs.*",
            )
        })?),
        "--encryption-provider-config" => options.encryption_config = Some(std::path::absolute(value)?),
        "--etcd" => options.etcd.endpoints = parse_endpoints(value).context("--etcd")?,
        "--etcd-cafile" => options.etcd.ca_file = Some(std::path::absolute(value)?),
        "--etcd-certfile" => options.etcd.cert_file = Some(std::path::absolute(value)?),
        "--etcd-keyfile" => options.etcd.key_file = Some(std::path::absolute(value)?),
        "--node-name" => options.node_name = Some(value.trim().to_lowercase()),
        "--audit-policy-file" => options.audit.policy = Some(std::path::absolute(value)?),
        "--audit-log-path" => options.audit.path = Some(std::path::absolute(value)?),
        "--audit-log-maxsize" => {
            options.audit.max_size = Some(value.parse().with_context(|| wrong("number of megabytes"))?)
        }
        "--audit-log-maxbackup" => {
            options.audit.max_backup = value.parse().with_context(|| wrong("number of files"))?
        }
        "--audit-log-maxage" => options.audit.max_age = value.parse().with_context(|| wrong("number of days"))?,
        "--log-level" => options.log.level = value.parse().map_err(|_| anyhow!(wrong("level of the log")))?,
        "--log-format" => options.log.format = value.parse().map_err(|()| anyhow!(wrong("format of the log")))?,
        "--domain" => options.domain = Some(value.trim_end_matches('.').to_owned()),
        _ if stead_serve::config::local::flags().any(|known| known == flag) => {
            _ = options.local.insert(flag.into(), value.into())
        }
        _ => bail!("there is no flag {flag}; `stead help` lists them"),
    }
    Ok(())
}
