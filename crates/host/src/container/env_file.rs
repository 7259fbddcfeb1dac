//! Environment variables whose values are read from a file in a volume when the container starts (`fileKeyRef`).
//!
//! The node agent, which reads no files, puts a placeholder wherever such a value belongs.
//! Guarantees: no placeholder is left in the result.
//! Upstream: the kubelet's `ParseEnv`, which accepts a strict subset of shell syntax: `NAME='value'`, where the value
//! is taken literally and may span lines.

use std::path::Path;

use stead_node::action::{ContainerSpec, FileValue};

use crate::container::user::read_in;

/// The container spec with all placeholders replaced; `None` if it has none. `volumes` returns the path of a volume on
/// the node.
///
/// # Errors
/// The message of a CreateContainerConfigError.
pub fn fill_in<'a>(
    spec: &ContainerSpec,
    volumes: impl Fn(&str) -> Option<&'a Path>,
) -> Result<Option<ContainerSpec>, String> {
    if spec.file_values.is_empty() {
        return Ok(None);
    }
    let mut spec = spec.clone();
    for value in std::mem::take(&mut spec.file_values) {
        let volume = volumes(&value.volume);
        let volume =
            volume.ok_or_else(|| format!("cannot find the volume {:?} referenced by FileKeyRef", value.volume))?;
        let text = read_in(volume, &value.path).map_err(|e| format!("couldn't parse env file: {}: {e}", value.path))?;
        let found = find(&text, &value.key).map_err(|e| format!("couldn't parse env file: {}: {e}", value.path))?;
        if found.is_empty() && !value.is_optional {
            return Err(format!("environment variable key {:?} not found in file {:?}", value.key, value.path));
        }
        put(&mut spec, &value, &found);
    }
    Ok(Some(spec))
}

/// An empty value counts as missing: the variable stays unset, and references to it stay as they were written.
fn put(spec: &mut ContainerSpec, value: &FileValue, found: &str) {
    if found.is_empty() {
        spec.env.retain(|(name, text)| *name != value.name || *text != value.mark);
    }
    let shown = if found.is_empty() { format!("$({})", value.name) } else { found.to_owned() };
    let texts = spec.env.iter_mut().map(|(_, text)| text).chain(&mut spec.command).chain(&mut spec.args);
    let all = texts.chain(spec.mounts.iter_mut().filter_map(|mount| mount.sub_path.as_mut()));
    for text in all.filter(|text| text.contains(&value.mark)) {
        *text = text.replace(&value.mark, &shown);
    }
}

/// The value of a variable in the file; empty if the file does not set it.
fn find(text: &str, key: &str) -> Result<String, String> {
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let wrong = |what: &str| Err(format!("invalid environment variable format at line {}: {what}", number + 1));
        let line = line.trim_start_matches([' ', '\t']);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let Some((name, value)) = line.split_once('=') else { return wrong("missing '='") };
        if name.is_empty() {
            return wrong("empty variable name");
        }
        if name.ends_with([' ', '\t']) {
            return wrong("whitespace before '=' is not allowed");
        }
        if value.starts_with([' ', '\t']) {
            // To a shell this is an empty value followed by a command.
            if name == key {
                return Ok(String::new());
            }
            continue;
        }
        let Some(mut rest) = value.strip_prefix('\'') else { return wrong("value must be enclosed in single quotes") };
        let mut found = String::new();
        let behind = loop {
            if let Some((end, behind)) = rest.split_once('\'') {
                found.push_str(end);
                break behind.trim_start_matches([' ', '\t']);
            }
            found.push_str(rest);
            found.push('\n');
            match lines.next() {
                Some((_, line)) => rest = line,
                None => return wrong("unclosed single quote"),
            }
        };
        if !behind.is_empty() && !behind.starts_with('#') {
            return wrong("unexpected content after closing quote");
        }
        if name == key {
            return Ok(found);
        }
    }
    Ok(String::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn env_files_are_parsed_as_by_the_kubelet() {
        let text = "# roles\n\n  ROLE='primary' # now\nKEY='line one\n  line \"two\"'\nNONE= 'x'\nLAST='$HOME'\n";
        let value = |key: &str| find(text, key).unwrap();
        assert_eq!(value("ROLE"), "primary");
        assert_eq!(value("KEY"), "line one\n  line \"two\"");
        assert_eq!((value("NONE"), value("OTHER")), (String::new(), String::new()));
        assert_eq!(value("LAST"), "$HOME");
        for (text, why) in [
            ("A", "missing '='"),
            ("='x'", "empty variable name"),
            ("A ='x'", "whitespace before '=' is not allowed"),
            ("A=x", "value must be enclosed in single quotes"),
            ("A='x' y", "unexpected content after closing quote"),
            ("\nA='x", "unclosed single quote"),
        ] {
            let line = if text.starts_with('\n') { 2 } else { 1 };
            assert_eq!(find(text, "B"), Err(format!("invalid environment variable format at line {line}: {why}")));
        }
    }

    #[test]
    fn values_replace_all_placeholders() {
        let mut spec = crate::fixture::container("uid", "main", 0);
        let value = |name: &str, mark: &str| FileValue {
            name: name.into(),
            mark: mark.into(),
            volume: "v".into(),
            path: "env".into(),
            key: name.into(),
            is_optional: true,
        };
        let pair = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        spec.env = vec![pair("A", "\0a"), pair("B", "\0b"), pair("BOTH", "\0a and \0b")];
        spec.args = vec!["--role=\0a".into()];
        put(&mut spec, &value("A", "\0a"), "one");
        put(&mut spec, &value("B", "\0b"), "");
        assert_eq!(spec.env, [pair("A", "one"), pair("BOTH", "one and $(B)")]);
        assert_eq!(spec.args, ["--role=one"]);
    }
}
