//! Pulls images: resolves the reference and downloads the layers that are missing.
//!
//! Guarantees: every byte is verified against its digest before the image is added to the store. Layers that are
//! present are not downloaded again, and for an image that has not changed nothing is.

use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use stead_file_tree::digest::{Hashing, sha256};
use stead_node::action::{Credentials, Image};
use stead_node::image::access::PullRecord;
use stead_node::image::keyring::Login;
use stead_node::image::name::ImageName;

use super::mirrors::{Endpoint, Registries};
use crate::image::artifact::Contents;
use crate::image::http::RetryPolicy;
use crate::image::load::{Descriptor, INDEXES_MAX};
use crate::image::registry::Registry;
use crate::image::{self, ImageError, ImageStore, NewLayer, Stored, platform};

const LAYERS_AT_ONCE: usize = 3;

/// Receives the bytes downloaded so far and in total, from several threads.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

pub fn pull(
    store: &ImageStore,
    text: &str,
    credentials: Option<&Credentials>,
    registries: &Registries,
    progress: Progress,
) -> Result<Image, ImageError> {
    pull_with(store, text, credentials, registries, RetryPolicy::default(), progress)
}

fn pull_with(
    store: &ImageStore,
    text: &str,
    credentials: Option<&Credentials>,
    registries: &Registries,
    retry: RetryPolicy,
    progress: Progress,
) -> Result<Image, ImageError> {
    let name = image::parse(text)?;
    if name.to_string() == image::BUILT_IN {
        return store.find(text)?.ok_or_else(|| ImageError::Refused(format!("{text}: not found")));
    }
    let _layers = store.lock_layers()?;
    let logins = credentials.map_or(&[][..], |credentials| &credentials.logins);
    let mut errors: Vec<ImageError> = Vec::new();
    for endpoint in registries.endpoints(&name)? {
        let mut logins: Vec<Option<&Login>> = logins.iter().filter(|_| !endpoint.is_mirror).map(Some).collect();
        if logins.is_empty() || endpoint.login.is_some() {
            logins.push(endpoint.login.as_ref());
        }
        for login in logins {
            match pull_as(store, &name, login, &endpoint, retry, progress) {
                Ok(image) => return Ok(image),
                Err(error) => errors.push(error),
            }
        }
    }
    Err(combine_errors(errors))
}

/// Combines the errors of several logins in the format of Kubernetes' aggregated errors, without repetitions.
fn combine_errors(mut errors: Vec<ImageError>) -> ImageError {
    let mut texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
    texts.dedup();
    match (texts.len(), errors.pop()) {
        (1, Some(error)) => error,
        _ => ImageError::Refused(format!("[{}]", texts.join(", "))),
    }
}

fn pull_as(
    store: &ImageStore,
    name: &ImageName,
    login: Option<&Login>,
    endpoint: &Endpoint,
    retry: RetryPolicy,
    progress: Progress,
) -> Result<Image, ImageError> {
    let registry = Registry::new(name, login, &store.certs_dir(), endpoint, retry)?;
    pull_from(store, name, &registry, progress).map_err(|e| match e {
        ImageError::Refused(why) => ImageError::Refused(format!("failed to pull and unpack image \"{name}\": {why}")),
        ImageError::Unreachable(why) => {
            ImageError::Unreachable(format!("failed to pull and unpack image \"{name}\": {why}"))
        }
        other => other,
    })
}

/// The names that the pulled image gets; none if it was pulled by digest.
fn names(name: &ImageName) -> Vec<String> {
    match (&name.tag, &name.digest) {
        (Some(tag), None) => vec![format!("{}:{tag}", name.without_version())],
        _ => vec![],
    }
}

/// The stored image, if the registry reports that the reference still points to it.
fn find_unchanged(
    store: &ImageStore,
    name: &ImageName,
    reference: &str,
    registry: &Registry,
) -> Result<Option<Image>, ImageError> {
    let repository = name.without_version();
    if !store.list().iter().any(|image| image.digests.iter().any(|d| d.split('@').next() == Some(&repository))) {
        return Ok(None);
    }
    let Some(digest) = registry.digest(reference)? else { return Ok(None) };
    let pulled = PullRecord::of(&repository, registry.secret());
    store.confirm(&format!("{repository}@{digest}"), &names(name), pulled)
}

fn pull_from(
    store: &ImageStore,
    name: &ImageName,
    registry: &Registry,
    progress: Progress,
) -> Result<Image, ImageError> {
    let resolve = |why: String| format!("failed to resolve reference \"{name}\": {why}");
    let reference = name.digest.as_deref().or(name.tag.as_deref()).unwrap_or("latest");
    let unresolved = |e| match e {
        ImageError::Refused(why) => ImageError::Refused(resolve(why)),
        ImageError::Unreachable(why) => ImageError::Unreachable(resolve(why)),
        other => other,
    };
    if let Some(image) = find_unchanged(store, name, reference, registry).map_err(unresolved)? {
        return Ok(image);
    }
    let (top_digest, mut manifest) = registry.manifest(reference).map_err(unresolved)?;
    let mut own_digest = top_digest.clone();
    for _ in 0..INDEXES_MAX {
        if manifest.manifests.is_empty() {
            break;
        }
        let offered: Vec<String> = manifest.platforms().collect();
        let (own, offered) = (platform::own(), offered.join(", "));
        let none = || {
            let why = format!("it has {offered} and nothing for {own}");
            ImageError::Refused(format!("no match for platform in manifest: {top_digest}: not found: {why}"))
        };
        let ours = manifest.for_this_machine().ok_or_else(none)?.digest.clone();
        (own_digest, manifest) = registry.manifest(&ours)?;
    }
    let config = manifest.config.as_ref().ok_or_else(|| ImageError::Refused("the manifest has no config".into()))?;
    let config_bytes = registry.document(config)?;
    let contents = Contents::of(Some(config), &config_bytes, &manifest.layers)?;
    if contents.ids.len() != manifest.layers.len() {
        return Err(ImageError::Damaged("the manifest and its configuration disagree on the layers".into()));
    }
    fetch_layers(store, registry, &contents, &manifest.layers, progress)?;
    let stored = Stored {
        // Artifacts may all have the same configuration, so its digest does not identify them.
        id: if contents.is_artifact { own_digest } else { sha256(&config_bytes) },
        digests: vec![format!("{}@{top_digest}", name.without_version())],
        layers: store.layer_ids(&contents.ids)?,
        size_bytes: manifest.layers.iter().map(|l| l.size).sum(),
        config: contents.config,
        pulled: PullRecord::of(&name.without_version(), registry.secret()),
        is_loaded: false,
    };
    store.add(stored, &names(name))
}

fn fetch_layers(
    store: &ImageStore,
    registry: &Registry,
    contents: &Contents,
    layers: &[Descriptor],
    progress: Progress,
) -> Result<(), ImageError> {
    let diff_ids = &contents.ids;
    let total: u64 = layers.iter().map(|l| l.size).sum();
    let done = AtomicU64::new(0);
    let next = AtomicUsize::new(0);
    let first_error = Mutex::new(None);
    // Layers that can only be added after those below them, with their position.
    let waiting: Mutex<Vec<(usize, NewLayer)>> = Mutex::default();
    progress(0, total);
    let work = || {
        while let Some((at, diff_id, layer)) = {
            let at = next.fetch_add(1, Ordering::Relaxed);
            diff_ids.get(at).zip(layers.get(at)).map(|(diff_id, layer)| (at, diff_id, layer))
        } {
            let result = match store.find_layer(diff_id, &diff_ids[..at]).is_some() {
                true => {
                    progress(done.fetch_add(layer.size, Ordering::Relaxed) + layer.size, total);
                    Ok(())
                }
                false => fetch_layer(store, registry, contents, diff_id, layer, &|bytes| {
                    progress(done.fetch_add(bytes, Ordering::Relaxed) + bytes, total);
                })
                .and_then(|new| match new.needs_lower_layers() {
                    true => {
                        waiting.lock().unwrap_or_else(PoisonError::into_inner).push((at, new));
                        Ok(())
                    }
                    false => store.add_layer(new, &[]),
                }),
            };
            if let Err(e) = result {
                next.store(usize::MAX / 2, Ordering::Relaxed);
                first_error.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(e);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..layers.len().min(LAYERS_AT_ONCE) {
            scope.spawn(work);
        }
        work();
    });
    if let Some(error) = first_error.into_inner().unwrap_or_else(PoisonError::into_inner) {
        return Err(error);
    }
    let mut waiting = waiting.into_inner().unwrap_or_else(PoisonError::into_inner);
    waiting.sort_by_key(|(at, _)| *at);
    waiting.into_iter().try_for_each(|(at, new)| store.add_layer(new, &diff_ids[..at]))
}

fn fetch_layer(
    store: &ImageStore,
    registry: &Registry,
    contents: &Contents,
    diff_id: &str,
    layer: &Descriptor,
    progress: &dyn Fn(u64),
) -> Result<NewLayer, ImageError> {
    let mut hashing = Hashing::new(Counted { inner: registry.blob(layer)?, progress });
    let new = contents.unpack(store, diff_id, layer, &mut hashing)?;
    io::copy(&mut hashing, &mut io::sink()).map_err(ImageError::disk(format!("read layer {}", layer.digest)))?;
    let digest = hashing.digest();
    match digest == layer.digest {
        true => Ok(new),
        false => Err(ImageError::Damaged(format!("layer {} has digest {digest}", layer.digest))),
    }
}

struct Counted<'a, R> {
    inner: R,
    progress: &'a dyn Fn(u64),
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        (self.progress)(n as u64);
        Ok(n)
    }
}

#[cfg(test)]
mod tests;
