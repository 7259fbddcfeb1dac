//! The bytes of log entries and bases: blocks of records.
//!
//! A block is one byte (0: plain, 1: zlib), its length, and the records. A record is one byte (0: written, 1: deleted),
//! the length of the key, the key, the length of the value and the value. Lengths are 32 bits, big-endian. The value is
//! the object's JSON, unless the codec encrypts it.

use std::io::{Read, Write};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use stead_api::{KindName, Object, Revision};
use stead_kinds::Registry;
use stead_store::durable::{key_bytes, key_of_bytes};
use stead_store::{Record, Snapshot};

use crate::Error;

/// Compressing less than this takes longer than etcd saves.
const COMPRESSED_FROM: usize = 16 << 10;
/// A block ends after the record that takes it past this size.
const BLOCK_BYTES: usize = 1 << 20;
/// Well above `BLOCK_BYTES` and the largest object together.
const BLOCK_BYTES_MAX: u64 = 64 << 20;

/// What needs keys, randomness or threads, and is therefore left to the caller. Errors are text for the operator.
pub trait Codec {
    /// The value as it is to be stored. `None`: unchanged.
    fn encrypt(&self, kind: KindName, key: &[u8], plain: &[u8]) -> Result<Option<Vec<u8>>, String>;
    fn decrypt(&self, kind: KindName, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, String>;
    /// Decodes all objects of a base.
    fn restore(&self, revision: Revision, records: Vec<Record>) -> Result<(Snapshot, Arc<Registry>), String>;
}

/// Encodes records block by block.
#[derive(Default)]
pub(crate) struct Encoder {
    block: Vec<u8>,
    pub out: Vec<u8>,
    /// The length of all records before compression.
    pub plain_bytes: usize,
}

impl Encoder {
    pub fn add(&mut self, codec: &impl Codec, object: &Object, is_deleted: bool) -> Result<(), Error> {
        let (key, json) = (key_bytes(&object.key), object.json.bytes());
        let encrypted = codec.encrypt(object.key.kind, &key, &json).map_err(Error::Refused)?;
        self.block.put_u8(is_deleted.into());
        put_counted(&mut self.block, &key);
        put_counted(&mut self.block, encrypted.as_deref().unwrap_or(&json));
        if self.block.len() >= BLOCK_BYTES {
            self.flush();
        }
        Ok(())
    }

    /// Moves the records that were added to `out`.
    pub fn flush(&mut self) {
        self.plain_bytes += self.block.len();
        if self.block.len() >= COMPRESSED_FROM {
            let mut zlib = ZlibEncoder::new(Vec::new(), Compression::fast());
            let compressed = zlib.write_all(&self.block).and_then(|()| zlib.finish()).expect("memory takes all writes");
            self.out.put_u8(1);
            put_counted(&mut self.out, &compressed);
        } else if !self.block.is_empty() {
            self.out.put_u8(0);
            put_counted(&mut self.out, &self.block);
        }
        self.block.clear();
    }
}

fn put_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn take_counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.try_get_u32().ok()?;
    bytes.split_off(..length as usize)
}

/// Passes each record to `each`, with whether it is a deletion. Returns the length of all records without compression.
pub(crate) fn decode(
    codec: &impl Codec,
    mut blocks: &[u8],
    mut each: impl FnMut(Record, bool) -> Result<(), Error>,
) -> Result<usize, Error> {
    let malformed = || Error::Corrupt("a block of records in etcd is malformed".into());
    let (mut plain_bytes, mut inflated) = (0, Vec::new());
    while let Ok(form) = blocks.try_get_u8() {
        let block = take_counted(&mut blocks).ok_or_else(malformed)?;
        let mut records = match form {
            0 => block,
            1 => {
                inflated.clear();
                ZlibDecoder::new(block).take(BLOCK_BYTES_MAX).read_to_end(&mut inflated).map_err(|_| malformed())?;
                &inflated
            }
            _ => return Err(malformed()),
        };
        plain_bytes += records.len();
        while let Ok(is_deleted) = records.try_get_u8() {
            let parts = take_counted(&mut records).zip(take_counted(&mut records)).filter(|_| is_deleted <= 1);
            let (stored_key, stored) = parts.ok_or_else(malformed)?;
            let key = key_of_bytes(stored_key).map_err(|error| Error::Corrupt(error.to_string()))?;
            let json = codec.decrypt(key.kind, stored_key, stored);
            let json = json.map_err(|why| Error::Corrupt(format!("stored object {key} {why}")))?;
            each(Record { key, json: Bytes::from(json) }, is_deleted == 1)?;
        }
    }
    Ok(plain_bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use stead_api::Key;

    use super::*;

    struct Plain;

    impl Codec for Plain {
        fn encrypt(&self, _: KindName, _: &[u8], _: &[u8]) -> Result<Option<Vec<u8>>, String> {
            Ok(None)
        }

        fn decrypt(&self, _: KindName, _: &[u8], stored: &[u8]) -> Result<Vec<u8>, String> {
            Ok(stored.to_vec())
        }

        fn restore(&self, _: Revision, _: Vec<Record>) -> Result<(Snapshot, Arc<Registry>), String> {
            Err("these tests have no bases".into())
        }
    }

    fn encoded(lengths: &[usize]) -> (Vec<(Record, bool)>, Vec<u8>) {
        let (mut records, mut encoder) = (Vec::new(), Encoder::default());
        for (number, length) in lengths.iter().enumerate() {
            let json = Bytes::from(format!(r#"{{"metadata":{{}},"data":"{}"}}"#, "x".repeat(*length)));
            let key = Key::new("configmaps", "default", &format!("c{number}"));
            let object = Object::of_json(key.clone(), json.clone(), &Registry::default().fields(key.kind)).unwrap();
            encoder.add(&Plain, &object, number % 2 == 1).unwrap();
            records.push((Record { key, json }, number % 2 == 1));
        }
        encoder.flush();
        (records, encoder.out)
    }

    fn decoded(bytes: &[u8]) -> Result<Vec<(Record, bool)>, Error> {
        let mut records = Vec::new();
        decode(&Plain, bytes, |record, is_deleted| {
            records.push((record, is_deleted));
            Ok(())
        })?;
        Ok(records)
    }

    #[test]
    fn records_come_back_from_plain_and_compressed_blocks() {
        let (records, bytes) = encoded(&[10, BLOCK_BYTES, 20, 30]);
        assert!(bytes.len() < BLOCK_BYTES / 10);
        assert_eq!(decoded(&bytes).unwrap(), records);
    }

    #[test]
    fn a_block_that_is_cut_short_is_an_error() {
        for lengths in [[10, 20], [10, COMPRESSED_FROM]] {
            let (_, bytes) = encoded(&lengths);
            assert!((1..bytes.len()).all(|length| decoded(&bytes[..length]).is_err()));
        }
    }

    proptest! {
        #[test]
        fn a_changed_byte_in_a_compressed_block_never_gives_other_records(at: prop::sample::Index, flip in 1..=255u8) {
            let (records, mut bytes) = encoded(&[10, COMPRESSED_FROM]);
            *at.get_mut(&mut bytes) ^= flip;
            prop_assert!(decoded(&bytes).ok().is_none_or(|found| found == records));
        }

        #[test]
        fn arbitrary_bytes_cause_no_panic(bytes in prop::collection::vec(0..4u8, 0..64)) {
            let _ = decoded(&bytes);
        }
    }
}
