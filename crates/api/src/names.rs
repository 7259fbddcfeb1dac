//! Validates object names, label keys and label values, with the messages of Kubernetes.
//!
//! Each check returns one message per violation and none for a valid name; the caller adds the field path.

const LABEL_1123: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const LABEL_1035: &str = "[a-z]([-a-z0-9]*[a-z0-9])?";

pub const DNS1123_LABEL_MAX: usize = 63;
pub const DNS1123_SUBDOMAIN_MAX: usize = 253;
pub const LABEL_VALUE_MAX: usize = 63;
const QUALIFIED_NAME_MAX: usize = 63;

fn too_long(max: usize) -> String {
    format!("must be no more than {max} bytes")
}

/// `message (e.g. 'a',  or 'b', regex used for validation is 'r')`
pub fn regex_message(message: &str, regex: &str, examples: &[&str]) -> String {
    if examples.is_empty() {
        return format!("{message} (regex used for validation is '{regex}')");
    }
    let examples: Vec<String> = examples.iter().map(|example| format!("'{example}', ")).collect();
    format!("{message} (e.g. {}regex used for validation is '{regex}')", examples.join(" or "))
}

/// Matches `[edge]([inner]*[edge])?` over ASCII. It does not branch on each byte, because generated names are
/// unpredictable.
fn is_word(text: &str, edge: impl Fn(u8) -> bool, inner: impl Fn(u8) -> bool) -> bool {
    match text.as_bytes() {
        [] => false,
        [only] => edge(*only),
        [first, middle @ .., last] => {
            edge(*first) && edge(*last) && middle.iter().fold(true, |all, byte| all & inner(*byte))
        }
    }
}

fn lower_or_digit(byte: u8) -> bool {
    byte.is_ascii_lowercase() | byte.is_ascii_digit()
}

fn is_label_1123(text: &str) -> bool {
    is_word(text, lower_or_digit, |byte| lower_or_digit(byte) | (byte == b'-'))
}

/// Labels with dots between them. One pass without branches is faster than splitting the text.
fn is_subdomain_1123(text: &str) -> bool {
    let is_separator = |byte: u8| (byte == b'-') | (byte == b'.');
    let may_follow = |a: u8, b: u8| !(is_separator(a) & is_separator(b) & ((a == b'.') | (b == b'.')));
    is_word(text, lower_or_digit, |byte| lower_or_digit(byte) | is_separator(byte))
        && text.as_bytes().windows(2).fold(true, |all, pair| all & may_follow(pair[0], pair[1]))
}

fn is_name_word(text: &str) -> bool {
    is_word(
        text,
        |byte| byte.is_ascii_alphanumeric(),
        |byte| byte.is_ascii_alphanumeric() | matches!(byte, b'-' | b'_' | b'.'),
    )
}

pub fn dns1123_label(text: &str) -> Vec<String> {
    let mut messages = Vec::new();
    if text.len() > DNS1123_LABEL_MAX {
        messages.push(too_long(DNS1123_LABEL_MAX));
    }
    if !is_label_1123(text) {
        let message = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character";
        messages.push(regex_message(message, LABEL_1123, &["my-name", "123-abc"]));
    }
    messages
}

pub fn dns1123_subdomain(text: &str) -> Vec<String> {
    let mut messages = Vec::new();
    if text.len() > DNS1123_SUBDOMAIN_MAX {
        messages.push(too_long(DNS1123_SUBDOMAIN_MAX));
    }
    if !is_subdomain_1123(text) {
        let message = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character";
        messages.push(regex_message(message, &format!("{LABEL_1123}(\\.{LABEL_1123})*"), &["example.com"]));
    }
    messages
}

/// A subdomain whose labels may have underscores, as in `_sip._tcp.example.com`.
pub fn dns1123_subdomain_with_underscores(text: &str) -> Vec<String> {
    let mut messages = Vec::new();
    if text.len() > DNS1123_SUBDOMAIN_MAX {
        messages.push(too_long(DNS1123_SUBDOMAIN_MAX));
    }
    let is_label = |label: &str| is_label_1123(&label.strip_prefix('_').unwrap_or(label).replace('_', "-"));
    if !text.split('.').all(is_label) {
        let message = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character";
        let label = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?";
        messages.push(regex_message(message, &format!("{label}(\\.{label})*"), &["example.com"]));
    }
    messages
}

pub fn dns1035_label(text: &str) -> Vec<String> {
    let mut messages = Vec::new();
    if text.len() > DNS1123_LABEL_MAX {
        messages.push(too_long(DNS1123_LABEL_MAX));
    }
    if !is_label_1123(text) || !text.starts_with(|first: char| first.is_ascii_lowercase()) {
        let message = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character";
        messages.push(regex_message(message, LABEL_1035, &["my-name", "abc-123"]));
    }
    messages
}

/// A label or annotation key: a name of at most 63 characters, optionally after a DNS subdomain and `/`.
pub fn qualified_name(text: &str) -> Vec<String> {
    let regex = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";
    let message = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
    let examples = ["MyName", "my.name", "123-abc"];
    let mut messages = Vec::new();
    let name = match text.split_once('/') {
        None => text,
        Some((prefix, name)) if !name.contains('/') => {
            if prefix.is_empty() {
                messages.push("prefix part must be non-empty".to_owned());
            } else {
                messages.extend(dns1123_subdomain(prefix).iter().map(|message| format!("prefix part {message}")));
            }
            name
        }
        _ => {
            let message = regex_message(message, regex, &examples);
            return vec![format!(
                "a qualified name {message} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
            )];
        }
    };
    if name.is_empty() {
        messages.push("name part must be non-empty".to_owned());
    } else if name.len() > QUALIFIED_NAME_MAX {
        messages.push(format!("name part {}", too_long(QUALIFIED_NAME_MAX)));
    }
    if !is_name_word(name) {
        messages.push(format!("name part {}", regex_message(message, regex, &examples)));
    }
    messages
}

pub fn label_value(text: &str) -> Vec<String> {
    let mut messages = Vec::new();
    if text.len() > LABEL_VALUE_MAX {
        messages.push(too_long(LABEL_VALUE_MAX));
    }
    if !text.is_empty() && !is_name_word(text) {
        let message = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
        messages.push(regex_message(
            message,
            "(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?",
            &["MyValue", "my_value", "12345"],
        ));
    }
    messages
}

/// The text of a version 4 UUID that is made of two random numbers.
pub fn uuid(high: u64, low: u64) -> String {
    let mut rest = u128::from(high & !0xf000 | 0x4000) << 64 | u128::from(low & u64::MAX >> 2 | 1 << 63);
    // Every new object gets one, and `format!` takes several times as long.
    let mut text = *b"00000000-0000-0000-0000-000000000000";
    for digit in text.iter_mut().rev().filter(|byte| **byte != b'-') {
        *digit = b"0123456789abcdef"[rest as usize & 0xf];
        rest >>= 4;
    }
    String::from_utf8(text.into()).expect("digits are ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_pass() {
        assert!(dns1123_label("web-0").is_empty() && dns1123_subdomain("a.b-c.9").is_empty());
        let with_underscores = dns1123_subdomain_with_underscores;
        assert!(with_underscores("_sip._tcp.abc_d.example.com").is_empty() && !with_underscores("a_.b").is_empty());
        assert!(dns1035_label("web").is_empty() && qualified_name("apps.kubernetes.io/pod-index").is_empty());
        assert!(label_value("").is_empty() && label_value("A_b.c-1").is_empty());
    }

    #[test]
    fn messages_are_those_of_kubernetes() {
        assert_eq!(
            dns1123_label("Web"),
            [
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
            ]
        );
        assert_eq!(dns1123_label(&"a".repeat(64)), ["must be no more than 63 bytes"]);
        assert_eq!(dns1035_label("1a").len(), 1);
        assert_eq!(dns1123_subdomain("a..b").len(), 1);
        assert_eq!(qualified_name("/x"), ["prefix part must be non-empty"]);
        assert_eq!(qualified_name("").len(), 2);
        assert!(
            qualified_name("a/b/c")[0]
                .ends_with("with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')")
        );
        assert_eq!(label_value("-a").len(), 1);
    }

    #[test]
    fn a_uuid_has_its_version_and_variant() {
        assert_eq!(uuid(0x0123_4567_89ab_cdef, 0xfedc_ba98_7654_3210), "01234567-89ab-4def-bedc-ba9876543210");
        assert_eq!(uuid(0, 0), "00000000-0000-4000-8000-000000000000");
    }

    proptest::proptest! {
        #[test]
        fn a_subdomain_consists_of_labels(text in "[a-c0A.-]{0,7}") {
            assert_eq!(is_subdomain_1123(&text), text.split('.').all(is_label_1123));
        }
    }
}
