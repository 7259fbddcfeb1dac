//! Stores that look whole from inside, beside a witness that knows better; and whole stores beside a witness that lags.

use std::sync::Arc;

use stead_api::Object;
use stead_api::object::Fields;
use stead_store::Snapshot;

use super::*;
use crate::disk::Disk;

/// A data directory that goes with the value.
struct Data(PathBuf);

impl Drop for Data {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Data {
    fn new(name: &str) -> Data {
        let dir = std::env::temp_dir().join(format!("stead-witness-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        Data(dir)
    }

    fn store(&self) -> PathBuf {
        self.0.join("store")
    }

    fn open(&self) -> Result<(Disk, Revision)> {
        Disk::open(&self.store(), None).map(|(disk, restored)| (disk, restored.revision))
    }

    fn refusal(&self) -> String {
        let error = self.open().map(|(_, revision)| revision).expect_err("what is missing is told");
        format!("{error:#}")
    }

    fn remove_witness(&self) {
        fs::remove_file(Witness::path(&self.store())).unwrap();
    }

    /// What is on disk at a moment.
    fn moment(&self) -> Moment {
        let read = |entry: std::io::Result<fs::DirEntry>| {
            let path = entry.unwrap().path();
            (path.file_name().unwrap().to_string_lossy().into_owned(), fs::read(&path).unwrap())
        };
        let store = fs::read_dir(self.store()).unwrap().map(read).collect();
        Moment { store, witness: fs::read(Witness::path(&self.store())).unwrap() }
    }

    fn set(&self, store: &Moment, witness: &Moment) {
        let _ = fs::remove_dir_all(self.store());
        fs::create_dir(self.store()).unwrap();
        for (name, bytes) in &store.store {
            fs::write(self.store().join(name), bytes).unwrap();
        }
        fs::write(Witness::path(&self.store()), &witness.witness).unwrap();
    }
}

struct Moment {
    store: Vec<(String, Vec<u8>)>,
    witness: Vec<u8>,
}

fn namespace(uid: &str) -> Object {
    let json = format!(r#"{{"metadata":{{"name":"kube-system","uid":"{uid}"}}}}"#);
    Object::of_json(Key::new("namespaces", "", "kube-system"), json.into(), &Fields::default()).unwrap()
}

fn commit(disk: &mut Disk, revision: Revision) {
    let key = Key::new("pods", "d", &format!("p{revision}"));
    disk.commit(revision, &[(key, Some(r#"{"metadata":{"name":"p","uid":"u"}}"#.into()))]).unwrap();
}

/// A cluster of one namespace and some pods, whose server was killed.
fn cluster(name: &str, uid: &str, revision: Revision) -> Data {
    let data = Data::new(name);
    let (mut disk, _) = data.open().unwrap();
    let namespace = namespace(uid);
    disk.commit(1, &[(namespace.key.clone(), Some(namespace.json.bytes()))]).unwrap();
    (2..=revision).for_each(|revision| commit(&mut disk, revision));
    std::mem::forget(disk);
    data
}

#[test]
fn a_store_that_lost_its_end_is_refused_wherever_it_was_cut() {
    let data = cluster("cut", "one", 4);
    let log = data.store().join("log-00000000000000000000");
    let whole = fs::read(&log).unwrap();
    for length in 0..whole.len() {
        fs::write(&log, &whole[..length]).unwrap();
        let refusal = data.refusal();
        assert!(length < 32 || refusal.contains("but revision 4 was on disk"), "cut at {length}: {refusal}");
        assert_eq!(fs::metadata(&log).unwrap().len(), length as u64, "what is left is not touched");
    }
    // A flipped bit in the last batch would pass for a write that was cut off.
    let mut bytes = whole.clone();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&log, &bytes).unwrap();
    assert!(data.refusal().contains("ends at revision 3"));
    fs::write(&log, &whole).unwrap();
    assert_eq!(data.open().unwrap().1, 4);
}

#[test]
fn a_user_may_accept_a_loss() {
    let data = cluster("accept", "one", 4);
    for is_empty in [false, true] {
        let _ = fs::remove_dir_all(data.store());
        if is_empty {
            fs::create_dir(data.store()).unwrap();
        }
        let refusal = data.refusal();
        let witness = Witness::path(&data.store());
        assert!(refusal.contains("reached revision 4") && refusal.contains(witness.to_str().unwrap()));
        assert!(!data.store().exists(), "a backup can be moved there");
    }
    data.remove_witness();
    assert_eq!(data.open().unwrap().1, 0);
}

/// Those of before wrote no witness; a start that succeeded left a kubeconfig.
#[test]
fn data_without_a_witness_opens_and_gets_one() {
    let data = cluster("older", "one", 4);
    data.remove_witness();
    assert_eq!(data.open().unwrap().1, 4);
    let claim = read(&Witness::path(&data.store())).unwrap();
    assert_eq!((claim.revision, claim.cluster.as_str()), (4, "one"));
    data.remove_witness();
    fs::write(data.0.join("kubeconfig"), "").unwrap();
    fs::remove_dir_all(data.store()).unwrap();
    assert!(data.refusal().contains("the cluster was up before"));
}

#[test]
fn stores_and_logs_of_others_are_told_apart() {
    let (one, two) = (cluster("one", "one", 4), cluster("two", "two", 6));
    let (own, other) = (one.moment(), two.moment());
    one.set(&other, &own);
    assert!(one.refusal().contains("has the uid two, not one"), "{}", one.refusal());
    // As another life of the same cluster, from a copy of its directory, would have written it.
    let copy = cluster("copy", "one", 6);
    one.set(&copy.moment(), &own);
    assert!(one.refusal().contains("another log"), "{}", one.refusal());
    one.set(&own, &own);
    assert_eq!(one.open().unwrap().1, 4);
}

/// Whatever was on disk when the machine or the server ended, the witness is as old as that or older.
#[test]
fn no_moment_of_a_store_is_refused_for_a_witness_that_lags() {
    let data = Data::new("moments");
    let mut moments = Vec::new();
    let (mut disk, _) = data.open().unwrap();
    moments.push((0, data.moment()));
    let mut objects = vec![namespace("one")];
    disk.commit(1, &[(objects[0].key.clone(), Some(objects[0].json.bytes()))]).unwrap();
    moments.push((1, data.moment()));
    commit(&mut disk, 2);
    moments.push((2, data.moment()));
    let key = Key::new("pods", "d", "p2");
    objects.push(Object::of_json(key, r#"{"metadata":{"name":"p","uid":"u"}}"#.into(), &Fields::default()).unwrap());
    // A new log; then the base, then what both make superfluous goes.
    let snapshot = Snapshot::restored(2, objects.into_iter());
    disk.rotate(2).unwrap();
    moments.push((2, data.moment()));
    let all = snapshot.all().map(|object: &Arc<Object>| (&object.key, object.json.bytes()));
    crate::disk::base::write(&data.store(), 2, all, None).unwrap();
    moments.push((2, data.moment()));
    crate::disk::name::forget_before(&data.store(), 2).unwrap();
    moments.push((2, data.moment()));
    commit(&mut disk, 3);
    moments.push((3, data.moment()));
    std::mem::forget(disk);
    for (at, (revision, store)) in moments.iter().enumerate() {
        for (before, (claimed, witness)) in moments.iter().enumerate() {
            data.set(store, witness);
            match data.open() {
                Ok((_, found)) => assert!(found == *revision && claimed <= revision, "store {at}, witness {before}"),
                Err(error) => assert!(claimed > revision, "store {at}, witness {before}: {error:#}"),
            }
        }
    }
}

#[test]
fn a_witness_that_was_half_written_speaks_with_its_other_line() {
    let data = cluster("torn", "one", 4);
    let path = Witness::path(&data.store());
    let whole = fs::read(&path).unwrap();
    assert_eq!(whole.len(), LINES * SECTOR);
    for line in 0..LINES {
        let mut bytes = whole.clone();
        bytes[line * SECTOR..][..SECTOR].fill(0);
        fs::write(&path, &bytes).unwrap();
        let claim = read(&path).unwrap();
        assert!((3..=4).contains(&claim.revision) && claim.cluster == "one", "{claim:?}");
        std::mem::forget(data.open().unwrap());
    }
    // One that says nothing at all proves nothing, as long as there is a store.
    fs::write(&path, [0; 10]).unwrap();
    assert_eq!(data.open().unwrap().1, 4);
    assert_eq!(read(&path).unwrap().revision, 4);
}

#[test]
fn a_witness_that_cannot_be_written_holds_up_nothing() {
    let data = Data::new("stuck");
    fs::create_dir(data.store()).unwrap();
    let (mut disk, _) = data.open().unwrap();
    data.remove_witness();
    fs::create_dir(Witness::path(&data.store())).unwrap();
    drop(disk);
    (disk, _) = data.open().unwrap();
    (1..4).for_each(|revision| commit(&mut disk, revision));
    drop(disk);
    assert_eq!(data.open().unwrap().1, 3);
}
