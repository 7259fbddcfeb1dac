//! The side of a session that gives the orders: a command, or the server for one of its jobs.

pub mod version1;

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use stead_client::Client;
use stead_io::channel::{Channel, Frame, Watcher};
use stead_transfer::protocol::{Answer, FIRST_VERSION_WITH_HELLO, Hello, Order, VERSION};
use stead_transfer::{Failure, FailureKind};

/// The last part of the path at which a machine takes sessions.
#[derive(Clone, Copy, PartialEq)]
pub enum Route {
    Transfers,
    Version1,
    Version1Group,
}

impl Route {
    pub fn name(self) -> &'static str {
        match self {
            Route::Transfers => "transfers",
            Route::Version1 => "volumes",
            Route::Version1Group => "group",
        }
    }

    pub fn named(name: &str) -> Option<Route> {
        [Route::Transfers, Route::Version1, Route::Version1Group].into_iter().find(|route| route.name() == name)
    }
}

/// Connects to one machine. It gives `None` if that has an earlier release, which lacks the route.
pub type Dial = Box<dyn Fn(Route) -> Result<Option<UnixStream>> + Send>;

pub enum Session {
    Current { channel: Channel, version: u32 },
    Version1(Box<version1::Translator>),
}

/// An error of unknown cause counts as one that a retry would meet again.
pub fn failure_of(error: &anyhow::Error) -> Failure {
    let kind = match (error.downcast_ref::<Failure>(), error.downcast_ref().map(std::io::Error::kind)) {
        (Some(failure), _) => failure.kind,
        (_, Some(ErrorKind::ConnectionAborted)) => FailureKind::Unreachable,
        (_, Some(ErrorKind::ResourceBusy)) => FailureKind::Busy,
        _ => FailureKind::Refused,
    };
    kind.because(format!("{error:#}"))
}

/// Both sides begin a session with this. Returns the other side's version.
pub fn greet(channel: &Channel) -> Result<u32> {
    channel.send(&Hello { version: VERSION })?;
    let Hello { version } = channel.frame()?.message()?;
    ensure!(version >= FIRST_VERSION_WITH_HELLO, "version {version} of the protocol is not served at this route");
    Ok(version)
}

impl Session {
    pub fn open(dial: Dial) -> Result<Session> {
        Ok(match dial(Route::Transfers)? {
            Some(socket) => {
                let channel = Channel::new(socket)?;
                Session::Current { version: greet(&channel)?, channel }
            }
            None => Session::Version1(Box::new(version1::Translator::new(dial))),
        })
    }

    /// A command's session with the machine of a node, through the server. Without a name it is with the server itself.
    pub fn of_command(data_dir: &Path, node: &str) -> Result<Session> {
        let data_dir = data_dir.to_owned();
        let node = node.to_owned();
        Session::open(Box::new(move |route| Ok(Client::new(&data_dir).volume_session(route.name(), &node)?)))
    }

    pub fn call(&mut self, order: Order, watcher: Watcher) -> Result<Answer> {
        let version = match self {
            Session::Current { version, .. } => *version,
            Session::Version1(_) => 1,
        };
        if order.is_left_out_in(version) {
            return Ok(Answer::Done);
        }
        self.send(order)?;
        self.receive(watcher)
    }

    pub fn send(&mut self, order: Order) -> Result<()> {
        match self {
            Session::Current { channel, .. } => channel.send(&order),
            Session::Version1(translator) => translator.send(order),
        }
    }

    /// Waits for the answer to the last order.
    pub fn receive(&mut self, watcher: Watcher) -> Result<Answer> {
        if let Session::Version1(translator) = self
            && let Some(answer) = translator.ready.take()
        {
            return Ok(answer);
        }
        self.answer_in(self.channel()?.watch(watcher)?)
    }

    /// The data of a move passes here.
    pub fn channel(&self) -> Result<&Channel> {
        match self {
            Session::Current { channel, .. } => Ok(channel),
            Session::Version1(translator) => translator.channel.as_ref().context("no order was given"),
        }
    }

    pub fn answer_in(&self, frame: Frame) -> Result<Answer> {
        match self {
            Session::Current { .. } => Ok(frame.message::<Result<Answer, Failure>>()??),
            Session::Version1(translator) => (translator.decode)(frame),
        }
    }
}
