//! Parses YAML into JSON values, as Kubernetes parses manifests.

use std::borrow::Cow;
use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Tag};
use stead_json::{Map, Value};

use super::parsed::{DUPLICATES_MAX, Document, Duplicates, ParseError};
use super::quoted;

const DEPTH_MAX: usize = 100;
/// The maximum number of values that aliases may add to a document, against "billion laughs" attacks.
const ALIAS_NODES_MAX: usize = 100_000;
/// The same for the bytes of their texts and keys. It is more than a request may have.
const ALIAS_BYTES_MAX: usize = 4 << 20;
/// Each anchor keeps a copy of its value, so anchors within each other multiply a document.
const ANCHORED_NODES_MAX: usize = 5 * ALIAS_NODES_MAX;
const EXCESSIVE_ALIASING: &str = "document contains excessive aliasing";

/// Parses the first document; null if there is none.
pub fn parse_yaml(text: &str) -> Result<Document, ParseError> {
    Ok(documents(text, 1)?.into_iter().next().unwrap_or_default())
}

/// Parses all documents separated by `---`, except empty ones.
pub fn parse_yaml_all(text: &str) -> Result<Vec<Value>, ParseError> {
    Ok(parse_yaml_documents(text)?.into_iter().map(|one| one.value).collect())
}

/// The same with their duplicate keys.
pub fn parse_yaml_documents(text: &str) -> Result<Vec<Document>, ParseError> {
    let mut all = documents(text, usize::MAX)?;
    all.retain(|one| !one.value.is_null());
    Ok(all)
}

fn documents(text: &str, limit: usize) -> Result<Vec<Document>, ParseError> {
    match strict_documents(text, limit) {
        Err(error) if error.0.ends_with(quoted::UNINDENTED) => strict_documents(&quoted::indent_all(text), limit),
        // Clients send JSON to apply an object.
        Err(error) if error.0.ends_with(quoted::UNPRINTABLE) && super::parse_json(text.as_bytes()).is_ok() => {
            strict_documents(&quoted::escape_unprintable(text), limit)
        }
        parsed => parsed,
    }
}

fn strict_documents(text: &str, limit: usize) -> Result<Vec<Document>, ParseError> {
    let mut found = Vec::new();
    let mut builder = Builder::default();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| scan_error(&error))?;
        let line = span.start.line();
        let wrong = |what: String| ParseError(format!("error converting YAML to JSON: yaml: line {line}: {what}"));
        match event {
            Event::DocumentStart(_) => builder = Builder::default(),
            Event::DocumentEnd => {
                let done = std::mem::take(&mut builder);
                found.push(Document {
                    value: done.root.unwrap_or_default(),
                    duplicates: Duplicates::Lines(done.duplicates),
                });
                if found.len() >= limit {
                    break;
                }
            }
            Event::Scalar(text, style, anchor, tag) => {
                let plain = style == ScalarStyle::Plain;
                if plain && text == "<<" && tag.is_none() && builder.is_key_due() {
                    builder.merge_is_due();
                } else {
                    let value = scalar(text, plain, tag.as_deref()).map_err(wrong)?;
                    builder.add(value, anchor, line).map_err(wrong)?;
                }
            }
            Event::Alias(anchor) => builder.alias(anchor, line).map_err(wrong)?,
            Event::SequenceStart(anchor, _) => builder.open(Open::List(Vec::new()), anchor).map_err(wrong)?,
            Event::MappingStart(anchor, _) => builder.open(Open::Map(Map::new(), None), anchor).map_err(wrong)?,
            Event::SequenceEnd | Event::MappingEnd => builder.close(line).map_err(wrong)?,
            Event::Nothing | Event::StreamStart | Event::StreamEnd => {}
        }
    }
    Ok(found)
}

fn scan_error(error: &ScanError) -> ParseError {
    ParseError(format!("error converting YAML to JSON: yaml: line {}: {}", error.marker().line(), error.info()))
}

enum Open {
    List(Vec<Value>),
    /// The map so far, and the key that waits for its value.
    Map(Map, Option<DueKey>),
}

enum DueKey {
    Name(String),
    /// The merge key `<<`.
    Merge,
}

/// Builds one document from parser events.
#[derive(Default)]
struct Builder {
    open: Vec<(Open, usize)>,
    root: Option<Value>,
    anchors: BTreeMap<usize, Value>,
    alias_nodes: usize,
    alias_bytes: usize,
    anchored_nodes: usize,
    duplicates: Vec<String>,
}

impl Builder {
    fn is_key_due(&self) -> bool {
        matches!(self.open.last(), Some((Open::Map(_, None), _)))
    }

    fn merge_is_due(&mut self) {
        if let Some((Open::Map(_, key), _)) = self.open.last_mut() {
            *key = Some(DueKey::Merge);
        }
    }

    fn open(&mut self, one: Open, anchor: usize) -> Result<(), String> {
        if self.is_key_due() {
            return Err("a map key must be a scalar".into());
        }
        if self.open.len() >= DEPTH_MAX {
            return Err("exceeded max depth".into());
        }
        self.open.push((one, anchor));
        Ok(())
    }

    fn close(&mut self, line: usize) -> Result<(), String> {
        match self.open.pop() {
            Some((Open::List(list), anchor)) => self.add(Value::Array(list), anchor, line),
            Some((Open::Map(map, _), anchor)) => self.add(Value::Object(map), anchor, line),
            None => Ok(()),
        }
    }

    fn alias(&mut self, anchor: usize, line: usize) -> Result<(), String> {
        let value = self.anchors.get(&anchor).ok_or("unknown anchor referenced")?.clone();
        let extent = Extent::of(&value);
        self.alias_nodes += extent.nodes;
        self.alias_bytes += extent.bytes;
        if self.alias_nodes > ALIAS_NODES_MAX || self.alias_bytes > ALIAS_BYTES_MAX {
            return Err(EXCESSIVE_ALIASING.into());
        }
        if self.open.len() + extent.depth > DEPTH_MAX {
            return Err("exceeded max depth".into());
        }
        self.add(value, 0, line)
    }

    fn add(&mut self, value: Value, anchor: usize, line: usize) -> Result<(), String> {
        if anchor != 0 {
            self.anchored_nodes += Extent::of(&value).nodes;
            if self.anchored_nodes > ANCHORED_NODES_MAX {
                return Err(EXCESSIVE_ALIASING.into());
            }
            self.anchors.insert(anchor, value.clone());
        }
        match self.open.last_mut() {
            None => self.root = Some(value),
            Some((Open::List(list), _)) => list.push(value),
            Some((Open::Map(_, key @ None), _)) => *key = Some(DueKey::Name(key_text(value)?)),
            Some((Open::Map(map, key), _)) => match key.take() {
                Some(DueKey::Name(name)) => insert(map, name, value, line, &mut self.duplicates),
                Some(DueKey::Merge) => merge(map, value, line, &mut self.duplicates)?,
                None => {}
            },
        }
        Ok(())
    }
}

fn insert(map: &mut Map, name: String, value: Value, line: usize, duplicates: &mut Vec<String>) {
    if map.contains_key(&name) && duplicates.len() < DUPLICATES_MAX {
        duplicates.push(format!("line {line}: key {name:?} already set in map"));
    }
    map.insert(name.into(), value);
}

/// Applies a merge key: `<<: *base` or `<<: [*first, *second]`. As upstream, merged keys replace earlier keys
/// of the map and are replaced by later ones; among several merged maps, the first wins.
fn merge(map: &mut Map, merged: Value, line: usize, duplicates: &mut Vec<String>) -> Result<(), String> {
    let maps = match merged {
        Value::Array(maps) => maps,
        one => vec![one],
    };
    for merged in maps.into_iter().rev() {
        let Value::Object(merged) = merged else {
            return Err("map merge requires map or sequence of maps as the value".into());
        };
        for (name, value) in merged {
            insert(map, name.to_string(), value, line, duplicates);
        }
    }
    Ok(())
}

/// Keys are resolved like values and then printed as JSON: `yes: 1` becomes `"true": 1`.
fn key_text(value: Value) -> Result<String, String> {
    match value {
        Value::String(name) => Ok(name.into()),
        Value::Array(_) | Value::Object(_) => Err("a map key must be a scalar".into()),
        Value::Null => Err("unsupported map key: null".into()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
    }
}

/// How large a value is when it is written out.
struct Extent {
    nodes: usize,
    bytes: usize,
    depth: usize,
}

impl Extent {
    fn of(value: &Value) -> Extent {
        let is_nested = value.is_array() || value.is_object();
        let mut extent = Extent { nodes: 1, bytes: value.as_str().map_or(0, str::len), depth: is_nested.into() };
        match value {
            Value::Array(list) => list.iter().for_each(|inner| extent.add("", inner)),
            Value::Object(map) => map.iter().for_each(|(key, inner)| extent.add(key, inner)),
            _ => {}
        }
        extent
    }

    fn add(&mut self, key: &str, value: &Value) {
        let inner = Extent::of(value);
        self.nodes += inner.nodes;
        self.bytes += key.len() + inner.bytes;
        self.depth = self.depth.max(inner.depth + 1);
    }
}

fn scalar(text: Cow<str>, plain: bool, tag: Option<&Tag>) -> Result<Value, String> {
    let Some(tag) = tag.filter(|tag| tag.is_yaml_core_schema()) else {
        return Ok(if plain { resolve(text) } else { Value::from(text) });
    };
    match tag.suffix.as_str() {
        "str" => Ok(Value::from(text)),
        "binary" => Err("!!binary is not supported".into()),
        kind => {
            let shown = text.clone().into_owned();
            let value = resolve(text);
            let is_meant = match kind {
                "bool" => value.is_boolean(),
                "int" => value.is_integer(),
                "float" => value.is_number(),
                "null" => value.is_null(),
                _ => true,
            };
            if is_meant { Ok(value) } else { Err(format!("cannot decode `{shown}` as a !!{kind}")) }
        }
    }
}

/// Resolves an unquoted scalar by the YAML 1.1 rules of upstream's library.
fn resolve(text: Cow<str>) -> Value {
    let known = match text.as_ref() {
        "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
        "true" | "True" | "TRUE" | "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true.into()),
        "false" | "False" | "FALSE" | "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false.into()),
        other if other.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => number(other),
        _ => None,
    };
    known.unwrap_or_else(|| Value::from(text))
}

fn number(text: &str) -> Option<Value> {
    let plain = text.replace('_', "");
    let (negative, digits) = match plain.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    let (radix, body) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', b'o', ..] => (8, &digits[2..]),
        [b'0', _, ..] if digits.bytes().all(|byte| byte.is_ascii_digit()) => (8, &digits[1..]),
        _ => (10, digits),
    };
    if body.starts_with(|c: char| c.is_ascii_hexdigit())
        && let Ok(whole) = u64::from_str_radix(body, radix)
    {
        return match (negative, i64::try_from(whole)) {
            (true, Ok(whole)) => Some((-whole).into()),
            (false, _) => Some(whole.into()),
            (true, Err(_)) => None,
        };
    }
    let is_float = radix == 10 || digits.bytes().all(|byte| byte.is_ascii_digit());
    let looks_like_one = plain.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    if !is_float || !looks_like_one || !plain.bytes().any(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let value: f64 = plain.parse().ok()?;
    // As upstream, integral floats become integers, because JSON does not distinguish 1.0 from 1.
    match value.fract() == 0.0 && value.abs() < 1e15 {
        true => Some((value as i64).into()),
        false => stead_json::Number::from_f64(value).map(Value::Number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    fn check(text: &str, expected: Value) {
        assert_eq!(parse_yaml(text).map(|one| one.value), Ok(expected), "{text}");
    }

    #[test]
    fn scalars_are_resolved_as_upstream() {
        check(
            "a: 1\nb: 0644\nc: 0x1F\nd: 1.5\ne: 1.0\nf: -3",
            json!({"a": 1, "b": 420, "c": 31, "d": 1.5, "e": 1, "f": -3}),
        );
        check(
            "a: yes\nb: Off\nc: 'yes'\nd: !!str 1\ne: ~\nf:",
            json!({"a": true, "b": false, "c": "yes", "d": "1", "e": null, "f": null}),
        );
        check(
            "a: 1Gi\nb: 1.2.3\nc: 10:20\nd:\n-\ne: 08",
            json!({"a": "1Gi", "b": "1.2.3", "c": "10:20", "d": [null], "e": 8}),
        );
        check("a: y\nb: N\nc: 'n'\nd: ye", json!({"a": true, "b": false, "c": "n", "d": "ye"}));
        check("a: !!int '5'\nb: !!bool yes\nc: !!float 1", json!({"a": 5, "b": true, "c": 1}));
        check("1: a\ntrue: b\n0x10: c\n'0x10': d", json!({"1": "a", "true": "b", "16": "c", "0x10": "d"}));
        let error = parse_yaml("a: !!int x").expect_err("no number");
        assert!(error.0.ends_with("line 1: cannot decode `x` as a !!int"), "{error}");
        check("t: |\n  one\n  two\nf: >-\n  a\n  b", json!({"t": "one\ntwo\n", "f": "a b"}));
    }

    #[test]
    fn anchors_merge_keys_and_several_documents_are_supported() {
        check(
            "a: &x {p: 1, q: 2}\nb: {<<: *x, q: 3}\nc: *x",
            json!({"a": {"p": 1, "q": 2}, "b": {"p": 1, "q": 3}, "c": {"p": 1, "q": 2}}),
        );
        // Among merged maps the first wins, and merged keys replace earlier ones.
        check(
            "a: {<<: [{p: 1}, {p: 2, q: 2}], r: 3}\nb: {p: 0, <<: {p: 1}}\nc: {'<<': 1}",
            json!({"a": {"p": 1, "q": 2, "r": 3}, "b": {"p": 1}, "c": {"<<": 1}}),
        );
        assert!(parse_yaml("a: {<<: 1}").is_err());
        let all = parse_yaml_all("---\na: 1\n---\n# nothing\n---\nb: 2\n...\n").expect("documents");
        assert_eq!(all, [json!({"a": 1}), json!({"b": 2})]);
        check("", Value::Null);
    }

    #[test]
    fn quoted_text_may_go_on_without_indentation() {
        check("args:\n- \"one\ntwo\"\n- 'it''s\n\nthree'", json!({"args": ["one two", "it's\nthree"]}));
        check("é:\r\n  é: \"a\\\"\r\nb\\\r\nc\"\r\nd: 1", json!({"é": {"é": "a\" bc"}, "d": 1}));
        check("a:\r- 'b\rc'", json!({"a": ["b c"]}));
        for unclosed in ["a: 'b\nc: d", "a: 'b\nc\n---\nd'"] {
            let error = parse_yaml(unclosed).expect_err("the quote is not closed");
            assert!(error.0.contains("line 1: while scanning a quoted scalar, found unexpected"), "{error}");
        }
        let wide = format!("a: {}'{}'", " ".repeat(100_000), "\nb".repeat(100_000));
        assert!(parse_yaml(&wide).expect_err("it would take 10 GB").0.ends_with(quoted::UNINDENTED));
    }

    #[test]
    fn control_characters_come_through_json_and_printed_yaml() {
        let value = json!({"a\u{7f}": "\u{1b}\u{7f}\u{85}\u{92}\u{ffff}é"});
        check(&value.to_string(), value.clone());
        check(&crate::document::print_yaml(&value), value);
        assert!(parse_yaml("a: '\u{7f}'").expect_err("as upstream").0.ends_with(quoted::UNPRINTABLE));
    }

    #[test]
    fn a_tab_may_follow_a_colon() {
        check("a:\tb\nc:\t-1\nd: 'e:\tf'", json!({"a": "b", "c": -1, "d": "e:\tf"}));
    }

    #[test]
    fn errors_name_the_line() {
        let duplicate = parse_yaml("spec:\n  l:\n  - m: 1\n    m: 2\nspec2: {a: 1,\n  a: 2}\n").expect("parses");
        assert_eq!(duplicate.value, json!({"spec": {"l": [{"m": 2}]}, "spec2": {"a": 2}}));
        let problems = duplicate.duplicates.problems();
        let lines = ["line 4: key \"m\" already set in map", "line 6: key \"a\" already set in map"];
        assert_eq!(problems, [format!("yaml: unmarshal errors:\n  {}\n  {}", lines[0], lines[1])]);
        assert_eq!(super::super::warnings(&problems[0]).collect::<Vec<_>>(), lines);
        let error = parse_yaml("a: b\n c: d\n").expect_err("bad indentation");
        assert!(error.0.starts_with("error converting YAML to JSON: yaml: line 2: "), "{error}");
        assert!(parse_yaml(&"[".repeat(10_000)).is_err());
        let mut laughs = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..9 {
            laughs += &format!("a{level}: &a{level} [{}]\n", vec![format!("*a{}", level - 1); 10].join(", "));
        }
        let error = parse_yaml(&laughs).expect_err("a billion laughs");
        assert!(error.0.ends_with("document contains excessive aliasing"), "{error}");
    }

    #[test]
    fn anchors_and_aliases_multiply_neither_bytes_nor_depth() {
        let refusal = |text: String| parse_yaml(&text).err().unwrap().0;
        let long_texts = format!("a: &a {}\nb: [{}]", "x".repeat(5000), "*a, ".repeat(1000));
        assert!(refusal(long_texts).ends_with(EXCESSIVE_ALIASING));
        let nested_anchors = format!("{}{}{}", "&a [".repeat(90), "1,".repeat(6000), "]".repeat(90));
        assert!(refusal(nested_anchors).ends_with(EXCESSIVE_ALIASING));
        let deep = format!("a: &a {0}{1}\nb: {0}*a {1}", "[".repeat(60), "]".repeat(60));
        assert!(refusal(deep).ends_with("exceeded max depth"));
    }
}
