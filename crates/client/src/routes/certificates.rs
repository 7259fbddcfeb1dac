//! `stead certificates`.

use crate::requests::decode;
use crate::{Client, Result};

pub const REVOKE: &str = "/-/certificates/revoke";
pub const ROTATE: &str = "/-/certificates/rotate";

/// The nodes that have to join again after a rotation.
pub type LateNodes = Vec<String>;

pub fn is_forced(query: Option<&str>) -> bool {
    query == Some("force=true")
}

impl Client<'_> {
    pub fn revoke_certificates(self) -> Result<()> {
        self.post(REVOKE).map(drop)
    }

    pub fn rotate_certificates(self, is_forced: bool) -> Result<LateNodes> {
        let late: Option<LateNodes> = decode(self.post(&format!("{ROTATE}?force={is_forced}"))?)?;
        Ok(late.unwrap_or_default())
    }
}
