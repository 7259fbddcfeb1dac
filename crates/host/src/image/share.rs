//! Takes a loaded image to the store of another machine: its record as a line of JSON, a line back with the missing
//! layers, and an archive of those.
//!
//! Guarantees: a pulled image is never sent, so its registry decides who gets it. Unpacked layers cannot be checked
//! against their digests, so what a machine without the cluster's keys sends gets ids of its own, and cannot become
//! part of any other image.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, Write};
use std::os::unix::net::UnixStream;

use stead_file_tree::archive;
use stead_node::image::access::PullRecord;

use super::{ImageStore, Stored, parse, sha256};

const LINE_BYTES_MAX: u64 = 1 << 20;

fn read_line<T: serde::de::DeserializeOwned>(pipe: impl BufRead) -> io::Result<T> {
    let mut line = Vec::new();
    pipe.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

impl ImageStore {
    /// Without what the record says about the pull secrets of other names.
    fn loaded(&self, name: &str) -> Option<Stored> {
        let (repository, stored) = (parse(name).ok()?.without_version(), self.stored(&self.find(name).ok()??.id)?);
        (stored.is_loaded && stored.pulled.allows(Some(&repository), None))
            .then(|| Stored { pulled: PullRecord::of(&repository, None), ..stored })
    }

    pub fn has_loaded(&self, name: &str) -> bool {
        self.loaded(name).is_some()
    }

    pub fn send(&self, name: &str, mut pipe: &UnixStream) -> io::Result<()> {
        let _layers = self.lock_layers().map_err(io::Error::other)?;
        let stored = self.loaded(name).ok_or(io::ErrorKind::NotFound)?;
        writeln!(pipe, "{}", serde_json::to_string(&stored)?)?;
        let missing: BTreeSet<usize> = read_line(io::BufReader::new(pipe))?;
        let mut archive = archive::Writer::new(io::BufWriter::with_capacity(1 << 20, pipe));
        for (place, layer) in
            self.layers(&stored.id).iter().flatten().enumerate().filter(|(place, _)| missing.contains(place))
        {
            archive.add(layer, place.to_string().as_bytes())?;
        }
        archive.finish().map(drop)
    }

    /// `untrusted` names the sender unless it is a server.
    pub fn receive(&self, name: &str, untrusted: Option<&str>, mut pipe: &UnixStream) -> io::Result<()> {
        let (_layers, mut source) = (self.lock_layers().map_err(io::Error::other)?, io::BufReader::new(pipe));
        let (name, mut stored): (_, Stored) = (parse(name).map_err(io::Error::other)?, read_line(&mut source)?);
        if let Some(sender) = untrusted {
            stored.digests.clear();
            stored
                .layers
                .iter_mut()
                .chain([&mut stored.id])
                .for_each(|id| *id = sha256(format!("{sender} {id}").as_bytes()));
        }
        let missing: Vec<usize> =
            (0..stored.layers.len()).filter(|place| !self.has_layer(&stored.layers[*place])).collect();
        writeln!(pipe, "{}", serde_json::to_string(&missing)?)?;
        let aside = self.temporary().map_err(io::Error::other)?;
        let take = |place: &usize| {
            let (id, unpacked) = (&stored.layers[*place], aside.join(place.to_string()));
            // Only a directory can be renamed onto one.
            let layer = self.new_layer(id, |dir| fs::rename(&unpacked, dir).map(|()| Default::default()));
            layer.and_then(|layer| self.add_layer(layer, &[])).map_err(io::Error::other)
        };
        archive::unpack(source, &aside)
            .and_then(|()| missing.iter().try_for_each(take))
            .and(stead_io::tree::remove(&aside))?;
        self.add(stored, name.digest.is_none().then(|| name.to_string()).as_slice()).map(drop).map_err(io::Error::other)
    }
}
