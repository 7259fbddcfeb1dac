//! What a command can ask of a machine. Orders and the fields of answers are only ever added, so releases can differ.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Mutex, TryLockError};
use std::time::Duration;

use anyhow::Result;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_client::Client;
use stead_io::channel::Channel;

use crate::{install, logs};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub enum Order {
    /// The answer is data, and then a message.
    Read(logs::Request),
    /// The answer is a [`crate::install::Report`].
    Describe,
    /// Keeps other commands from beginning an upgrade until this session ends. The answer says whether that worked.
    Reserve,
    /// The binary follows as data. The answer comes when its trial has begun.
    Install(install::Offer),
}

/// Carries out the orders of a command until that closes the connection.
pub fn serve(data_dir: &Path, socket: UnixStream) -> Result<()> {
    static RESERVATION: Mutex<()> = Mutex::new(());
    let channel = Channel::new(socket)?;
    let mut reservation = None;
    while let Ok(frame) = channel.frame() {
        let answered = match frame.message() {
            Ok(Order::Read(request)) => channel.answer(logs::send(data_dir, request, &channel)),
            Ok(Order::Describe) => channel.answer(install::describe(data_dir, install::Asker::Cluster)),
            Ok(Order::Reserve) => {
                match RESERVATION.try_lock() {
                    Ok(guard) => reservation = Some(guard),
                    Err(TryLockError::Poisoned(guard)) => reservation = Some(guard.into_inner()),
                    Err(TryLockError::WouldBlock) => {}
                }
                channel.answer(Ok(reservation.is_some()))
            }
            Ok(Order::Install(offer)) => {
                let mut binary = channel.data().take(offer.bytes);
                let trial = install::begin(data_dir, install::Asker::Cluster, &offer, &mut binary);
                io::copy(&mut binary, &mut io::sink())?;
                channel.answer(trial.map(|mut trial| {
                    // A trial that fails before it has stopped this process must not stay as a zombie.
                    std::thread::spawn(move || trial.wait());
                }))
            }
            Err(error) => channel.answer(Err::<(), _>(error)),
        };
        if answered.is_err() {
            break;
        }
    }
    Ok(())
}

/// Gives `None` if the machine, or the server on the way, runs a release without sessions.
pub fn open(data_dir: &Path, target: &str) -> Result<Option<Channel>> {
    let socket = Client::new(data_dir).within(CONNECT_TIMEOUT).maintenance_session(target)?;
    Ok(socket.map(Channel::new).transpose()?)
}

/// A session with this machine that needs no server.
pub fn open_here(data_dir: &Path) -> Result<Channel> {
    let (near, far) = UnixStream::pair()?;
    let data_dir = data_dir.to_owned();
    std::thread::Builder::new().spawn(move || serve(&data_dir, far))?;
    Ok(Channel::new(near)?)
}

pub fn call<T: DeserializeOwned>(channel: &Channel, order: &Order) -> Result<T> {
    channel.send(order)?;
    match channel.frame_within(ANSWER_TIMEOUT)? {
        Some(frame) => frame.outcome(),
        None => anyhow::bail!("no answer within {} s", ANSWER_TIMEOUT.as_secs()),
    }
}
