//! What `stead volume adopt` writes to give claims other volumes.
//!
//! The command writes one [`Order`], so it cannot be interrupted half way. The controller then reserves the volumes,
//! deletes the claims that have the names, and creates their successors.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use stead_json::{Value, json};

/// On the chosen volume: the [`Order`].
pub const ORDER: &str = "stead.local/adoption-order";
/// On each volume of an order, until it is bound: the [`Reservation`].
pub const RESERVATION: &str = "stead.local/reservation";
/// The controller needs moments. The rest allows for webhooks, a change of leader, and the clocks of several servers.
pub const DURATION: SignedDuration = SignedDuration::from_secs(60);

#[derive(Debug, Deserialize, Serialize)]
pub struct Order {
    /// Restored objects, or a deletion that is allowed later, must not carry out an old order.
    pub until: Timestamp,
    pub changes: Vec<Change>,
}

/// Gives one claim another volume. The uids are those that the command has seen.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    pub volume: String,
    /// The uid in the volume's `claimRef`.
    pub earlier_uid: Option<String>,
    /// The merge patch that reserves the volume.
    pub patch: Value,
    /// The uid of the claim that has the name.
    pub occupant: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reservation {
    /// It ends then, unless the claim has been deleted. Otherwise a later claim would get old data unasked.
    pub until: Timestamp,
    /// The uid that the volume's `claimRef` had before.
    pub earlier_uid: Option<String>,
    /// The claim to create, unless a StatefulSet is quicker.
    pub successor: Value,
    /// The time of the adoption's entry in the volume's note. The controller moves it to when the claim changes.
    pub noted_at: Option<Timestamp>,
}

impl Order {
    pub fn of(volume: &Value) -> Option<Order> {
        serde_json::from_str(volume["metadata"]["annotations"][ORDER].as_str()?).ok()
    }

    pub fn attach(&self, volume: &mut Value) {
        volume["metadata"]["annotations"][ORDER] = json!(json!(self).to_string());
    }
}

impl Reservation {
    pub fn of(volume: &Value) -> Option<Reservation> {
        serde_json::from_str(volume["metadata"]["annotations"][RESERVATION].as_str()?).ok()
    }

    /// A new one, or the renewal of that which the volume has.
    pub fn new(volume: &Value, successor: Value, until: Timestamp, noted_at: Option<Timestamp>) -> Reservation {
        let renewed = Reservation::of(volume);
        let uid = volume["spec"]["claimRef"]["uid"].as_str().map(str::to_owned);
        let noted_at = noted_at.or_else(|| renewed.as_ref()?.noted_at);
        Reservation { until, earlier_uid: uid.or_else(|| renewed?.earlier_uid), successor, noted_at }
    }

    pub fn attach(&self, volume: &mut Value) {
        volume["metadata"]["annotations"][RESERVATION] = json!(json!(self).to_string());
    }
}
