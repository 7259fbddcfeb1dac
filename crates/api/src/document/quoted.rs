//! Rewrites quoted text that strict YAML refuses: further lines without indentation, which Kubernetes takes, and the
//! control characters that JSON leaves unescaped.
//!
//! Guarantees: the values and the numbers of the lines stay. Spaces that begin a line are no part of a text.

use saphyr_parser::{Marker, Parser};

/// The parser's messages.
pub const UNINDENTED: &str = "invalid indentation in quoted scalar";
pub const UNPRINTABLE: &str = "found unprintable character";

/// Enough for 800 such texts in a manifest of 20 KB.
const REPARSED_BYTES_MAX: usize = 16 << 20;

/// Valid JSON has these characters only inside of quotes.
pub fn escape_unprintable(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{fffe}' | '\u{ffff}' => escaped += &format!("\\u{:04x}", u32::from(character)),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Only the parser knows which quotes begin a text, so each text takes another pass.
pub fn indent_all(yaml: &str) -> String {
    let mut yaml = yaml.replace("\r\n", "\n").replace('\r', "\n");
    let mut bytes_left = REPARSED_BYTES_MAX;
    while let Some(error) = Parser::new_from_str(&yaml).find_map(Result::err)
        && error.info() == UNINDENTED
        && let Some(indented) = indent(&yaml, error.marker(), bytes_left)
    {
        bytes_left -= indented.len();
        yaml = indented;
    }
    yaml
}

/// Indents the text that begins at `quote`, unless the result would have more than `bytes_max`.
fn indent(yaml: &str, quote: &Marker, bytes_max: usize) -> Option<String> {
    let line_start: usize = yaml.split_inclusive('\n').take(quote.line() - 1).map(str::len).sum();
    let start = line_start + yaml[line_start..].char_indices().nth(quote.col())?.0;
    let end = start + quoted_length(&yaml[start..]);
    let text = &yaml[start..end];
    let line_break = format!("\n {}", " ".repeat(quote.col()));
    if yaml.len() + text.matches('\n').count() * line_break.len() > bytes_max {
        return None;
    }
    Some([&yaml[..start], &text.replace('\n', &line_break), &yaml[end..]].concat())
}

/// The bytes from an opening quote to its closing quote, or to the end of the document.
fn quoted_length(yaml: &str) -> usize {
    let bytes = yaml.as_bytes();
    let mut length = 1;
    loop {
        match (bytes[0], &bytes[length..]) {
            (b'"', [b'\\', b'"' | b'\\', ..]) | (b'\'', [b'\'', b'\'', ..]) => length += 2,
            (_, [b'\n', rest @ ..]) if is_document_marker(rest) => return length,
            (quote, [next, ..]) if *next != quote => length += 1,
            _ => return length,
        }
    }
}

fn is_document_marker(line: &[u8]) -> bool {
    (line.starts_with(b"---") || line.starts_with(b"...")) && line.get(3).is_none_or(u8::is_ascii_whitespace)
}
