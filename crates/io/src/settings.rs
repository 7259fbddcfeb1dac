//! Reads the YAML or JSON of every settings file, as editors save it.

use std::io::Read;
use std::path::Path;

use anyhow::{Error, Result, bail, ensure};
use stead_api::document::{decode_text, parse_yaml_documents};
use stead_json::Value;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Null for a file without settings. The caller names the file in errors.
pub fn read(path: &Path) -> Result<Value> {
    parse(&read_text(path)?)
}

pub fn read_text(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "it is larger than 1 MiB");
    decode_text(&bytes).map_err(Error::msg)
}

/// Refuses what would silently lose a setting: a second document, and a key that stands twice.
pub fn parse(text: &str) -> Result<Value> {
    let mut documents = parse_yaml_documents(text)?;
    ensure!(documents.len() <= 1, "it has {} YAML documents; merge them into one, without `---`", documents.len());
    let document = documents.pop().unwrap_or_default();
    if let Some(duplicate) = document.duplicates.problems().first() {
        bail!("{duplicate}");
    }
    Ok(document.value)
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn nothing_is_dropped_in_silence() {
        assert_eq!(parse("---\n# none\n---\na: 1\n---\n").unwrap(), json!({"a": 1}));
        assert!(parse("a: 1\n---\nb: 2").unwrap_err().to_string().contains("2 YAML documents"));
        assert!(parse("a: 1\na: 2").unwrap_err().to_string().contains("already set"));
        assert!(read("/dev/zero".as_ref()).unwrap_err().to_string().contains("larger than 1 MiB"));
    }

    #[test]
    fn a_tab_may_follow_a_colon_and_stays_in_texts() {
        let text = "ä:\tb\r\nc: |\r\n  make:\tall\r\nd:\t\t-1\r\n";
        assert_eq!(parse(text).unwrap(), json!({"ä": "b", "c": "make:\tall\n", "d": -1}));
    }
}
