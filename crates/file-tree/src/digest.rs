//! SHA-256 digests as registries and archives write them: `sha256:<hex>`.

use std::io::{self, Read};

use ring::digest::{Context, SHA256};

/// Passes data through, counts it and computes its digest.
pub struct Hashing<R> {
    inner: R,
    context: Context,
    pub bytes: u64,
}

impl<R: Read> Hashing<R> {
    pub fn new(inner: R) -> Hashing<R> {
        Hashing { inner, context: Context::new(&SHA256), bytes: 0 }
    }
    pub fn digest(self) -> String {
        format!("sha256:{}", hex(self.context.finish().as_ref()))
    }
    /// The digest of what was read until now, in hexadecimal.
    pub fn so_far(&self) -> String {
        hex(self.context.clone().finish().as_ref())
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.context.update(&buffer[..n]);
        self.bytes += n as u64;
        Ok(n)
    }
}

pub fn sha256(bytes: &[u8]) -> String {
    format!("sha256:{}", hex(ring::digest::digest(&SHA256, bytes).as_ref()))
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}
