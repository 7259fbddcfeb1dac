//! Writes CustomResourceDefinitions that the server serves without an installation (`stead_kinds::shipped`).
//!
//! The output is `schema/NAME.txt`, a definition a line without its schemas, which the server reads at each start, and
//! `schema/NAME.gz`, gzipped lines `plural<TAB>schema`, which it reads when somebody uses such an object. All versions
//! of a kind have the same schema.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

/// Writes these definitions, each with the schema to use.
pub fn write(name: &str, definitions: &[(Value, Value)]) -> Result<()> {
    let (text, schemas) = (format!("schema/{name}.txt"), format!("schema/{name}.gz"));
    let file = File::create(&schemas).with_context(|| format!("write {schemas}"))?;
    let mut schemas = flate2::GzBuilder::new().mtime(0).write(file, flate2::Compression::best());
    let mut lines = String::new();
    for (definition, schema) in definitions {
        let mut spec = definition["spec"].clone();
        let versions = spec["versions"].as_array_mut().context("a definition has no versions")?;
        for version in versions.iter_mut().filter_map(Value::as_object_mut) {
            version.remove("schema");
        }
        lines.push_str(&format!(
            "{}\n",
            json!({"spec": {"group": spec["group"], "scope": spec["scope"], "names": spec["names"], "versions": spec["versions"]}})
        ));
        writeln!(schemas, "{}\t{schema}", spec["names"]["plural"].as_str().unwrap_or_default())?;
    }
    schemas.finish()?;
    std::fs::write(&text, lines).with_context(|| format!("write {text}"))
}

/// Reads such a pair of files, and returns each definition with its schema.
pub fn committed(name: &str) -> Result<Vec<(Value, Value)>> {
    let path = format!("schema/{name}.txt");
    let definitions = std::fs::read_to_string(&path).context(path)?;
    let path = format!("schema/{name}.gz");
    let schemas =
        File::open(&path).map(flate2::read::GzDecoder::new).and_then(std::io::read_to_string).context(path)?;
    let mut all = Vec::new();
    for (definition, line) in definitions.lines().zip(schemas.lines()) {
        let (_, schema) = line.split_once('\t').context("a line has no schema")?;
        all.push((serde_json::from_str(definition)?, serde_json::from_str(schema)?));
    }
    Ok(all)
}

/// Reads a list of definitions, as `kubectl create --dry-run=client -o json -f FILE` prints it.
pub fn read(path: &Path) -> Result<Value> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    serde_json::from_str(&text).with_context(|| format!("{} is not JSON", path.display()))
}

pub fn find<'a>(list: &'a Value, plural: &str) -> Result<&'a Value> {
    let mut all = list["items"].as_array().into_iter().flatten();
    all.find(|one| one["spec"]["names"]["plural"] == plural)
        .with_context(|| format!("there is no definition of {plural}"))
}

/// The schema of the newest version.
pub fn schema_of(definition: &Value) -> Result<Value> {
    let newest = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    ensure!(newest.is_object(), "a definition has no schema");
    Ok(newest.clone())
}
