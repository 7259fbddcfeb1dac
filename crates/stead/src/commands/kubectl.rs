//! `stead kubectl`: becomes the kubectl of the PATH, with the cluster's context.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use stead_cli::flags::Kubectl;
use stead_client::kubeconfig;

/// Runs kubectl. Its exit code is the caller's.
///
/// # Errors
/// When there is no cluster or no kubectl.
pub fn run(kubectl: &Kubectl) -> Result<()> {
    match command(&kubectl.cluster.data_dir, &kubectl.words)?.exec() {
        error if error.kind() == ErrorKind::NotFound => {
            bail!(
                "there is no kubectl on the PATH: install one, of version 1.35 to 1.37, from https://kubernetes.io/docs/tasks/tools"
            )
        }
        error => Err(error).context("start kubectl"),
    }
}

/// A call of kubectl for the cluster in a data directory.
pub fn command(data_dir: &Path, words: &[String]) -> Result<Command> {
    if data_dir.join("kubeconfig").try_exists().is_ok_and(|exists| !exists) {
        bail!("there is no cluster in {}; `stead up` makes one", data_dir.display());
    }
    let mut command = Command::new("kubectl");
    match kubeconfig::context(data_dir) {
        // The namespace that the user has chosen for it counts, too.
        Some(context) => {
            if std::env::var_os("KUBECONFIG").is_none_or(|files| files.is_empty()) {
                // Under sudo it is the caller's, which kubectl would not find.
                command.env("KUBECONFIG", &context.file);
            }
            command.args(with_context(words, &context.name))
        }
        None if stead_client::rights::is_foreign(data_dir) => {
            command.args(with_context(words, &kubeconfig::access::find(None, data_dir)?.context))
        }
        None => command.env("KUBECONFIG", data_dir.join("kubeconfig")).args(words),
    };
    Ok(command)
}

/// Names the context before the first flag: kubectl takes no flag before the name of a plugin.
fn with_context(words: &[String], context: &str) -> Vec<String> {
    let place = words.iter().position(|word| word.starts_with('-')).unwrap_or(words.len());
    let mut words = words.to_vec();
    if !words.is_empty() {
        words.insert(place, format!("--context={context}"));
    }
    words
}

#[cfg(test)]
mod tests {
    use super::with_context;

    #[test]
    fn the_context_stands_before_the_first_flag() {
        let of = |text: &str| {
            let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            with_context(&words, "shop").join(" ")
        };
        assert_eq!(of("get pods -A"), "get pods --context=shop -A");
        assert_eq!(of("exec web-0 -- ls -l"), "exec web-0 --context=shop -- ls -l");
        assert_eq!(of("-n x get pods"), "--context=shop -n x get pods");
        assert_eq!(of("get pods"), "get pods --context=shop");
        assert_eq!(of(""), "");
    }
}
