//! Finds out for `stead recover` what this machine has, and which other machines answer. It changes nothing.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use stead_api::Object;
use stead_control::facts::list;
use stead_control::names::NODE;
use stead_io::addresses::is_local;
use stead_io::etcd_status::Member;
use stead_kinds::machine::{SERVER, has_joined};
use stead_recovery::findings::{Findings, Here, Machine, Reach, Saved, WorkingServer};
use stead_store::Snapshot;
use stead_store_disk::exported;

use super::stored::{self, Stored};
use super::{rivals, timeline};
use crate::config::{Config, open_own_etcd};
use crate::store::repair::Repair;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Default)]
pub struct Survey {
    pub found: Findings,
    /// Those of a server that does not work.
    pub stored_objects: Snapshot,
}

/// `running`, `members` and `live_objects` are what the socket of this machine's process tells.
pub fn of_machine(
    dir: &Path,
    config: &Config,
    running: Here,
    members: &[Member],
    live_objects: &Snapshot,
) -> Result<Survey> {
    let mut survey = Survey::default();
    survey.found.here = running;
    survey.found.is_ha = config.etcd.is_some() && stead_etcd::own::is_in(dir);
    if config.joined.is_some() {
        return Ok(survey);
    }
    let works = survey.found.here == Here::Works;
    if !works && survey.found.is_ha {
        match stored::of_member(dir, config, &dir.join("etcd/data"))? {
            Stored::Objects(objects) => survey.stored_objects = objects,
            Stored::Lost(why) => survey.found.here = Here::NoObjects(why),
        }
    } else if config.etcd.is_none() && survey.found.here == Here::Stopped {
        survey.found.here = state_of_store(dir)?;
    }
    let found = &mut survey.found;
    for node in real_nodes(if works { live_objects } else { &survey.stored_objects }) {
        let is_own = !has_joined(node) || *node.key.name == config.node_name(0);
        let mut machine = Machine { is_own, ..machine_of(node, config) };
        // etcd learns of a server's new address before its Node does.
        let member = members.iter().find(|member| member.name == machine.name);
        if let Some(newest) = member.and_then(|member| member.address).filter(|address| !address.is_loopback())
            && let Some(address) = &mut machine.address
        {
            address.set_ip(newest);
        }
        found.machines.push(machine);
    }
    if found.is_ha {
        add_members(found, dir, config)?;
    }
    ask_all(found, dir, config)?;
    Ok(survey)
}

/// For an empty machine. `record` has the keys and the settings of a backup, and `later` the Nodes of a later time.
pub fn of_backup(record: &Path, objects: &Snapshot, later: &Snapshot) -> Result<Findings> {
    let config = Config::read(record)?.context("the backup has no settings of a cluster")?;
    let mut found = Findings { is_ha: record.join("pki/etcd").exists(), ..Findings::default() };
    found.machines = real_nodes(objects).map(|node| machine_of(node, &config)).collect();
    let servers = real_nodes(later).map(|node| machine_of(node, &config)).filter(|machine| machine.is_server);
    found.later_servers = servers.filter_map(|server| server.address).collect();
    ask_all(&mut found, record, &config)?;
    for machine in &mut found.machines {
        let is_here = machine.address.is_none_or(|address| is_local((*address.ip()).into()));
        machine.is_own = is_here && machine.reach != Reach::Answers;
    }
    Ok(found)
}

/// Whether etcd refuses the data of a server that runs on the other servers' members.
pub fn damage_of_member(dir: &Path, config: &Config) -> Result<Option<String>> {
    match stored::of_member(dir, config, &dir.join("etcd/data"))? {
        Stored::Objects(_) => Ok(None),
        Stored::Lost(why) => Ok(Some(why)),
    }
}

pub fn saved_snapshot(file: &Path) -> Result<Saved> {
    let modified =
        file.metadata().and_then(|meta| meta.modified()).with_context(|| format!("read {}", file.display()))?;
    Ok(Saved { place: file.display().to_string(), time: modified.try_into()?, ..Saved::default() })
}

fn state_of_store(dir: &Path) -> Result<Here> {
    if dir.join(exported::FILE).exists() {
        return Ok(Here::Stopped);
    }
    if !dir.join("store").read_dir().is_ok_and(|mut files| files.next().is_some()) {
        return Ok(Here::NoObjects("the store is missing".into()));
    }
    Ok(match Repair::plan(dir)? {
        Some(repair) => Here::DamagedStore([&repair.salvaged.losses[..], &repair.precautions].concat()),
        None => Here::Stopped,
    })
}

fn real_nodes(objects: &Snapshot) -> impl Iterator<Item = &Object> {
    objects.list(NODE, "").map(|node| &**node).filter(|node| node.meta.label("type") != Some("fake"))
}

fn machine_of(node: &Object, config: &Config) -> Machine {
    let value = node.value();
    let published = list(&value["status"]["addresses"]).iter();
    let mut published = published.filter_map(|entry| entry["address"].as_str()?.parse::<Ipv4Addr>().ok());
    // A recovered cluster may have other ranges than the settings of its backup.
    let own_range = value["spec"]["podCIDR"].as_str().and_then(|text| text.parse().ok()).unwrap_or(config.pod_cidr);
    let of_single_server =
        published.find(|address| !config.pod_cidr.contains(*address) && !own_range.contains(*address));
    let is_tainted = list(&value["spec"]["taints"]).iter().any(|taint| taint["effect"] != "PreferNoSchedule");
    Machine {
        name: node.key.name.to_string(),
        address: crate::peers::remote::endpoint(node)
            .or(of_single_server.map(|address| SocketAddrV4::new(address, config.api_port))),
        is_server: !has_joined(node) || node.meta.annotation(SERVER).is_some(),
        is_own: false,
        is_schedulable: !is_tainted,
        disks: stead_kinds::persistentvolume::disks::of_node(node).into_keys().collect(),
        reach: Reach::Answers,
    }
}

/// Without the objects, the other servers are known by their addresses only.
fn add_members(found: &mut Findings, dir: &Path, config: &Config) -> Result<()> {
    let etcd = open_own_etcd(dir)?;
    found.snapshot = etcd.snapshots().last().map(|file| saved_snapshot(file)).transpose()?;
    if found.machines.is_empty() {
        for peer in etcd.peers() {
            let address = Some(SocketAddrV4::new(peer, config.api_port));
            found.machines.push(Machine { name: peer.to_string(), address, is_server: true, ..Machine::default() });
        }
    }
    Ok(())
}

pub fn reach(address: Option<SocketAddrV4>) -> Reach {
    match address.map(|address| TcpStream::connect_timeout(&address.into(), CONNECT_TIMEOUT)) {
        Some(Ok(_)) => Reach::Answers,
        Some(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Reach::Idle,
        _ => Reach::Silent,
    }
}

fn ask_all(found: &mut Findings, dir: &Path, config: &Config) -> Result<()> {
    let own = timeline::of_directory(dir)?;
    let mut servers = own.former_servers.clone();
    servers.retain(|address| !is_local((*address.ip()).into()));
    let others = found.machines.iter().filter(|machine| machine.is_server && !machine.is_own);
    servers.extend(others.filter_map(|machine| machine.address));
    servers.extend(&found.later_servers);
    let working = std::thread::scope(|scope| {
        for machine in found.machines.iter_mut().filter(|machine| !machine.is_own) {
            scope.spawn(|| machine.reach = reach(machine.address));
        }
        crate::process::new_runtime()?.block_on(rivals::working(dir, &servers))
    })?;
    let is_rival = |server: &&rivals::Working| !own.is_same(&server.timeline);
    let rival = working.iter().find(is_rival);
    if rival.is_some() && matches!(found.here, Here::Stopped | Here::NoQuorum) {
        found.here = Here::Split;
    }
    found.working_server = rival.or(working.first()).map(|server| WorkingServer {
        address: server.address,
        can_be_joined: server.can_be_joined(dir, &config.node_name(0)),
    });
    Ok(())
}
