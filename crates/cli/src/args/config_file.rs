//! `--config FILE`: flags as a YAML mapping. Relative paths in it begin at the file's directory.

use std::path::Path;

use anyhow::{Context, Result, bail};
use clap::{ArgAction, Command, ValueHint};
use stead_json::Value;

/// The flags of the file that `given` names, without those that it has itself.
pub fn flags(command: Option<&Command>, given: &[String]) -> Result<Vec<String>> {
    let given = given.split(|word| word == "--").next().unwrap_or_default();
    let command = command.filter(|command| command.get_arguments().any(|flag| flag.get_id() == "config"));
    let Some((command, file)) = command.zip(given.iter().rev().find_map(|word| word.strip_prefix("--config="))) else {
        return Ok(Vec::new());
    };
    let mut all = read(command, file.as_ref()).with_context(|| file.to_owned())?;
    all.retain(|word| !given.iter().any(|other| other.split('=').next() == word.split('=').next()));
    Ok(all)
}

fn read(command: &Command, file: &Path) -> Result<Vec<String>> {
    let document = stead_io::settings::read(file)?;
    let mut words = Vec::new();
    anyhow::ensure!(document.is_null() || document.is_object(), "lines such as `api-port: 6443` are wanted");
    for (name, value) in document.as_object().into_iter().flatten() {
        let (name, verb) = (name.as_str().trim_start_matches("--"), command.get_name());
        let flag = command.get_arguments().find(|flag| flag.get_long() == Some(name) && name != "config");
        let flag = flag.with_context(|| format!("there is no flag {name}; `stead {verb} --help` lists them"))?;
        let is_path = matches!(flag.get_value_hint(), ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath)
            && name != "profile";
        let text = |item: &Value| match item.as_str() {
            Some(path) if is_path && !["", "none"].contains(&path) => {
                Ok(file.with_file_name("").join(path).display().to_string())
            }
            Some(image) if name == "image" && file.with_file_name("").join(image).is_file() => {
                Ok(file.with_file_name("").join(image).display().to_string())
            }
            Some(text) => Ok(text.to_owned()),
            None if item.is_null() || item.is_object() || item.is_array() => {
                bail!("{name} needs a value, or a list of values")
            }
            None if name == "wait" && *item == true => Ok("workloads".into()),
            None => Ok(item.to_string()),
        };
        let values = value
            .as_array()
            .map_or(std::slice::from_ref(value), |items| items)
            .iter()
            .map(text)
            .collect::<Result<Vec<_>>>()?;
        let values = if matches!(flag.get_action(), ArgAction::Append) { values } else { vec![values.join(",")] };
        words.extend(values.iter().map(|value| format!("--{name}={value}")));
    }
    Ok(words)
}
