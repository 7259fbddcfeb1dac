//! Asks before an adoption replaces a claim, and says what its successor inherits.

use anyhow::{Context, Result, bail, ensure};
use stead_api::{Key, Quantity};
use stead_client::Client;
use stead_control::facts::list;
use stead_control::facts::volume::adopting_claim;
use stead_control::names::{CLAIM, POD, VOLUME};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{DIRECTORY_ERROR, RESTORE_COMMAND};
use stead_kinds::persistentvolume::reservation::Reservation;
use stead_planner::history::History;
use stead_planner::replacements::outdated_answer;
use stead_planner::start::Start;
use stead_transfer::saved::volume_key;

use crate::complain;
use crate::terminal::confirm::Consent;

pub struct User {
    pub key: Key,
    pub node: Option<String>,
    pub has_controller: bool,
    pub claims: Vec<Key>,
}

pub fn pods_of(client: Client, claim: &Key) -> Result<Vec<User>> {
    let namespace = &claim.namespace;
    let mut users = Vec::new();
    for pod in client.list::<Value>(&format!("/api/v1/namespaces/{namespace}/pods"))? {
        let volumes = list(&pod["spec"]["volumes"]).iter();
        let names = volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        users.push(User {
            key: Key::new(POD, namespace, pod["metadata"]["name"].as_str().unwrap_or_default()),
            node: pod["spec"]["nodeName"].as_str().map(str::to_owned),
            has_controller: list(&pod["metadata"]["ownerReferences"]).iter().any(|owner| owner["controller"] == true),
            claims: names.map(|name| Key::new(CLAIM, namespace, name)).collect(),
        });
    }
    users.retain(|user| user.claims.contains(claim));
    Ok(users)
}

/// Fails if an adoption has reserved a volume for one of these claims, and has not replaced that claim. If the claim
/// got other data now, that volume would wait for the next claim of the name, and hide the accident behind it.
pub fn refuse_unfinished_adoption(client: Client, is_changed: impl Fn(&Key) -> bool) -> Result<()> {
    for volume in client.objects(VOLUME, "")? {
        let Some(key) = adopting_claim(&volume).filter(&is_changed) else { continue };
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        let claim = client.object(&key)?.unwrap_or_default();
        if claim["spec"]["volumeName"].as_str().is_none_or(|own| own == name) {
            continue;
        }
        let what = format!("an adoption has reserved volume {name} for claim {}/{}", key.namespace, key.name);
        let is_under_way = Reservation::of(&volume).is_some() || claim["metadata"]["deletionTimestamp"].is_string();
        ensure!(!is_under_way, "{what}, and has not finished; `stead status` shows what it waits for");
        bail!(
            "{what}. Finish it with `stead volume adopt {name}`, or give it up with `kubectl delete pv {name}`, which \
             keeps its directory"
        );
    }
    Ok(())
}

/// A claim that has the wanted name, and another volume or none.
pub struct Occupant {
    claim: Value,
    /// The larger of the claim's request and the size of the adopted volume.
    size: Value,
}

impl Occupant {
    /// Fails if there is such a claim, and it may not be replaced. It changes nothing.
    pub fn confirm(client: Client, key: &Key, volume: &Value, yes: bool) -> Result<Option<Occupant>> {
        let Some(claim) = client.object(key)? else { return Ok(None) };
        let spec = &claim["spec"];
        if spec["volumeName"] == volume["metadata"]["name"] {
            return Ok(None);
        }
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        let is_repeated =
            client.object(&Key::new(VOLUME, "", name))?.as_ref().and_then(adopting_claim).as_ref() == Some(key);
        refuse_unfinished_adoption(client, |claim| claim == key && !is_repeated)?;
        let exists = format!("claim {}/{} exists", key.namespace, key.name);
        let other = "name another with --claim";
        ensure!(spec["volumeMode"] == volume["spec"]["volumeMode"], "{exists} with another volumeMode; {other}");
        for pod in pods_of(client, key)? {
            ensure!(pod.has_controller, "{exists}, and nothing would replace its pod {}; {other}", pod.key.name);
        }
        // That restore would later replace the adopted data, and its undo would not have it.
        let present = if spec["volumeName"].is_string() { client.object(&volume_key(&claim))? } else { None };
        if let Some(command) = present.unwrap_or_default()["metadata"]["annotations"][RESTORE_COMMAND].as_str() {
            bail!(
                "{exists}, and is being restored. If that was interrupted, finish it first with `{command}`; or {other}"
            );
        }
        client.check_deletion(key).with_context(|| format!("{exists}, and may not be deleted; {other}"))?;
        let effect = "restarts its pods on this data, and keeps its present volume";
        let is_agreed = Consent::of(yes).ask(&format!("The {exists}. This {effect}. Go on?"))?;
        ensure!(is_agreed, "{exists}; {other}, or add --yes, which {effect}");
        let bytes = |size: &&Value| Quantity::from_value(size).map_or(0, |size| size.value());
        let requested = &spec["resources"]["requests"]["storage"];
        let size = std::cmp::max_by_key(requested, &volume["spec"]["capacity"]["storage"], bytes).clone();
        Ok(Some(Occupant { claim, size }))
    }

    /// Makes the spec of the adopted volume satisfy a claim like this one.
    pub fn fit(&self, spec: &mut Value) {
        spec["capacity"] = json!({"storage": self.size});
        for field in ["accessModes", "storageClassName"] {
            spec[field] = self.claim["spec"][field].clone();
        }
    }

    pub fn uid(&self) -> String {
        self.claim["metadata"]["uid"].as_str().unwrap_or_default().to_owned()
    }

    pub fn history(&self) -> History {
        History::of(&self.claim)
    }

    /// Gives the successor what Helm and operators know the claim by.
    pub fn bequeath_to(&self, successor: &mut Value, start: Start) {
        let meta = &self.claim["metadata"];
        let outdated = outdated_answer(&self.claim, start);
        for field in ["labels", "ownerReferences"] {
            successor["metadata"][field] = meta[field].clone();
        }
        for (name, value) in meta["annotations"].as_object().into_iter().flatten() {
            if !name.contains("kubernetes.io/") && !outdated.contains(&&**name) {
                successor["metadata"]["annotations"][&**name] = value.clone();
            }
        }
    }

    pub fn tell_of_volume(&self, client: Client) -> Result<()> {
        let Some(name) = self.claim["spec"]["volumeName"].as_str() else { return Ok(()) };
        let volume = client.object(&volume_key(&self.claim))?;
        if volume.is_some_and(|volume| volume["metadata"]["annotations"][DIRECTORY_ERROR].is_null()) {
            let claim = self.claim["metadata"]["name"].as_str().unwrap_or_default();
            complain!("the last volume of claim {claim} is kept; `stead volume adopt {name}` changes back to it");
        }
        Ok(())
    }
}
