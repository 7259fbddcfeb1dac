//! What is read from files: image layers, backup archives and the store's log.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use stead_api::Key;
use stead_store_disk::disk::{Disk, salvage};
use tar::{EntryType, Header};

const OBJECT: &str =
    r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a","namespace":"b","resourceVersion":"1"}}"#;

/// Gives `work` an empty directory, and checks that its neighbour `outside` stays untouched.
fn in_directory<T>(work: impl FnOnce(&Path) -> T) -> T {
    let root = std::env::temp_dir().join(format!("stead-fuzz-{}", std::process::id()));
    let (inside, outside) = (root.join("inside"), root.join("outside"));
    [&inside, &outside].iter().for_each(|directory| fs::create_dir_all(directory).unwrap());
    fs::write(outside.join("file"), "kept").unwrap();
    let state = || {
        let files = [&outside, &outside.join("file")].map(|path| fs::symlink_metadata(path).unwrap());
        let entries = [&root, &outside].map(|directory| fs::read_dir(directory).unwrap().count());
        (files.map(|file| (file.ino(), file.mode(), file.uid(), file.nlink(), file.len(), file.mtime())), entries)
    };
    let (before, result) = (state(), work(&inside));
    assert_eq!(before, state(), "something was written outside");
    fs::remove_dir_all(root).unwrap();
    result
}

/// Without this, nearly every change to a header would end at its checksum.
fn with_checksums(input: &[u8]) -> Vec<u8> {
    let mut archive = input.to_vec();
    for block in archive.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        let mut header = Header::from_byte_slice(block).clone();
        header.set_cksum();
        block.copy_from_slice(header.as_bytes());
    }
    archive
}

pub fn layer(input: &[u8]) -> bool {
    in_directory(|directory| stead_file_tree::unpack::unpack(&*with_checksums(input), directory).is_ok())
}

pub fn layers() -> Vec<Vec<u8>> {
    let archive = |members: &[(EntryType, &str, &str)]| {
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_pax_extensions([("mtime", &b"1.5"[..]), ("uid", b"7")]).unwrap();
        for (kind, path, link) in members {
            let mut header = Header::new_gnu();
            header.set_entry_type(*kind);
            header.set_link_name_literal(link).unwrap();
            header.set_mode(0o755);
            [Header::set_size, Header::set_uid, Header::set_gid].iter().for_each(|set| set(&mut header, 0));
            archive.append_data(&mut header, path, std::io::empty()).unwrap();
        }
        archive.into_inner().unwrap()
    };
    let (file, long) = (EntryType::Regular, "long/".repeat(30));
    let zstd = |plain: Vec<u8>| {
        [&b"\x28\xb5\x2f\xfd\x00\x20"[..], &(plain.len() << 3 | 1).to_le_bytes()[..3], &plain].concat()
    };
    vec![
        archive(&[(EntryType::Symlink, "a", "../outside"), (file, "b/file", ""), (EntryType::Link, "c", "b/file")]),
        archive(&[(EntryType::Directory, &long, ""), (file, ".wh.a", ""), (file, "b/.wh..wh..opq", "")]),
        zstd(archive(&[(file, "a", "")])),
    ]
}

pub fn backup(input: &[u8]) -> bool {
    in_directory(|directory| {
        if input.starts_with(b"{") {
            return stead_store_disk::exported::object_of(&String::from_utf8_lossy(input)).is_ok();
        }
        stead_file_tree::archive::unpack(&*with_checksums(input), directory).is_ok()
    })
}

pub fn backups() -> Vec<Vec<u8>> {
    let archive = in_directory(|directory| {
        fs::File::create(directory.join("sparse")).unwrap().write_all_at(b"end", 1 << 20).unwrap();
        fs::hard_link(directory.join("sparse"), directory.join("same")).unwrap();
        std::os::unix::fs::symlink("../outside", directory.join("link")).unwrap();
        rustix::fs::setxattr(directory.join("same"), "trusted.note", b"text", rustix::fs::XattrFlags::empty()).unwrap();
        let mut writer = stead_file_tree::archive::Writer::new(Vec::new());
        writer.tree(directory).unwrap();
        writer.finish().unwrap()
    });
    vec![archive, format!(r#"{{"kind":"configmaps","namespace":"b","name":"a","object":{OBJECT}}}"#).into()]
}

/// A log that opens gives the same objects when it is opened again, and `stead repair` can read any log.
pub fn store(input: &[u8]) -> bool {
    in_directory(|directory| {
        let store = directory.join("store");
        fs::create_dir(&store).unwrap();
        fs::write(first_log(&store), input).unwrap();
        drop(salvage::read(&store, None));
        let open = || {
            let (_, restored) = Disk::open(&store, None).ok()?;
            let mut records: Vec<_> = restored.records.into_iter().map(|record| (record.key, record.json)).collect();
            records.sort();
            Some((restored.revision, records))
        };
        let first = open();
        assert_eq!(first, open());
        first.is_some()
    })
}

fn first_log(store: &Path) -> PathBuf {
    store.join(format!("log-{:020}", 0))
}

pub fn logs() -> Vec<Vec<u8>> {
    in_directory(|directory| {
        let (store, key) = (directory.join("store"), |name: &str| Key::new("configmaps", "b", name));
        let (mut disk, _) = Disk::open(&store, None).unwrap();
        disk.commit(2, &[(key("a"), Some(OBJECT.into())), (key("b"), Some(OBJECT.into()))]).unwrap();
        disk.commit(3, &[(key("b"), None)]).unwrap();
        drop(disk);
        vec![fs::read(first_log(&store)).unwrap()]
    })
}
