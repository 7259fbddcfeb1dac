//! Accessors of timestamps and durations.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::{Row, no_overload, text};
use crate::error::{Error, Result};
use crate::value::Value;

const OF_TIME: &[&str] = &["timestamp.() int", "timestamp.(string) int"];
const OF_BOTH: &[&str] = &["timestamp.() int", "timestamp.(string) int", "duration.() int"];

pub(super) const TABLE: &[Row] = &[
    ("getFullYear", OF_TIME, |args| part(args, |at| i64::from(at.year()))),
    ("getMonth", OF_TIME, |args| part(args, |at| i64::from(at.month()) - 1)),
    ("getDayOfYear", OF_TIME, |args| part(args, |at| i64::from(at.date().day_of_year()) - 1)),
    ("getDayOfMonth", OF_TIME, |args| part(args, |at| i64::from(at.day()) - 1)),
    ("getDate", OF_TIME, |args| part(args, |at| i64::from(at.day()))),
    ("getDayOfWeek", OF_TIME, |args| part(args, |at| i64::from(at.date().weekday().to_sunday_zero_offset()))),
    ("getHours", OF_BOTH, |args| either(args, 3600 * SECOND, |at| i64::from(at.hour()))),
    ("getMinutes", OF_BOTH, |args| either(args, 60 * SECOND, |at| i64::from(at.minute()))),
    ("getSeconds", OF_BOTH, |args| either(args, SECOND, |at| i64::from(at.second()))),
    ("getMilliseconds", OF_BOTH, |args| match &args[0] {
        Value::Duration(nanos) => Ok(Value::Int((nanos % SECOND / 1_000_000) as i64)),
        _ => part(args, |at| i64::from(at.subsec_nanosecond() / 1_000_000)),
    }),
];

/// A duration in whole units, or a component of a timestamp.
fn either<'a>(args: &[Value<'a>], unit: i128, of: fn(DateTime) -> i64) -> Result<Value<'a>> {
    match &args[0] {
        Value::Duration(nanos) => Ok(Value::Int((nanos / unit) as i64)),
        _ => part(args, of),
    }
}

fn part<'a>(args: &[Value<'a>], of: fn(DateTime) -> i64) -> Result<Value<'a>> {
    let Value::Timestamp(time) = &args[0] else { return no_overload() };
    let zone = match args.get(1) {
        None => TimeZone::UTC,
        Some(name) => zone(text(name)?)?,
    };
    Ok(Value::Int(of(zone.to_datetime(*time))))
}

/// Parses a time zone name (`Europe/Berlin`) or an offset (`-08:00`).
fn zone(name: &str) -> Result<TimeZone> {
    if let Some((hours, minutes)) = name.split_once(':')
        && let (Ok(hours), Ok(minutes)) = (hours.parse::<i16>(), minutes.parse::<i16>())
    {
        let sign = if name.starts_with('-') { -1 } else { 1 };
        let offset = jiff::tz::Offset::from_seconds(i32::from(hours) * 3600 + sign * i32::from(minutes) * 60);
        return offset.map(TimeZone::fixed).map_err(|_| Error::failed(format!("unknown time zone {name}")));
    }
    jiff::tz::TimeZoneDatabase::bundled().get(name).map_err(|_| Error::failed(format!("unknown time zone {name}")))
}

pub const SECOND: i128 = 1_000_000_000;

/// Parses Go's notation (`1h30m`, `-1.5s`, `100ms`) into nanoseconds.
pub fn parse_duration(text: &str) -> Option<i128> {
    let (sign, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(0);
    }
    let mut total: i128 = 0;
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(digits);
        let end = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        let unit: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3600 * SECOND,
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() || number.len() > 30 {
            return None;
        }
        let whole: i128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
        total = total.checked_add(whole.checked_mul(unit)?)?;
        let mut scale = unit;
        for digit in fraction.chars() {
            scale /= 10;
            total = total.checked_add(i128::from(digit.to_digit(10)?) * scale)?;
        }
        rest = after;
    }
    (total <= i128::from(i64::MAX)).then_some(sign * total)
}

/// Prints nanoseconds as CEL does, in seconds: `90s`, `1.5s`.
pub(crate) fn print_duration(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let (seconds, rest) = (nanos.abs() / SECOND, nanos.abs() % SECOND);
    if rest == 0 {
        return format!("{sign}{seconds}s");
    }
    let fraction = format!("{rest:09}");
    format!("{sign}{seconds}.{}s", fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_offset_is_no_time_zone() {
        assert!(zone("-08:30").is_ok());
        assert!(zone("+999999:00").is_err() && zone("+32767:32767").is_err());
    }
}
