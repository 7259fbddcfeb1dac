//! Archives of directories in the pax format, which every tar program reads: contents, holes, owners, modes, times,
//! extended attributes and hard links.
//!
//! The last member, [`DIGEST`], has the SHA-256 of all bytes before its data, in hexadecimal. Its data and the end of
//! the archive are the last 1536 bytes, so that `head -c -1536 FILE | sha256sum` prints the same.

mod reader;

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use ring::digest::{Context, SHA256};
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use tar::{EntryType, Header};

pub use self::reader::{Entry, Reader, Target, unpack};
use crate::unpack::members::PIECES_MAX;
use crate::xattr;

/// The name of the member with the digest.
pub const DIGEST: &str = "sha256";
const BLOCK: usize = 512;

/// Writes an archive.
pub struct Writer<W> {
    out: W,
    context: Context,
    /// The first name of files with several names, by device and inode.
    links: HashMap<(u64, u64), Vec<u8>>,
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.context.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<W: Write> Writer<W> {
    pub fn new(out: W) -> Writer<W> {
        Writer { out, context: Context::new(&SHA256), links: HashMap::new() }
    }

    /// Adds everything below a directory, which nobody may change meanwhile. Names in the archive are relative to it.
    ///
    /// # Errors
    /// When something cannot be read, or the archive not written.
    pub fn tree(&mut self, root: &Path) -> io::Result<()> {
        self.below(root, b"")
    }

    fn below(&mut self, directory: &Path, prefix: &[u8]) -> io::Result<()> {
        let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let (path, mut name) = (entry.path(), prefix.to_vec());
            name.extend_from_slice(entry.file_name().as_bytes());
            let added = self.add(&path, &name);
            added.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
        }
        Ok(())
    }

    /// Adds a file, or a directory with everything below it, under this name.
    pub fn add(&mut self, path: &Path, name: &[u8]) -> io::Result<()> {
        let meta = path.symlink_metadata()?;
        let kind = meta.file_type();
        if kind.is_dir() {
            let name = [name, b"/"].concat();
            self.member(&meta, EntryType::Directory, &name, b"", 0, attributes(path)?)?;
            return self.below(path, &name);
        }
        if meta.nlink() > 1 {
            if let Some(first) = self.links.get(&(meta.dev(), meta.ino())).cloned() {
                return self.member(&meta, EntryType::Link, name, &first, 0, Vec::new());
            }
            self.links.insert((meta.dev(), meta.ino()), name.to_vec());
        }
        if kind.is_file() {
            return self.file(path, &meta, name);
        }
        if kind.is_symlink() {
            let target = fs::read_link(path)?;
            return self.member(&meta, EntryType::Symlink, name, target.as_os_str().as_bytes(), 0, Vec::new());
        }
        let kind = match kind {
            kind if kind.is_fifo() => EntryType::Fifo,
            kind if kind.is_char_device() => EntryType::Char,
            kind if kind.is_block_device() => EntryType::Block,
            // A socket is made by the program that listens there.
            _ => return Ok(()),
        };
        self.member(&meta, kind, name, b"", 0, attributes(path)?)
    }

    fn file(&mut self, path: &Path, meta: &Metadata, name: &[u8]) -> io::Result<()> {
        let mut file = File::open(path)?;
        let (size, pieces) = (meta.len(), pieces(&file, meta.len())?);
        let data: u64 = pieces.iter().map(|(_, length)| length).sum();
        let mut records = attributes(path)?;
        if data == size {
            self.member(meta, EntryType::Regular, name, b"", size, records)?;
            file.rewind()?;
            self.data(&mut file, size)?;
            return self.pad(size);
        }
        // GNU's sparse format 1.0: the data begins with a map of the pieces.
        let mut map = format!("{}\n", pieces.len());
        for (offset, length) in &pieces {
            map += &format!("{offset}\n{length}\n");
        }
        let mut map = map.into_bytes();
        map.resize(map.len().next_multiple_of(BLOCK), 0);
        let numbers = [("major", "1".to_owned()), ("minor", "0".to_owned()), ("realsize", size.to_string())];
        records.extend(numbers.map(|(key, value)| (format!("GNU.sparse.{key}").into_bytes(), value.into_bytes())));
        records.push((b"GNU.sparse.name".to_vec(), name.to_vec()));
        let length = map.len() as u64 + data;
        self.member(meta, EntryType::Regular, name, b"", length, records)?;
        self.write_all(&map)?;
        for (offset, length) in pieces {
            file.seek(io::SeekFrom::Start(offset))?;
            self.data(&mut file, length)?;
        }
        self.pad(length)
    }

    fn data(&mut self, file: &mut File, length: u64) -> io::Result<()> {
        match io::copy(&mut file.take(length), self)? {
            copied if copied == length => Ok(()),
            _ => Err(io::Error::other("it became shorter while it was read")),
        }
    }

    fn pad(&mut self, length: u64) -> io::Result<()> {
        let rest = length.next_multiple_of(BLOCK as u64) - length;
        self.write_all(&[0; BLOCK][..rest as usize])
    }

    /// Writes the header of a member, after one with the records that it has no room for.
    fn member(
        &mut self,
        meta: &Metadata,
        kind: EntryType,
        name: &[u8],
        link: &[u8],
        size: u64,
        mut records: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> io::Result<()> {
        let mut header = Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(meta.mode() & 0o7777);
        header.set_uid(meta.uid().into());
        header.set_gid(meta.gid().into());
        header.set_size(size);
        header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0));
        if meta.mtime_nsec() != 0 || meta.mtime() < 0 {
            records.push((b"mtime".to_vec(), time(meta.mtime(), meta.mtime_nsec()).into_bytes()));
        }
        if matches!(kind, EntryType::Char | EntryType::Block) {
            header.set_device_major(rustix::fs::major(meta.rdev()))?;
            header.set_device_minor(rustix::fs::minor(meta.rdev()))?;
        }
        let fields = &mut header.as_old_mut();
        for (field, value, key) in [(&mut fields.name, name, "path"), (&mut fields.linkname, link, "linkpath")] {
            let short = value.len().min(field.len());
            field[..short].copy_from_slice(&value[..short]);
            if short < value.len() {
                records.push((key.as_bytes().to_vec(), value.to_vec()));
            }
        }
        header.set_cksum();
        if !records.is_empty() {
            let records: Vec<u8> = records.iter().flat_map(|(key, value)| record(key, value)).collect();
            let mut extension = Header::new_ustar();
            extension.set_entry_type(EntryType::XHeader);
            extension.set_path("pax")?;
            extension.set_mode(0o644);
            extension.set_size(records.len() as u64);
            extension.set_cksum();
            self.write_all(extension.as_bytes())?;
            self.write_all(&records)?;
            self.pad(records.len() as u64)?;
        }
        self.write_all(header.as_bytes())
    }

    /// Writes the digest and the end of the archive.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn finish(mut self) -> io::Result<W> {
        let mut header = Header::new_ustar();
        header.set_path(DIGEST)?;
        header.set_mode(0o600);
        // The digest and a line end.
        header.set_size(65);
        header.set_cksum();
        self.write_all(header.as_bytes())?;
        let digest = crate::digest::hex(self.context.clone().finish().as_ref()) + "\n";
        self.write_all(digest.as_bytes())?;
        self.pad(digest.len() as u64)?;
        self.write_all(&[0; 2 * BLOCK])?;
        self.flush()?;
        Ok(self.out)
    }
}

/// Offset and length of each piece of a file between holes. A hole at the end is followed by an empty piece.
fn pieces(file: &File, size: u64) -> io::Result<Vec<(u64, u64)>> {
    let (mut pieces, mut at) = (Vec::new(), 0);
    while at < size {
        let start = match rustix::fs::seek(file, SeekFrom::Data(at)) {
            Err(Errno::NXIO) => break,
            start => start?,
        };
        // A reader takes no more pieces, so the last one includes the remaining holes.
        at = if pieces.len() + 2 >= PIECES_MAX {
            size
        } else {
            rustix::fs::seek(file, SeekFrom::Hole(start))?.min(size)
        };
        pieces.push((start, at - start));
    }
    if at < size {
        pieces.push((size, 0));
    }
    Ok(pieces)
}

/// The extended attributes of a file as records.
fn attributes(path: &Path) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let record = |(name, value): (Vec<u8>, _)| ([&b"SCHILY.xattr."[..], &name].concat(), value);
    Ok(xattr::read(path)?.into_iter().map(record).collect())
}

/// `LENGTH KEY=VALUE\n`, whose length counts its own digits.
fn record(key: &[u8], value: &[u8]) -> Vec<u8> {
    let rest = key.len() + value.len() + 3;
    let mut length = rest + 1;
    while length != rest + length.to_string().len() {
        length = rest + length.to_string().len();
    }
    [length.to_string().as_bytes(), b" ", key, b"=", value, b"\n"].concat()
}

/// Seconds since 1970 with their fraction.
fn time(seconds: i64, nanoseconds: i64) -> String {
    match (seconds, nanoseconds) {
        (..0, 1..) => format!("-{}.{:09}", -(seconds + 1), 1_000_000_000 - nanoseconds),
        _ => format!("{seconds}.{nanoseconds:09}"),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn shell(directory: &Path, script: &str) -> String {
        let output = Command::new("bash").args(["-euc", script]).current_dir(directory).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    const DESCRIBE: &str = "find . -mindepth 1 -printf '%p %y %m %U:%G %s %n %T@ %l\\n' | sort; find . -type f -print0 | sort -z | xargs -0 sha256sum";

    #[test]
    #[ignore = "needs root"]
    fn archives_bring_everything_back_and_tar_reads_them() {
        let root = std::env::temp_dir().join(format!("stead-archive-{}", std::process::id()));
        let [from, own, others] = ["from", "own", "others"].map(|name| root.join(name));
        for directory in [&from, &own, &others] {
            fs::create_dir_all(directory).unwrap();
        }
        shell(
            &from,
            "mkdir -p deep; echo text > deep/file; chown 70000:34 deep/file; chmod 4711 deep/file; ln deep/file same; ln -s /etc/passwd link; \
             mkfifo fifo; echo hidden > .wh.name; truncate -s 3M holes; printf x | dd of=holes bs=1 seek=2000000 conv=notrunc 2>/dev/null; \
             truncate -s 1M empty; : > nothing; touch -d 1969-12-31T23:59:58.25Z nothing; touch $(printf 'n%.0s' $(seq 200))",
        );
        rustix::fs::lsetxattr(from.join("deep"), "trusted.note", b"a\nb\0", rustix::fs::XattrFlags::empty()).unwrap();
        let mut writer = Writer::new(Vec::new());
        writer.tree(&from).unwrap();
        let archive = writer.finish().unwrap();
        unpack(&archive[..], &own).unwrap();
        assert_eq!(shell(&from, DESCRIBE), shell(&own, DESCRIBE));
        let mut note = [0; 8];
        let length = rustix::fs::lgetxattr(own.join("deep"), "trusted.note", &mut note[..]).unwrap();
        assert_eq!(&note[..length], b"a\nb\0");
        assert!(own.join("holes").metadata().unwrap().blocks() < 200, "holes stay holes");

        fs::write(root.join("a.tar"), &archive).unwrap();
        shell(
            &others,
            "tar -xf ../a.tar --numeric-owner; [ \"$(cat sha256)\" = \"$(head -c -1536 ../a.tar | sha256sum | cut -d' ' -f1)\" ]; rm sha256",
        );
        assert_eq!(shell(&from, DESCRIBE), shell(&others, DESCRIBE));

        let (cut, mut damaged) = (&archive[..archive.len() - 2048], archive.clone());
        let at = damaged.windows(5).position(|bytes| bytes == b"text\n").unwrap();
        damaged[at] = b'T';
        for (wrong, why) in [(cut, "its end is missing"), (&damaged[..], "it is damaged")] {
            fs::remove_dir_all(&own).unwrap();
            fs::create_dir(&own).unwrap();
            let error = unpack(wrong, &own).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        fs::remove_dir_all(root).unwrap();
    }
}
