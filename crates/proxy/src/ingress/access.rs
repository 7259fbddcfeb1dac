//! Decides whether a client may reach a rule's pods: limits, addresses, certificates and authentication.

use std::net::IpAddr;
use std::rc::Rc;

use http::StatusCode;
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::options::{IpRange, Options};
use stead_net::ingress::Route;

use super::limits::{Excess, Seat};
use super::pages::{Early, early};
use super::request::ClientRequest;
use super::script::Script;
use super::variables::filled;
use super::worker::Worker;
use super::{auth, client_certificate};

pub async fn admit(
    worker: &Rc<Worker>,
    config: &Config,
    route: &Route,
    script: &Script<'_>,
    asked: &mut ClientRequest,
) -> Result<Option<Seat>, Early> {
    let (options, address) = (&route.settings.options, asked.origin.address);
    let key = config.limit_key.as_ref().map(|key| stead_net::ingress::digest(&filled(key, asked)));
    let seat =
        worker.shared.limits.enter(&route.settings.ingress, address, key, &options.limits).map_err(|excess| {
            let code = if excess == Excess::Rate { config.limit_statuses.0 } else { config.limit_statuses.1 };
            early(StatusCode::from_u16(code).unwrap_or(StatusCode::SERVICE_UNAVAILABLE))
        })?;
    let by_address = allows(options, address).or_else(|| script.allows(address));
    let is_open = config
        .open_paths
        .iter()
        .any(|beginning| route.path.starts_with(beginning) && asked.uri().starts_with(beginning));
    let authenticates = options.authenticates() && !is_open;
    if by_address == Some(false) && !(options.satisfy_any && authenticates) {
        return Err(early(StatusCode::FORBIDDEN));
    }
    if let Some(refusal) =
        route.verified_by.as_ref().and_then(|settings| client_certificate::refuse(worker, settings, asked))
    {
        return Err(refusal.into());
    }
    if authenticates && !(options.satisfy_any && by_address == Some(true)) {
        // Boxed, as other calls that few requests make: every request carries the room for all that it may wait for.
        Box::pin(auth::admit(worker, config, &route.settings, script, asked)).await?;
    } else if options.external_auth.url.is_some() {
        auth::remove_imitations(&options.external_auth, &mut asked.parts.headers);
    }
    Ok(seat)
}

/// The verdict of the source ranges, if they have one.
pub fn allows(options: &Options, address: IpAddr) -> Option<bool> {
    let is_in = |ranges: &[IpRange]| ranges.iter().any(|range| range.contains(address));
    if is_in(&options.denied) { Some(false) } else { (!options.allowed.is_empty()).then(|| is_in(&options.allowed)) }
}
