//! Commands that the server runs for an administrator without sudo.

use serde::{Deserialize, Serialize};

use crate::{Client, Result};

pub const PATH: &str = "/-/commands";
/// The server passes the order to this command unread, because the installed binary may be of a later release.
pub const COMMAND: &str = "run-for-user";

#[derive(Serialize, Deserialize)]
pub struct Order {
    /// The abstract socket at which the user waits for the output.
    pub socket: String,
    pub uid: u32,
    pub words: Vec<String>,
}

impl Client<'_> {
    pub fn delegate(self, order: &Order) -> Result<()> {
        self.create(PATH, order).map(drop)
    }
}
