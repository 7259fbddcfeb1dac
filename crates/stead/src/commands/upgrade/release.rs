//! Reads and verifies a release, as `cargo xtask package` writes it. Nothing is unpacked before its checksum is right.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use stead_maintenance::install::sha256;

const SUMS: &str = "SHA256SUMS";
const IN_ARCHIVE: &str = "usr/bin/stead";
const BYTES_MAX: u64 = 1 << 30;

pub struct Binary {
    pub bytes: Vec<u8>,
    pub sha256: String,
}

/// The binaries by architecture, as `uname -m` names it.
pub type Release = BTreeMap<&'static str, Binary>;

pub fn is_url(source: &str) -> bool {
    source.starts_with("https://") || source.starts_with("http://")
}

/// Of a directory, only the archives for these architectures are read.
pub fn load(source: &str, checksum: Option<&str>, architectures: &[&str]) -> Result<Release> {
    ensure!(
        checksum.is_some() || !source.starts_with("http://"),
        "over plain HTTP the checksums could be forged, too: use https:// or give --sha256"
    );
    let path = source.split('?').next().unwrap_or_default();
    let is_directory = if is_url(source) { !path.ends_with(".tar.gz") } else { Path::new(source).is_dir() };
    if !is_directory {
        let bytes = read(source)?;
        match checksum {
            Some(checksum) => verify(source, &bytes, checksum)?,
            None => verify(source, &bytes, &checksum_beside(source)?)?,
        }
        let binary = unpack(bytes).with_context(|| format!("unpack {source}"))?;
        return Ok(Release::from([(architecture_of(&binary.bytes)?, binary)]));
    }
    let directory = source.trim_end_matches('/');
    let sums = read(&format!("{directory}/{SUMS}"))?;
    if let Some(checksum) = checksum {
        verify(SUMS, &sums, checksum)?;
    }
    let mut release = Release::new();
    for (name, checksum) in parse_sums(&sums) {
        let is_for = |architecture: &&str| name.ends_with(&format!("-linux-{architecture}.tar.gz"));
        if name.starts_with("stead-") && architectures.iter().any(is_for) {
            for (architecture, binary) in load(&format!("{directory}/{name}"), Some(&checksum), &[])? {
                ensure!(
                    release.insert(architecture, binary).is_none(),
                    "{source} has several releases; name an archive"
                );
            }
        }
    }
    Ok(release)
}

fn checksum_beside(file: &str) -> Result<String> {
    let (directory, name) = file.rsplit_once('/').unwrap_or((".", file));
    let sums = read(&format!("{directory}/{SUMS}")).context("the release needs --sha256, or SHA256SUMS beside it")?;
    parse_sums(&sums).remove(name).with_context(|| format!("{directory}/{SUMS} has no line for {name}; give --sha256"))
}

/// Checksums by file name.
fn parse_sums(sums: &[u8]) -> BTreeMap<String, String> {
    let mut parsed = BTreeMap::new();
    for line in String::from_utf8_lossy(sums).lines() {
        if let Some((checksum, name)) = line.split_once(' ') {
            parsed.insert(name.trim_start_matches([' ', '*']).trim_start_matches("./").into(), checksum.into());
        }
    }
    parsed
}

fn verify(name: &str, bytes: &[u8], expected: &str) -> Result<()> {
    let found = sha256(bytes)?;
    ensure!(
        found.eq_ignore_ascii_case(expected),
        "the checksum of {name} is {found} and not {expected}, so nothing is installed"
    );
    Ok(())
}

fn read(source: &str) -> Result<Vec<u8>> {
    if is_url(source) {
        return Ok(stead_host::download(source, BYTES_MAX)?);
    }
    File::open(source).and_then(read_limited).with_context(|| format!("read {source}"))
}

fn read_limited(content: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if content.take(BYTES_MAX).read_to_end(&mut bytes)? as u64 == BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

fn unpack(file: Vec<u8>) -> Result<Binary> {
    if !file.starts_with(b"\x1f\x8b") {
        return Ok(Binary { sha256: sha256(&file[..])?, bytes: file });
    }
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(&file[..])).entries()? {
        let entry = entry?;
        if entry.path()?.ends_with(IN_ARCHIVE) {
            let bytes = read_limited(entry)?;
            return Ok(Binary { sha256: sha256(&bytes[..])?, bytes });
        }
    }
    bail!("it has no {IN_ARCHIVE}")
}

/// Reads `e_machine` of the ELF header.
fn architecture_of(binary: &[u8]) -> Result<&'static str> {
    ensure!(binary.starts_with(b"\x7fELF"), "that is neither a binary nor a release's .tar.gz archive");
    match binary.get(18..20) {
        Some([62, 0]) => Ok("x86_64"),
        Some([183, 0]) => Ok("aarch64"),
        _ => bail!("the binary is neither for x86_64 nor for aarch64"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn archive(machine: u8) -> Vec<u8> {
        let binary = [&b"\x7fELF"[..], &[0; 14], &[machine, 0]].concat();
        let mut builder = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), Default::default()));
        let mut header = tar::Header::new_gnu();
        header.set_size(binary.len() as u64);
        builder.append_data(&mut header, IN_ARCHIVE, &binary[..]).unwrap();
        builder.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn only_what_has_the_right_checksum_is_taken() {
        let dir = format!("{}/stead-release-{}", std::env::temp_dir().display(), std::process::id());
        let arm = format!("{dir}/stead-1-linux-aarch64.tar.gz");
        let outcome = |source: &str, checksum: Option<&str>| match load(source, checksum, &["x86_64", "aarch64"]) {
            Ok(release) => Vec::from_iter(release.into_keys()).join(" "),
            Err(error) => error.to_string(),
        };
        fs::create_dir_all(&dir).unwrap();
        let mut sums = String::new();
        for (architecture, machine) in [("x86_64", 62), ("aarch64", 183)] {
            let name = format!("stead-1-linux-{architecture}.tar.gz");
            fs::write(format!("{dir}/{name}"), archive(machine)).unwrap();
            sums += &format!("{}  {name}\n", sha256(&archive(machine)[..]).unwrap());
        }
        assert!(outcome(&arm, None).contains("needs --sha256"));
        fs::write(format!("{dir}/{SUMS}"), &sums).unwrap();
        assert_eq!(outcome(&arm, None), "aarch64");
        assert_eq!(outcome(&dir, Some(&sha256(sums.as_bytes()).unwrap())), "aarch64 x86_64");
        assert!(outcome(&dir, Some("00")).contains("the checksum of SHA256SUMS"));
        assert!(outcome(&arm, Some("00")).contains("nothing is installed"));
        fs::write(&arm, "text").unwrap();
        assert!(outcome(&dir, None).contains("nothing is installed"));
        assert!(outcome(&arm, Some(&sha256(&b"text"[..]).unwrap())).contains("neither a binary"));
        assert!(outcome("http://127.0.0.1:0/release", None).contains("plain HTTP"));
        fs::remove_dir_all(dir).unwrap();
    }
}
