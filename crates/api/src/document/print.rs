//! Prints a JSON value as YAML in block style.

use stead_json::Value;

/// YAML reads a key without `?` only up to 1,024 characters.
const SIMPLE_KEY_MAX: usize = 1000;

/// The value as a YAML document.
pub fn print_yaml(value: &Value) -> String {
    let mut out = String::new();
    block(value, 0, &mut out);
    out
}

fn block(value: &Value, indent: usize, out: &mut String) {
    let pad = " ".repeat(indent);
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                let key = scalar(key);
                out.push_str(&if key.len() > SIMPLE_KEY_MAX {
                    format!("{pad}? {key}\n{pad}:")
                } else {
                    format!("{pad}{key}:")
                });
                nested(value, indent, out);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                let mut inner = String::new();
                block(item, indent + 2, &mut inner);
                out.push_str(&format!("{pad}- {}", inner.trim_start_matches(' ')));
            }
        }
        other => out.push_str(&format!("{pad}{}\n", flat(other))),
    }
}

fn nested(value: &Value, indent: usize, out: &mut String) {
    match value {
        Value::Object(map) if !map.is_empty() => {
            out.push('\n');
            block(value, indent + 2, out);
        }
        Value::Array(items) if !items.is_empty() => {
            out.push('\n');
            block(value, indent, out);
        }
        other => out.push_str(&format!(" {}\n", flat(other))),
    }
}

fn flat(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        other => other.to_string(),
    }
}

/// Unquoted if YAML certainly reads it as a string, else with JSON's quotes, which YAML reads the same.
fn scalar(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./@+=:".contains(c);
    let starts = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/');
    let word = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"].contains(&text.to_lowercase().as_str());
    if starts && !word && text.chars().all(plain) && !text.ends_with(':') {
        text.to_owned()
    } else {
        super::quoted::escape_unprintable(&Value::from(text).to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    #[test]
    fn a_very_long_key_is_read_again() {
        for inner in [json!(1), json!([1]), json!({"a": 1})] {
            let mut value = json!({});
            value["k".repeat(2000).as_str()] = inner;
            let value = json!([value]);
            assert_eq!(crate::document::parse_yaml(&print_yaml(&value)).unwrap().value, value);
        }
    }

    #[test]
    fn a_printed_kubeconfig_parses_to_the_same_value() {
        let value = json!({"apiVersion": "v1", "preferences": {}, "clusters": [{"name": "a b", "cluster": {"server": "https://x:6443",
            "tls": true}}], "users": [], "nested": [[1, "2"], {"k": ["no", "~", "", "a: b", "#c"]}]});
        let text = print_yaml(&value);
        let read = crate::document::parse_yaml(&text).unwrap().value;
        assert_eq!(read, value, "{text}");
    }
}
