//! Gives Services their node ports, and the port at which load balancers ask for a node's health (N-05, N-10).
//!
//! A number belongs to one Service, whatever the protocol; only ports of the same Service can share it. The ports in
//! use are read from the snapshot, so they cannot leak.
//! Upstream: pkg/registry/core/service/storage/alloc.go and portallocator.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use stead_api::{FieldPath, Status};
use stead_json::{Value, json};
use stead_kinds::service::NODE_PORT_FIELDS;
use stead_store::Snapshot;

use super::{ports, text};
use crate::Context;
use crate::write::pending_write::PendingWrite;

/// The size of the first part of the range, from which ports are given out last, so that users can choose from it: a
/// 32nd of the range within these bounds.
const CHOSEN_PORTS: RangeInclusive<i64> = 16..=128;

/// The ports that no Service has.
struct Pool<'s> {
    snapshot: &'s Snapshot,
    range: RangeInclusive<i64>,
    /// The ports that this write has taken so far.
    taken: BTreeSet<i64>,
    /// Where the search for a free port begins.
    seed: u64,
}

impl<'s> Pool<'s> {
    fn new(ctx: &'s mut Context) -> Pool<'s> {
        let range = &ctx.cluster.node_ports;
        let range = i64::from(*range.start())..=i64::from(*range.end());
        Pool { range, taken: BTreeSet::new(), seed: ctx.ids.next_u64(), snapshot: ctx.store.snapshot() }
    }

    fn is_free(&self, number: i64) -> bool {
        let is_unused = |field| self.snapshot.indexed("services", &format!("{field}={number}")).next().is_none();
        !self.taken.contains(&number) && NODE_PORT_FIELDS.into_iter().all(is_unused)
    }

    /// Takes a port that somebody asks for.
    fn take(&mut self, number: i64) -> Result<(), String> {
        let (low, high) = (self.range.start(), self.range.end());
        if !self.range.contains(&number) {
            return Err(format!("provided port is not in the valid range. The range of valid ports is {low}-{high}"));
        }
        if !self.is_free(number) {
            return Err("provided port is already allocated".to_owned());
        }
        self.taken.insert(number);
        Ok(())
    }

    /// Takes any free port.
    fn take_any(&mut self) -> Result<i64, &'static str> {
        let (low, high) = (*self.range.start(), *self.range.end());
        let size = high - low + 1;
        let chosen = if size <= *CHOSEN_PORTS.start() {
            0
        } else {
            (size / 32).clamp(*CHOSEN_PORTS.start(), *CHOSEN_PORTS.end())
        };
        let given = size - chosen;
        let offset = (self.seed % given.max(1) as u64) as i64;
        let numbers = (0..given).map(|step| low + chosen + (offset + step) % given).chain(low..low + chosen);
        let free = numbers.into_iter().find(|number| self.is_free(*number)).ok_or("range is full")?;
        self.taken.insert(free);
        Ok(free)
    }
}

/// The node ports of a Service's ports.
fn numbers(spec: &Value) -> impl Iterator<Item = i64> {
    ports(spec).map(number).filter(|number| *number != 0)
}

fn number(port: &Value) -> i64 {
    port["nodePort"].as_i64().unwrap_or(0)
}

fn health_port(spec: &Value) -> Option<i64> {
    spec["healthCheckNodePort"].as_i64().filter(|number| *number != 0)
}

fn needs_health_port(spec: &Value) -> bool {
    text(spec, "type") == "LoadBalancer" && text(spec, "externalTrafficPolicy") == "Local"
}

pub(super) fn allocate(ctx: &mut Context, pending: &mut PendingWrite) -> Result<(), Status> {
    let r#type = text(&pending.new["spec"], "type");
    if !matches!(r#type, "NodePort" | "LoadBalancer") {
        return Ok(());
    }
    let gives_new = r#type == "NodePort" || pending.new["spec"]["allocateLoadBalancerNodePorts"] != false;
    let mut pool = Pool::new(ctx);
    let given = match pending.is_creation() {
        true => of_new_service(&pending.new["spec"], gives_new, &mut pool),
        false => of_changed_service(&pending.new["spec"], &pending.old_value["spec"], gives_new, &mut pool),
    };
    let given = given.map_err(|refused| refused.into_status(pending))?;
    for (port, number) in pending.new["spec"]["ports"].as_array_mut().into_iter().flatten().zip(given) {
        if number != 0 {
            port["nodePort"] = json!(number);
        }
    }
    allocate_health_port(pending, &mut pool)
}

/// Why there is no port.
enum Refused {
    /// The port at this index asks for a number that it cannot have.
    Asked {
        index: usize,
        number: i64,
        why: String,
    },
    None(&'static str),
}

impl Refused {
    fn into_status(self, pending: &PendingWrite) -> Status {
        match self {
            Refused::Asked { index, number, why } => {
                let mut errors = stead_api::Errors::default();
                errors.invalid(&FieldPath::new("spec").child("ports").index(index).child("nodePort"), number, why);
                pending.invalid(errors)
            }
            Refused::None(why) => Status::internal(format!("failed to allocate a nodePort: {why}")),
        }
    }
}

/// The node port of each port. Ports with the same number, of different protocols, get the same node port.
fn of_new_service(spec: &Value, gives_new: bool, pool: &mut Pool) -> Result<Vec<i64>, Refused> {
    let mut by_port = BTreeMap::<i64, i64>::new();
    let mut given = Vec::new();
    for (index, port) in ports(spec).enumerate() {
        let (own, at) = (number(port), port["port"].as_i64().unwrap_or(0));
        let mut take = |number| {
            let taken = pool.take(number);
            taken.map_err(|why| Refused::Asked { index, number, why })
        };
        let number = match by_port.get(&at) {
            _ if own == 0 && !gives_new => 0,
            Some(shared) if own == 0 || own == *shared => *shared,
            Some(_) => {
                take(own)?;
                own
            }
            None => {
                let asked = ports(spec).filter(|twin| twin["port"] == port["port"]).map(self::number).find(|n| *n != 0);
                let number = match asked {
                    Some(asked) => {
                        take(asked)?;
                        asked
                    }
                    None => pool.take_any().map_err(Refused::None)?,
                };
                by_port.insert(at, number);
                number
            }
        };
        given.push(number);
    }
    Ok(given)
}

/// The same for a Service that exists: it keeps what it had, and each new port gets a node port of its own.
fn of_changed_service(spec: &Value, old: &Value, gives_new: bool, pool: &mut Pool) -> Result<Vec<i64>, Refused> {
    let mut own: BTreeSet<i64> = numbers(old).collect();
    let mut given = Vec::new();
    for (index, port) in ports(spec).enumerate() {
        let number = match number(port) {
            0 if gives_new => pool.take_any().map_err(Refused::None)?,
            0 => 0,
            asked => {
                if own.insert(asked) {
                    pool.take(asked).map_err(|why| Refused::Asked { index, number: asked, why })?;
                }
                asked
            }
        };
        given.push(number);
    }
    Ok(given)
}

/// A Service that has a port keeps it; validation refuses another one.
fn allocate_health_port(pending: &mut PendingWrite, pool: &mut Pool) -> Result<(), Status> {
    let (spec, old) = (&mut pending.new["spec"], &pending.old_value["spec"]);
    if !needs_health_port(spec) {
        return Ok(());
    }
    match health_port(spec) {
        Some(_) if needs_health_port(old) && health_port(old).is_some() => {}
        Some(asked) => {
            let failed = |why| format!("failed to allocate requested HealthCheck NodePort {asked}: {why}");
            pool.take(asked).map_err(|why| Status::internal(failed(why)))?;
        }
        None => {
            let number = pool.take_any();
            let number =
                number.map_err(|why| Status::internal(format!("failed to allocate a HealthCheck NodePort 0: {why}")));
            spec["healthCheckNodePort"] = json!(number?);
        }
    }
    Ok(())
}
