//! Group snapshots in version 1 of the protocol.
//!
//! Each message is a line of JSON. The server sends a machine its members. After it has copied, frozen and finished,
//! the machine sends `true` or its error, and waits for a `true`. At the end the server sends the members to discard.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use stead_json::{Value, json};
use stead_transfer::FailureKind;
use stead_transfer::limits::FROZEN_MAX;
use stead_transfer::protocol::{Answer, MemberCopy, Order, Selection};

use crate::session::{Dial, Route};

const LINE_BYTES_MAX: u64 = 1 << 20;
/// The lines have no sign of life between them.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

pub struct Lines(pub BufReader<UnixStream>);

impl Lines {
    pub fn send(&mut self, message: &Value) -> Result<()> {
        Ok(self.0.get_mut().write_all(format!("{message}\n").as_bytes())?)
    }

    fn receive(&mut self, timeout: Duration) -> Result<Value> {
        let mut line = String::new();
        self.0.get_ref().set_read_timeout(Some(timeout))?;
        self.0.by_ref().take(LINE_BYTES_MAX).read_line(&mut line).context("no answer in time")?;
        Ok(serde_json::from_str(&line).map_err(|_| FailureKind::Unreachable.because("the connection has ended"))?)
    }

    /// Sends a message, and waits for a `true`.
    pub fn exchange(&mut self, message: &Value, timeout: Duration) -> Result<()> {
        self.send(message)?;
        let answer = self.receive(timeout)?;
        ensure!(answer == true, "{}", answer.as_str().unwrap_or("another machine has failed"));
        Ok(())
    }

    pub fn receive_members(&mut self) -> Result<Vec<MemberCopy>> {
        // serde reads a struct from the list of its fields, too.
        Ok(serde_json::from_slice(&self.receive(FROZEN_MAX)?.to_bytes())?)
    }
}

fn encode(members: &[MemberCopy]) -> Value {
    members.iter().map(|one| json!([one.node, one.from, one.to, one.is_unused])).collect()
}

#[derive(Default)]
pub(super) struct Group(Option<Lines>);

impl Group {
    pub fn perform(&mut self, dial: &Dial, order: Order) -> Result<Answer> {
        match (order, &mut self.0) {
            (Order::Copy(Selection::Snapshots(members)), _) => {
                let socket = dial(Route::Version1Group)?.context(super::TOO_OLD)?;
                self.0.insert(Lines(BufReader::new(socket))).exchange(&encode(&members), COPY_TIMEOUT)?;
            }
            (Order::Freeze, Some(lines)) => lines.exchange(&json!(true), FROZEN_MAX)?,
            (Order::Settle, Some(lines)) => {
                lines.exchange(&json!(true), COPY_TIMEOUT)?;
                return Ok(Answer::Paused(Duration::ZERO));
            }
            (Order::KeepSnapshots, Some(lines)) => lines.send(&json!(true))?,
            (Order::DiscardSnapshots(members), Some(lines)) => lines.send(&encode(&members))?,
            // Only the end of the connection thaws the pods. The next attempt copies all again.
            (Order::Release, _) => self.0 = None,
            _ => {}
        }
        Ok(Answer::Done)
    }
}
