//! Draws the layers of an image. They use few names, so that they often replace and hide each other's files.
//!
//! No layer writes through a symlink of a lower one, or has a hard link to a lower file: `docs/images.md` says how
//! Stead differs there.

use tar::EntryType;

use super::archive::{self, Entry};
use super::dice::Dice;
use super::shapes::Shape;

/// These are directories in every layer, so a layer may leave their entries out.
const PLACES: [&str; 5] = ["tmp", "opt", "opt/app", "opt/app/lib", LATE_PLACE];
/// Its only entry may follow its files. It has no extended attributes, because containerd then adds the lower ones.
const LATE_PLACE: &str = "home/app";
const PASSWD: &str = "root:x:0:0::/root:/bin/sh\n\n# a comment\napp:x:999:998::/home/app:/bin/sh
haproxy:x:99:99::/var/lib/haproxy:/bin/sh\nmemcache:x:11211:11211::/home/memcache:/bin/sh";
const GROUP: &str = "root:x:0:\nwheel:x:10:root\napp:x:998:\ncerts:x:101:haproxy,app\n";
const RECORDS: [(&str, &[u8]); 6] = [
    ("mtime", b"1500000000.25"),
    ("uid", b"1000660000"),
    ("SCHILY.xattr.user.note", b"two\nlines"),
    ("SCHILY.xattr.user.empty", b""),
    ("SCHILY.xattr.com.apple.provenance", b"\x01\x02"),
    // cap_net_bind_service=p, as caddy has it.
    ("SCHILY.xattr.security.capability", &[0, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
];

/// The archives, lowest first.
pub fn draw(dice: &mut Dice, shape: &Shape, program: &[u8]) -> Vec<Vec<u8>> {
    let mut layers = vec![base(dice, shape, program)];
    for letter in shape.layers.chars().skip(1) {
        let layer = match dice.below(10) {
            _ if letter == 'E' => vec![0; 1024],
            0 => archive::write(dice, &[]),
            1 | 2 => dice.pick(&layers),
            // Other images have the same layer on other bases.
            3 | 4 => with_changes(&mut Dice::new(format!("shared {}", dice.below(4))), Vec::new()),
            _ => with_changes(dice, Vec::new()),
        };
        layers.push(layer);
    }
    layers
}

fn base(dice: &mut Dice, shape: &Shape, program: &[u8]) -> Vec<u8> {
    let mut entries = vec![
        Entry::new(EntryType::Directory, "usr/bin"),
        Entry { link: "usr/bin".into(), ..Entry::new(EntryType::Symlink, "bin") },
        Entry::file(dice.pick(&["usr/bin/look", "bin/look"]), program),
        Entry::file("etc/passwd", PASSWD.as_bytes()),
        Entry::file("etc/group", GROUP.as_bytes()),
    ];
    for volume in &shape.volumes {
        entries.push(entry(dice, EntryType::Directory, &volume[1..]));
    }
    with_changes(dice, entries)
}

fn with_changes(dice: &mut Dice, mut entries: Vec<Entry>) -> Vec<u8> {
    if dice.one_in(3) {
        entries.push(entry(dice, EntryType::Directory, "."));
    }
    for place in PLACES {
        if dice.one_in(3) {
            continue;
        }
        let mut before = entry(dice, EntryType::Directory, place);
        let mut after = entry(dice, EntryType::Directory, place);
        if place == LATE_PLACE {
            before.records.clear();
            after.records.clear();
        }
        let comes_first = dice.one_in(2);
        if comes_first {
            entries.push(before);
        }
        fill(dice, place, 2, &mut entries);
        if (comes_first || place == LATE_PLACE) && dice.one_in(4) {
            entries.push(after);
        }
    }
    archive::write(dice, &entries)
}

fn fill(dice: &mut Dice, parent: &str, depth: usize, entries: &mut Vec<Entry>) {
    let long = "long-".repeat(25);
    for name in ["a", "b", "ü ,:=", &long] {
        let path = format!("{parent}/{name}");
        match dice.below(14) {
            0..=2 => {
                for _ in 0..dice.pick(&[1, 1, 1, 2]) {
                    let data = vec![dice.pick(b"\0abcdef"); dice.pick(&[0, 1, 512, 700, 140_000])];
                    entries.push(Entry { data, ..entry(dice, EntryType::Regular, &path) });
                }
            }
            3..=5 if depth > 0 => {
                entries.push(entry(dice, EntryType::Directory, &path));
                let start = entries.len();
                fill(dice, &path, depth - 1, entries);
                if dice.one_in(3) {
                    entries
                        .insert(dice.pick(&[start, entries.len()]), Entry::file(&format!("{path}/.wh..wh..opq"), b""));
                }
            }
            6 => entries.push(Entry::file(&format!("{parent}/.wh.{name}"), b"")),
            7 => {
                let link = dice.pick(&["a", "../b", "/dev/stdout", "/opt//app/", "../../../..", &long]).to_owned();
                entries.push(Entry { link, ..entry(dice, EntryType::Symlink, &path) });
            }
            8 => {
                let can_be_linked = |one: &&Entry| !one.kind.is_dir() && !one.path.contains(".wh.");
                if let Some(target) = entries.iter().rfind(can_be_linked).cloned() {
                    entries.push(Entry {
                        kind: EntryType::Link,
                        path,
                        link: target.path.clone(),
                        data: Vec::new(),
                        ..target
                    });
                }
            }
            9 => {
                let kind = dice.pick(&[EntryType::Fifo, EntryType::Char]);
                entries.push(entry(dice, kind, &path));
            }
            _ => {}
        }
    }
}

fn entry(dice: &mut Dice, kind: EntryType, path: &str) -> Entry {
    let mut entry = Entry::new(kind, path);
    entry.mode = if kind.is_dir() {
        dice.pick(&[0o755, 0o755, 0o555, 0o700, 0o1777, 0o2775, 0o3777, 0o40755])
    } else {
        dice.pick(&[0o644, 0o755, 0, 0o400, 0o666, 0o4755, 0o2711, 0o6777])
    };
    entry.uid = dice.pick(&[0, 0, 999, 65534, 3_000_000]);
    entry.gid = dice.pick(&[0, 0, 101, 65535, 3_000_000]);
    entry.time = dice.pick(&[0, 1, 315_532_800, 1_700_000_000, 4_200_000_000]);
    if (kind.is_dir() || kind.is_file()) && dice.one_in(3) {
        entry.records.push(dice.pick(&RECORDS));
    }
    entry
}
