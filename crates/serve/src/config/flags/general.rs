//! The flags that have a field in `Options`.

use std::fmt::Display;
use std::path::{PathBuf, absolute};
use std::str::FromStr;

use anyhow::{Context, Error, Result};
use stead_etcd::options::parse_endpoints;
use stead_io::logging;
use stead_node::EvictionHard;

use super::{Change, Flag, Form};
use crate::config::ipv6::{parse_ranges, ranges_text};
use crate::config::{SiteFlags, parse_balancer_cidr, parse_listen_address};

pub const API: &[Flag] = &[Flag::new("--api-port", Form::Text("N"))
    .help("Port of the API server; 0 takes a free one (default: 6443; on a node that joins: 10250)")
    .also_for_nodes()
    .sets(|options, value| set_some(&mut options.api_port, parse(value, "port (1 to 65535)")?))
    .shows(|options| text(options.api_port.filter(|port| *port != 0)))];

pub const CLUSTER: &[Flag] = &[
    Flag::new("--nodes", Form::Text("N"))
        .help("Number of nodes on this machine (default: 1)")
        .short('n')
        .sets(|options, value| set_some(&mut options.nodes, parse(value, "number of nodes")?))
        .shows(|options| text(if options.no_node { Some(0) } else { options.nodes })),
    Flag::new("--fake-nodes", Form::Text("N"))
        .help("Number of simulated nodes, which run no containers and report every pod as running")
        .sets(|options, value| set_some(&mut options.fake_nodes, parse(value, "number of nodes")?))
        .shows(|options| text(options.fake_nodes)),
    Flag::new("--no-node", Form::Switch)
        .help("Run the control plane alone; the same as --nodes 0")
        .sets(|options, _| set(&mut options.no_node, true)),
    Flag::new("--service-cidr", Form::Text("CIDR"))
        .help("Address range of Services (default: 10.96.0.0/16); add an IPv6 range after a comma for dual stack")
        .changes(Change::ReplacesAddresses)
        .sets(|options, value| {
            let expected = "that is no range such as 10.96.0.0/16 or, with IPv4 first, 10.96.0.0/16,fd00:10:96::/112";
            let (four, six) = parse_ranges(value).context(expected)?;
            options.service_cidr_v6 = six;
            set_some(&mut options.service_cidr, four)
        })
        .shows(|options| options.service_cidr.map(|range| ranges_text(range, options.service_cidr_v6))),
    Flag::new("--pod-cidr", Form::Text("CIDR"))
        .help("Address range of pods (default: 10.244.0.0/16); add an IPv6 range after a comma for dual stack")
        .changes(Change::ReplacesAddresses)
        .sets(|options, value| {
            let expected = "that is no range such as 10.244.0.0/16 or, with IPv4 first, 10.244.0.0/16,fd00:10:244::/56";
            let (four, six) = parse_ranges(value).context(expected)?;
            options.pod_cidr_v6 = six;
            set_some(&mut options.pod_cidr, four)
        })
        .shows(|options| options.pod_cidr.map(|range| ranges_text(range, options.pod_cidr_v6))),
    Flag::new("--load-balancer-cidr", Form::Text("CIDR"))
        .help("Address range of load balancers, which this machine reaches (default: 10.64.0.0/24)")
        .sets(|options, value| {
            let range = parse_balancer_cidr(value).context("that is no range such as 10.64.0.0/24")?;
            set_some(&mut options.balancer_cidr, range)
        })
        .shows(|options| text(options.balancer_cidr)),
    Flag::new("--listen-address", Form::Text("ADDRESS"))
        .help(
            "Address of this machine for Ingresses and load balancers, also 127.0.0.1; `none` closes it again \
             (default: none)",
        )
        .also_for_nodes()
        .sets(|options, value| {
            let address = parse_listen_address(value).context("that is no address of this machine, nor `none`")?;
            set_some(&mut options.listen_address, address)
        })
        .shows(|options| options.listen_address.map(text_or_none)),
    Flag::new("--dns-ip", Form::Text("IP"))
        .help("Address of the Service kube-dns (default: the tenth of the Service range)")
        .changes(Change::Never)
        .sets(|options, value| set_some(&mut options.dns_ip, parse(value, "address")?))
        .shows(|options| text(options.dns_ip)),
    Flag::new("--domain", Form::Text("NAME"))
        .help("Cluster domain (default: cluster.local)")
        .changes(Change::Never)
        .sets(|options, value| set_some(&mut options.domain, value.trim_end_matches('.').to_owned()))
        .shows(|options| options.domain.clone()),
    Flag::new("--eviction-hard", Form::Text("EXPR"))
        .help(
            "Free disk space or memory below which a node takes no new pods and evicts some, such as \
             nodefs.available<10% or memory.available<500Mi (default: 100Mi of memory; no new pods below 10 % \
             or 5 GiB of the disk, whichever is less; evictions below 2 % or 1 GiB)",
        )
        .also_for_nodes()
        .sets(|options, value| set_some(&mut options.eviction_hard, parse_thresholds(value)?))
        .shows(|options| {
            text(options.eviction_hard.as_ref()).map(|all| if all.is_empty() { "none".into() } else { all })
        }),
    Flag::new("--volume-disk", Form::Text("DISK"))
        .help("Keep the volumes on XFS, for short pauses: on this empty device, or in a file of this size")
        .also_for_nodes()
        .sets(|options, value| set_some(&mut options.volume_disk, value.parse().map_err(Error::msg)?))
        .shows(|options| text(options.volume_disk.as_ref())),
    Flag::new("--encryption-provider-config", Form::File)
        .help(
            "EncryptionConfiguration for the stored objects, with the providers aesgcm, secretbox, aescbc and \
             identity",
        )
        .sets(|options, value| set_some(&mut options.encryption_config, absolute(value)?))
        .shows(|options| path_text(&options.encryption_config)),
];

/// `stead migrate` takes these, too.
pub const ETCD: &[Flag] = &[
    Flag::new("--etcd", Form::Text("URLS"))
        .help(
            "Members of the etcd in which several servers keep one cluster, such as \
             https://a:2379,https://b:2379",
        )
        .alias("etcd-servers")
        .sets(|options, value| set(&mut options.etcd.endpoints, parse_endpoints(value)?))
        .shows(|options| Some(options.etcd.endpoints_text()).filter(|urls| !urls.is_empty())),
    Flag::new("--etcd-cafile", Form::File)
        .help("CA of etcd's certificates (default: those that this machine trusts)")
        .sets(|options, value| set_some(&mut options.etcd.ca_file, absolute(value)?))
        .shows(|options| path_text(&options.etcd.ca_file)),
    Flag::new("--etcd-certfile", Form::File)
        .help("Client certificate for etcd")
        .sets(|options, value| set_some(&mut options.etcd.cert_file, absolute(value)?))
        .shows(|options| path_text(&options.etcd.cert_file)),
    Flag::new("--etcd-keyfile", Form::File)
        .help("Key of that certificate")
        .sets(|options, value| set_some(&mut options.etcd.key_file, absolute(value)?))
        .shows(|options| path_text(&options.etcd.key_file)),
];

pub const SITE: &[Flag] = &[
    Flag::new("--ha", Form::Bool)
        .help("Run etcd, so that more servers can join; a single server keeps its objects and its running pods")
        .sets(|options, value| set(&mut options.is_ha, value.parse()?))
        .shows(|options| text(options.is_ha.then_some(true))),
    Flag::new("--site-address", Form::Text("IP"))
        .help(
            "Free address on the machines' link for the API, Ingresses and Gateways; it moves when a machine \
             fails",
        )
        .sets(|options, value| {
            let expected = "that is no IPv4 address, nor `none`; a range goes to --site-range";
            set_some(&mut options.site.address, parse_listen_address(value).context(expected)?)
        })
        .shows(|options| options.site.address.map(text_or_none)),
    Flag::new("--site-range", Form::Text("RANGE"))
        .help("Free addresses on that link for load balancers and Gateways, as FIRST-LAST or a CIDR")
        .sets(|options, value| {
            let expected = "that is no range of up to 1024 addresses, such as 192.168.1.200-192.168.1.220";
            set_some(&mut options.site.range, SiteFlags::parse_range(value).context(expected)?)
        })
        .shows(|options| options.site.range.map(text_or_none)),
    Flag::new("--node-name", Form::Text("NAME"))
        .help("With --ha, --etcd or `stead join`: the name of this machine's node (default: the host name)")
        .changes(Change::Never)
        .sets(|options, value| set_some(&mut options.node_name, value.trim().to_lowercase()))
        .shows(|options| options.node_name.clone()),
];

/// `cluster.json` has none of these. Only those of the audit log outlast a start, in a file of their own.
pub const LOGS: &[Flag] = &[
    Flag::new("--audit-policy-file", Form::FileOrNone)
        .help("Audit policy (audit.k8s.io/v1); without one nothing is audited")
        .sets(|options, value| {
            set_some(&mut options.audit.policy, if value == "none" { value.into() } else { absolute(value)? })
        })
        .shows(|options| path_text(&options.audit.policy)),
    Flag::new("--audit-log-path", Form::File)
        .help("File for audit events, one JSON object per line")
        .sets(|options, value| set_some(&mut options.audit.path, absolute(value)?))
        .shows(|options| path_text(&options.audit.path)),
    Flag::new("--audit-log-maxsize", Form::Text("MB"))
        .help("Size at which a new audit file is begun (default: 100)")
        .sets(|options, value| set_some(&mut options.audit.max_size, parse(value, "number of megabytes")?))
        .shows(|options| text(options.audit.max_size)),
    Flag::new("--audit-log-maxbackup", Form::Text("N"))
        .help("Number of old audit files to keep (default: all)")
        .sets(|options, value| set(&mut options.audit.max_backup, parse(value, "number of files")?))
        .shows(|options| text_unless(options.audit.max_backup, 0)),
    Flag::new("--audit-log-maxage", Form::Text("DAYS"))
        .help("Days to keep old audit files (default: no limit)")
        .sets(|options, value| set(&mut options.audit.max_age, parse(value, "number of days")?))
        .shows(|options| text_unless(options.audit.max_age, 0)),
    Flag::new("--log-level", Form::Choice("LEVEL", &["error", "warn", "info", "debug", "trace"]))
        .help("Least severe events that the server logs (default: info)")
        .also_for_nodes()
        .sets(|options, value| set(&mut options.log.level, value.parse().ok().context("that is no level of the log")?))
        .shows(|options| text_unless(options.log.level, logging::Options::default().level)),
    Flag::new("--log-format", Form::Choice("FORMAT", &["text", "json"]))
        .help("Form of the server's log (default: text)")
        .also_for_nodes()
        .sets(|options, value| {
            set(&mut options.log.format, value.parse().ok().context("that is no format of the log")?)
        })
        .shows(|options| text_unless(options.log.format, logging::Options::default().format)),
];

fn set<T>(field: &mut T, value: T) -> Result<()> {
    *field = value;
    Ok(())
}

fn set_some<T>(field: &mut Option<T>, value: T) -> Result<()> {
    set(field, Some(value))
}

fn parse<T: FromStr<Err: std::error::Error + Send + Sync + 'static>>(value: &str, expected: &str) -> Result<T> {
    value.parse().with_context(|| format!("that is no {expected}"))
}

fn parse_thresholds(value: &str) -> Result<EvictionHard> {
    if value == "none" {
        return Ok(EvictionHard::default());
    }
    EvictionHard::parse(value).context(
        "that is no threshold such as nodefs.available<10%; others are memory.available, nodefs.inodesFree and \
         imagefs.*",
    )
}

fn text(value: Option<impl Display>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn text_or_none(value: Option<impl Display>) -> String {
    text(value).unwrap_or("none".into())
}

fn text_unless<T: Display + PartialEq>(value: T, default: T) -> Option<String> {
    (value != default).then(|| value.to_string())
}

fn path_text(path: &Option<PathBuf>) -> Option<String> {
    path.as_ref().map(|path| path.display().to_string())
}
