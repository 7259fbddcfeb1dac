//! Converts between the user's tar files and the archives of workers, which end with a checksum of all their bytes.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Component, Path};

use anyhow::{Result, ensure};
use ring::digest::{Context, SHA256};
use stead_file_tree::archive::{DIGEST, Writer};

use super::worker::BUFFER_BYTES;
use super::{checksum, transfer};
use crate::terminal::progress::Progress;

const BLOCK: usize = 512;
/// The header and the data of the checksum, and the two blocks of zeros that end each archive.
const TRAILER: usize = 4 * BLOCK;

pub fn open(path: &Path) -> Result<Box<dyn Read>> {
    let mut file = BufReader::new(File::open(path)?);
    Ok(match file.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::with_buffer(file)?),
        _ => Box::new(file),
    })
}

/// Reads a whole archive to see that it is intact, and returns the length of its members.
pub fn measure(input: impl Read) -> Result<u64> {
    let mut archive = tar::Archive::new(input.take(u64::MAX));
    for entry in archive.entries()? {
        let entry = entry?;
        let path = entry.path()?;
        ensure!(!path.components().any(|part| part == Component::ParentDir), "{} leads out of it", path.display());
        ensure!(*entry.path_bytes() != *DIGEST.as_bytes(), "the name {DIGEST} is reserved; pack it as ./{DIGEST}");
    }
    // The first block of zeros has been read.
    let rest = archive.into_inner();
    let length = u64::MAX - rest.limit();
    let mut zeros = 0;
    for byte in BufReader::new(rest).bytes() {
        ensure!(byte? == 0, "it has data after its end");
        zeros += 1;
    }
    ensure!(zeros >= BLOCK, "its end is missing");
    Ok(length - BLOCK as u64)
}

pub fn add_checksum(input: impl Read, length: u64, out: impl Write, progress: &Progress) -> Result<()> {
    let mut writer = Writer::new(out);
    let sent = transfer::relay(input.take(length), &mut writer, progress, length)?;
    ensure!(sent == length, "the archive has changed while it was read");
    writer.finish()?;
    Ok(())
}

/// Verifies the checksum and leaves it out, because tar would unpack it among the user's files.
pub fn strip_checksum(mut input: impl Read, mut out: impl Write) -> Result<()> {
    let mut sum = Context::new(&SHA256);
    let mut held = Vec::new();
    while io::copy(&mut input.by_ref().take(BUFFER_BYTES as u64), &mut held)? > 0 {
        let length = held.len().saturating_sub(TRAILER);
        sum.update(&held[..length]);
        out.write_all(&held[..length])?;
        held.drain(..length);
    }
    ensure!(held.len() == TRAILER, "the archive has not arrived");
    sum.update(&held[..BLOCK]);
    ensure!(held[BLOCK..].starts_with(checksum::hex(sum.finish()).as_bytes()), "the archive has not arrived intact");
    Ok(out.write_all(&[0; 2 * BLOCK])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cut_or_damaged_archive_passes() {
        let mut builder = tar::Builder::new(Vec::new());
        for name in ["one", "two"] {
            let mut header = tar::Header::new_gnu();
            header.set_size(4);
            builder.append_data(&mut header, name, &b"data"[..]).unwrap();
        }
        let plain = builder.into_inner().unwrap();
        let mut sealed = Vec::new();
        add_checksum(&plain[..], measure(&plain[..]).unwrap(), &mut sealed, &Progress::default()).unwrap();
        let mut stripped = Vec::new();
        strip_checksum(&sealed[..], &mut stripped).unwrap();
        assert_eq!(stripped, plain);
        for length in (0..plain.len()).step_by(BLOCK / 2) {
            assert!(measure(&plain[..length]).is_err(), "{length}");
            assert!(strip_checksum(&sealed[..length], io::sink()).is_err(), "{length}");
        }
        sealed[BLOCK] ^= 1;
        assert!(strip_checksum(&sealed[..], io::sink()).is_err());
    }
}
