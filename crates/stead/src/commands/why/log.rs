//! Adds the last lines of a container's log to a finding. They are read through the API, with the user's own rights.

use std::io::Read;
use std::path::Path;

use anyhow::{Result, bail};
use stead_client::routes::findings::{Finding, Log};
use stead_client::{Client, Error, encoded};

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
    let container = encoded(&log.container);
    let query = format!("container={container}&previous={}&tailLines={LINES_MAX}", log.previous);
    let body = match Client::new(data_dir).open(&format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?{query}")) {
        Err(Error::Refused(status)) if status.code == 403 => bail!("you may not read it"),
        Err(Error::Refused(status)) => bail!("the server answers with {}", status.code),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    body.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).lines().map(|line| line.chars().take(LINE_LETTERS_MAX).collect()).collect())
}
