//! Draws the compressions, manifests and indexes of an image, and pushes it.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use stead_api::ARCHITECTURE;

use super::dice::Dice;
use super::shapes::Shape;
use super::{config, layers};
use crate::cluster::Cluster;
use crate::images::sha256;
use crate::registry_process::Registry;

struct MediaTypes {
    index: &'static str,
    manifest: &'static str,
    config: &'static str,
    tar: &'static str,
    gzip: &'static str,
}

const OCI: MediaTypes = MediaTypes {
    index: "application/vnd.oci.image.index.v1+json",
    manifest: "application/vnd.oci.image.manifest.v1+json",
    config: "application/vnd.oci.image.config.v1+json",
    tar: "application/vnd.oci.image.layer.v1.tar",
    gzip: "application/vnd.oci.image.layer.v1.tar+gzip",
};
const DOCKER: MediaTypes = MediaTypes {
    index: "application/vnd.docker.distribution.manifest.list.v2+json",
    manifest: "application/vnd.docker.distribution.manifest.v2+json",
    config: "application/vnd.docker.container.image.v1+json",
    tar: "application/vnd.docker.image.rootfs.diff.tar",
    gzip: "application/vnd.docker.image.rootfs.diff.tar.gzip",
};
const ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
const NONDISTRIBUTABLE: &str = "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip";
const OTHER_ARCHITECTURES: [&str; 7] = ["ppc64le", "s390x", "arm", "386", "riscv64", "mips64le", "loong64"];

pub struct Publisher<'a> {
    cluster: &'a Cluster,
    registry: &'a Registry,
    pushed: BTreeSet<String>,
}

impl<'a> Publisher<'a> {
    pub fn new(cluster: &'a Cluster, registry: &'a Registry) -> Publisher<'a> {
        Publisher { cluster, registry, pushed: BTreeSet::new() }
    }

    /// Pushes the image of this seed, which runs `program`. Returns its tag.
    pub fn publish(&mut self, seed: usize, program: &[u8]) -> String {
        let shape = Shape::of(seed);
        let tag = format!("{}-{seed}", shape.name);
        let dice = &mut Dice::new(tag.clone());
        let types = dice.pick(&[&OCI, &OCI, &DOCKER]);
        let archives = layers::draw(dice, &shape, program);
        let config = config::draw(dice, &shape, &archives);
        let layers: Vec<Value> = archives.iter().map(|archive| self.layer(dice, types, archive)).collect();
        let mut top = self.manifest(types, &config, &layers);
        if !dice.one_in(5) {
            top = self.index(dice, types, &shape, &top);
            // An OCI layout that was pushed as a whole has an index around the image's own.
            if dice.one_in(4) {
                top = json!({"schemaVersion": 2, "mediaType": OCI.index, "manifests": [self.push_manifest(&top)]});
            }
        }
        self.registry.push_manifest(self.cluster, &tag, top["mediaType"].as_str().unwrap(), &top.to_string());
        tag
    }

    fn layer(&mut self, dice: &mut Dice, types: &MediaTypes, archive: &[u8]) -> Value {
        let (kind, compress) = dice.pick(&[
            // containerd refuses a blob of no bytes.
            if archive.is_empty() { (types.gzip, "gzip < layer") } else { (types.tar, "cat layer") },
            (types.gzip, "gzip -n < layer"),
            (NONDISTRIBUTABLE, "gzip -n1 < layer"),
            // Docker's type for tar is also found on compressed layers.
            (DOCKER.tar, "gzip -n1 < layer"),
            // Several members, as in eStargz.
            (types.gzip, "head -c 700 layer | gzip; tail -c +701 layer | gzip; gzip < /dev/null"),
            (ZSTD, "zstd -c layer"),
            (ZSTD, "head -c 700 layer | zstd --long; tail -c +701 layer | zstd --long"),
            // Several frames and a skippable one, as in zstd:chunked.
            (ZSTD, r"head -c 700 layer | zstd; tail -c +701 layer | zstd; printf 'P*M\x18\x02\0\0\0{}'"),
        ]);
        fs::write(self.cluster.dir.join("layer"), archive).unwrap();
        self.cluster.sh(&format!("set -e; {{ {compress}; }} > compressed")).ok();
        let mut descriptor = self.push_blob(kind, &fs::read(self.cluster.dir.join("compressed")).unwrap());
        if dice.one_in(20) {
            descriptor["annotations"] = dice.pick(&[Value::Null, json!({"org.opencontainers.image.title": "layer"})]);
        }
        descriptor
    }

    fn manifest(&mut self, types: &MediaTypes, config: &Value, layers: &[Value]) -> Value {
        let config = self.push_blob(types.config, config.to_string().as_bytes());
        json!({"schemaVersion": 2, "mediaType": types.manifest, "config": config, "layers": layers})
    }

    fn index(&mut self, dice: &mut Dice, types: &MediaTypes, shape: &Shape, manifest: &Value) -> Value {
        let statement = self.push_blob("application/vnd.in-toto+json", b"{}");
        let config = json!({"os": "unknown", "architecture": "unknown", "config": {},
            "rootfs": {"type": "layers", "diff_ids": [statement["digest"]]}});
        let attestation = self.manifest(&OCI, &config, &[statement]);
        // It also stands for the images of other platforms, so a wrong choice cannot run.
        let other = self.push_manifest(&attestation);
        let for_platform = |os: &str, architecture: &str| {
            let mut entry = other.clone();
            entry["platform"] = json!({"os": os, "architecture": architecture});
            entry
        };
        let mut own = self.push_manifest(manifest);
        let first_variant = if ARCHITECTURE == "amd64" { "v1" } else { "v8" };
        own["platform"] = dice.pick(&[
            json!({"os": "linux", "architecture": ARCHITECTURE}),
            json!({"os": "linux", "architecture": ARCHITECTURE, "variant": ""}),
            json!({"os": "linux", "architecture": ARCHITECTURE, "variant": first_variant}),
            json!({"os": "linux", "architecture": std::env::consts::ARCH}),
        ]);
        // containerd would prefer a 32-bit image to one without a platform.
        if shape.linux_platforms <= 3 && dice.one_in(3) {
            own["platform"] = Value::Null;
        }
        let mut attested = for_platform("unknown", "unknown");
        attested["annotations"] =
            json!({"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": own["digest"]});
        let mut entries = vec![attested];
        for architecture in &OTHER_ARCHITECTURES[..shape.linux_platforms - 1] {
            entries.extend([for_platform("linux", architecture), for_platform("unknown", "unknown")]);
        }
        entries.extend(vec![for_platform("windows", ARCHITECTURE); shape.windows_platforms]);
        entries.insert(dice.below(entries.len() + 1), own);
        json!({"schemaVersion": 2, "mediaType": types.index, "manifests": entries})
    }

    /// Returns its descriptor.
    fn push_blob(&mut self, kind: &str, bytes: &[u8]) -> Value {
        let digest = sha256(bytes);
        if self.pushed.insert(digest.clone()) {
            self.registry.push_blob(self.cluster, bytes);
        }
        json!({"mediaType": kind, "digest": digest, "size": bytes.len()})
    }

    /// Returns its descriptor.
    fn push_manifest(&mut self, manifest: &Value) -> Value {
        let kind = manifest["mediaType"].as_str().unwrap();
        let text = manifest.to_string();
        let digest = sha256(text.as_bytes());
        if self.pushed.insert(digest.clone()) {
            self.registry.push_manifest(self.cluster, &digest, kind, &text);
        }
        json!({"mediaType": kind, "digest": digest, "size": text.len()})
    }
}
