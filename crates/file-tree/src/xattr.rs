//! Reads extended attributes, among them ACLs and capabilities.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::io::Errno;
use stead_io::user;

/// The longest value, and the longest list of names: the kernel's limits.
const BYTES_MAX: usize = 1 << 16;

/// The names and values of a file's attributes. Symbolic links are not followed.
pub fn read(path: &Path) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    // Most files have none, and need no large buffer.
    if matches!(rustix::fs::llistxattr(path, &mut [0u8; 1][..]), Ok(0)) {
        return Ok(Vec::new());
    }
    let mut buffer = vec![0; BYTES_MAX];
    let names = match rustix::fs::llistxattr(path, &mut buffer[..]) {
        Ok(length) => buffer[..length].to_vec(),
        // The file system has none.
        Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    };
    let mut found = Vec::new();
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        match rustix::fs::lgetxattr(path, name, &mut buffer[..]) {
            Ok(length) => found.push((name.to_vec(), buffer[..length].to_vec())),
            // It was removed meanwhile.
            Err(Errno::NODATA) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(found)
}

pub(crate) fn has_none(file: &File) -> bool {
    matches!(rustix::fs::flistxattr(file, &mut [0u8; 1][..]), Ok(0))
}

/// The attribute with which a directory hides those of lower layers. Only the machine's root has trusted attributes.
pub fn opaque_attribute() -> &'static str {
    if user::is_mapped() { "user.overlay.opaque" } else { "trusted.overlay.opaque" }
}
