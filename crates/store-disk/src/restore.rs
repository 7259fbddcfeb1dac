//! Decodes the stored records into a snapshot, on all processors: in a large cluster this is most of a start.

use std::sync::mpsc::sync_channel;
use std::sync::{Mutex, PoisonError};

use stead_api::Revision;
use stead_kinds::Registry;
use stead_store::{Corrupt, Record, Snapshot, durable};

/// How many records a thread takes at a time. A smaller store is decoded without threads.
const PART: usize = 4096;
/// One thread builds the snapshot, and it cannot keep up with more.
const THREADS_MAX: usize = 8;

/// # Errors
/// A record that does not decode, with its key.
pub fn snapshot(revision: Revision, records: Vec<Record>, registry: &Registry) -> Result<Snapshot, Corrupt> {
    let fields = |kind| registry.fields(kind);
    if records.len() <= PART {
        return durable::restore(revision, records.into_iter(), fields);
    }
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let records = Mutex::new(records.into_iter());
    let next_part = || {
        let part: Vec<Record> = records.lock().unwrap_or_else(PoisonError::into_inner).by_ref().take(PART).collect();
        (!part.is_empty()).then(|| durable::decode(revision, part.into_iter(), fields))
    };
    std::thread::scope(|scope| {
        let (sender, parts) = sync_channel(threads);
        for sender in vec![sender; threads] {
            scope.spawn(move || std::iter::from_fn(next_part).all(|part| sender.send(part).is_ok()));
        }
        let mut corrupt = None;
        let objects = parts.into_iter().map_while(|part| part.map_err(|error| corrupt = Some(error)).ok());
        let snapshot = Snapshot::restored(revision, objects.flatten());
        corrupt.map_or(Ok(snapshot), Err)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_restore_the_same_snapshot_and_name_a_corrupt_record() {
        let record = |n: usize| Record {
            key: stead_api::Key::new("pods", "default", &format!("p{n}")),
            json: format!(r#"{{"metadata":{{"labels":{{"a":"{}"}}}}}}"#, n % 7).into(),
        };
        let mut records: Vec<Record> = (0..3 * PART + 1).map(record).collect();
        let registry = Registry::with([]);
        let alone = durable::restore(9, records.clone().into_iter(), |kind| registry.fields(kind)).unwrap();
        assert!(snapshot(9, records.clone(), &registry).unwrap() == alone);
        records[5000].json = "{".into();
        assert!(snapshot(9, records, &registry).err().unwrap().to_string().contains("pods/default/p5000"));
    }
}
