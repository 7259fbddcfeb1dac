//! What an adoption writes on a volume that is to replace the one of an existing claim.
//!
//! The adoption reserves the volume, and then deletes the claim. If it is killed in between, the claim goes on with its
//! own volume. The reservation must then end, or the next claim of that name would get old data unasked.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use stead_json::{Value, json};

/// On a volume, by `stead volume adopt`: the [`Reservation`].
pub const RESERVATION: &str = "stead.local/reservation";
/// An adoption deletes the claim within moments. The rest allows for the clocks of several servers.
const DURATION: SignedDuration = SignedDuration::from_secs(60);

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reservation {
    /// It ends then, unless the claim has been deleted.
    pub until: Timestamp,
    /// The uid that the volume's `claimRef` had before.
    pub earlier_uid: Option<String>,
}

impl Reservation {
    pub fn of(volume: &Value) -> Option<Reservation> {
        serde_json::from_str(volume["metadata"]["annotations"][RESERVATION].as_str()?).ok()
    }

    /// A new one, or the renewal of that which the volume has.
    pub fn new(volume: &Value, now: Timestamp) -> Reservation {
        let uid = volume["spec"]["claimRef"]["uid"].as_str().map(str::to_owned);
        Reservation { until: now + DURATION, earlier_uid: uid.or_else(|| Reservation::of(volume)?.earlier_uid) }
    }

    pub fn attach(&self, volume: &mut Value) {
        volume["metadata"]["annotations"][RESERVATION] = json!(json!(self).to_string());
    }
}
