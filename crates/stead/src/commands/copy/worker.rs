//! The process that reads or writes a directory, in a helper pod or on the user's machine.
//!
//! Each stream marks its own end, so a broken connection never passes for a complete transfer.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use anyhow::{Result, bail};
use stead_file_tree::archive::Writer;
use stead_file_tree::copy::Sender;

use super::checksum;
use super::checksum::Depth;
use super::guard::Guard;

pub const COMMAND: &str = "copy-worker";
/// Workers of one release understand each other.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(crate) const BUFFER_BYTES: usize = 256 << 10;

pub fn main(words: &[String]) -> Result<()> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let input = BufReader::with_capacity(BUFFER_BYTES, io::stdin());
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
    let root = Path::new(words.get(1).copied().unwrap_or_default());
    match words[..] {
        ["version"] => writeln!(out, "{VERSION}")?,
        ["checksum", _] => writeln!(out, "{}", checksum::of_tree(root, Depth::Contents)?)?,
        ["fingerprint", _] => writeln!(out, "{}", checksum::of_tree(root, Depth::Metadata)?)?,
        ["size", _] => writeln!(out, "{}", stead_file_tree::usage::usage_of_directory(root)?.bytes)?,
        ["send", _] => {
            let mut sender = Sender::new(root);
            sender.resume(input)?;
            sender.pass(&mut out, true)?;
        }
        ["pack", _] => {
            let mut writer = Writer::new(&mut out);
            writer.add(root, b".")?;
            writer.finish()?;
        }
        ["check", _, stamp, recorded] => drop(Guard::take(root, Path::new(stamp), recorded)?),
        ["receive", _, stamp, recorded] => Guard::take(root, Path::new(stamp), recorded)?.write(|| {
            stead_file_tree::copy::survey(root, &mut out)?;
            Ok(stead_file_tree::copy::receive(root, input)?)
        })?,
        ["unpack", _, stamp, recorded] => {
            Guard::take(root, Path::new(stamp), recorded)?.write(|| unpack(root, input))?;
            writeln!(out, "unpacked")?;
        }
        _ => bail!("{COMMAND} is a part of `stead copy`, and no command of its own"),
    }
    Ok(out.flush()?)
}

fn unpack(root: &Path, mut input: impl Read) -> Result<()> {
    // The guard has shown that these are left from an interrupted import.
    stead_io::tree::empty(root)?;
    stead_file_tree::archive::unpack(&mut input, root)?;
    io::copy(&mut input, &mut io::sink())?;
    Ok(rustix::fs::syncfs(File::open(root)?)?)
}
