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
use stead_backup_format::schedules;
use stead_control::names::REPOSITORY;
use stead_io::addresses::source_towards;
use stead_kinds::stead::repository::{RepositorySpec, RepositoryStatus};
use stead_safety::{Sighting, Sightings};
use stead_transfer::jobs::repository;
use stead_transfer::repository::{Access, Backup};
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
    earlier: Option<Arc<[Backup]>>,
}

impl Look {
    fn begin(server: &Arc<Server>, object: &Arc<Object>, earlier: Option<Arc<[Backup]>>) -> Look {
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

    fn last_listing(&self) -> Option<Arc<[Backup]>> {
        self.sighting.borrow().backups.clone().or_else(|| self.earlier.clone())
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
    let show = move |backups: Vec<Backup>| sighting.send_modify(|seen| seen.backups = Some(backups.into()));
    run_for_command(&volumes, async move |context| repository::look(context, &key, show).await, &mut |_| Ok(()))
}

/// Returns when the objects show what the repositories had at most so long ago.
pub(crate) async fn gather(server: &Arc<Server>, age_max: Duration) -> Sightings {
    let asked = Instant::now();
    let mut sightings = Sightings::new();
    let mut has_news = false;
    for (name, mut look) in current_looks(server, age_max) {
        while let Ok(Ok(())) = timeout_at(look.begun + LOOK_TIMEOUT, look.sighting.changed()).await {}
        let sighting = look.sighting.borrow().clone();
        has_news |= look.begun >= asked && sighting.backups.is_some();
        sightings.insert(name, sighting);
    }
    // Repositories that only a command has named are not listed, and may have a backup.
    let written = server.admin.data_dir.get().map(|dir| schedules::of_archives(dir)).unwrap_or_default();
    for place in written.into_iter().filter(|place| Access::is_url(&place.name) && !is_added(server, &place.name)) {
        sightings.insert(place.name, Sighting::default());
    }
    if has_news {
        // Another server may lead, and has taken the corrections.
        let _ = server.role.catch_up().await;
    }
    sightings
}

/// The last listing of each repository. It neither waits nor looks, and a look that is under way changes nothing.
pub(crate) fn last_listings(server: &Server) -> Sightings {
    let looks = server.repository_looks.0.lock().unwrap_or_else(PoisonError::into_inner);
    let sighting = |look: &Look| Sighting { backups: look.last_listing(), ..Sighting::default() };
    looks.iter().map(|(name, look)| (name.clone(), sighting(look))).collect()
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
                outdated => Look::begin(server, object, outdated.and_then(|look| look.last_listing())),
            };
            looks.insert(object.key.name.to_string(), look);
        }
    }
    looks.clone()
}
