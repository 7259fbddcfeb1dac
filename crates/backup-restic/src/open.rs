//! Opens a repository, and creates it once even if several tasks try at the same time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use rustic_core::repofile::{ConfigFile, KeyFile, MasterKey};
use rustic_core::{ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, Repository};
use stead_io::channel::Meter;

use crate::access::{Access, Key, Location};
use crate::backend::{Backend, CONFIG, path_in};
use crate::cipher::Cipher;
use crate::failure::Kind;
use crate::library::{self, Files, HeldBack, Shown};
use crate::lock::{SETTLE_TIME, pause_at_random};

const KEYS: &str = "keys";
/// A key that stays this long without `config` is of a task that was killed.
const CREATION_WAIT: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 75 });

#[derive(Clone)]
pub struct Opened {
    pub backend: Arc<Backend>,
    pub cipher: Cipher,
    pub key: MasterKey,
    pub id: String,
    pub meter: Arc<Meter>,
    config: Bytes,
}

impl Opened {
    pub fn new(access: &Access, may_create: bool, meter: &Arc<Meter>) -> Result<Opened> {
        let backend = Arc::new(Backend::new(&access.location)?);
        if !backend.has_config()? {
            let has_data = !backend.list("snapshots")?.is_empty() || !backend.list("index")?.is_empty();
            ensure!(!has_data || backend.has_config()?, "it has data, but its file `config` is missing");
            match &access.key {
                Key::Password(password) if may_create && access.id.is_none() => {
                    create(&backend, access.spelling.readings(password)[0])?
                }
                _ if matches!(access.location, Location::Bucket(_)) => {
                    bail!("there is no repository at this path of the bucket")
                }
                _ => bail!("there is no repository; a directory has to be mounted on each machine with volumes"),
            }
        }
        let config = backend.read(CONFIG)?;
        let key = match &access.key {
            Key::Master(key) => serde_json::from_slice(&serde_json::to_vec(key)?)?,
            Key::Password(password) => find_key(&backend, &access.spelling.readings(password), Some(&config))?,
        };
        let cipher = Cipher::new(&key)?;
        let id = cipher.decode::<ConfigFile>(&config).map(|config| config.id.to_hex().to_string());
        let Some(id) = id.filter(|id| access.id.as_ref().is_none_or(|known| known == id)) else {
            return Err(Kind::Refused.error("another repository has taken its place; put the old one back, or delete and create the BackupRepository"));
        };
        Ok(Opened { backend, cipher, key, id, meter: meter.clone(), config })
    }

    pub fn config(&self) -> Result<ConfigFile> {
        self.cipher.decode(&self.config).ok_or_else(|| Kind::Damaged.error("the file `config` is damaged"))
    }

    pub fn with_library<T>(
        &self,
        snapshots: Files,
        index: Files,
        work: impl FnOnce(Repository<OpenStatus>) -> Result<T>,
    ) -> Result<(T, HeldBack)> {
        let shown = Shown { config: [(Id::default(), self.config.clone())].into(), snapshots, index };
        let credentials = Credentials::Masterkey(self.key.clone());
        library::run(&self.backend, shown, &self.meter, |closed| work(closed.open(&credentials)?))
    }

    /// A disk that has been unmounted looks as if all files were lost.
    pub fn require_presence(&self) -> Result<()> {
        ensure!(self.backend.has_config()?, "it has vanished; is its disk still mounted?");
        Ok(())
    }
}

/// A repository that an earlier release has created twice has a stray key, which takes the password but opens nothing.
fn find_key(backend: &Backend, passwords: &[&str], config: Option<&[u8]>) -> Result<MasterKey> {
    let mut failure = Kind::Refused.error("the password is wrong");
    for file in backend.read_all(KEYS)?.values() {
        let Ok(file) = serde_json::from_slice::<KeyFile>(file) else { continue };
        let Some(found) = passwords.iter().find_map(|password| file.key_from_password(password).ok()) else { continue };
        let mut key = MasterKey::new();
        (key.encrypt, key.mac.k, key.mac.r) = found.to_keys();
        let cipher = Cipher::new(&key)?;
        if config.is_none_or(|config| cipher.decrypt(config).is_some()) {
            return Ok(key);
        }
        failure =
            Kind::Damaged.error("the password is right, but the file `config` is damaged or of another repository");
    }
    Err(failure)
}

/// The key serves as the lock, because not all buckets have conditional writes: only a task whose key is the only one
/// writes `config`. The others take theirs back.
fn create(backend: &Arc<Backend>, password: &str) -> Result<()> {
    let mut files = first_files(backend, &Credentials::password(password))?;
    let key = files.take(FileType::Key)?;
    let until = Instant::now() + CREATION_WAIT;
    while !backend.has_config()? {
        if backend.list(KEYS)?.is_empty() {
            let own = backend.add(KEYS, key.clone())?;
            std::thread::sleep(SETTLE_TIME);
            if backend.list(KEYS)?.keys().eq([&own]) {
                return backend.write(CONFIG, files.take(FileType::Config)?);
            }
            backend.remove(&path_in(KEYS, &own))?;
        } else if Instant::now() > until {
            // All that get here take the same key, so none can make another's data unreadable.
            let abandoned = Credentials::Masterkey(find_key(backend, &[password], None)?);
            let config = first_files(backend, &abandoned)?.take(FileType::Config)?;
            return if backend.has_config()? { Ok(()) } else { backend.write(CONFIG, config) };
        }
        pause_at_random(Duration::from_secs(1))?;
    }
    Ok(())
}

fn first_files(backend: &Arc<Backend>, credentials: &Credentials) -> Result<HeldBack> {
    // Packs are built in memory, and would grow with the repository.
    let mut config = ConfigOptions::default();
    config.set_datapack_size = "16MiB".parse().ok();
    config.set_datapack_growfactor = Some(0);
    let init = |closed: Repository<()>| Ok(closed.init(credentials, &KeyOptions::default(), &config)?);
    Ok(library::run(backend, Shown::default(), &Arc::default(), init)?.1)
}
