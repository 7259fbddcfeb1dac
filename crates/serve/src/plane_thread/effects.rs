//! Effects that need the cluster's keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use stead_api::Request;
use stead_control::{Effect, Work};
use stead_io::logging::warn;
use stead_pki::Pki;
use stead_pki::token::Signer;

/// The keys of the cluster.
#[derive(Clone)]
pub struct Keys {
    pub pki: Pki,
    pub signer: std::sync::Arc<Signer>,
}

/// Carries out an effect. Returns the request with its result, or logs the error.
pub fn perform(keys: &Keys, effect: Effect) -> Option<Request> {
    let made = match &effect.work {
        Work::Certificate(order) => keys.pki.sign(order),
        Work::Token(claims) => {
            stead_json::to_value(claims).map_err(Into::into).and_then(|claims| keys.signer.sign(&claims))
        }
        Work::Sweep(_) | Work::Transfer(_) => Err(anyhow::anyhow!("it takes calls")),
    };
    match made {
        Ok(signed) => Some(effect.done(&BASE64.encode(signed))),
        Err(error) => {
            warn(format_args!("{} was asked for and not made: {error:#}", effect.work));
            None
        }
    }
}
