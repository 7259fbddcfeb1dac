//! CEL's standard string functions, the strings extension and Kubernetes' regex library.

use regex::Regex;

use super::{Row, int, list, no_overload, printf, text};
use crate::error::{Error, Result};
use crate::value::Value;

/// A pattern that is no literal may come from the object, and is compiled at each call.
const COMPUTED_PATTERN_BYTES_MAX: usize = 4 << 20;

pub(super) const TABLE: &[Row] = &[
    ("contains", &["string.(string) bool"], |args| Ok(text(&args[0])?.contains(text(&args[1])?).into())),
    ("startsWith", &["string.(string) bool"], |args| Ok(text(&args[0])?.starts_with(text(&args[1])?).into())),
    ("endsWith", &["string.(string) bool"], |args| Ok(text(&args[0])?.ends_with(text(&args[1])?).into())),
    ("matches", &["string.(string) bool", "(string,string) bool"], |args| {
        Ok(pattern(text(&args[1])?)?.is_match(text(&args[0])?).into())
    }),
    ("find", &["string.(string) string"], |args| find(args, &legal(text(&args[1])?)?)),
    ("findAll", &["string.(string) list<string>", "string.(string,int) list<string>"], |args| {
        find_all(args, &legal(text(&args[1])?)?)
    }),
    ("charAt", &["string.(int) string"], char_at),
    ("lowerAscii", &["string.() string"], |args| Ok(text(&args[0])?.to_ascii_lowercase().into())),
    ("upperAscii", &["string.() string"], |args| Ok(text(&args[0])?.to_ascii_uppercase().into())),
    ("trim", &["string.() string"], |args| Ok(text(&args[0])?.trim().to_owned().into())),
    ("reverse", &["~string.() string", "list<A>.() list<A>"], reverse),
    ("replace", &["string.(string,string) string", "string.(string,string,int) string"], replace),
    ("split", &["string.(string) list<string>", "string.(string,int) list<string>"], split),
    ("substring", &["string.(int) string", "string.(int,int) string"], substring),
    ("join", &["list<string>.() string", "list<string>.(string) string"], join),
    ("format", &["string.(list<dyn>) string"], |args| printf::format(text(&args[0])?, &list(&args[1])?)),
    ("strings.quote", &["(string) string"], |args| Ok(printf::quote(text(&args[0])?).into())),
    ("jsonpatch.escapeKey", &["~(string) string"], |args| {
        Ok(text(&args[0])?.replace('~', "~0").replace('/', "~1").into())
    }),
];

fn pattern(source: &str) -> Result<Regex> {
    stead_api::regexp::compile_within(source, COMPUTED_PATTERN_BYTES_MAX).map_err(Error::Failed)
}

/// Compiles a pattern for Kubernetes' regex library, which has its own error text.
fn legal(source: &str) -> Result<Regex> {
    stead_api::regexp::compile_within(source, COMPUTED_PATTERN_BYTES_MAX)
        .map_err(|why| Error::failed(format!("Illegal regex: {why}")))
}

/// Calls a regular expression function with a pattern that is compiled already.
pub(crate) fn with_pattern<'a>(name: &str, args: &[Value<'a>], pattern: &Regex) -> Result<Value<'a>> {
    match name {
        "find" => find(args, pattern),
        "findAll" => find_all(args, pattern),
        _ => Ok(pattern.is_match(text(&args[0])?).into()),
    }
}

fn find<'a>(args: &[Value<'a>], pattern: &Regex) -> Result<Value<'a>> {
    let found = pattern.find(text(&args[0])?).map(|found| found.as_str());
    Ok(found.unwrap_or_default().to_owned().into())
}

fn find_all<'a>(args: &[Value<'a>], pattern: &Regex) -> Result<Value<'a>> {
    let limit = match args.get(2) {
        Some(limit) => usize::try_from(int(limit)?).unwrap_or(usize::MAX),
        None => usize::MAX,
    };
    let found = pattern.find_iter(text(&args[0])?).take(limit);
    Ok(found.map(|found| found.as_str().to_owned().into()).collect::<Vec<Value>>().into())
}

fn char_at<'a>(args: &[Value<'a>]) -> Result<Value<'a>> {
    let (text, at) = (text(&args[0])?, int(&args[1])?);
    let size = text.chars().count();
    match usize::try_from(at) {
        Ok(at) if at <= size => Ok(text.chars().nth(at).map(String::from).unwrap_or_default().into()),
        _ => Err(Error::failed(format!("index out of range: {at}"))),
    }
}

fn reverse<'a>(args: &[Value<'a>]) -> Result<Value<'a>> {
    match &args[0] {
        Value::String(text) => Ok(text.chars().rev().collect::<String>().into()),
        other => Ok(list(other)?.into_iter().rev().collect::<Vec<_>>().into()),
    }
}

fn replace<'a>(args: &[Value<'a>]) -> Result<Value<'a>> {
    let (text, old, new) = (text(&args[0])?, super::text(&args[1])?, super::text(&args[2])?);
    let limit = match args.get(3) {
        Some(limit) => usize::try_from(int(limit)?).unwrap_or(usize::MAX),
        None => usize::MAX,
    };
    Ok(text.replacen(old, new, limit).into())
}

fn split<'a>(args: &[Value<'a>]) -> Result<Value<'a>> {
    let (text, separator) = (text(&args[0])?, super::text(&args[1])?);
    let limit = match args.get(2) {
        Some(limit) => usize::try_from(int(limit)?).unwrap_or(usize::MAX),
        None => usize::MAX,
    };
    let parts: Vec<String> = if limit == 0 {
        Vec::new()
    } else if separator.is_empty() {
        let chars: Vec<char> = text.chars().collect();
        let cut = limit.saturating_sub(1).min(chars.len().saturating_sub(1));
        let rest: String = chars[cut..].iter().collect();
        let mut parts: Vec<String> = chars[..cut].iter().map(char::to_string).collect();
        if !rest.is_empty() {
            parts.push(rest);
        }
        parts
    } else {
        text.splitn(limit, separator).map(str::to_owned).collect()
    };
    Ok(parts.into_iter().map(Value::from).collect::<Vec<_>>().into())
}

fn substring<'a>(args: &[Value<'a>]) -> Result<Value<'a>> {
    let chars: Vec<char> = text(&args[0])?.chars().collect();
    let start = int(&args[1])?;
    let end = match args.get(2) {
        Some(end) => int(end)?,
        None => chars.len() as i64,
    };
    for at in [start, end] {
        if at < 0 || at > chars.len() as i64 {
            return Err(Error::failed(format!("index out of range: {at}")));
        }
    }
    if start > end {
        return Err(Error::failed(format!("invalid substring range. start: {start}, end: {end}")));
    }
    Ok(chars[start as usize..end as usize].iter().collect::<String>().into())
}

fn join<'a>(args: &[Value<'a>]) -> Result<Value<'a>> {
    let list = list(&args[0])?;
    let parts = list.iter().map(text).collect::<Result<Vec<_>>>()?;
    let separator = args.get(1).map(text).transpose()?.unwrap_or_default();
    match parts.is_empty() && !list.is_empty() {
        true => no_overload(),
        false => Ok(parts.join(separator).into()),
    }
}
