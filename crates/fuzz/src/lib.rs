//! Fuzz targets for the parsers that read other people's bytes. `cargo xtask fuzz` runs them; a finding becomes a test
//! beside its parser.

mod documents;
mod files;
mod ingress;
mod network;
mod streams;

pub struct Target {
    pub name: &'static str,
    /// Panics on a fault. Returns whether the parser has accepted the input.
    pub run: fn(&[u8]) -> bool,
    /// Valid inputs to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub const TARGETS: &[Target] = &[
    Target { name: "cel", run: documents::cel, seeds: documents::expressions },
    Target { name: "yaml", run: documents::yaml, seeds: documents::manifests },
    Target { name: "protobuf", run: documents::protobuf, seeds: documents::messages },
    Target { name: "layer", run: files::layer, seeds: files::layers },
    Target { name: "backup", run: files::backup, seeds: files::backups },
    Target { name: "store", run: files::store, seeds: files::logs },
    Target { name: "spdy", run: streams::spdy, seeds: streams::spdy_sessions },
    Target { name: "websocket", run: streams::websocket, seeds: streams::websocket_sessions },
    Target { name: "dns", run: network::dns, seeds: network::exchanges },
    Target { name: "coredns", run: network::coredns, seeds: network::server_blocks },
    Target { name: "request", run: network::request, seeds: network::requests },
    Target { name: "snippet", run: ingress::snippet, seeds: ingress::snippets },
    Target { name: "targets", run: ingress::targets, seeds: ingress::connections },
];

#[cfg(test)]
mod tests {
    #[test]
    fn each_target_accepts_its_seeds_and_not_everything() {
        for target in super::TARGETS {
            for (number, seed) in (target.seeds)().iter().enumerate() {
                assert!((target.run)(seed), "seed {number} of {}", target.name);
            }
            assert!(!(target.run)(&[0xff; 600]), "{}", target.name);
        }
    }
}
