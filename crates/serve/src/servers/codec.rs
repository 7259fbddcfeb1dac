//! Encrypts objects for etcd as for the disk, and decodes a base on all processors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use stead_api::{KindName, Revision};
use stead_kinds::Registry;
use stead_plane::Plane;
use stead_store::{Record, Snapshot};
use stead_store_disk::encryption::{self, Encryption};
use stead_store_etcd::Codec;

#[derive(Clone)]
pub struct StoreCodec {
    encryption: Option<Arc<Encryption>>,
    has_read_outdated: Arc<AtomicBool>,
}

impl StoreCodec {
    pub fn new(encryption: Option<Arc<Encryption>>) -> StoreCodec {
        StoreCodec { encryption, has_read_outdated: Arc::default() }
    }

    /// The same codec, which has read nothing yet.
    pub fn fresh(&self) -> StoreCodec {
        StoreCodec::new(self.encryption.clone())
    }

    /// Whether a value was read since the last call that the first key of its resource had not encrypted.
    pub fn take_outdated(&self) -> bool {
        self.has_read_outdated.swap(false, Ordering::Relaxed)
    }
}

impl Codec for StoreCodec {
    fn encrypt(&self, kind: KindName, key: &[u8], plain: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.encryption
            .as_ref()
            .map_or(Ok(None), |encryption| encryption.encrypt(kind, key, plain))
            .map_err(|error| format!("{error:#}"))
    }

    fn decrypt(&self, kind: KindName, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, String> {
        if self.encryption.as_ref().is_some_and(|encryption| !encryption.writes_so(kind, stored)) {
            self.has_read_outdated.store(true, Ordering::Relaxed);
        }
        encryption::open(self.encryption.as_deref(), kind, key, stored).map_err(|error| format!("{error:#}"))
    }

    fn restore(&self, revision: Revision, records: Vec<Record>) -> Result<(Snapshot, Arc<Registry>), String> {
        let registry = Plane::kinds_of(revision, &records).map_err(|error| error.to_string())?;
        let snapshot =
            stead_store_disk::restore::snapshot(revision, records, &registry).map_err(|error| error.to_string())?;
        Ok((snapshot, registry))
    }
}
