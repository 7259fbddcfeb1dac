//! Makes TCP addresses of a cluster without root reachable on the machine's loopback.
//!
//! Guarantees: only the cluster's owner gets through, because all users of a machine share that address. A target keeps
//! its port over restarts, unless another program has taken it.

use std::collections::btree_map::{BTreeMap, Entry};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};
use stead_host::rootless;
use stead_io::{accept, task};
use stead_json::Value;
use stead_kinds::gateway::GATEWAYS;
use stead_store::Snapshot;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinHandle};

const FILE: &str = "forwards.json";
const FORWARDS_MAX: usize = 256;
/// Port 80 becomes 18080, which is not in the way of `kubectl port-forward`.
const LOW_PORT_OFFSET: u16 = 18_000;
const NODE_PORT_MIN: u16 = 30_000;
/// The keeper is process 1, and in the machine's network. A table that changes while it is read may skip a line.
const SOCKET_TABLES: [&str; 2] = ["/proc/1/net/tcp", "/proc/1/net/tcp6"];
const READS_MAX: usize = 6;

struct Forward {
    /// On the machine.
    port: u16,
    listener: AbortHandle,
    /// It belongs to no Service or Gateway.
    is_permanent: bool,
}

/// By the address in the cluster.
type Forwards = BTreeMap<SocketAddrV4, Forward>;

fn open_ones() -> MutexGuard<'static, Forwards> {
    static OPEN: Mutex<Forwards> = Mutex::new(BTreeMap::new());
    OPEN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Opens those of the last run and those of Ingresses. Needs a runtime.
pub fn start(data_dir: &Path, ingress: Ipv4Addr) -> Result<()> {
    let mut all = open_ones();
    let earlier = std::fs::read(data_dir.join(FILE)).unwrap_or_default();
    for (target, port) in serde_json::from_slice::<BTreeMap<SocketAddrV4, u16>>(&earlier).unwrap_or_default() {
        all.insert(target, listen(target, port)?);
    }
    for port in [80, 443] {
        add(&mut all, SocketAddrV4::new(ingress, port))?.is_permanent = true;
    }
    save(data_dir, &all)
}

/// At the limit, it first closes the ports of Services and Gateways that are gone.
pub fn open(data_dir: &Path, objects: &Snapshot, target: SocketAddrV4) -> Result<u16> {
    let mut all = open_ones();
    if let Some(forward) = all.get(&target) {
        return Ok(forward.port);
    }
    if all.len() >= FORWARDS_MAX {
        let owners = objects.list("services", "").chain(objects.list(GATEWAYS, ""));
        let owners: Vec<Value> = owners.map(|owner| owner.value()).collect();
        let is_used = |target: &SocketAddrV4| owners.iter().any(|owner| has_address(owner, target));
        for (_, unused) in all.extract_if(.., |target, forward| !forward.is_permanent && !is_used(target)) {
            unused.listener.abort();
        }
    }
    ensure!(
        all.len() < FORWARDS_MAX,
        "{FORWARDS_MAX} ports are open on localhost; delete a Service, or reach the others in `stead ssh`"
    );
    let port = add(&mut all, target)?.port;
    save(data_dir, &all)?;
    Ok(port)
}

fn has_address(owner: &Value, target: &SocketAddrV4) -> bool {
    let spec = &owner["spec"];
    let status = &owner["status"];
    let ips = [&spec["clusterIP"], &status["loadBalancer"]["ingress"][0]["ip"], &status["addresses"][0]["value"]];
    let has_ip = ips.iter().any(|ip| ip.as_str().and_then(|ip| ip.parse().ok()) == Some(*target.ip()));
    let number = Some(u64::from(target.port()));
    let mut ports = spec["ports"].as_array().or(spec["listeners"].as_array()).into_iter().flatten();
    ports.any(|port| port["nodePort"].as_u64() == number || has_ip && port["port"].as_u64() == number)
}

fn add(all: &mut Forwards, target: SocketAddrV4) -> Result<&mut Forward> {
    // The port of the registry addon is part of its images' names.
    let keeps_port = target.port() >= NODE_PORT_MIN || target.ip().is_loopback();
    let wanted = if keeps_port { target.port() } else { target.port() + LOW_PORT_OFFSET };
    match all.entry(target) {
        Entry::Occupied(open) => Ok(open.into_mut()),
        Entry::Vacant(place) => Ok(place.insert(listen(target, wanted)?)),
    }
}

fn save(data_dir: &Path, all: &Forwards) -> Result<()> {
    let ports: BTreeMap<&SocketAddrV4, u16> = all.iter().map(|(target, forward)| (target, forward.port)).collect();
    // Without the file, the port is only closed by the next restart.
    let _ = std::fs::write(data_dir.join(FILE), serde_json::to_vec(&ports)?);
    Ok(())
}

fn listen(target: SocketAddrV4, wanted: u16) -> Result<Forward> {
    let bind = |port: u16| rootless::listen_on_machine(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port));
    let listener = bind(wanted).or_else(|_| bind(0))?;
    listener.set_nonblocking(true)?;
    let port = listener.local_addr()?.port();
    let listener = TcpListener::from_std(listener)?;
    let accepting: JoinHandle<()> = task::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((client, SocketAddr::V4(from))) => drop(task::spawn(pass(client, from, port, target))),
                _ => tokio::time::sleep(accept::OUT_OF_FILES).await,
            }
        }
    });
    Ok(Forward { port, listener: accepting.abort_handle(), is_permanent: target.ip().is_loopback() })
}

async fn pass(mut client: TcpStream, from: SocketAddrV4, port: u16, target: SocketAddrV4) -> Result<()> {
    let look = move || {
        let mut tables = SOCKET_TABLES.iter().cycle().take(READS_MAX).flat_map(std::fs::read_to_string);
        tables.find_map(|table| is_of_owner(&table, from, SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)))
    };
    ensure!(task::spawn_blocking(look).await? == Some(true), "the connection is another user's");
    let mut inner = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    inner.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut inner).await?;
    Ok(())
}

/// The owner is user 0 here. A socket that was closed shows that user too, but no inode.
fn is_of_owner(table: &str, from: SocketAddrV4, to: SocketAddrV4) -> Option<bool> {
    let [from, to] = [from, to].map(|one| format!("{:08X}:{:04X}", u32::from_ne_bytes(one.ip().octets()), one.port()));
    for line in table.lines() {
        if let [_, local, remote, _, _, _, _, user, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
            && local.ends_with(&from)
            && remote.ends_with(&to)
        {
            return Some(user == "0" && inode != "0");
        }
    }
    None
}
