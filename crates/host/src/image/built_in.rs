//! The built-in image: the running binary, with the links as which it is a shell and the ordinary programs.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

pub const BUILT_IN: &str = "stead.local/demo:1";

/// The names under which the binary is another program. Each is a link in `/bin`.
#[rustfmt::skip]
pub const PROGRAMS: [&str; 58] = [
    "[", "base64", "basename", "cat", "chmod", "cp", "curl", "cut", "date", "dd", "df", "dirname", "du", "echo",
    "env", "false", "find", "free", "grep", "head", "hostname", "id", "kill", "ln", "ls", "mkdir", "mount", "mv",
    "nc", "nslookup", "ping", "printenv", "printf", "ps", "pwd", "readlink", "rm", "rmdir", "sed", "seq", "sh",
    "sleep", "sort", "tail", "tar", "tee", "test", "timeout", "touch", "tr", "true", "uname", "uniq", "uptime", "wc",
    "wget", "which", "whoami",
];

/// Fills the image's only layer.
pub fn fill(layer: &Path) -> io::Result<()> {
    let target = layer.join("stead");
    // A hard link takes no space. It is impossible across file systems or for a deleted binary, which is copied
    // instead.
    let link = rustix::fs::linkat(
        rustix::fs::CWD,
        "/proc/self/exe",
        rustix::fs::CWD,
        &target,
        rustix::fs::AtFlags::SYMLINK_FOLLOW,
    );
    let is_executable = |path: &Path| fs::metadata(path).is_ok_and(|m| m.mode() & 0o555 == 0o555);
    if link.is_err() || !is_executable(&target) {
        let _ = fs::remove_file(&target);
        fs::copy("/proc/self/exe", &target)?;
        fs::set_permissions(&target, fs::Permissions::from_mode(0o755))?;
    }
    copy_libraries(layer)?;
    for (dir, mode) in [("bin", 0o755), ("tmp", 0o1777), ("etc", 0o755), ("var/log", 0o755)] {
        fs::create_dir_all(layer.join(dir))?;
        fs::set_permissions(layer.join(dir), fs::Permissions::from_mode(mode))?;
    }
    for program in PROGRAMS {
        symlink("/stead", layer.join("bin").join(program))?;
    }
    fs::write(layer.join("etc/passwd"), "root:x:0:0:root:/:/bin/sh\n")?;
    fs::write(layer.join("etc/group"), "root:x:0:\n")
}

/// The libraries of this process, under the names that its binary asks for. The releases' binary is static and has
/// none; `cargo install` links dynamically.
fn copy_libraries(layer: &Path) -> io::Result<()> {
    let libraries = crate::sys::loaded_libraries();
    let is_named =
        |path: &Path, start: &str| path.file_name().is_some_and(|name| name.as_bytes().starts_with(start.as_bytes()));
    // The image has no ld.so.cache, so the loader searches only its default directories. That of the C library is one.
    let searched = libraries.iter().find(|path| is_named(path, "libc.so")).and_then(|path| path.parent());
    for library in &libraries {
        // The binary names its loader by a whole path.
        let directory = searched.filter(|_| !is_named(library, "ld-")).or(library.parent()).unwrap_or(Path::new("/"));
        let directory = layer.join(directory.strip_prefix("/").unwrap_or(directory));
        fs::create_dir_all(&directory)?;
        fs::copy(library, directory.join(library.file_name().unwrap_or_default()))?;
    }
    Ok(())
}
