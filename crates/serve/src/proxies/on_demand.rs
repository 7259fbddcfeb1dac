//! A thread that follows the published heads for as long as there is something to serve. A cluster without it has no
//! thread for it.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use stead_proxy::{Kinds, Next, Service};

use crate::Server;

struct OnDemand {
    server: Weak<Server>,
    name: &'static str,
    make: Box<dyn Fn() -> Box<dyn Service> + Send + Sync>,
    /// None: there is no such thread.
    news: Mutex<Option<SyncSender<()>>>,
}

/// Has a service follow the heads, now or when there is something to serve.
pub fn start(
    server: &Arc<Server>,
    name: &'static str,
    kinds: &'static Kinds,
    make: impl Fn() -> Box<dyn Service> + Send + Sync + 'static,
) {
    let on_demand =
        Arc::new(OnDemand { server: Arc::downgrade(server), name, make: Box::new(make), news: Mutex::new(None) });
    let told = Arc::clone(&on_demand);
    server.plane.listen(Box::new(move |head, keys| {
        let decides = keys.iter().any(kinds.decides);
        if decides || keys.iter().any(|key| kinds.more.contains(&key.kind)) {
            told.tell(decides && (kinds.has_work)(head));
        }
    }));
    if (kinds.has_work)(&server.plane.head()) {
        on_demand.tell(true);
    }
}

impl OnDemand {
    /// Something has changed. `may_begin`: there are objects that may have to be served.
    fn tell(self: &Arc<OnDemand>, may_begin: bool) {
        let mut news = self.news.lock().unwrap_or_else(|e| e.into_inner());
        if let Some(sender) = &*news {
            // One that waits already is enough.
            let _ = sender.try_send(());
            return;
        }
        if !may_begin {
            return;
        }
        let (sender, inbox) = sync_channel(1);
        let on_demand = Arc::clone(self);
        let thread = std::thread::Builder::new().name(self.name.into());
        match thread.spawn(move || on_demand.keep(&inbox)) {
            Ok(_) => *news = Some(sender),
            Err(error) => tracing::error!("thread {} could not be started: {error}", self.name),
        }
    }

    fn keep(&self, inbox: &Receiver<()>) {
        let mut service = (self.make)();
        loop {
            let Some(server) = self.server.upgrade() else { return };
            let next = service.follow(&(server as Arc<dyn stead_proxy::Server>));
            let wait = match next {
                Next::Change => Duration::MAX,
                Next::Within(time) => time,
                Next::End => {
                    let mut news = self.news.lock().unwrap_or_else(|e| e.into_inner());
                    // Nobody can send while this is locked, so that nothing is missed.
                    if inbox.try_recv() == Err(TryRecvError::Empty) {
                        *news = None;
                        return;
                    }
                    continue;
                }
            };
            if inbox.recv_timeout(wait) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
    }
}
