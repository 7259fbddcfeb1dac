//! Adds, refreshes and removes the cluster's entries in the content of a kubeconfig.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use stead_json::{Value, json};

use super::own::{self, OwnKubeconfig};

/// The name of the context, cluster and user. A second cluster in the same file gets its data directory's name as a
/// suffix.
const NAME: &str = "stead";
const LISTS: [(&str, &str); 3] = [("clusters", "cluster"), ("users", "user"), ("contexts", "context")];
/// The administrator's CommonName as certificates encode it: a UTF-8 string of 16 bytes.
const ADMINISTRATOR: &[u8] = b"\x55\x04\x03\x0c\x10kubernetes-admin";

/// Adds or replaces the entries, makes the context the current one, and returns its name.
pub fn merge(config: &mut Value, own: &OwnKubeconfig) -> String {
    let name = context_name(config, own);
    let sandbox = namespace_of_sandbox(&own.data_dir);
    for (list, inner) in LISTS {
        let mut value = own.config[list][0][inner].clone();
        if inner == "context" {
            // Keeps the namespace that the user chose.
            let before = entries(config, list).find(|one| one["name"] == *name && one[inner]["cluster"] == *name);
            value = before.map(|one| one[inner].clone()).filter(Value::is_object).unwrap_or_else(|| json!({}));
            value["cluster"] = json!(name);
            value["user"] = json!(name);
            if let Some(namespace) = sandbox.as_ref().filter(|_| value["namespace"].is_null()) {
                value["namespace"] = namespace.clone();
            }
        }
        set(config, list, &name, json!({"name": name, inner: value}));
    }
    // A sandbox has the names of the original, so only one who asks for it may get it.
    if sandbox.is_none() || config["current-context"].as_str().is_none_or(str::is_empty) {
        config["current-context"] = json!(name);
    }
    name
}

fn namespace_of_sandbox(data_dir: &Path) -> Option<Value> {
    let record = std::fs::read(data_dir.join(stead_io::user::SANDBOX)).ok()?;
    Some(serde_json::from_slice::<Value>(&record).ok()?["namespace"].clone())
}

/// Updates the certificate authority, the port of a loopback address and the administrator's certificate. Returns false
/// if the file has no entry of the cluster.
pub fn refresh(config: &mut Value, own: &OwnKubeconfig) -> bool {
    let ours = names(config, own);
    if ours.is_empty() {
        return false;
    }
    let users: Vec<Value> = entries(config, "contexts")
        .filter(|one| ours.iter().any(|name| one["context"]["cluster"] == **name))
        .map(|one| one["context"]["user"].clone())
        .collect();
    let cluster = &own.cluster()["cluster"];
    for one in entries_mut(config, "clusters").filter(|one| ours.iter().any(|name| one["name"] == **name)) {
        one["cluster"]["certificate-authority-data"] = cluster["certificate-authority-data"].clone();
        let is_here = one["cluster"]["server"].as_str().is_some_and(|server| server.starts_with("https://127.0.0.1:"));
        if is_here {
            one["cluster"]["server"] = cluster["server"].clone();
        }
        own::set_place(one, own::place(own.cluster()).unwrap_or_default());
    }
    let user = &own.config["users"][0]["user"];
    for one in entries_mut(config, "users").filter(|one| users.contains(&one["name"])) {
        if is_administrator(&one["user"]["client-certificate-data"]) {
            for field in ["client-certificate-data", "client-key-data"] {
                one["user"][field] = user[field].clone();
            }
        }
    }
    true
}

/// Removes the cluster's entries under any name. Returns false if there are none.
pub fn remove(config: &mut Value, own: &OwnKubeconfig) -> bool {
    let ours = names(config, own);
    for (list, _) in LISTS {
        if let Some(items) = config[list].as_array_mut() {
            items.retain(|item| !ours.iter().any(|name| item["name"] == **name));
        }
    }
    if ours.iter().any(|name| config["current-context"] == **name) {
        config["current-context"] = json!("");
    }
    !ours.is_empty()
}

/// Whether the file has an entry of the cluster.
pub fn has(config: &Value, own: &OwnKubeconfig) -> bool {
    !names(config, own).is_empty()
}

/// The name of a context of the cluster and whether it is the current one, which comes first if it is the cluster's.
pub fn context(config: &Value, own: &OwnKubeconfig) -> Option<(String, bool)> {
    let ours = names(config, own);
    let is_ours = |one: &&Value| ours.iter().any(|name| one["context"]["cluster"] == **name);
    let contexts = || entries(config, "contexts").filter(is_ours).filter_map(|one| one["name"].as_str());
    let current = config["current-context"].as_str().unwrap_or_default();
    let found = contexts().find(|name| *name == current).or_else(|| contexts().next())?;
    Some((found.to_owned(), found == current))
}

/// The data directories that a file's clusters name.
pub fn places(config: &Value) -> Vec<String> {
    entries(config, "clusters").filter_map(own::place).map(str::to_owned).collect()
}

/// The names that the cluster has in a file.
fn names(config: &Value, own: &OwnKubeconfig) -> Vec<String> {
    let authority =
        [authorities(own.cluster()), certificates(own.config["formerAuthorities"].as_str().unwrap_or_default())]
            .concat();
    let is_ours = |one: &&Value| authorities(one).iter().any(|known| authority.contains(known)) && !own.is_other(one);
    let ours = entries(config, "clusters").filter(is_ours);
    ours.filter_map(|one| one["name"].as_str().map(str::to_owned)).collect()
}

/// The certificates of a cluster's authority, which identify it. A renewed authority has one more, so one in common is
/// enough.
fn authorities(cluster: &Value) -> Vec<String> {
    let data = cluster["cluster"]["certificate-authority-data"].as_str().unwrap_or_default();
    let text = BASE64.decode(data).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    certificates(&text.unwrap_or_default())
}

fn certificates(pem: &str) -> Vec<String> {
    let parts = pem.split("-----END CERTIFICATE-----");
    parts.map(|one| one.trim().to_owned()).filter(|one| !one.is_empty()).collect()
}

/// Whether a certificate is the administrator's, and not one that `kubectl certificate approve` issued.
fn is_administrator(data: &Value) -> bool {
    let pem = data.as_str().and_then(|data| BASE64.decode(data).ok()).unwrap_or_default();
    let pem = String::from_utf8(pem).unwrap_or_default();
    let text: String = pem.lines().filter(|line| !line.starts_with("-----")).map(str::trim).collect();
    let der = BASE64.decode(text).unwrap_or_default();
    der.windows(ADMINISTRATOR.len()).any(|window| window == ADMINISTRATOR)
}

fn entries<'a>(config: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> {
    config[list].as_array().into_iter().flatten()
}

fn entries_mut<'a>(config: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> {
    config.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

/// `stead`, or with a suffix if that names another cluster that still exists. A cluster with a name is called so,
/// unless the file has something else of that name.
fn context_name(config: &Value, own: &OwnKubeconfig) -> String {
    if let Some(known) = names(config, own).into_iter().next() {
        return known;
    }
    if stead_io::user::is_sandbox(&own.data_dir) {
        let mut name = format!("sandbox-{}", own.data_dir.file_name().unwrap_or_default().display());
        while LISTS.iter().any(|(list, _)| entries(config, list).any(|one| one["name"] == *name)) {
            name += "-2";
        }
        return name;
    }
    let server = &own.cluster()["cluster"]["server"];
    if let Some(profile) = crate::profile::name_of(&own.data_dir).filter(|name| *name != NAME) {
        let is_taken = LISTS.iter().any(|(list, _)| entries(config, list).any(|one| one["name"] == profile));
        return if is_taken { format!("{NAME}-{profile}") } else { profile.to_owned() };
    }
    let is_taken = |one: &Value| one["name"] == NAME && (one["cluster"]["server"] != *server || own.is_other(one));
    let taken = entries(config, "clusters").any(is_taken);
    match own.data_dir.file_name() {
        Some(last) if taken && own.data_dir != Path::new(crate::profile::DATA_DIR) => {
            format!("{NAME}-{}", last.to_string_lossy())
        }
        _ => NAME.to_owned(),
    }
}

fn set(config: &mut Value, list: &str, name: &str, entry: Value) {
    if !config[list].is_array() {
        config[list] = json!([]);
    }
    let Some(items) = config[list].as_array_mut() else { return };
    match items.iter_mut().find(|item| item["name"] == name) {
        Some(item) => *item = entry,
        None => items.push(entry),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(text: &str) -> String {
        BASE64.encode(text)
    }

    /// A certificate as far as this file looks into one.
    fn certificate(name: &str, mark: &str) -> String {
        let der = [b"\x55\x04\x03\x0c".as_slice(), &[name.len() as u8], name.as_bytes(), mark.as_bytes()].concat();
        data(&format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64.encode(der)))
    }

    fn own(place: &str, authority: &str, port: u16, mark: &str) -> OwnKubeconfig {
        let mut config = json!({"clusters": [{"name": "stead", "cluster": {"server": format!("https://127.0.0.1:{port}"),
                "certificate-authority-data": data(authority)}}],
            "users": [{"name": "stead", "user": {"client-key-data": mark,
                "client-certificate-data": certificate("kubernetes-admin", mark)}}],
            "contexts": [{"name": "stead", "context": {}}]});
        own::set_place(&mut config["clusters"][0], place);
        OwnKubeconfig { data_dir: place.into(), config, others: Vec::new() }
    }

    fn theirs() -> Value {
        json!({"current-context": "prod", "clusters": [{"name": "prod", "cluster": {"server": "https://prod"}}],
            "contexts": [{"name": "prod", "context": {"cluster": "prod", "user": "me", "namespace": "x"}}], "users": []})
    }

    #[test]
    fn what_is_there_stays_and_two_clusters_live_side_by_side() {
        let (one, two) = (own("/one", "AAA", 6443, "1"), own("/two", "BBB", 7443, "2"));
        let mut config = theirs();
        assert_eq!(merge(&mut config, &one), "stead");
        assert_eq!(merge(&mut config, &two), "stead-two");
        config["contexts"][1]["context"]["namespace"] = json!("shop");
        assert_eq!(merge(&mut config, &one), "stead");
        assert_eq!(config["current-context"], "stead");
        assert_eq!(config["contexts"][0]["context"]["namespace"], "x");
        assert_eq!(config["contexts"][1]["context"], json!({"cluster": "stead", "user": "stead", "namespace": "shop"}));
        assert_eq!(entries(&config, "clusters").count(), 3);
        assert!(remove(&mut config, &one) && remove(&mut config, &two));
        assert!(!remove(&mut config, &one));
        assert_eq!((&config["clusters"], &config["users"]), (&theirs()["clusters"], &json!([])));
        assert_eq!(config["current-context"], "");
    }

    #[test]
    fn a_renewal_reaches_our_entries_under_any_name_and_nobody_elses() {
        let mut config = theirs();
        merge(&mut config, &own("/one", "OLD", 6443, "1"));
        config["current-context"] = json!("prod");
        config["users"][0]["name"] = json!("renamed");
        config["contexts"][1]["context"]["user"] = json!("renamed");
        let jane = json!({"client-certificate-data": certificate("jane", "j"), "client-key-data": "j"});
        let robot = json!({"token": "t"});
        for (name, user) in [("jane", &jane), ("robot", &robot)] {
            set(&mut config, "users", name, json!({"name": name, "user": user}));
            set(&mut config, "contexts", name, json!({"name": name, "context": {"cluster": "stead", "user": name}}));
        }
        let next = own("/one", "NEW-----END CERTIFICATE-----\nOLD", 7443, "2");
        assert!(refresh(&mut config, &next));
        assert_eq!(config["clusters"][1]["cluster"], next.cluster()["cluster"]);
        assert_eq!(config["users"][0]["user"], next.config["users"][0]["user"]);
        assert_eq!((&config["users"][1]["user"], &config["users"][2]["user"]), (&jane, &robot));
        assert_eq!(config["current-context"], "prod");
        // Through another address: only the certificates follow.
        config["clusters"][1]["cluster"]["server"] = json!("https://db.example:6443");
        assert!(refresh(&mut config, &own("/one", "NEW", 8443, "3")));
        assert_eq!(config["clusters"][1]["cluster"]["server"], "https://db.example:6443");
        assert_eq!(config["users"][0]["user"]["client-key-data"], "3");
        assert!(!refresh(&mut theirs(), &next));
    }

    #[test]
    fn a_cluster_with_a_name_has_a_context_of_that_name_and_takes_nobodys() {
        let mut config = theirs();
        assert_eq!(merge(&mut config, &own("/var/lib/stead-profiles/shop", "AAA", 6444, "1")), "shop");
        let prod = own("/var/lib/stead-profiles/prod", "BBB", 6445, "2");
        assert_eq!(context(&config, &prod), None);
        assert_eq!(merge(&mut config, &prod), "stead-prod");
        assert_eq!(merge(&mut config, &own("/var/lib/stead", "CCC", 6443, "3")), "stead");
        assert_eq!(config["contexts"][0], theirs()["contexts"][0]);
        assert_eq!(context(&config, &prod), Some(("stead-prod".to_owned(), false)));
        // The user's own name for it, if that is the current one.
        let mine =
            json!({"name": "mine", "context": {"cluster": "stead-prod", "user": "stead-prod", "namespace": "x"}});
        set(&mut config, "contexts", "mine", mine);
        config["current-context"] = json!("mine");
        assert_eq!(context(&config, &prod), Some(("mine".to_owned(), true)));
    }

    #[test]
    fn a_copy_of_a_cluster_has_a_context_of_its_own() {
        let (one, mut two) = (own("/one", "AAA", 6443, "1"), own("/two", "AAA", 6443, "1"));
        let mut config = theirs();
        merge(&mut config, &one);
        two.others = vec!["/one".into()];
        assert!(!refresh(&mut config, &two) && !remove(&mut config, &two), "it was never merged");
        assert_eq!(merge(&mut config, &two), "stead-two");
        assert_eq!(places(&config), ["/one", "/two"]);
        assert!(remove(&mut config, &two));
        assert_eq!(places(&config), ["/one"]);
        // Moved, not copied: nothing is left at its earlier place.
        let moved = own("/moved", "AAA", 8443, "1");
        assert!(refresh(&mut config, &moved));
        assert_eq!((places(&config), merge(&mut config, &moved)), (vec!["/moved".to_owned()], "stead".to_owned()));
    }
}
