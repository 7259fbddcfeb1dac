//! The path of a request as rules see it: decoded, without `.`, `..` and double slashes, so that nobody gets past a
//! rule by writing a path in another way. A path is passed on as it came only if that cannot lead elsewhere:
//! applications need `%2F` and `//` in names.

use std::borrow::Cow;

/// The path that rules are held against. None: it leads out of the root, or is no path.
pub fn normalize(path: &str) -> Option<Cow<'_, str>> {
    let is_plain = !path.contains('%') && !path.contains("//") && !path.contains("/.");
    if is_plain {
        return path.starts_with('/').then_some(Cow::Borrowed(path));
    }
    let decoded = decode(path);
    let mut parts: Vec<&str> = Vec::new();
    let mut rest = decoded.strip_prefix('/').filter(|rest| !rest.contains('\0'))?;
    loop {
        let (part, next) = rest.split_once('/').map_or((rest, None), |(part, next)| (part, Some(next)));
        match part {
            // The last part may be empty: a slash at the end means something.
            "" | "." if next.is_some() => {}
            ".." => {
                parts.pop()?;
                if next.is_none() {
                    parts.push("");
                }
            }
            "." => parts.push(""),
            part => parts.push(part),
        }
        match next {
            Some(next) => rest = next,
            None => return Some(Cow::Owned(format!("/{}", parts.join("/")))),
        }
    }
}

/// Whether a path has the segment `.` or `..`, however they and the slashes are written.
pub fn has_dot_segments(path: &str) -> bool {
    decode(path).split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Puts the letters in the place of their `%` codes.
pub fn decode(path: &str) -> String {
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let digit = |at: usize| after.get(at).and_then(|byte| char::from(*byte).to_digit(16));
        match (first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => {
                bytes.push((high * 16 + low) as u8);
                rest = &after[2..];
            }
            _ => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

/// Writes a decoded path so that it can stand in a request.
pub fn encode(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        match byte {
            b'%' | b'?' | b'#' | b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' => {
                escape(byte, &mut out)
            }
            b'!'..=b'~' => out.push(char::from(byte)),
            _ => escape(byte, &mut out),
        }
    }
    out
}

fn escape(byte: u8, out: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    out.push('%');
    out.push(char::from(DIGITS[usize::from(byte >> 4)]));
    out.push(char::from(DIGITS[usize::from(byte & 15)]));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_place_has_one_path() {
        let same = |path: &str| normalize(path).map(Cow::into_owned);
        for path in ["/admin/x", "//admin//x", "/./admin/x", "/open/../admin/x", "/%61dmin/x", "/open/%2e%2e/admin/x"] {
            assert_eq!(same(path).as_deref(), Some("/admin/x"), "{path}");
        }
        assert_eq!(same("/a/").as_deref(), Some("/a/"));
        assert_eq!(same("/a/b/..").as_deref(), Some("/a/"));
        assert_eq!(same("/..").as_deref(), None);
        assert_eq!(same("*").as_deref(), None);
        assert_eq!(same("/100%").as_deref(), Some("/100%"));
        assert_eq!(encode("/a b/100%/ü?"), "/a%20b/100%25/%C3%BC%3F");
    }
}
