//! The creation time of an object in milliseconds.
//!
//! `creationTimestamp` has whole seconds, which cannot order a new claim against a backup of its predecessor. So the
//! uid of some kinds has the milliseconds: nobody can change it, and clients see no new field. It is a UUID of version
//! 8, whose layout RFC 9562 leaves to its maker, with `8` and three decimal digits as its third group. Its start stays
//! random, because a CSI provisioner may name a volume by only that (`--volume-name-uuid-length`).

use std::ops::Range;

use jiff::{SignedDuration, Timestamp};
use stead_json::Value;

/// On a claim: when its volume was found to have lost all its files. It counts as created then, because its data is
/// that of a new claim.
pub const MADE_ANEW: &str = "stead.local/made-anew";
const THIRD_GROUP: Range<usize> = 14..18;
const VERSION: char = '8';

/// Puts the milliseconds of this time into a random UUID.
pub fn date_uid(uid: &mut String, now: Timestamp) {
    uid.replace_range(THIRD_GROUP, &format!("{VERSION}{:03}", now.subsec_millisecond()));
}

/// It has whole seconds for the other kinds, and for the objects of earlier releases.
pub fn of(object: &Value) -> Option<Timestamp> {
    let metadata = &object["metadata"];
    let second = metadata["creationTimestamp"].as_str()?.parse().ok()?;
    Some(of_parts(second, metadata["uid"].as_str().unwrap_or_default(), metadata["annotations"][MADE_ANEW].as_str()))
}

/// A copy of an object has the annotations of its original, which are older than itself.
pub(crate) fn of_parts(second: Timestamp, uid: &str, made_anew: Option<&str>) -> Timestamp {
    let created = with_milliseconds(second, uid);
    made_anew.and_then(|text| text.parse().ok()).map_or(created, |time| created.max(time))
}

fn with_milliseconds(second: Timestamp, uid: &str) -> Timestamp {
    let digits = uid.get(THIRD_GROUP).and_then(|group| group.strip_prefix(VERSION));
    let milliseconds: u16 = digits.and_then(|digits| digits.parse().ok()).unwrap_or(0);
    second.checked_add(SignedDuration::from_millis(milliseconds.into())).unwrap_or(second)
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;
    use crate::names::uuid;
    use crate::time::rfc3339;

    #[test]
    fn only_a_dated_uid_adds_milliseconds() {
        let now: Timestamp = "2027-01-02T03:04:05.067890Z".parse().unwrap();
        let created = |uid: &str| of(&json!({"metadata": {"uid": uid, "creationTimestamp": rfc3339(now)}})).unwrap();
        let mut uid = uuid(0x0123_4567_89ab_8123, 0);
        for other in [&uid, "", "a static pod's ü has no UUID"] {
            assert_eq!(created(other).to_string(), "2027-01-02T03:04:05Z");
        }
        date_uid(&mut uid, now);
        assert_eq!(uid, "01234567-89ab-8067-8000-000000000000");
        assert_eq!(created(&uid).to_string(), "2027-01-02T03:04:05.067Z");
    }
}
