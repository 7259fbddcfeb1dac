//! Offers the names of objects to a shell's completion. The scripts in `completion/` call it, and fall back to clap's
//! completion of commands and flags if it prints nothing.

use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use clap::CommandFactory;
use stead_cli::args;
use stead_cli::flags::{Cli, Command};
use stead_client::{Client, encoded, kubeconfig, profile};

use crate::tell;

/// The hidden command. Its arguments are the words after `stead`, up to and including the one at the cursor.
pub const COMMAND: &str = "__complete";
/// A server that hangs must not freeze the user's shell.
const TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_SIZE: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Resource {
    /// The path of its API version.
    api: &'static str,
    singular: &'static str,
    plural: &'static str,
    short: Option<&'static str>,
}

const CORE: &str = "api/v1";
const APPS: &str = "apis/apps/v1";
const BATCH: &str = "apis/batch/v1";
const NODE: Resource = Resource { api: CORE, singular: "node", plural: "nodes", short: Some("no") };
const NAMESPACE: Resource = Resource { api: CORE, singular: "namespace", plural: "namespaces", short: Some("ns") };
const SERVICE: Resource = Resource { api: CORE, singular: "service", plural: "services", short: Some("svc") };
const SET: Resource = Resource { api: APPS, singular: "statefulset", plural: "statefulsets", short: Some("sts") };
const CLAIM: Resource =
    Resource { api: CORE, singular: "persistentvolumeclaim", plural: "persistentvolumeclaims", short: Some("pvc") };
const BACKUP: Resource =
    Resource { api: "apis/stead.local/v1", singular: "setbackup", plural: "setbackups", short: None };
/// These are offered where a command takes `KIND/NAME`.
const KINDS: &[Resource] = &[
    SET,
    SERVICE,
    CLAIM,
    NODE,
    BACKUP,
    Resource { api: CORE, singular: "pod", plural: "pods", short: Some("po") },
    Resource { api: APPS, singular: "deployment", plural: "deployments", short: Some("deploy") },
    Resource { api: APPS, singular: "daemonset", plural: "daemonsets", short: Some("ds") },
    Resource { api: BATCH, singular: "job", plural: "jobs", short: None },
    Resource { api: BATCH, singular: "cronjob", plural: "cronjobs", short: Some("cj") },
    Resource { api: "apis/networking.k8s.io/v1", singular: "ingress", plural: "ingresses", short: Some("ing") },
];

/// What belongs at the cursor.
#[derive(Debug, PartialEq)]
enum Wanted {
    Kinds,
    Profiles,
    Objects(Resource),
}

#[derive(Debug)]
struct Question {
    wanted: Wanted,
    /// The beginning of the word that stands before the name, such as `sts/` or `--node=`.
    prefix: String,
    namespace: Option<String>,
    data_dir: PathBuf,
}

/// Prints each possible completion on a line. It prints no errors, because they would land in the user's command line.
pub fn main(words: &[String]) {
    let Some((current, before)) = words.split_last() else { return };
    let Some(question) = question(before, current) else { return };
    let prefix = question.prefix.clone();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(names(&question)));
    for name in receiver.recv_timeout(TIMEOUT).unwrap_or_default() {
        let word = format!("{prefix}{name}");
        if word.starts_with(current) {
            tell!("{word}");
        }
    }
}

fn question(before: &[String], current: &str) -> Option<Question> {
    let root = Cli::command();
    let words = args::arrange(&root, before).ok()?;
    let command = words.path.iter().try_fold(&root, |command, name| command.find_subcommand(name))?;
    let mut cluster_flags = vec!["status".to_owned()];
    let mut namespace = None;
    let mut positionals = Vec::new();
    for word in &words.rest {
        match word.split_once('=') {
            Some(("--data-dir" | "--profile" | "-p", _)) => cluster_flags.push(word.clone()),
            Some((flag, value)) if long_name(command, flag) == Some("namespace") => namespace = Some(value.to_owned()),
            _ if word == "--" => return None,
            _ if !word.starts_with('-') => positionals.push(word.as_str()),
            _ => {}
        }
    }
    let mut flag = before.last().and_then(|word| long_name(command, word));
    let mut value = current;
    if current.starts_with('-') {
        let (name, rest) = current.split_once('=')?;
        flag = Some(long_name(command, name)?);
        value = rest;
    }
    let qualifier = value.split_once('/').map(|(qualifier, _)| qualifier);
    let takes_kind = flag.is_none() && (words.path == ["why"] || words.path == ["protect"]);
    let wanted = match flag {
        Some(flag) => of_flag(&words.path, flag)?,
        None if takes_kind => of_kind(&positionals, qualifier)?,
        None => of_positional(&words.path, positionals.len())?,
    };
    let Ok(Command::Status(status)) = args::parse(&cluster_flags) else { return None };
    let data_dir = status.cluster.data_dir;
    if takes_kind {
        namespace = namespace.or_else(|| Some(kubeconfig::access::find(None, &data_dir).ok()?.namespace));
    } else if let Some(qualifier) = qualifier {
        namespace = Some(qualifier.to_owned());
    }
    let name_start = current.rfind(['/', '=', ',']).map_or(0, |index| index + 1);
    Some(Question { wanted, prefix: current[..name_start].to_owned(), namespace, data_dir })
}

/// Returns the long name of a flag that takes a value. `-n` means a namespace, a node or a number, by the command.
fn long_name<'a>(command: &'a clap::Command, word: &str) -> Option<&'a str> {
    // This flag often stands before the command.
    if matches!(word, "-p" | "--profile") {
        return Some("profile");
    }
    for flag in command.get_arguments().filter(|flag| flag.get_action().takes_values()) {
        let is_long = flag.get_long().is_some_and(|long| word == format!("--{long}"));
        if is_long || flag.get_short().is_some_and(|short| word == format!("-{short}")) {
            return flag.get_long();
        }
    }
    None
}

fn of_flag(path: &[&str], flag: &str) -> Option<Wanted> {
    let resource = match (path, flag) {
        (_, "profile") => return Some(Wanted::Profiles),
        // Its names belong to another cluster.
        (["copy"], _) => return None,
        (_, "namespace" | "namespaces" | "into-namespace") => NAMESPACE,
        (_, "node" | "onto" | "lost" | "skip") | (["volume", "move"], "to") => NODE,
        (["backup" | "restore"], "claim" | "into-claim") => CLAIM,
        (["backup"], "drill") => BACKUP,
        _ => return None,
    };
    Some(Wanted::Objects(resource))
}

fn of_positional(path: &[&str], position: usize) -> Option<Wanted> {
    let resource = match (path, position) {
        (["service"], _) => SERVICE,
        (["ip" | "ssh"] | ["node", "delete"], 0) => NODE,
        (["volume", "move" | "promote" | "import" | "export"], 0) => CLAIM,
        (["volume", "rebalance"], 0) => SET,
        _ => return None,
    };
    Some(Wanted::Objects(resource))
}

/// As in kubectl, the kind stands before a slash or is a word of its own.
fn of_kind(positionals: &[&str], qualifier: Option<&str>) -> Option<Wanted> {
    let name = match (positionals, qualifier) {
        ([], None) => return Some(Wanted::Kinds),
        ([], Some(name)) | (&[name], None) => name,
        _ => return None,
    };
    let kind = KINDS.iter().find(|kind| name == kind.singular || name == kind.plural || Some(name) == kind.short)?;
    Some(Wanted::Objects(*kind))
}

fn names(question: &Question) -> Vec<String> {
    match question.wanted {
        Wanted::Kinds => KINDS.iter().map(|kind| kind.singular.to_owned()).collect(),
        Wanted::Profiles => {
            profile::clusters().iter().filter_map(|dir| profile::name_of(dir)).map(Into::into).collect()
        }
        Wanted::Objects(resource) => object_names(question, resource),
    }
}

fn object_names(question: &Question, resource: Resource) -> Vec<String> {
    let mut path = format!("/{}", resource.api);
    if resource != NODE && resource != NAMESPACE {
        path += &format!("/namespaces/{}", encoded(question.namespace.as_deref().unwrap_or("default")));
    }
    path += &format!("/{}?limit={PAGE_SIZE}", resource.plural);
    let mut names = Vec::new();
    let mut next = path.clone();
    while let Ok(page) = Client::new(&question.data_dir).get(&next) {
        for item in page["items"].as_array().into_iter().flatten() {
            names.extend(item["metadata"]["name"].as_str().map(str::to_owned));
        }
        match page["metadata"]["continue"].as_str() {
            None | Some("") => break,
            Some(token) => next = format!("{path}&continue={}", encoded(token)),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(line: &str) -> Option<Question> {
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let current = words.pop()?;
        question(&words, &current)
    }

    #[test]
    fn the_words_before_the_cursor_choose_the_resource() {
        for (line, resource) in [
            ("why sts/d", SET),
            ("why svc ", SERVICE),
            ("why -n ", NAMESPACE),
            ("ip -n ", NODE),
            ("service --url ", SERVICE),
            ("volume move -n shop ", CLAIM),
            ("volume move data --to=", NODE),
            ("backup --drill ", BACKUP),
        ] {
            assert_eq!(ask(line).expect(line).wanted, Wanted::Objects(resource), "{line}");
        }
        assert_eq!(ask("why st").unwrap().wanted, Wanted::Kinds);
        assert_eq!(ask("-p ").unwrap().wanted, Wanted::Profiles);
        for line in ["", "why --", "why sts/db ", "logs -n ", "backup --to ", "volume export a ", "kubectl get -p "] {
            assert!(ask(line).is_none(), "{line}");
        }
    }

    #[test]
    fn the_cluster_and_the_namespace_are_those_of_the_line() {
        let question = ask("--data-dir /srv/a -n shop why sts/d").unwrap();
        assert_eq!(question.data_dir, PathBuf::from("/srv/a"));
        assert_eq!(question.namespace.as_deref(), Some("shop"));
        assert_eq!(question.prefix, "sts/");
        assert_eq!(ask("volume move bank/").unwrap().namespace.as_deref(), Some("bank"));
        assert_eq!(ask("recover --lost=a,b").unwrap().prefix, "--lost=a,");
    }
}
