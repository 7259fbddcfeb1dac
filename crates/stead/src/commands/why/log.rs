//! Adds the last lines of a container's log to a finding. They are read through the API, with the user's own rights.

use std::io::Read;
use std::path::Path;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use stead_client::client;

use super::Finding;

const LINES_MAX: usize = 10;
const LINE_LETTERS_MAX: usize = 400;
const BYTES_MAX: u64 = 1 << 20;

/// The runtime writes these words into the log of a program that it cannot execute. Each has its next step.
const REMEDIES: [(&str, &str); 3] = [
    ("CRLF line ends", "save the script with LF line ends"),
    (
        "directory: its interpreter",
        "use an image that has this interpreter, or name another one in the script's first line",
    ),
    ("exec format error", "use an image for this machine's architecture, or begin the script with #!/bin/sh"),
];

#[derive(Clone, Serialize, Deserialize)]
pub struct Log {
    container: String,
    previous: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}

pub fn attach(data_dir: &Path, finding: &mut Finding) {
    let Some(log) = &mut finding.log else { return };
    match read(data_dir, &finding.namespace, &finding.name, log) {
        Ok(lines) => log.lines = lines,
        Err(why) => {
            finding.next += &format!(" (the log cannot be shown: {why})");
            return;
        }
    }
    let Some(command) = finding.next.strip_prefix("read its log: ") else { return };
    let Some(last) = log.lines.last() else {
        finding.next = "its log is empty, so check its command and arguments".into();
        return;
    };
    finding.next = match REMEDIES.iter().find(|(words, _)| last.contains(words) || finding.what.contains(words)) {
        Some((_, next)) => (*next).into(),
        None => format!("correct what these lines report; the whole log: {command}"),
    };
}

fn read(data_dir: &Path, namespace: &str, pod: &str, log: &Log) -> Result<Vec<String>> {
    let container = client::encoded(&log.container);
    let query = format!("container={container}&previous={}&tailLines={LINES_MAX}", log.previous);
    let answer =
        client::open(data_dir, "GET", &format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?{query}"), "", "")?;
    ensure!(answer.code != 403, "you may not read it");
    ensure!(answer.code == 200, "the server answers with {}", answer.code);
    let mut bytes = Vec::new();
    answer.body.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).lines().map(|line| line.chars().take(LINE_LETTERS_MAX).collect()).collect())
}
