//! Prints times as API objects contain them: RFC 3339 in UTC.

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;

/// With whole seconds, like `metav1.Time`.
pub fn rfc3339(time: Timestamp) -> String {
    DateTimePrinter::new().precision(Some(0)).timestamp_to_string(&time)
}

/// With microseconds, like `metav1.MicroTime`.
pub fn rfc3339_micro(time: Timestamp) -> String {
    DateTimePrinter::new().precision(Some(6)).timestamp_to_string(&time)
}

/// Whether a stored time comes from a clock that was wrong. The clocks of two servers may differ by a little.
pub fn is_future(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now).as_secs() > 60
}

pub fn unless_future(time: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
    time.filter(|time| !is_future(*time, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_are_cut_off_and_padded() {
        let time: Timestamp = "0001-02-03T04:05:06.9000009Z".parse().unwrap();
        assert_eq!([rfc3339(time), rfc3339_micro(time)], ["0001-02-03T04:05:06Z", "0001-02-03T04:05:06.900000Z"]);
    }
}
