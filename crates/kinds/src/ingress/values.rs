//! Parsers for the values of annotations and settings. An error completes the sentence "… is not".

use std::time::Duration;

use stead_api::names::dns1123_subdomain;

use super::options::{IpRange, Reference};
use super::template::Template;

pub(super) fn put<T>(place: &mut T, value: T) -> Result<(), &'static str> {
    *place = value;
    Ok(())
}

pub(super) fn one_of<T: Copy>(text: &str, known: &[(&str, T)]) -> Option<T> {
    known.iter().find(|(word, _)| *word == text).map(|(_, value)| *value)
}

pub(super) fn filled(text: &str) -> Result<Option<String>, &'static str> {
    Ok(Some(text.to_owned()).filter(|text| !text.is_empty()))
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(super) fn boolean(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("\"true\" or \"false\""),
    }
}

pub(super) fn switch(text: &str) -> Result<bool, &'static str> {
    one_of(text, &[("on", true), ("off", false)]).ok_or("\"on\" or \"off\"")
}

pub(super) fn number<T: std::str::FromStr>(text: &str) -> Result<T, &'static str> {
    text.parse().map_err(|_| "a number")
}

pub(super) fn limit(text: &str) -> Result<Option<u32>, &'static str> {
    Ok(Some(number(text)?).filter(|limit| *limit > 0))
}

pub(super) fn seconds(text: &str) -> Result<Duration, &'static str> {
    match text.parse() {
        Ok(seconds @ 1..) => Ok(Duration::from_secs(u64::from(seconds as u32))),
        _ => Err("a number of seconds"),
    }
}

/// Parses a size such as `8m`, `512k`, `1g`, or a number of bytes.
pub(super) fn size(text: &str) -> Result<u64, &'static str> {
    let text = text.to_ascii_lowercase();
    let (digits, shift) = match text.as_bytes().last() {
        Some(b'k') => (&text[..text.len() - 1], 10),
        Some(b'm') => (&text[..text.len() - 1], 20),
        Some(b'g') => (&text[..text.len() - 1], 30),
        _ => (&text[..], 0),
    };
    let size = digits.parse::<u64>().ok().and_then(|count| count.checked_mul(1 << shift));
    size.ok_or("a size such as 8m")
}

pub(super) fn redirect_code(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|code| (300..=308).contains(code)).ok_or("a status code from 300 to 308")
}

pub(super) fn path(text: &str) -> Result<String, &'static str> {
    let is_path = text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_path { Ok(text.to_owned()) } else { Err("a path that begins with /") }
}

/// Checks a URL, which can contain variables such as `$host`.
pub(super) fn url(text: &str) -> Result<Template, &'static str> {
    let is_url = text.contains("://") && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_url { Ok(text.into()) } else { Err("a URL") }
}

/// Checks the name of a cookie, a header or a method.
pub(super) fn token(text: &str) -> Result<String, &'static str> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_token) { Ok(text.to_owned()) } else { Err("a name") }
}

pub(super) fn header_value(text: &str) -> Result<String, &'static str> {
    let is_value = text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    if is_value { Ok(text.to_owned()) } else { Err("a text for a header") }
}

/// Checks an attribute of a cookie, which must not contain a semicolon.
pub(super) fn attribute(text: &str) -> Result<Option<String>, &'static str> {
    match header_value(text) {
        Ok(text) if !text.contains(';') => Ok(Some(text).filter(|text| !text.is_empty())),
        _ => Err("an attribute of a cookie"),
    }
}

pub(super) fn host(text: &str) -> Result<String, &'static str> {
    let plain = text.strip_prefix("*.").unwrap_or(text);
    if dns1123_subdomain(plain).is_empty() { Ok(text.to_owned()) } else { Err("a list of host names") }
}

pub(super) fn range(text: &str) -> Result<IpRange, &'static str> {
    IpRange::parse(text).ok_or("a list of address ranges")
}

/// Parses a reference: `name` or `namespace/name`.
pub(super) fn reference(text: &str) -> Result<Reference, &'static str> {
    let (namespace, name) = text.split_once('/').map_or((None, text), |(namespace, name)| (Some(namespace), name));
    let is_name = |name: &str| dns1123_subdomain(name).is_empty();
    if !is_name(name) || !namespace.is_none_or(is_name) {
        return Err("the name of an object");
    }
    Ok(Reference { namespace: namespace.map(str::to_owned), name: name.to_owned() })
}

/// Parses the items of a comma-separated list.
pub(super) fn each<T>(text: &str, item: fn(&str) -> Result<T, &'static str>) -> Result<Vec<T>, &'static str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(item).collect()
}

pub(super) fn variables(text: &str) -> Result<Template, &'static str> {
    Some(Template::from(text))
        .filter(|template| template.own_variables().next().is_none())
        .ok_or("a text whose variables are known")
}

pub(super) fn status(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|code| (300..600).contains(code)).ok_or("a status code from 300 to 599")
}

/// Parses a time as nginx writes it: `60`, `500ms`, `1h30m`.
pub(super) fn time(text: &str) -> Result<Duration, &'static str> {
    const UNITS: [(&str, u64); 7] =
        [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000), ("", 1000)];
    const LONGEST: Duration = Duration::from_secs(1 << 32);
    let (mut sum, mut rest) = (Duration::ZERO, text);
    while !rest.is_empty() {
        let (digits, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let unit = UNITS.iter().find_map(|(name, length)| Some((after.strip_prefix(name)?, length)));
        let (count, (after, length)) = digits.parse::<u32>().ok().zip(unit).ok_or("a time such as 90s")?;
        (sum, rest) = (LONGEST.min(sum + Duration::from_millis(u64::from(count) * length)), after.trim_start());
    }
    Ok(sum)
}

/// `200 401 5m`: how long responses with these statuses are kept.
pub(super) fn lifetime(text: &str) -> Result<(Vec<u16>, Duration), &'static str> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let codes: Vec<u16> = words.iter().map_while(|word| word.parse().ok()).collect();
    let duration = time(&words[codes.len()..].concat())?;
    Ok((if codes.is_empty() { vec![200, 301, 302] } else { codes }, duration))
}
