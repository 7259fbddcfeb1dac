//! A server's machine: its clock, its connection to etcd with that connection's faults, and what its tasks share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use stead_store::Head;
use stead_store_etcd::etcd::{LeaseId, Outcome, Txn};
use stead_store_etcd::{Error, Etcd};

use super::World;
use super::etcd::Members;
use super::tasks::Millis;

const TIMEOUT: Millis = 600;

pub struct Link {
    pub world: Rc<World>,
    pub id: u64,
    pub requests_lost_until: Cell<Millis>,
    pub answers_lost_until: Cell<Millis>,
    pub paused_until: Cell<Millis>,
    /// How long this machine takes for what its clock calls 100 ms.
    pub clock_percent: Cell<u64>,
    pub suspects_leader: Cell<bool>,
    pub lease: Cell<Option<LeaseId>>,
    /// What its readers see.
    pub published: RefCell<Head>,
}

impl Link {
    pub(super) fn new(world: &Rc<World>, id: u64) -> Rc<Link> {
        Rc::new(Link {
            world: Rc::clone(world),
            id,
            requests_lost_until: Cell::new(0),
            answers_lost_until: Cell::new(0),
            paused_until: Cell::new(0),
            clock_percent: Cell::new(100),
            suspects_leader: Cell::new(false),
            lease: Cell::new(None),
            published: RefCell::default(),
        })
    }

    pub fn heal(&self) {
        [&self.requests_lost_until, &self.answers_lost_until, &self.paused_until].iter().for_each(|until| until.set(0));
        self.clock_percent.set(100);
    }

    /// Waits by this machine's clock, and for the end of a pause.
    pub async fn sleep(&self, length: Millis) {
        let tasks = &self.world.tasks;
        tasks.sleep_until(tasks.now() + 1 + length * self.clock_percent.get() / 100).await;
        while tasks.now() < self.paused_until.get() {
            tasks.sleep_until(self.paused_until.get()).await;
        }
    }

    /// Makes a call. One that times out may never arrive, have arrived, or arrive much later, also after a crash of the
    /// caller.
    pub async fn call<T>(
        &self,
        call: impl FnOnce(&mut Members, Millis) -> Result<T, Error> + 'static,
    ) -> Result<T, Error> {
        let world = &self.world;
        let is_lost = |until: &Cell<Millis>| world.tasks.now() < until.get() || world.below(200) < world.loss.get();
        if is_lost(&self.requests_lost_until) {
            let (at, late) = (world.tasks.now() + world.below(8_000), Rc::clone(world));
            if world.below(2) == 0 {
                world.tasks.spawn(None, async move {
                    late.tasks.sleep_until(at).await;
                    let _ = call(&mut late.etcd.borrow_mut(), at);
                });
            }
        } else {
            self.sleep(world.below(30)).await;
            let answer = call(&mut world.etcd.borrow_mut(), world.tasks.now());
            if !is_lost(&self.answers_lost_until) {
                self.sleep(world.below(30)).await;
                return answer;
            }
        }
        self.sleep(TIMEOUT).await;
        Err(Error::Unavailable("no answer in time".into()))
    }
}

impl Etcd for Link {
    async fn txn(&self, txn: Txn) -> Result<Outcome, Error> {
        self.call(move |etcd, now| etcd.txn(now, txn)).await
    }
}
