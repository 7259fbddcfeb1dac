//! Blobs that come in one or several pieces. What has come stays when a connection breaks or the server restarts, and
//! the client can go on from there.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};

use ring::digest::{Context, SHA256};

use super::digest;
use super::refusal::Refusal;
use super::storage::Storage;

/// Uploads that have begun and not ended.
const UPLOADS_MAX: usize = 256;
const PIECE_BYTES: usize = 64 << 10;

/// A blob that is not complete yet.
pub struct Upload {
    pub id: String,
    file: File,
    context: Context,
    pub size: u64,
}

/// Those of this life of the server; others are found on disk.
#[derive(Default)]
pub struct Uploads(BTreeMap<String, Upload>);

impl Upload {
    pub fn add(&mut self, piece: &[u8]) -> Result<(), Refusal> {
        self.file.write_all(piece)?;
        self.context.update(piece);
        self.size += piece.len() as u64;
        Ok(())
    }

    /// The bytes that have come, as headers tell them.
    pub fn range(&self) -> String {
        format!("0-{}", self.size.saturating_sub(1))
    }

    /// Gives the blob its name, if it has this digest.
    pub fn finish(self, storage: &Storage, expected: &str) -> Result<(), Refusal> {
        let path = storage.upload(&self.id);
        let mut found = digest::text_of(&self.context.finish());
        if !expected.starts_with("sha256:") {
            found = digest::like(expected, File::open(&path)?)?;
        }
        if found != expected {
            fs::remove_file(path)?;
            return Err(Refusal::digest_invalid(expected));
        }
        storage.keep(&self.file, &path, expected)
    }
}

impl Uploads {
    pub fn begin(&mut self, storage: &Storage) -> Result<Upload, Refusal> {
        if fs::read_dir(storage.upload(""))?.count() >= UPLOADS_MAX {
            return Err(Refusal::too_many_uploads());
        }
        let id = format!("{:016x}{:016x}", stead_io::random::number()?, stead_io::random::number()?);
        let file = File::options().create_new(true).append(true).open(storage.upload(&id))?;
        Ok(Upload { id, file, context: Context::new(&SHA256), size: 0 })
    }

    /// Takes an upload out, so that only one request at a time adds to it.
    pub fn take(&mut self, storage: &Storage, id: &str) -> Result<Upload, Refusal> {
        if let Some(upload) = self.0.remove(id) {
            return Ok(upload);
        }
        let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let path = storage.upload(id);
        if !is_id || !path.is_file() {
            return Err(Refusal::upload_unknown());
        }
        let mut upload = Upload {
            id: id.to_owned(),
            file: File::options().read(true).append(true).open(path)?,
            context: Context::new(&SHA256),
            size: 0,
        };
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            match upload.file.read(&mut piece)? {
                0 => return Ok(upload),
                length => {
                    upload.context.update(&piece[..length]);
                    upload.size += length as u64;
                }
            }
        }
    }

    pub fn put_back(&mut self, upload: Upload) {
        self.0.insert(upload.id.clone(), upload);
    }
}
