//! `stead repository`: names the places for backups, and looks after them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_backup_restic::{Access, Mode, Run, Spelling, unquoted};
use stead_cli::flags::{AddRepository, Backup, Repositories, Rules};
use stead_client::Client;
use stead_control::names::{NODE, REPOSITORY, SECRET};
use stead_json::{Value, json};
use stead_kinds::machine::{JOINED, TRANSFERS_DATA};
use stead_kinds::stead::repository::{BackupRepository, RepositorySpec, RepositoryStatus, SecretReference};

use super::backup;
use super::backup::repository::{ask_to_reopen, during, read_settings, widest_mode};
use crate::terminal::confirm::Consent;
use crate::terminal::table::Table;
use crate::{complain, tell};

const MANAGER: &str = "stead-repository";
const PASSWORD: &str = "RESTIC_PASSWORD";
const OPEN_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// What a repository's Secret has.
pub type Keys = BTreeMap<String, String>;

pub fn run(asked: Repositories) -> Result<()> {
    match asked {
        Repositories::Add(asked) => add(&asked),
        Repositories::List { cluster } => list(Client::new(&cluster.data_dir)),
        Repositories::TakeOver { cluster } => backup::identity::take_over(&cluster.data_dir),
        Repositories::Prune { place, rules: Rules { keep, keep_daily, keep_weekly, keep_monthly }, dry_run, yes } => {
            let flags = Backup { dry_run, keep, keep_daily, keep_weekly, keep_monthly, ..backup::flags_for(&place) };
            backup::repository::prune(&flags, &backup::url_of(&place)?, Some(Consent::of(yes)))
        }
        Repositories::Forget { place, id, yes } => {
            backup::repository::forget(&backup::flags_for(&place), &backup::url_of(&place)?, &id, Consent::of(yes))
        }
    }
}

/// Those of the file, or else of the environment.
pub fn keys_in(credentials: Option<&Path>) -> Result<Keys> {
    let mut keys = read_settings(credentials)?;
    let is_literal = credentials.is_none() || keys.contains_key("RESTIC_PASSWORD_FILE");
    keys.retain(|name, _| {
        [PASSWORD, "ca.crt"].contains(&name.as_str()) || name.starts_with("AWS_") || name.starts_with("STEAD_BUCKET_")
    });
    // The value in a Secret is read like a line of a file.
    if let Some(password) =
        keys.get_mut(PASSWORD).filter(|password| is_literal && unquoted(password) != password.as_str())
    {
        *password = format!("'{password}'");
    }
    Ok(keys)
}

fn add(asked: &AddRepository) -> Result<()> {
    let AddRepository { name, url, .. } = asked;
    let client = Client::new(&asked.cluster.data_dir);
    let mut keys = keys_in(asked.credentials.as_deref())?;
    // The environment may have the keys of some other bucket.
    keys.retain(|name, _| url.starts_with("s3:") || name == PASSWORD);
    let mut drawn = None;
    let spec = if let Some(known) = client.object(&Key::new(REPOSITORY, "", name))? {
        let BackupRepository { spec, status } = BackupRepository::of_value(&known)?;
        ensure!(spec.url == *url, "the repository {name} is {}; choose another name", spec.url);
        let stored = backup::repository::of_cluster(client.data_dir)?.into_iter().find(|access| access.url == *url);
        if let Some(stead_transfer::repository::access::Key::Password(password)) = stored.map(|access| access.key) {
            keys.entry(PASSWORD.into()).or_insert(password);
        }
        let access = Access { id: status.id, ..Access::new(url, &keys, Spelling::EnvFile)? };
        let opened = during("opening the repository", |watcher| access.open(access.id.is_none(), watcher));
        opened.context("its keys stay as they are")?;
        write_keys(client, &spec.secret_ref, &keys)?;
        ask_to_reopen(client.data_dir, &access);
        spec
    } else {
        if !keys.contains_key(PASSWORD) {
            let password = format!("{:016x}{:016x}", stead_io::random::number()?, stead_io::random::number()?);
            keys.insert(PASSWORD.into(), drawn.insert(password).clone());
        }
        // A second name must not lift what the administrator has ruled out under the first.
        let access = widest_mode(client, &Access::new(url, &keys, Spelling::EnvFile)?)?;
        if access != Mode::ReadWrite {
            complain!(
                "stead: the cluster has this repository with `access: {access:?}` already, so {name} gets that too"
            );
        }
        let spec = RepositorySpec { url: url.clone(), access, ..RepositorySpec::default() };
        let hint = if drawn.is_some() { " (one that exists needs its RESTIC_PASSWORD)" } else { "" };
        create(client, name, spec, &keys).with_context(|| format!("{name} was not added{hint}"))?
    };
    let SecretReference { namespace, name: secret } = &spec.secret_ref;
    tell!("{name} opens. Keep its URL and a file with these lines in a safe place, away from this site:\n");
    for name in keys.keys().filter(|name| *name != "ca.crt") {
        tell!("  {name}={}", drawn.as_deref().filter(|_| name == PASSWORD).unwrap_or("…"));
    }
    tell!("\nWithout them nobody can read the backups. The cluster has them in the Secret {namespace}/{secret}.");
    if client.objects_in(NODE, "")?.iter().any(|node| node["metadata"]["labels"][JOINED].is_string()) {
        tell!("Each machine can read all backups in it. To bar one: kubectl label node NAME {TRANSFERS_DATA}=false");
    }
    tell!("To use it:            stead protect sts/NAME --to {name}");
    tell!("If the site is lost:  stead recover --from {} --credentials FILE", stead_client::profile::quoted(url));
    Ok(())
}

/// Creates a BackupRepository with a Secret of its own, and waits until the server has opened it.
pub fn create(client: Client, name: &str, mut spec: RepositorySpec, keys: &Keys) -> Result<RepositorySpec> {
    // The Secret of an earlier repository of this name may have the only copy of its password.
    let secret = format!("repository-{name}-{:08x}", stead_io::random::number()? as u32);
    spec.secret_ref = SecretReference { namespace: "kube-system".into(), name: secret.clone() };
    let object = spec.object(json!({"name": name}));
    client.check_object(REPOSITORY, &object, MANAGER)?;
    write_keys(client, &spec.secret_ref, keys)?;
    ensure!(client.create_object(REPOSITORY, &object, MANAGER)?, "somebody has added it meanwhile");
    let key = Key::new(REPOSITORY, "", name);
    let begun = Instant::now();
    during("opening the repository", |_| {
        loop {
            let status = RepositoryStatus::of_value(&client.object(&key)?.context("it was deleted")?);
            if status.id.is_some() {
                return Ok(spec);
            } else if let Some(why) = status.open_error {
                client.delete_object(&key)?;
                client.delete_object(&Key::new(SECRET, "kube-system", &secret))?;
                bail!("{why}");
            }
            ensure!(begun.elapsed() < OPEN_TIMEOUT, "it does not answer; the server goes on trying");
            std::thread::sleep(POLL_EVERY);
        }
    })
}

/// Other entries of the Secret stay, apart from the token of an earlier session.
pub fn write_keys(client: Client, SecretReference { namespace, name }: &SecretReference, keys: &Keys) -> Result<()> {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": namespace, "name": name}, "stringData": keys});
    if !client.create_object(SECRET, &secret, MANAGER)? {
        let patch = json!({"data": {"AWS_SESSION_TOKEN": Value::Null}, "stringData": keys});
        client.patch_object(&Key::new(SECRET, namespace, name), &patch)?;
    }
    Ok(())
}

fn list(client: Client) -> Result<()> {
    let mut table = Table::new(&["name", "url", "state"]);
    for object in client.objects_in(REPOSITORY, "")? {
        let BackupRepository { spec, status } = BackupRepository::of_value(&object)?;
        let state = status.message.map_or(status.phase.to_string(), |why| format!("{}: {why}", status.phase));
        table.row([object["metadata"]["name"].as_str().unwrap_or_default().into(), spec.url, state]);
    }
    tell!("{}", table.to_string().trim_end());
    Ok(())
}
