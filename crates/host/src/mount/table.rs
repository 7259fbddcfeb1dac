//! Reads the kernel's list of mounts, `/proc/self/mountinfo`; see proc_pid_mountinfo(5).
//!
//! Guarantees: paths with special characters are decoded. The list includes mounts of other programs, whose paths may
//! contain any bytes.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// One mount.
pub struct Mount {
    pub point: PathBuf,
}

/// All mounts in this mount namespace. A mount precedes those on top of it.
pub fn read() -> io::Result<Vec<Mount>> {
    let table = fs::read("/proc/self/mountinfo")?;
    Ok(table.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

fn parse(line: &[u8]) -> Option<Mount> {
    let mut fields = line.split(|byte| *byte == b' ');
    let point = OsString::from_vec(decoded(fields.nth(4)?)).into();
    Some(Mount { point })
}

/// Decodes special characters, which the kernel writes as a backslash and three octal digits.
fn decoded(field: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(field.len());
    let mut rest = field;
    while let [first, after @ ..] = rest {
        let code = after.first_chunk::<3>().filter(|_| *first == b'\\').and_then(octal);
        out.push(code.unwrap_or(*first));
        rest = if code.is_some() { &after[3..] } else { after };
    }
    out
}

fn octal(digits: &[u8; 3]) -> Option<u8> {
    u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_with_special_characters_are_decoded() {
        let mount = parse(br"36 35 98:0 / /a\040b\134c rw shared:1 - ext4 /dev/sda rw,errors=continue").unwrap();
        assert_eq!(mount.point, PathBuf::from(r"/a b\c"));
        assert!(parse(b"").is_none());
    }
}
