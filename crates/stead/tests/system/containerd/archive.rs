//! Writes a layer in one of the dialects of tar.

use tar::{Builder, EntryType, Header};

use super::dice::Dice;

const BLOCK: usize = 512;
/// The room for a name in a header.
const NAME_BYTES: usize = 100;

#[derive(Clone)]
pub struct Entry {
    pub kind: EntryType,
    pub path: String,
    pub link: String,
    pub data: Vec<u8>,
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    pub time: u64,
    /// Only the dialect pax has them.
    pub records: Vec<(&'static str, &'static [u8])>,
}

impl Entry {
    pub fn new(kind: EntryType, path: &str) -> Entry {
        let path = path.to_owned();
        Entry {
            kind,
            path,
            link: String::new(),
            data: Vec::new(),
            mode: 0o755,
            uid: 0,
            gid: 0,
            time: 0,
            records: Vec::new(),
        }
    }

    pub fn file(path: &str, data: &[u8]) -> Entry {
        Entry { data: data.to_vec(), ..Entry::new(EntryType::Regular, path) }
    }
}

pub fn write(dice: &mut Dice, entries: &[Entry]) -> Vec<u8> {
    let is_pax = !dice.one_in(3);
    let prefix = dice.pick(&["", "", "./", "/"]);
    let mut builder = Builder::new(Vec::new());
    for entry in entries {
        let mut entry = entry.clone();
        entry.path.insert_str(0, prefix);
        if entry.kind.is_hard_link() {
            entry.link.insert_str(0, prefix);
        }
        if entry.kind.is_dir() && !dice.one_in(4) {
            entry.path.push('/');
        }
        append(&mut builder, &entry, is_pax);
    }
    let mut bytes = builder.into_inner().unwrap();
    let without_end = bytes.len() - 2 * BLOCK;
    let last_data = entries.last().map_or(0, |entry| entry.data.len());
    let without_padding = without_end - (last_data.next_multiple_of(BLOCK) - last_data);
    let whole_records = bytes.len().next_multiple_of(20 * BLOCK);
    bytes.resize(dice.pick(&[bytes.len(), bytes.len(), whole_records, without_end, without_padding]), 0);
    bytes
}

fn append(builder: &mut Builder<Vec<u8>>, entry: &Entry, is_pax: bool) {
    let mut records: Vec<(&str, &[u8])> = entry.records.clone();
    let names = [("path", EntryType::GNULongName, &entry.path), ("linkpath", EntryType::GNULongLink, &entry.link)];
    for (key, kind, name) in names {
        if name.len() > NAME_BYTES && is_pax {
            records.push((key, name.as_bytes()));
        } else if name.len() > NAME_BYTES {
            let long = Entry { kind, ..Entry::file("././@LongLink", format!("{name}\0").as_bytes()) };
            append(builder, &long, false);
        }
    }
    if is_pax {
        builder.append_pax_extensions(records).unwrap();
    }
    let mut header = if is_pax { Header::new_ustar() } else { Header::new_gnu() };
    // The library's setters would normalise the names.
    copy_name(&entry.path, &mut header.as_old_mut().name);
    copy_name(&entry.link, &mut header.as_old_mut().linkname);
    header.set_entry_type(entry.kind);
    header.set_size(entry.data.len() as u64);
    header.set_mode(entry.mode);
    header.set_uid(entry.uid);
    header.set_gid(entry.gid);
    header.set_mtime(entry.time);
    // Only the numbers count.
    header.set_username("daemon").unwrap();
    if entry.kind == EntryType::Char {
        header.set_device_major(1).unwrap();
        header.set_device_minor(3).unwrap();
    }
    header.set_cksum();
    builder.append(&header, &entry.data[..]).unwrap();
}

fn copy_name(name: &str, field: &mut [u8; NAME_BYTES]) {
    let length = name.len().min(NAME_BYTES);
    field[..length].copy_from_slice(&name.as_bytes()[..length]);
}
