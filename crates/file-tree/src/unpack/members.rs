//! Reads the members of a layer's tar stream, in all formats that are in use: ustar, GNU and pax.
//!
//! Guarantees: values of pax records may contain any bytes, as file capabilities do (the tar library splits them at
//! newlines). All four formats of sparse files are supported. Every size read from the stream is limited.
//! Upstream: the pax format of POSIX; the GNU tar manual on its basic and sparse formats.

use std::io::{self, Read};

use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

const BLOCK: u64 = 512;
/// The longest name, and the most pax records, of one member.
const EXTENSION_BYTES_MAX: u64 = 1 << 20;
pub const PIECES_MAX: usize = 1 << 20;

/// All metadata of one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub kind: EntryType,
    pub path: Vec<u8>,
    /// The target of a link.
    pub link: Vec<u8>,
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    /// Seconds and nanoseconds.
    pub modified: (i64, u32),
    /// Major and minor number.
    pub device: (u32, u32),
    pub attributes: Vec<(String, Vec<u8>)>,
    /// For a sparse file, its size and the position of its data.
    pub sparse: Option<Sparse>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sparse {
    pub size: u64,
    /// Offset and length of each piece, in the order of the data.
    pub pieces: Vec<(u64, u64)>,
}

/// Reads one member after another. After [`Members::next`] it reads the data of that member.
pub struct Members<R> {
    source: R,
    /// Unread bytes of data of the current member, and of padding after them.
    data: u64,
    padding: u64,
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

impl<R: Read> Read for Members<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = (&mut self.source).take(self.data).read(buffer)?;
        if read == 0 && self.data > 0 && !buffer.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.data -= read as u64;
        Ok(read)
    }
}

impl<R: Read> Members<R> {
    pub fn new(source: R) -> Members<R> {
        Members { source, data: 0, padding: 0 }
    }

    /// The source, from which the header of the current member was read last.
    pub fn source(&self) -> &R {
        &self.source
    }

    /// The next member, or `None` at the end of the archive. What follows the end is not read.
    pub fn next(&mut self) -> io::Result<Option<Member>> {
        let (mut path, mut link, mut records) = (None, None, Records::default());
        loop {
            let Some(header) = self.header()? else { return Ok(None) };
            match header.entry_type() {
                EntryType::GNULongName => path = Some(self.long_name()?),
                EntryType::GNULongLink => link = Some(self.long_name()?),
                EntryType::XHeader => records = Records::parse(&self.extension()?)?,
                // Applies to the whole archive, for instance the Git commit that it was created from.
                EntryType::XGlobalHeader => {}
                _ => return self.member(&header, path, link, records).map(Some),
            }
        }
    }

    /// Skips the rest of the current member and reads the next header.
    fn header(&mut self) -> io::Result<Option<Header>> {
        let rest = self.data + self.padding;
        // Go's reader lets an archive end without the padding of its last file.
        if io::copy(&mut (&mut self.source).take(rest), &mut io::sink())? < self.data {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        (self.data, self.padding) = (0, 0);
        let mut header = Header::new_old();
        let bytes = header.as_mut_bytes();
        let mut filled = 0;
        while filled < bytes.len() {
            match self.source.read(&mut bytes[filled..])? {
                // Some programs omit the final zero blocks.
                0 if filled == 0 => return Ok(None),
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => filled += read,
            }
        }
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        check_sum(&header)?;
        self.set_data(number(&header.as_old().size, || header.entry_size())?)?;
        Ok(Some(header))
    }

    fn set_data(&mut self, size: u64) -> io::Result<()> {
        self.data = size;
        self.padding = size.checked_next_multiple_of(BLOCK).ok_or_else(|| invalid("a member is too large"))? - size;
        Ok(())
    }

    fn extension(&mut self) -> io::Result<Vec<u8>> {
        if self.data > EXTENSION_BYTES_MAX {
            return Err(invalid("a name or record in the archive is too long"));
        }
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn long_name(&mut self) -> io::Result<Vec<u8>> {
        let mut name = self.extension()?;
        if let Some(end) = name.iter().position(|byte| *byte == 0) {
            name.truncate(end);
        }
        Ok(name)
    }

    fn member(
        &mut self,
        header: &Header,
        path: Option<Vec<u8>>,
        link: Option<Vec<u8>>,
        records: Records,
    ) -> io::Result<Member> {
        if let Some(size) = records.size {
            self.set_data(size)?;
        }
        let kind = header.entry_type();
        let is_header_only = matches!(
            kind,
            EntryType::Link
                | EntryType::Symlink
                | EntryType::Char
                | EntryType::Block
                | EntryType::Directory
                | EntryType::Fifo
        );
        if is_header_only {
            // Some programs store the size of the link's target.
            self.set_data(0)?;
        }
        let device = match (kind, header.as_ustar().map(|h| (&h.dev_major, &h.dev_minor))) {
            (EntryType::Char | EntryType::Block, Some((major, minor))) => (
                number(major, || header.device_major().map(Option::unwrap_or_default))?,
                number(minor, || header.device_minor().map(Option::unwrap_or_default))?,
            ),
            (EntryType::Char | EntryType::Block, None) => {
                (header.device_major()?.unwrap_or_default(), header.device_minor()?.unwrap_or_default())
            }
            _ => (0, 0),
        };
        let sparse = match kind {
            EntryType::GNUSparse => Some(self.gnu_sparse(header)?),
            _ if records.is_sparse_1 => Some(self.pax_sparse(records.real_size)?),
            _ => records.real_size.filter(|_| records.is_sparse_0).map(|size| Sparse { size, pieces: records.pieces }),
        };
        if let Some(sparse) = &sparse {
            sparse.check(self.data)?;
        }
        Ok(Member {
            kind,
            path: records.path.or(path).unwrap_or_else(|| header.path_bytes().into_owned()),
            link: records
                .link
                .or(link)
                .or_else(|| header.link_name_bytes().map(|l| l.into_owned()))
                .unwrap_or_default(),
            mode: number(&header.as_old().mode, || header.mode())? & 0o7777,
            // The checksum already protects the header against damage.
            uid: records.uid.unwrap_or_else(|| header.uid().unwrap_or(0)),
            gid: records.gid.unwrap_or_else(|| header.gid().unwrap_or(0)),
            modified: records.modified.unwrap_or_else(|| (i64::try_from(header.mtime().unwrap_or(0)).unwrap_or(0), 0)),
            device,
            attributes: records.attributes,
            sparse,
        })
    }

    /// The sparse map is in the header and in extension blocks, which do not belong to the data.
    fn gnu_sparse(&mut self, header: &Header) -> io::Result<Sparse> {
        let gnu = header.as_gnu().ok_or_else(|| invalid("a sparse file without a GNU header"))?;
        let mut pieces = Vec::new();
        let mut add = |block: &GnuSparseHeader| -> io::Result<()> {
            if !block.is_empty() {
                pieces.push((block.offset()?, block.length()?));
            }
            Ok(())
        };
        gnu.sparse.iter().try_for_each(&mut add)?;
        let mut is_extended = gnu.is_extended();
        let mut blocks = 0;
        while is_extended {
            let mut more = GnuExtSparseHeader::new();
            self.source.read_exact(more.as_mut_bytes())?;
            more.sparse().iter().try_for_each(&mut add)?;
            is_extended = more.is_extended();
            blocks += 1;
            if blocks > PIECES_MAX / 21 {
                return Err(invalid("a file has too many holes"));
            }
        }
        Ok(Sparse { size: gnu.real_size()?, pieces })
    }

    /// The sparse map is the beginning of the data: decimal numbers, one per line, padded to whole blocks.
    fn pax_sparse(&mut self, size: Option<u64>) -> io::Result<Sparse> {
        let mut block = Vec::new();
        let mut number = || -> io::Result<u64> {
            let mut value: u64 = 0;
            loop {
                if block.is_empty() {
                    block = vec![0; BLOCK as usize];
                    self.read_exact(&mut block)?;
                    block.reverse();
                }
                match block.pop() {
                    Some(b'\n') => return Ok(value),
                    Some(digit @ b'0'..=b'9') => {
                        let next = value.checked_mul(10).and_then(|v| v.checked_add(u64::from(digit - b'0')));
                        value = next.ok_or_else(|| invalid("a sparse file's map has a number that is too large"))?;
                    }
                    _ => return Err(invalid("a sparse file's map cannot be read")),
                }
            }
        };
        let count = number()?;
        if count > PIECES_MAX as u64 {
            return Err(invalid("a file has too many holes"));
        }
        let pieces = (0..count).map(|_| Ok((number()?, number()?))).collect::<io::Result<_>>()?;
        Ok(Sparse { size: size.ok_or_else(|| invalid("a sparse file without a size"))?, pieces })
    }
}

impl Sparse {
    /// The pieces must be in order, lie within the file and add up to the length of the data.
    fn check(&self, data: u64) -> io::Result<()> {
        let mut end = 0;
        for (offset, length) in &self.pieces {
            let next = offset.checked_add(*length).filter(|next| *offset >= end && *next <= self.size);
            end = next.ok_or_else(|| invalid("a sparse file's pieces do not fit"))?;
        }
        match self.pieces.iter().map(|(_, length)| length).sum::<u64>() == data {
            true => Ok(()),
            false => Err(invalid("a sparse file's pieces are not as long as its data")),
        }
    }
}

/// Parses a number of a header. Some programs leave the field blank for 0.
fn number<T: Default>(field: &[u8], read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    match field.iter().all(|byte| matches!(byte, 0 | b' ')) {
        true => Ok(T::default()),
        false => read(),
    }
}

/// Verifies the checksum, which old programs computed with signed bytes.
fn check_sum(header: &Header) -> io::Result<()> {
    let bytes = header.as_bytes().iter().enumerate();
    let bytes = bytes.map(|(at, byte)| if (148..156).contains(&at) { b' ' } else { *byte });
    let (unsigned, signed) = bytes.fold((0_u32, 0_i64), |(u, s), b| (u + u32::from(b), s + i64::from(b.cast_signed())));
    let expected = header.cksum()?;
    match expected == unsigned || i64::from(expected) == signed {
        true => Ok(()),
        false => Err(invalid("archive header checksum mismatch")),
    }
}

/// The pax records of a member, which supplement and override its header.
#[derive(Default)]
struct Records {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    size: Option<u64>,
    uid: Option<u64>,
    gid: Option<u64>,
    modified: Option<(i64, u32)>,
    attributes: Vec<(String, Vec<u8>)>,
    /// Sparse formats 0.0 and 0.1 have the sparse map in these records; format 1.0 has it in the data.
    is_sparse_0: bool,
    is_sparse_1: bool,
    real_size: Option<u64>,
    pieces: Vec<(u64, u64)>,
}

impl Records {
    /// Parses `LENGTH KEY=VALUE\n`. The length is that of the whole record.
    fn parse(mut bytes: &[u8]) -> io::Result<Records> {
        let malformed = || invalid("malformed pax extension");
        let mut records = Records::default();
        let mut sparse_name = None;
        while !bytes.is_empty() && bytes[0] != 0 {
            let space = bytes.iter().position(|byte| *byte == b' ').ok_or_else(malformed)?;
            let length: usize = text(&bytes[..space]).and_then(|t| t.parse().ok()).ok_or_else(malformed)?;
            let record = bytes.get(space + 1..length).and_then(|r| r.strip_suffix(b"\n")).ok_or_else(malformed)?;
            bytes = &bytes[length..];
            let equals = record.iter().position(|byte| *byte == b'=').ok_or_else(malformed)?;
            let (key, value) = (text(&record[..equals]).ok_or_else(malformed)?, &record[equals + 1..]);
            if let Some(name) = key.strip_prefix("SCHILY.xattr.") {
                records.attributes.push((name.to_owned(), value.to_vec()));
                continue;
            }
            let number = || text(value).and_then(|t| t.parse::<u64>().ok()).ok_or_else(malformed);
            match key {
                // An empty value cancels a global record.
                _ if value.is_empty() => {}
                "path" => records.path = Some(value.to_vec()),
                "linkpath" => records.link = Some(value.to_vec()),
                "size" => records.size = Some(number()?),
                "uid" => records.uid = Some(number()?),
                "gid" => records.gid = Some(number()?),
                "mtime" => records.modified = Some(text(value).and_then(time).ok_or_else(malformed)?),
                "GNU.sparse.major" => records.is_sparse_1 = number()? == 1,
                "GNU.sparse.name" => sparse_name = Some(value.to_vec()),
                "GNU.sparse.size" | "GNU.sparse.realsize" => records.real_size = Some(number()?),
                "GNU.sparse.numblocks" => records.is_sparse_0 = true,
                "GNU.sparse.offset" => records.pieces.push((number()?, 0)),
                "GNU.sparse.numbytes" => records.pieces.last_mut().ok_or_else(malformed)?.1 = number()?,
                "GNU.sparse.map" => {
                    let numbers = text(value).ok_or_else(malformed)?.split(',').map(str::parse::<u64>);
                    let numbers: Vec<u64> = numbers.collect::<Result<_, _>>().map_err(|_| malformed())?;
                    records.pieces = numbers.as_chunks().0.iter().map(|&[offset, length]| (offset, length)).collect();
                }
                _ => {}
            }
        }
        // For sparse files, `path` is only meant for programs that do not support them.
        records.path = sparse_name.or(records.path);
        Ok(records)
    }
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Parses `1700000000.25`; may be negative.
fn time(text: &str) -> Option<(i64, u32)> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let (seconds_number, nanoseconds) = (seconds.parse::<i64>().ok()?, digits.parse::<u32>().ok()?);
    match seconds.starts_with('-') && nanoseconds > 0 {
        true => Some((seconds_number.checked_sub(1)?, 1_000_000_000 - nanoseconds)),
        false => Some((seconds_number, nanoseconds)),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn read(bytes: &[u8]) -> io::Result<Vec<(Member, Vec<u8>)>> {
        let mut members = Members::new(bytes);
        let mut all = Vec::new();
        while let Some(member) = members.next()? {
            let mut data = Vec::new();
            members.read_to_end(&mut data)?;
            all.push((member, data));
        }
        Ok(all)
    }

    fn scratch(name: &str) -> std::path::PathBuf {
        let dir = std::env::temp_dir().join(format!("stead-tar-{}-{name}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }

    /// Archives a directory with the machine's tar.
    fn tar(dir: &std::path::Path, options: &[&str]) -> Vec<u8> {
        let made = Command::new("tar").args(options).args(["--sort=name", "-cf", "-", "."]).current_dir(dir).output();
        let made = made.expect("tar is installed");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        made.stdout
    }

    /// Writes the file `sparse` with this many pieces of data, and returns its contents.
    fn with_holes(dir: &std::path::Path, pieces: usize) -> Vec<u8> {
        use std::os::unix::fs::FileExt;
        let mut whole = vec![0; pieces * 70_000 + 100_000];
        let file = std::fs::File::create(dir.join("sparse")).unwrap();
        file.set_len(whole.len() as u64).unwrap();
        for n in 0..pieces {
            let piece = [b'a' + u8::try_from(n % 26).unwrap(); 5000];
            file.write_all_at(&piece, n as u64 * 70_000).unwrap();
            whole[n * 70_000..][..5000].copy_from_slice(&piece);
        }
        whole
    }

    /// The contents of a file, with its holes filled.
    fn whole(member: &Member, data: &[u8]) -> Vec<u8> {
        let Some(sparse) = &member.sparse else { return data.to_vec() };
        let mut file = vec![0; usize::try_from(sparse.size).unwrap()];
        let mut rest = data;
        for (offset, length) in &sparse.pieces {
            let (piece, after) = rest.split_at(usize::try_from(*length).unwrap());
            file[usize::try_from(*offset).unwrap()..][..piece.len()].copy_from_slice(piece);
            rest = after;
        }
        file
    }

    #[test]
    fn every_tar_format_gives_the_same_files() {
        let dir = scratch("dialects");
        let long = "directory-with-a-long-name/".repeat(6) + &"f".repeat(120);
        std::fs::create_dir_all(dir.join(&long).parent().unwrap()).unwrap();
        std::fs::write(dir.join(&long), b"long").unwrap();
        std::os::unix::fs::symlink(&long, dir.join("link")).unwrap();
        let sparse = with_holes(&dir, 40);
        let dialects: [&[&str]; 6] = [
            &["--format=gnu"],
            &["--format=pax"],
            &["--format=gnu", "-S", "--hole-detection=raw"],
            &["--format=pax", "-S", "--hole-detection=raw", "--sparse-version=0.0"],
            &["--format=pax", "-S", "--hole-detection=raw", "--sparse-version=0.1"],
            &["--format=pax", "-S", "--hole-detection=raw", "--sparse-version=1.0"],
        ];
        for options in dialects {
            let bytes = tar(&dir, options);
            let members = read(&bytes).unwrap_or_else(|error| panic!("{options:?}: {error}"));
            let find = |path: &str| {
                let full = format!("./{path}");
                members.iter().find(|(m, _)| m.path == full.as_bytes()).unwrap_or_else(|| panic!("{options:?}: {path}"))
            };
            assert_eq!(find(&long).1, b"long");
            assert_eq!(find("link").0.link, long.as_bytes());
            let (member, data) = find("sparse");
            assert!(whole(member, data) == sparse, "{options:?}");
            assert_eq!(member.sparse.is_some(), options.len() > 1, "{options:?}");
        }
        std::fs::remove_dir_all(dir).unwrap();
    }

    fn record(key: &str, value: &[u8]) -> Vec<u8> {
        let rest = key.len() + value.len() + 3;
        let length = (rest..).find(|length| length - length.to_string().len() == rest).unwrap();
        [format!("{length} {key}=").as_bytes(), value, b"\n"].concat()
    }

    #[test]
    fn pax_records_may_contain_any_bytes() {
        let capability = [1, 0, 0, 2, b'\n', 0, 0, 0, b'=', b' ', 0, b'\n'];
        let bytes = [
            record("SCHILY.xattr.security.capability", &capability),
            record("path", b"a\nb"),
            record("mtime", b"-1.25"),
            record("uid", b"4000000000"),
            record("comment", b""),
        ]
        .concat();
        let records = Records::parse(&bytes).unwrap();
        assert_eq!(records.attributes, [("security.capability".to_owned(), capability.to_vec())]);
        assert_eq!((records.path.unwrap(), records.uid), (b"a\nb".to_vec(), Some(4_000_000_000)));
        assert_eq!(records.modified, Some((-2, 750_000_000)));
        for bad in [&b"5 a=b"[..], b"99 a=b\n", b"x a=b\n", b"6 abc\n", b"18446744073709551615 a=b\n", b"0 a=b\n"] {
            assert!(Records::parse(bad).is_err(), "{}", String::from_utf8_lossy(bad));
        }
    }

    #[test]
    fn damaged_archives_are_errors_and_never_panics() {
        let dir = scratch("damage");
        std::fs::write(dir.join("f".repeat(150)), vec![7; 2000]).unwrap();
        with_holes(&dir, 6);
        for options in
            [&["--format=gnu", "-S", "--hole-detection=raw"][..], &["--format=pax", "-S", "--hole-detection=raw"]]
        {
            let good = tar(&dir, options);
            // A small random generator (xorshift), seeded with the number of the run.
            for seed in 0_u64..1000 {
                let mut bytes = good.clone();
                let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) + 1;
                for _ in 0..=seed % 3 {
                    state ^= state << 13;
                    state ^= state >> 7;
                    state ^= state << 17;
                    let at = usize::try_from(state % bytes.len() as u64).unwrap();
                    bytes[at] = (state >> 32) as u8;
                    let block = at / 512 * 512;
                    // With a corrected checksum the damage gets past the header.
                    let sum: u32 = (block..block + 512)
                        .map(|n| if (148..156).contains(&(n - block)) { 32 } else { u32::from(bytes[n]) })
                        .sum();
                    bytes[block + 148..block + 156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
                }
                if seed % 5 == 0 {
                    bytes.truncate(usize::try_from(state % bytes.len() as u64).unwrap());
                }
                let _ = read(&bytes);
            }
        }
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn the_last_file_may_lack_its_padding_but_none_of_its_data() {
        let mut header = Header::new_ustar();
        header.set_size(4);
        header.set_cksum();
        let bytes = [&header.as_bytes()[..], b"data"].concat();
        assert_eq!(read(&bytes).unwrap()[0].1, b"data");
        assert!(read(&bytes[..bytes.len() - 1]).is_err());
    }
}
