//! Looks into the repositories when somebody asks what is safe, because other programs can delete backups.
//!
//! Guarantees: at most one look runs for each repository, however many ask. A repository that hangs delays only the
//! answers of the first seconds.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use stead_api::Object;
use stead_backup_format::{archived_claims, restore_notes, schedules};
use stead_control::facts::cluster;
use stead_control::names::REPOSITORY;
use stead_io::addresses::source_towards;
use stead_kinds::stead::repository::{RepositorySpec, RepositoryStatus};
use stead_planner::history::{Histories, Notes};
use stead_safety::{Sighting, Sightings};
use stead_transfer::jobs::repository;
use stead_transfer::repository::{Access, Backup, identity};
use stead_transfer_io::runner::run_for_command;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::Server;

const LOOK_TIMEOUT: Duration = Duration::from_secs(10);
/// An earlier claim's backups are older than the question about them, so the webhook seldom needs a newer listing.
const UNASKED_AGE_MAX: Duration = Duration::from_secs(3600);
/// Routes do not depend on it.
const ANY_PORT: u16 = 443;

/// The last look at each repository, by its name.
#[derive(Default)]
pub(crate) struct Looks(Mutex<BTreeMap<String, Look>>);

#[derive(Clone)]
struct Look {
    uid: String,
    generation: i64,
    begun: Instant,
    /// Its sender is dropped when the look ends.
    sighting: watch::Receiver<Sighting>,
    /// The last listing before this look.
    earlier: Sighting,
}

impl Look {
    fn begin(server: &Arc<Server>, object: &Arc<Object>, earlier: Sighting) -> Look {
        let (sender, sighting) = watch::channel(Sighting::default());
        let look = Look {
            uid: object.meta.uid.clone(),
            generation: object.meta.generation,
            begun: Instant::now(),
            sighting,
            earlier,
        };
        let server = Arc::clone(server);
        let object = Arc::clone(object);
        // Without a thread, the repository counts as silent.
        let _ = std::thread::Builder::new().name("repository-look".into()).spawn(move || {
            if let Err(error) = look_into(&server, &object, sender) {
                tracing::debug!("{}: {error:#}", object.key);
            }
        });
        look
    }

    fn last_listing(&self) -> Sighting {
        let seen = self.sighting.borrow();
        if seen.backups.is_some() { seen.clone() } else { self.earlier.clone() }
    }

    fn is_current(&self, object: &Object, age_max: Duration) -> bool {
        let is_running = self.sighting.has_changed().is_ok();
        self.uid == object.meta.uid
            && self.generation == object.meta.generation
            && (is_running || self.begun.elapsed() < age_max)
    }
}

fn look_into(server: &Server, object: &Object, sighting: watch::Sender<Sighting>) -> Result<()> {
    let volumes: Arc<dyn stead_transfer_io::Server> = crate::volumes::of(server)?;
    let host = stead_safety::bucket_host(&volumes.snapshot(), object);
    // Behind a proxy, the name may not resolve here.
    for socket in host.iter().flat_map(|host| (host.as_str(), ANY_PORT).to_socket_addrs()).flatten() {
        sighting.send_modify(|seen| {
            seen.addresses.push(socket.ip());
            seen.is_on_server |= source_towards(socket) == Some(socket.ip());
        });
    }
    let key = object.key.clone();
    let show = move |backups: Vec<Backup>, restores: &Notes| {
        sighting.send_modify(|seen| {
            seen.backups = Some(backups.into());
            seen.restores = Arc::new(restores.clone());
        });
    };
    run_for_command(&volumes, async move |context| repository::look(context, &key, show).await, &mut |_| Ok(()))
}

/// Returns when the objects show what the repositories had at most so long ago.
pub(crate) async fn gather(server: &Arc<Server>, age_max: Duration) -> Sightings {
    let asked = Instant::now();
    let mut repositories = BTreeMap::new();
    let mut has_news = false;
    for (name, mut look) in current_looks(server, age_max) {
        while let Ok(Ok(())) = timeout_at(look.begun + LOOK_TIMEOUT, look.sighting.changed()).await {}
        let sighting = look.sighting.borrow().clone();
        has_news |= look.begun >= asked && sighting.backups.is_some();
        repositories.insert(name, sighting);
    }
    // Repositories that only a command has named are not listed, and may have a backup.
    let written = server.admin.data_dir.get().map(|dir| schedules::of_archives(dir)).unwrap_or_default();
    for place in written.into_iter().filter(|place| Access::is_url(&place.name) && !is_added(server, &place.name)) {
        repositories.insert(place.name, Sighting::default());
    }
    if has_news {
        // Another server may lead, and has taken the corrections.
        let _ = server.role.catch_up().await;
    }
    with_notes(server, repositories)
}

/// The last listing of each repository. It neither waits nor looks, and a look that is under way changes nothing.
pub(crate) fn last_listings(server: &Server) -> Sightings {
    let looks = server.repository_looks.0.lock().unwrap_or_else(PoisonError::into_inner);
    let repositories = looks.iter().map(|(name, look)| (name.clone(), look.last_listing())).collect();
    drop(looks);
    with_notes(server, repositories)
}

/// A restore reads the same notes of restores.
fn with_notes(server: &Server, repositories: BTreeMap<String, Sighting>) -> Sightings {
    let namespace = server.plane.head().store.snapshot.get(&cluster::key()).map(|object| object.value());
    let noted = Notes::from_iter(repositories.values().flat_map(|seen| seen.restores.iter().cloned()));
    let own = server.admin.data_dir.get().map(|directory| restore_notes::for_advice(directory)).unwrap_or_default();
    let histories = Histories::of(&noted, &identity::of(&namespace.unwrap_or_default())).with_own(&own);
    let archived = server.admin.data_dir.get().map(|directory| archived_claims::read(directory)).unwrap_or_default();
    Sightings { repositories, histories, archived }
}

/// Begins a look into each repository that nobody has asked about for a long time.
pub(crate) fn renew_old_listings(server: &Arc<Server>) {
    current_looks(server, UNASKED_AGE_MAX);
}

fn is_added(server: &Server, url: &str) -> bool {
    let head = server.plane.head();
    head.store.snapshot.list(REPOSITORY, "").any(|object| RepositorySpec::of(object).is_ok_and(|spec| spec.url == url))
}

fn current_looks(server: &Arc<Server>, age_max: Duration) -> BTreeMap<String, Look> {
    let mut looks = server.repository_looks.0.lock().unwrap_or_else(PoisonError::into_inner);
    let mut earlier = std::mem::take(&mut *looks);
    for object in server.plane.head().store.snapshot.list(REPOSITORY, "") {
        // The repository's job keeps trying the others, whose backups do not count.
        if let RepositoryStatus { id: Some(_), open_error: None, .. } = RepositoryStatus::of(object) {
            let look = match earlier.remove(&*object.key.name) {
                Some(look) if look.is_current(object, age_max) => look,
                outdated => Look::begin(server, object, outdated.map(|look| look.last_listing()).unwrap_or_default()),
            };
            looks.insert(object.key.name.to_string(), look);
        }
    }
    looks.clone()
}
