//! One namespace of a cluster, reached by the user's kubectl with its kubeconfigs, proxies and credential plugins.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_control::facts::list;
use stead_json::{Value, json};
use stead_planner::selection::Objects;

use super::{managers, shown, text};

const WITH_MANAGERS: &str = "--show-managed-fields";
const POLL: Duration = Duration::from_millis(300);

pub enum Access {
    Context(String),
    DataDir(PathBuf),
}

pub struct Resource {
    /// With its group, as in a key.
    pub name: &'static str,
    /// With its version, too, which saves kubectl a slow search.
    full_name: String,
    pub group: String,
    pub kind: String,
    pub is_namespaced: bool,
}

pub struct Kubectl {
    access: Access,
    pub namespace: String,
    pub resources: Vec<Resource>,
}

impl Kubectl {
    pub fn connect(access: Access, namespace: &str) -> Result<Kubectl> {
        // kubectl would fall back to the current ones.
        ensure!(!namespace.is_empty(), "the name of the namespace is empty");
        ensure!(!matches!(&access, Access::Context(name) if name.is_empty()), "the name of a context is empty");
        let mut kubectl = Kubectl { access, namespace: namespace.into(), resources: Vec::new() };
        if let Access::Context(name) = &kubectl.access {
            // A kuberc can forbid the context's credential plugin. This command has no flags for it to change.
            let trial = spawn(kubectl.command_with_preferences(&["api-versions"])?)?;
            finish(trial).with_context(|| format!("context {name}"))?;
        }
        for line in kubectl.run(&["api-resources", "--no-headers", "--verbs=list,create"])?.lines() {
            let [plural, .., version, namespaced, kind] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                bail!("kubectl api-resources has printed {line:?}");
            };
            let group = group_of(version);
            kubectl.resources.push(Resource {
                name: stead_api::intern(format!("{plural}.{group}").trim_end_matches('.')),
                full_name: format!("{plural}.{}.{group}", version.rsplit('/').next().unwrap_or(version)),
                group: group.into(),
                kind: kind.into(),
                is_namespaced: namespaced == "true",
            });
        }
        Ok(kubectl)
    }

    /// Ignores the user's kuberc, which can give any flag another default. A `delete` that asks first, or is a dry
    /// run, succeeds and deletes nothing.
    pub fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = self.command_with_preferences(words)?;
        command.env("KUBERC", "off");
        Ok(command)
    }

    fn command_with_preferences(&self, words: &[&str]) -> Result<Command> {
        let mut all = vec![format!("--namespace={}", self.namespace)];
        all.extend(words.iter().map(|word| word.to_string()));
        match &self.access {
            Access::DataDir(directory) => crate::commands::kubectl::command(directory, &all),
            Access::Context(name) => {
                let mut command = Command::new("kubectl");
                command.arg(format!("--context={name}")).args(all);
                Ok(command)
            }
        }
    }

    pub fn run(&self, words: &[&str]) -> Result<String> {
        self.feed(words, &[])
    }

    pub fn feed(&self, words: &[&str], input: &[u8]) -> Result<String> {
        let mut child = spawn(self.command(words)?)?;
        let mut stdin = child.stdin.take().expect("it is piped");
        let outcome = std::thread::scope(|scope| {
            scope.spawn(move || stdin.write_all(input));
            finish(child)
        });
        match &self.access {
            Access::Context(name) => outcome.with_context(|| format!("context {name}")),
            Access::DataDir(_) => outcome,
        }
    }

    pub fn serves(&self, kind: &str) -> bool {
        self.resources.iter().any(|resource| resource.name == kind)
    }

    pub fn key(&self, kind: &'static str, name: &str) -> Key {
        Key::new(kind, &self.namespace, name)
    }

    pub fn get(&self, key: &Key) -> Result<Option<Value>> {
        let found = self.run(&["get", &shown(key), "--ignore-not-found", "-o=json", WITH_MANAGERS])?;
        if found.is_empty() { Ok(None) } else { Ok(Some(Value::parse(found.as_bytes())?)) }
    }

    pub fn list(&self, is_wanted: impl Fn(&Resource) -> bool) -> Result<Objects> {
        let wanted: Vec<&Resource> = self.resources.iter().filter(|resource| is_wanted(resource)).collect();
        let names: Vec<&str> = wanted.iter().map(|resource| resource.full_name.as_str()).collect();
        let found = Value::parse(self.run(&["get", &names.join(","), "-o=json", WITH_MANAGERS])?.as_bytes())?;
        let mut objects = Objects::new();
        for item in list(&found["items"]) {
            let group = group_of(text(&item["apiVersion"]));
            let resource = wanted.iter().find(|resource| resource.group == group && item["kind"] == resource.kind);
            let resource = resource.with_context(|| format!("kubectl has listed the unknown kind {}", item["kind"]))?;
            let metadata = &item["metadata"];
            objects
                .insert(Key::new(resource.name, text(&metadata["namespace"]), text(&metadata["name"])), item.clone());
        }
        Ok(objects)
    }

    pub fn create(&self, object: &Value) -> Result<Value> {
        Ok(Value::parse(self.write(&["create", "-f=-", "-o=json", WITH_MANAGERS], object)?.as_bytes())?)
    }

    /// Fails unless the server would create the object.
    pub fn check(&self, object: &Value) -> Result<()> {
        self.feed(&["create", "-f=-", "--dry-run=server"], &object.to_bytes()).map(drop)
    }

    pub fn patch(&self, key: &Key, patch: &Value) -> Result<()> {
        self.write(&["patch", &shown(key), "--type=merge", "--patch-file=/dev/stdin"], patch).map(drop)
    }

    pub fn patch_status(&self, key: &Key, status: &Value) -> Result<()> {
        let words = ["patch", &shown(key), "--subresource=status", "--type=merge", "--patch-file=/dev/stdin"];
        self.write(&words, &json!({"status": status})).map(drop)
    }

    fn write(&self, words: &[&str], body: &Value) -> Result<String> {
        self.feed(&[words, &["--field-manager", managers::OWN]].concat(), &body.to_bytes())
    }
}

fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

pub fn spawn(mut command: Command) -> Result<Child> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().with_context(|| format!("this command needs {}", command.get_program().display()))
}

/// Waits for a process, and returns its output or its complaint.
pub fn finish(child: Child) -> Result<String> {
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::from_utf8(output.stdout)?.trim().to_owned());
    }
    let complaint = String::from_utf8_lossy(&output.stderr);
    let mut lines: Vec<&str> = complaint.lines().map(|line| line.trim_start_matches("stead: ")).collect();
    if lines.len() > 1 {
        lines.retain(|line| !line.starts_with("command terminated"));
    }
    ensure!(!lines.is_empty(), "{}", output.status);
    bail!("{}", lines.join(" "))
}

/// Polls until `obstacle` finds none. After the timeout, the last one is the error.
pub fn wait(seconds: u32, mut obstacle: impl FnMut() -> Result<Option<String>>) -> Result<()> {
    let begin = Instant::now();
    while let Some(obstacle) = obstacle()? {
        ensure!(begin.elapsed().as_secs() < seconds.into(), "after {seconds} s, {obstacle}");
        std::thread::sleep(POLL);
    }
    Ok(())
}
