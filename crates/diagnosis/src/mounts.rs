//! Volumes that do not arrive where a program expects them, although its pod runs.

use stead_api::Object;
use stead_control::facts::list;
use stead_control::names::{CONFIG_MAP, SECRET};
use stead_json::Value;
use stead_safety::mounts::{StrayDirectory, stray_directory};

use crate::{Advice, Cluster, advice, containers, joined, note_unless, text};

fn mounts(pod: &Value) -> impl Iterator<Item = &Value> {
    containers::specs(pod).flat_map(|one| list(&one["volumeMounts"]).iter().chain(list(&one["volumeDevices"])))
}

pub fn unused_template(cluster: &Cluster, set: &Object, value: &Value) -> Option<Advice> {
    // A webhook may add the container that mounts it.
    let pod = cluster.pods_of(set).next().map_or(Value::Null, |pod| pod.value());
    let is_used = |name: &str| mounts(&value["spec"]["template"]).chain(mounts(&pod)).any(|one| one["name"] == name);
    let mut names = list(&value["spec"]["volumeClaimTemplates"]).iter().map(|one| text(&one["metadata"]["name"]));
    let name = names.find(|name| !is_used(name))?;
    advice!(
        "has the claim template {name}, which no container mounts, so what is meant for it is lost with the pod",
        "copy the data out of the pods, then add a volumeMount with the name {name}"
    )
}

/// Checks the variables by which programs are told their data directory.
pub fn data_beside_claim(_: &Cluster, _: &Object, value: &Value) -> Option<Advice> {
    let stray = stray_directory(value)?;
    let StrayDirectory { variable, path, mount } = stray;
    let advice = advice!(
        "sets {variable} to {path}, which is on no volume, so what is written there is lost with the container",
        "copy the data out of the pods, then choose a directory below {mount}"
    );
    note_unless(stray.is_certain(), advice)
}

pub fn unused_claim(_: &Cluster, _: &Object, value: &Value) -> Option<Advice> {
    let mut claims = list(&value["spec"]["volumes"]).iter().filter(|one| one["persistentVolumeClaim"].is_object());
    let name = text(&claims.find(|volume| mounts(value).all(|one| one["name"] != volume["name"]))?["name"]);
    advice!("has a claim as its volume {name}, which no container mounts", "add a volumeMount to keep data there")
}

pub fn sub_path(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    mounts(value).find_map(|mount| {
        let path = mount["subPath"].as_str().filter(|path| !path.is_empty() && !path.contains('/') && *path != ".")?;
        let volume = list(&value["spec"]["volumes"]).iter().find(|one| one["name"] == mount["name"])?;
        let source = volume.get("configMap").or(volume.get("secret")).filter(|one| one["optional"] != true)?;
        let object = cluster
            .beside(pod, CONFIG_MAP, text(&source["name"]))
            .or(cluster.beside(pod, SECRET, text(&source["secretName"])))
            .filter(|one| cluster.is_visible(one))?
            .value();
        let mut files: Vec<&str> = list(&source["items"]).iter().map(|item| text(&item["path"])).collect();
        if files.is_empty() {
            for field in ["data", "binaryData"] {
                files.extend(object[field].as_object().into_iter().flatten().map(|(key, _)| key.as_str()));
            }
        }
        if files.iter().any(|file| file.split('/').any(|part| part == path)) {
            return None;
        }
        let name = text(&mount["name"]);
        let files = joined(files.into_iter().map(str::to_owned));
        advice!("mounts the subPath {path}, and its volume {name} has no such file", "use one of: {files}")
    })
}
