//! The addresses that Services of type LoadBalancer and Gateways get from a range that they share.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use stead_api::{Cidr, Key, Object};
use stead_kinds::gateway::Gateway;

use crate::derived::Addresses;
use crate::plan::View;

/// The range, with the addresses in use.
pub struct Range<'a> {
    pub cidr: Cidr,
    addresses: &'a Addresses,
    own: &'a Key,
}

impl<'a> Range<'a> {
    /// The range for a Service or Gateway. `None` if the cluster has no range.
    pub fn for_object(view: &View<'a>, key: &'a Key) -> Option<Range<'a>> {
        Some(Range { cidr: *view.cluster.balancer_cidrs.first()?, addresses: &view.derived.addresses, own: key })
    }

    /// The object's own address counts as free.
    pub fn is_free(&self, ip: &Ipv4Addr) -> bool {
        self.cidr.is_usable(*ip) && self.addresses.balancers_with(*ip).all(|holder| holder == self.own)
    }

    /// The lowest address that nobody has.
    pub fn first_free(&self) -> Option<Ipv4Addr> {
        let gap = self.addresses.of_balancers.next_gap(self.cidr.usable().next()?.to_bits().into());
        u32::try_from(gap).ok().map(Ipv4Addr::from).filter(|ip| self.cidr.is_usable(*ip))
    }
}

pub fn is_balanced(service: &Object) -> bool {
    service.field("spec.type") == Some("LoadBalancer")
}

/// The address in the status of a Service.
pub fn of_service(object: &Object) -> Option<Ipv4Addr> {
    let service = object.view::<Service>();
    let balancer = service.status.as_ref()?.load_balancer.as_ref()?;
    balancer.ingress.as_ref()?.first()?.ip.as_deref()?.parse().ok()
}

/// The addresses in the status of a Gateway.
pub fn of_gateway(object: &Object) -> Vec<Ipv4Addr> {
    let typed = object.view::<Gateway>();
    typed.status.addresses.iter().filter_map(|one| one.value.as_deref()?.parse().ok()).collect()
}
