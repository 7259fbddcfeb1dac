//! Fuzz targets for the parsers that read other people's bytes. `cargo xtask fuzz` runs them; a finding becomes a test
//! beside its parser.

mod documents;
mod files;
mod ingress;
pub mod memory;
mod network;
mod objects;
mod streams;

pub struct Target {
    pub name: &'static str,
    run: fn(&[u8]) -> bool,
    /// Valid inputs to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

impl Target {
    /// Panics on a fault or a large allocation. Returns whether the parser has accepted the input.
    pub fn check(&self, input: &[u8]) -> bool {
        memory::within_limits(|| (self.run)(input))
    }
}

pub const TARGETS: &[Target] = &[
    Target { name: "cel", run: documents::cel, seeds: documents::expressions },
    Target { name: "yaml", run: documents::yaml, seeds: documents::manifests },
    Target { name: "protobuf", run: documents::protobuf, seeds: documents::messages },
    Target { name: "object", run: objects::object, seeds: objects::objects },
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
mod tests;
