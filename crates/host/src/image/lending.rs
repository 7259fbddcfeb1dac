//! Lets the store of a sandbox use the images of its machine's cluster without a copy.
//!
//! Guarantee: the lender removes no layer while the borrower is open, and the borrower removes only its own links.

use std::io::ErrorKind;
use std::path::Path;

use stead_node::action::Image;

use super::store::LayersLock;
use super::{ImageError, ImageStore};
use crate::rootless::sealed;

pub(super) struct Lender {
    store: Box<ImageStore>,
    _layers: LayersLock,
}

impl Lender {
    pub(super) fn of(borrower: &Path) -> Result<Option<Lender>, ImageError> {
        let Some(sandbox) = borrower.parent().filter(|dir| stead_io::user::is_sandbox(dir)) else { return Ok(None) };
        let sandbox = sandbox.canonicalize().map_err(ImageError::disk("find the sandbox"))?;
        let images = sealed::parent_of(&sandbox).join("images");
        if !images.exists() {
            return Ok(None);
        }
        let store = Box::new(ImageStore::open(&images)?);
        Ok(Some(Lender { _layers: store.lock_layers()?, store }))
    }

    /// The record keeps its list of who may use the image.
    pub(super) fn lend(&self, name: &str, borrower: &ImageStore) -> Result<Option<Image>, ImageError> {
        let Some(image) = self.store.find(name)? else { return Ok(None) };
        let Some(stored) = self.store.stored(&image.id) else { return Ok(None) };
        let _layers = borrower.lock_layers()?;
        for layer in &stored.layers {
            if let Err(error) = std::os::unix::fs::symlink(self.store.layer_dir(layer), borrower.layer_dir(layer))
                && error.kind() != ErrorKind::AlreadyExists
            {
                return Err(ImageError::Disk(format!("link layer {layer}"), error));
            }
        }
        borrower.add(stored, &image.names).map(Some)
    }
}
