//! OCI artifacts: files stored in a registry like images, to be mounted as volumes.
//!
//! Guarantees: every file has the path given by its title annotation, below the volume; a directory that was packed is
//! unpacked again; a layer without a title but with the media type of an image layer is unpacked like one.
//! Upstream: the guidelines for artifacts in the OCI image specification, and the annotations of ORAS. CRI-O mounts
//! artifacts this way, containerd does not.

use std::fs;
use std::io::{self, Read};
use std::path::{Component, Path};

use stead_file_tree::unpack;
use stead_file_tree::unpack::lower::Unresolved;
use stead_node::action::ImageConfig;

use crate::image::load::Descriptor;
use crate::image::{ConfigFile, ImageError, ImageStore, NewLayer, sha256};

const TITLE: &str = "org.opencontainers.image.title";
const IS_DIRECTORY: &str = "io.deis.oras.content.unpack";
/// Media types of image configurations.
const CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];
/// Prefixes of the media types of image layers.
const LAYERS: [&str; 2] = ["application/vnd.oci.image.layer.", "application/vnd.docker.image.rootfs."];

/// overlayfs stacks 500 layers. This leaves room for repeated ones, and bounds the work of finding them in the store.
const LAYERS_MAX: usize = 1000;

/// What the store needs from a manifest, be it of an image or of an artifact.
pub struct Contents {
    /// The digest by which the store finds each layer.
    pub ids: Vec<String>,
    pub config: ImageConfig,
    pub is_artifact: bool,
}

impl Contents {
    /// Reads the configuration and the layers of a manifest.
    ///
    /// # Errors
    /// If the configuration of an image is damaged, or a file of an artifact has a path outside the volume.
    pub fn of(config: Option<&Descriptor>, bytes: &[u8], layers: &[Descriptor]) -> Result<Contents, ImageError> {
        if layers.len() > LAYERS_MAX {
            return Err(ImageError::Damaged(format!("the image has more than {LAYERS_MAX} layers")));
        }
        let refused = match ConfigFile::parse(bytes) {
            Ok(file) => {
                return Ok(Contents { ids: file.diff_ids().to_vec(), config: file.stored(), is_artifact: false });
            }
            Err(error) => error,
        };
        if config.is_none_or(|config| config.media_type.is_empty() || CONFIGS.contains(&config.media_type.as_str())) {
            return Err(refused);
        }
        let ids = layers.iter().map(id).collect::<Result<_, _>>()?;
        Ok(Contents { ids, config: ImageConfig::default(), is_artifact: true })
    }

    /// Unpacks one layer into a temporary directory.
    pub fn unpack(
        &self,
        store: &ImageStore,
        id: &str,
        layer: &Descriptor,
        stream: impl Read,
    ) -> Result<NewLayer, ImageError> {
        if self.is_artifact { unpack(store, id, layer, stream) } else { store.unpack_layer(id, stream) }
    }
}

/// Includes the file name, because the same blob under another name unpacks to another layer.
fn id(layer: &Descriptor) -> Result<String, ImageError> {
    let name = file_name(layer)?.unwrap_or_default();
    Ok(sha256(format!("{} {name}", layer.digest).as_bytes()))
}

/// The path of the layer's file; `None` if the layer is a packed directory.
fn file_name(layer: &Descriptor) -> Result<Option<String>, ImageError> {
    let title = layer.annotations.get(TITLE).filter(|title| !title.is_empty());
    let is_packed = layer.annotations.get(IS_DIRECTORY).is_some_and(|value| value == "true")
        || title.is_none() && LAYERS.iter().any(|form| layer.media_type.starts_with(form));
    if is_packed {
        return Ok(None);
    }
    let name = title.cloned().unwrap_or_else(|| layer.digest.replace(':', "-"));
    match Path::new(&name).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
        true => Ok(Some(name)),
        false => Err(ImageError::Damaged(format!("the artifact has a file with the name {name:?}"))),
    }
}

fn unpack(store: &ImageStore, id: &str, layer: &Descriptor, mut stream: impl Read) -> Result<NewLayer, ImageError> {
    let name = file_name(layer)?;
    store.new_layer(id, |dir| {
        let Some(name) = name else { return Ok(unpack::unpack(stream, dir)?.unresolved) };
        let file = dir.join(name);
        fs::create_dir_all(file.parent().unwrap_or(dir))?;
        io::copy(&mut stream, &mut fs::File::create(file)?)?;
        Ok(Unresolved::default())
    })
}
