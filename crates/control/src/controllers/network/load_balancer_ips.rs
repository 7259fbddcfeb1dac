//! The addresses of Gateways and of Services of type LoadBalancer: those that other machines reach, if there are any.
//!
//! In this order: one of the site's range; without such a range the site's common addresses, if the object's ports are
//! free there; one of the cluster's own range, which only its machines reach.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use stead_api::{Cidr, Key, KindName, Object};
use stead_json::{Value, json};
use stead_kinds::gateway::Gateway;
use stead_kinds::machine::ENDPOINT;
use stead_kinds::site::{self, Site};
use stead_store::Event;

use crate::facts::names::{ENDPOINT_SLICE, INGRESS, INGRESS_CLASS, NODE, SERVICE};
use crate::plan::group::Group;
use crate::plan::{Note, View};

/// Services with the same value may have the same address.
const SHARING_KEYS: [&str; 2] = ["metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];
/// SSH, etcd and the kubelet. The API's port is added.
const PORTS_OF_MACHINES: [i32; 6] = [22, 2379, 2380, 10250, 12379, 12380];
const PORTS_OF_INGRESSES: [i32; 2] = [80, 443];

type Ports = BTreeSet<(String, i32)>;

/// The addresses as one Service or Gateway finds them.
pub struct Range<'a> {
    inner: Cidr,
    pub site: Site,
    view: &'a View<'a>,
    own: &'a Object,
}

/// Wakes a kind when the site's addresses change.
pub fn if_site_changed(event: &Event, kind: KindName) -> Vec<Group> {
    let before = || event.old.as_deref().map(Site::in_namespace).unwrap_or_default();
    Vec::from_iter(
        (&*event.key().name == site::NAMESPACE && before() != Site::in_namespace(&event.object))
            .then_some(Group::All(kind)),
    )
}

/// The objects of a kind from which a new Ingress may take a port.
pub fn displaced_by_ingress(view: &View, event: &Event, kind: KindName) -> Vec<Key> {
    let first = Site::of(view.snapshot).common_addresses().first().copied().filter(|_| event.changes_spec());
    first
        .into_iter()
        .flat_map(|ip| view.index.addresses.balancers_with(ip))
        .filter(|key| key.kind == kind)
        .cloned()
        .collect()
}

fn ports(object: &Object) -> Ports {
    if object.key.kind != SERVICE {
        let transport = |protocol: &str| if protocol == "UDP" { "UDP" } else { "TCP" };
        return object
            .view::<Gateway>()
            .spec
            .listeners
            .iter()
            .map(|one| (transport(&one.protocol).into(), one.port.into()))
            .collect();
    }
    let service = object.view::<Service>();
    let all = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    all.map(|one| (one.protocol.clone().unwrap_or("TCP".into()), one.port)).collect()
}

/// What Services must agree on to share an address. With the policy Local the address follows the pods, so they need
/// the same ones.
fn sharing_terms(object: &Object) -> Option<(&str, Option<(&str, Value)>)> {
    let key =
        SHARING_KEYS.iter().find_map(|name| object.meta.annotation(name)).filter(|_| object.key.kind == SERVICE)?;
    Some((key, is_local(object).then(|| (&*object.key.namespace, object.value()["spec"]["selector"].take()))))
}

fn is_local(object: &Object) -> bool {
    object.value()["spec"]["externalTrafficPolicy"] == "Local"
}

impl<'a> Range<'a> {
    /// `None` if the cluster has no range.
    pub fn for_object(view: &'a View<'a>, own: &'a Object) -> Option<Range<'a>> {
        Some(Range { inner: *view.cluster.balancer_cidrs.first()?, site: Site::of(view.snapshot), view, own })
    }

    fn others_with(&self, ip: Ipv4Addr) -> impl Iterator<Item = &'a Arc<Object>> {
        self.view
            .index
            .addresses
            .balancers_with(ip)
            .filter(|key| **key != self.own.key)
            .filter_map(|key| self.view.at(key))
    }

    /// The object's own address counts as free.
    pub fn is_free(&self, ip: &Ipv4Addr) -> bool {
        let common = self.site.common_addresses();
        if common.contains(ip) {
            let own = ports(self.own);
            return !own.iter().any(|(protocol, port)| protocol == "TCP" && self.is_needed(*port))
                && common.iter().flat_map(|ip| self.others_with(*ip)).all(|other| ports(other).is_disjoint(&own));
        }
        let may_share = |other: &Arc<Object>| {
            sharing_terms(other).is_some_and(|terms| Some(terms) == sharing_terms(self.own))
                && ports(other).is_disjoint(&ports(self.own))
        };
        self.others_with(*ip).all(may_share)
            && (self.inner.is_usable(*ip) || self.site.is_floating(*ip) && !self.is_of_machine(*ip))
    }

    fn is_of_machine(&self, ip: Ipv4Addr) -> bool {
        let prefix = format!("{ip}:");
        self.view.list(NODE, "").any(|node| node.meta.annotation(ENDPOINT).is_some_and(|own| own.starts_with(&prefix)))
    }

    /// Whether the cluster itself needs a TCP port of the common addresses.
    fn is_needed(&self, port: i32) -> bool {
        let view = self.view;
        let is_served = |ingress: &Arc<Object>| {
            stead_kinds::ingress::is_served(ingress, |class| view.get(INGRESS_CLASS, "", class).map(|class| &**class))
        };
        PORTS_OF_MACHINES.contains(&port)
            || view
                .get(ENDPOINT_SLICE, "default", "kubernetes")
                .is_some_and(|api| api.value()["ports"][0]["port"] == json!(port))
            || PORTS_OF_INGRESSES.contains(&port) && view.list(INGRESS, "").any(is_served)
    }

    /// The addresses of an object that asks for none, and has this one so far.
    pub fn choose(&self, has: Option<Ipv4Addr>) -> Vec<Ipv4Addr> {
        let (kept, common) = (has.filter(|ip| self.is_free(ip)), self.site.common_addresses());
        let kept_inner = kept.filter(|ip| self.inner.contains(*ip));
        if let Some(range) = self.site.range {
            let unused = || (range.first..=range.last).find(|ip| !common.contains(ip) && self.is_free(ip));
            return Vec::from_iter(kept.filter(|ip| self.site.is_floating(*ip)).or_else(unused));
        }
        // `--listen-address` moves nothing that has an address. A common address cannot follow the pods of one Service.
        let stays_inside = kept_inner.is_some() && self.site.address.is_none()
            || is_local(self.own) && self.view.list(NODE, "").any(|node| stead_kinds::machine::has_joined(node));
        if !stays_inside && common.first().is_some_and(|ip| self.is_free(ip)) {
            return common;
        }
        Vec::from_iter(kept_inner.or_else(|| self.first_free()))
    }

    /// The lowest address of the cluster's own range that nobody has.
    fn first_free(&self) -> Option<Ipv4Addr> {
        let gap = self.view.index.addresses.of_balancers.next_gap(self.inner.usable().next()?.to_bits().into());
        u32::try_from(gap).ok().map(Ipv4Addr::from).filter(|ip| self.inner.is_usable(*ip))
    }

    /// The Warning for a new address that outsiders do not reach, in a cluster that is open to them.
    pub fn warning(&self, ip: Ipv4Addr) -> Option<Note> {
        let common =
            *self.site.common_addresses().first().filter(|_| self.inner.contains(ip) && self.site.range.is_none())?;
        let why = format!(
            "Only the cluster's machines reach {ip}: a port is taken at {common}, or the traffic policy is Local. `--site-range` gives it an address of its own"
        );
        Some(Note::warning(&self.own.key, "AddressNotPublic", why))
    }
}

impl std::fmt::Display for Range<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.site.range {
            Some(range) => range.fmt(f),
            None => self.inner.fmt(f),
        }
    }
}
