//! Runs futures on one thread in simulated time. They can wait for nothing but time, so they need no waker.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

pub type Millis = u64;

struct Task {
    /// The server whose crash ends it.
    owner: Option<u64>,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

#[derive(Default)]
pub struct Tasks {
    now: Cell<Millis>,
    /// By the time at which they go on, and then in the order in which they began to wait.
    waiting: RefCell<BTreeMap<(Millis, u64), Task>>,
    waits: Cell<u64>,
    /// What the running task has asked for.
    wake_at: Cell<Millis>,
}

impl Tasks {
    pub fn now(&self) -> Millis {
        self.now.get()
    }

    pub fn spawn(&self, owner: Option<u64>, future: impl Future<Output = ()> + 'static) {
        self.queue(self.now(), Task { owner, future: Box::pin(future) });
    }

    pub fn kill(&self, owner: u64) {
        self.waiting.borrow_mut().retain(|_, task| task.owner != Some(owner));
    }

    /// Tasks refer to the world that holds them, so they have to be dropped by hand.
    pub fn clear(&self) {
        self.waiting.take();
    }

    pub async fn sleep_until(&self, at: Millis) {
        let poll = |_: &mut Context| {
            self.wake_at.set(at);
            if self.now() < at { Poll::Pending } else { Poll::Ready(()) }
        };
        std::future::poll_fn(poll).await;
    }

    pub fn run_until(&self, end: Millis) {
        let next =
            || Some(self.waiting.borrow_mut().first_entry().filter(|first| first.key().0 <= end)?.remove_entry());
        while let Some(((at, _), mut task)) = next() {
            self.now.set(at);
            if task.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                self.queue(self.wake_at.get(), task);
            }
        }
        self.now.set(end);
    }

    fn queue(&self, at: Millis, task: Task) {
        self.waits.set(self.waits.get() + 1);
        self.waiting.borrow_mut().insert((at, self.waits.get()), task);
    }
}
