//! All objects in one file of text, as backups have them: a first line with the format, then one line for each object.
//!
//! `{"format":1,"revision":42}`
//! `{"kind":"pods","namespace":"default","name":"web-0","object":{…}}`
//!
//! The next start of a server makes a store of such a file, and then removes it.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use stead_api::{Key, Revision, intern};
use stead_json::{Value, json};
use stead_store::Snapshot;

use crate::disk::Disk;
use crate::encryption::Encryption;

/// The file's name in a data directory.
pub const FILE: &str = "store.jsonl";
const FORMAT: u32 = 1;
/// Objects in one commit.
const CHUNK: usize = 10_000;
/// Between the key of an object and its JSON. No key contains it.
const OBJECT: &str = ",\"object\":";

/// Writes all objects into a directory. Returns their number.
///
/// # Errors
/// When the file cannot be written.
pub fn write(directory: &Path, snapshot: &Snapshot) -> Result<usize> {
    let path = directory.join(FILE);
    let file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    let mut out = BufWriter::new(file.with_context(|| format!("write {}", path.display()))?);
    let mut count = 0;
    writeln!(out, "{}", json!({"format": FORMAT, "revision": snapshot.revision()}))?;
    for object in snapshot.all() {
        write_object(&mut out, &object.key, &object.json.bytes())?;
        count += 1;
    }
    out.into_inner()?.sync_all()?;
    Ok(count)
}

pub fn write_object(out: &mut impl Write, key: &Key, json: &[u8]) -> Result<()> {
    let key = json!({"kind": key.kind, "namespace": &*key.namespace, "name": &*key.name});
    let key = key.to_string();
    out.write_all(key.trim_end_matches('}').as_bytes())?;
    out.write_all(OBJECT.as_bytes())?;
    out.write_all(json)?;
    out.write_all(b"}\n")?;
    Ok(())
}

/// Makes a store of the objects that a backup has left in the data directory, if there are any.
///
/// # Errors
/// The line that cannot be read, or why the store cannot be written.
pub fn import(data_dir: &Path, encryption: Option<&Arc<Encryption>>) -> Result<()> {
    let (path, store) = (data_dir.join(FILE), data_dir.join("store"));
    let file = match File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        file => file.with_context(|| format!("read {}", path.display()))?,
    };
    if !store.exists() {
        let fresh = data_dir.join("store.import");
        match stead_io::tree::remove(&fresh) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        fill(&fresh, BufReader::new(file), encryption).with_context(|| format!("read {}", path.display()))?;
        stead_io::files::rename(&fresh, &store)?;
    }
    // A store that is there was made of this file before the server could remove it.
    fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))
}

fn fill(store: &Path, file: impl BufRead, encryption: Option<&Arc<Encryption>>) -> Result<()> {
    let mut lines = file.lines();
    let head = lines.next().context("it is empty")??;
    let head: Value = serde_json::from_str(&head).context("line 1")?;
    ensure!(head["format"] == FORMAT, "it has format {}, which this release of Stead does not know", head["format"]);
    let revision: Revision = head["revision"].as_u64().context("line 1 has no revision")?;
    let mut writes = Vec::new();
    for (number, line) in lines.enumerate() {
        writes.push(object_of(&line?).with_context(|| format!("line {}", number + 2))?);
    }
    let (mut disk, _) = Disk::open(store, encryption.cloned())?;
    let chunks = writes.len().div_ceil(CHUNK).max(1) as Revision;
    ensure!(revision >= chunks, "revision {revision} is too low for {} objects", writes.len());
    for (number, chunk) in writes.chunks(CHUNK).enumerate() {
        // The last commit has the store's revision.
        disk.commit(revision - (chunks - 1 - number as Revision), chunk)?;
    }
    Ok(())
}

/// The key and the JSON of one line.
pub fn object_of(line: &str) -> Result<(Key, Option<Bytes>)> {
    let (key, object) = line.split_once(OBJECT).context("it has no object")?;
    let key: Value = serde_json::from_str(&format!("{key}}}"))?;
    let part = |name: &str| key[name].as_str().with_context(|| format!("its {name} is missing"));
    let key = Key::new(intern(part("kind")?), part("namespace")?, part("name")?);
    let object = object.strip_suffix('}').context("its end is missing")?;
    Ok((key, Some(Bytes::copy_from_slice(object.as_bytes()))))
}

#[cfg(test)]
mod tests {
    use stead_store::Record;

    use super::super::disk::Restored;
    use super::*;

    #[test]
    fn a_store_is_made_of_exported_objects() {
        let directory = std::env::temp_dir().join(format!("stead-exported-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let record = |name: &str, revision: u64| {
            let json = format!(
                r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}","namespace":"default","uid":"{name}","resourceVersion":"{revision}"}},"data":{{"a":",\"object\":{{}}","n":"1.0"}}}}"#
            );
            Record { key: Key::new("configmaps", "default", name), json: Bytes::from(json) }
        };
        let records = vec![record("a", 3), record("b", 7)];
        let snapshot = stead_store::durable::restore(9, records.clone().into_iter(), |_| Default::default()).unwrap();
        assert_eq!(write(&directory, &snapshot).unwrap(), 2);
        for _ in 0..2 {
            import(&directory, None).unwrap();
            assert!(!directory.join(FILE).exists());
            let (_, restored) = Disk::open(&directory.join("store"), None).unwrap();
            let Restored { revision, records: found } = restored;
            assert_eq!((revision, &found), (9, &records));
        }
        fs::write(directory.join(FILE), "{\"format\":2,\"revision\":1}\n").unwrap();
        fs::remove_dir_all(directory.join("store")).unwrap();
        let error = import(&directory, None).unwrap_err();
        assert!(format!("{error:#}").contains("format 2, which this release of Stead does not know"), "{error:#}");
        fs::remove_dir_all(directory).unwrap();
    }
}
