//! restic stores modes as Go's `fs.FileMode`.

use rustix::fs::FileType;

/// Setuid, setgid and sticky: on Linux and in Go.
const SPECIAL: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

pub fn to_go(mode: u32) -> u32 {
    let kind = match FileType::from_raw_mode(mode) {
        FileType::Directory => 1 << 31,
        FileType::Symlink => 1 << 27,
        FileType::BlockDevice => 1 << 26,
        FileType::CharacterDevice => 1 << 26 | 1 << 21,
        FileType::Fifo => 1 << 25,
        _ => 0,
    };
    SPECIAL.iter().filter(|(linux, _)| mode & linux != 0).fold(kind | mode & 0o777, |all, (_, go)| all | go)
}

pub fn permissions_of(mode: u32) -> u32 {
    SPECIAL.iter().filter(|(_, go)| mode & go != 0).fold(mode & 0o777, |all, (linux, _)| all | linux)
}
