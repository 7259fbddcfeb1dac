//! The encryption of a repository's files, as restic's design document describes it. The library keeps its own private.

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use anyhow::{Result, anyhow, ensure};
use ring::rand::{SecureRandom, SystemRandom};
use rustic_core::Id;
use rustic_core::repofile::MasterKey;
use serde::Serialize;
use serde::de::DeserializeOwned;

const NONCE_BYTES: usize = 16;
/// The first byte of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;

#[derive(Clone)]
pub struct Cipher(aes256ctr_poly1305aes::Key);

/// Files and blobs are named by this digest.
pub fn id_of(bytes: &[u8]) -> Id {
    Id::new(sha256(bytes))
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl Cipher {
    pub fn new(key: &MasterKey) -> Result<Cipher> {
        let bytes = [&key.encrypt[..], &key.mac.k, &key.mac.r].concat();
        ensure!(bytes.len() == 64, "its key has the wrong length");
        Ok(Cipher(bytes.into_iter().collect()))
    }

    /// `None` if the bytes are damaged, or belong to another key.
    pub fn decrypt(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = bytes.split_at_checked(NONCE_BYTES)?;
        Aes256CtrPoly1305Aes::new(&self.0).decrypt(nonce.into(), rest).ok()
    }

    pub fn decode<T: DeserializeOwned>(&self, file: &[u8]) -> Option<T> {
        let mut json = self.decrypt(file)?;
        if let [COMPRESSED, rest @ ..] = &json[..] {
            json = zstd::decode_all(rest).ok()?;
        }
        serde_json::from_slice(&json).ok()
    }

    /// Without compression, which every version of the format accepts.
    pub fn encode(&self, value: &impl Serialize) -> Result<Vec<u8>> {
        self.encrypt(&serde_json::to_vec(value)?)
    }

    /// For version 2 of the format.
    pub fn encode_compressed(&self, value: &impl Serialize) -> Result<Vec<u8>> {
        self.encrypt(&[&[COMPRESSED], &zstd::bulk::compress(&serde_json::to_vec(value)?, 0)?[..]].concat())
    }

    pub fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let mut nonce = [0; NONCE_BYTES];
        SystemRandom::new().fill(&mut nonce).map_err(|_| anyhow!("the machine gives no random numbers"))?;
        let sealed = Aes256CtrPoly1305Aes::new(&self.0).encrypt(&nonce.into(), plain)?;
        Ok([&nonce[..], &sealed].concat())
    }
}
