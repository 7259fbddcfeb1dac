//! What a failed `--wait` or `stead run` shows and keeps, before its cluster is gone.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context, Result};
use stead_client::kubeconfig::owner;
use stead_client::{Body, Client};
use stead_json::Value;

use crate::complain;

const LINES_SHOWN: usize = 20;
const BYTES_SHOWN_MAX: usize = 64 << 10;
const CONTAINERS_SHOWN_MAX: usize = 10;

struct Container {
    namespace: String,
    pod: String,
    name: String,
    status: Value,
}

impl Container {
    fn has_failed_before(&self) -> bool {
        self.status["lastState"]["terminated"]["exitCode"].as_i64().is_some_and(|code| code != 0)
    }

    fn has_failed(&self) -> bool {
        match self.status["state"]["terminated"]["exitCode"].as_i64() {
            Some(code) => code != 0,
            None => {
                self.has_failed_before() || self.status["state"]["running"].is_object() && self.status["ready"] != true
            }
        }
    }

    fn log(&self, data_dir: &Path, query: &str) -> Option<Body> {
        let Container { namespace, pod, name, .. } = self;
        let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?container={name}&{query}");
        Client::new(data_dir).open(&path).ok()
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn containers(data_dir: &Path) -> Result<Vec<Container>> {
    let mut all = Vec::new();
    for pod in items(&Client::new(data_dir).get("/api/v1/pods")?["items"]) {
        let meta = &pod["metadata"];
        for status in items(&pod["status"]["initContainerStatuses"]).chain(items(&pod["status"]["containerStatuses"])) {
            let name = text(&status["name"]);
            all.push(Container {
                namespace: text(&meta["namespace"]),
                pod: text(&meta["name"]),
                name,
                status: status.clone(),
            });
        }
    }
    Ok(all)
}

/// Prints the end of the logs of containers that have failed or are not ready.
pub fn print_failed_logs(data_dir: &Path) {
    let all = containers(data_dir).unwrap_or_default();
    for container in all.iter().filter(|container| container.has_failed()).take(CONTAINERS_SHOWN_MAX) {
        let runs_again = container.has_failed_before() && container.status["state"]["running"].is_object();
        let query = format!("tailLines={LINES_SHOWN}&limitBytes={BYTES_SHOWN_MAX}&previous={runs_again}");
        let mut bytes = Vec::new();
        let _ = container.log(data_dir, &query).map(|mut log| log.read_to_end(&mut bytes));
        let Container { namespace, pod, name, .. } = container;
        let end = if bytes.is_empty() { "is empty" } else { "ends with:" };
        complain!("the log of container {name} in pod {namespace}/{pod} {end}");
        for line in String::from_utf8_lossy(&bytes).lines() {
            // The bar keeps a CI system from reading the line as one of its commands.
            complain!("  | {}", line.replace(|letter: char| letter.is_control() && letter != '\t', " "));
        }
    }
}

/// Writes the logs of the server and of all containers, the Events, and all other objects except Secrets.
pub fn save(data_dir: &Path, directory: &Path) -> Result<()> {
    let client = Client::new(data_dir);
    let keep = |name: &str, content: &mut dyn Read| {
        let path = owner::real(&std::path::absolute(directory.join(name))?);
        let create = || {
            fs::create_dir_all(path.with_file_name(""))?;
            Ok(File::create(&path)?)
        };
        let written = owner::as_owner(&path, create).and_then(|mut file| Ok(io::copy(content, &mut file)?));
        written.with_context(|| format!("write {}", path.display()))
    };
    keep(stead_maintenance::log_files::FILE, &mut File::open(data_dir.join(stead_maintenance::log_files::FILE))?)?;
    for container in containers(data_dir)? {
        for (query, ending) in [("timestamps=true", "log"), ("timestamps=true&previous=true", "previous.log")] {
            if let Some(mut log) = container.log(data_dir, query) {
                keep(&format!("logs/{}/{}/{}.{ending}", container.namespace, container.pod, container.name), &mut log)?;
            }
        }
    }
    let groups = client.get("/apis")?;
    let versions =
        items(&groups["groups"]).map(|group| format!("/apis/{}", text(&group["preferredVersion"]["groupVersion"])));
    for version in versions.chain(["/api/v1".to_owned()]) {
        // The server of an extension may be what has failed.
        for resource in items(&client.get(&version).unwrap_or_default()["resources"]) {
            let plural = text(&resource["name"]);
            if plural == "secrets" || plural.contains('/') || !items(&resource["verbs"]).any(|verb| verb == "watch") {
                continue;
            }
            let list = client.get(&format!("{version}/{plural}")).unwrap_or_default();
            let group = version.strip_prefix("/apis/").and_then(|rest| rest.split('/').next());
            let name = group.map_or(plural.clone(), |group| format!("{plural}.{group}"));
            if list["items"][0].is_object() {
                keep(&format!("objects/{name}.json"), &mut format!("{list:#}\n").as_bytes())?;
            }
        }
    }
    Ok(())
}
