//! Reads from a kubeconfig where the API server is and how the caller signs in there.

use std::path::Path;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use stead_io::tls_client::{ClientIdentity, Trust};
use stead_json::Value;

use super::{edit, own, place};

/// Ignoring one of these would give the user other rights than kubectl does, or another route.
const UNSUPPORTED: [&str; 7] = ["exec", "auth-provider", "username", "as", "as-groups", "tokenFile", "proxy-url"];

/// Certificates and keys are PEM.
pub struct Access {
    pub context: String,
    pub server: String,
    pub server_name: Option<String>,
    pub authority: Option<String>,
    pub skips_verification: bool,
    pub certificate: Option<String>,
    pub key: Option<String>,
    pub token: Option<String>,
    pub namespace: String,
}

impl Access {
    pub fn trust(&self) -> Trust {
        if self.skips_verification {
            Trust::Anyone
        } else {
            Trust::bundle(self.authority.as_deref().unwrap_or_default().as_bytes())
        }
    }

    pub fn identity(&self) -> Option<ClientIdentity> {
        Some(ClientIdentity { certificate: self.certificate.clone()?, key: self.key.clone()? })
    }
}

/// The current context of `flag`. Without it, the caller's context for the cluster, or else the administrator's.
pub fn find(flag: Option<&Path>, data_dir: &Path) -> Result<Access> {
    let wanted = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned());
    for file in place::files(None)?.iter().filter(|_| flag.is_none()) {
        let Some(config) = edit::look(file) else { continue };
        let is_ours = |entry: &&Value| {
            own::place(named(&config["clusters"], &entry["context"]["cluster"]))
                .is_some_and(|place| Path::new(place) == wanted)
        };
        let current = named(&config["contexts"], &config["current-context"]);
        if let Some(entry) =
            std::iter::once(current).chain(config["contexts"].as_array().into_iter().flatten()).find(is_ours)
        {
            return read(file, &config, entry);
        }
    }
    let file = flag.map_or_else(|| data_dir.join("kubeconfig"), Path::to_owned);
    let config = edit::look(&file).with_context(|| {
        format!("{} is missing, unreadable or no kubeconfig; `stead up` writes one", file.display())
    })?;
    read(&file, &config, named(&config["contexts"], &config["current-context"]))
}

fn named<'a>(list: &'a Value, name: &Value) -> &'a Value {
    &list[list.as_array().into_iter().flatten().take_while(|entry| entry["name"] != *name).count()]
}

fn read(file: &Path, config: &Value, entry: &Value) -> Result<Access> {
    let context = &entry["context"];
    let cluster = &named(&config["clusters"], &context["cluster"])["cluster"];
    let user = &named(&config["users"], &context["user"])["user"];
    if let Some(field) = UNSUPPORTED.iter().find(|field| !user[**field].is_null() || !cluster[**field].is_null()) {
        bail!("{}: `{field}` is not supported; use a context with a client certificate or a token", file.display());
    }
    let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let pem = |entry: &Value, field: &str| -> Result<Option<String>> {
        let fault = || format!("{}: read {field}", file.display());
        let bytes = match (text(&entry[format!("{field}-data").as_str()]), text(&entry[field])) {
            (Some(data), _) => BASE64.decode(data).with_context(fault)?,
            (None, Some(path)) => std::fs::read(file.with_file_name("").join(path)).with_context(fault)?,
            (None, None) => return Ok(None),
        };
        String::from_utf8(bytes).map(Some).with_context(fault)
    };
    Ok(Access {
        context: text(&entry["name"]).unwrap_or_default(),
        server: text(&cluster["server"])
            .with_context(|| format!("{} has no current context with a server", file.display()))?,
        server_name: text(&cluster["tls-server-name"]),
        authority: pem(cluster, "certificate-authority")?,
        skips_verification: cluster["insecure-skip-tls-verify"] == true,
        certificate: pem(user, "client-certificate")?,
        key: pem(user, "client-key")?,
        token: text(&user["token"]),
        namespace: text(&context["namespace"]).unwrap_or_else(|| "default".into()),
    })
}
