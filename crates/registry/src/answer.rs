//! Answers requests.

use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LINK, LOCATION,
    RANGE,
};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Body;
use stead_json::{Value, json};

use super::blobs::{Out, range};
use super::digest::hash;
use super::manifests;
use super::refusal::Refusal;
use super::route::{Reference, Route, digest, is_repository, route};
use super::storage::{Kind, Storage};
use super::uploads::{Upload, Uploads};

const MANIFEST_BYTES_MAX: usize = 4 << 20;
/// How long a client may pause inside of a body.
const SILENCE: Duration = Duration::from_secs(60);
/// The longest page of a list.
const NAMES_MAX: usize = 1000;

const VERSION: (HeaderName, HeaderValue) =
    (HeaderName::from_static("docker-distribution-api-version"), HeaderValue::from_static("registry/2.0"));
const DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
const UPLOAD: HeaderName = HeaderName::from_static("docker-upload-uuid");
const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
const FILTERS: HeaderName = HeaderName::from_static("oci-filters-applied");

pub struct Registry {
    pub storage: Storage,
    uploads: RefCell<Uploads>,
}

impl Registry {
    /// # Errors
    /// The directory cannot be used.
    pub fn open(directory: &Path) -> std::io::Result<Registry> {
        Ok(Registry { storage: Storage::open(directory)?, uploads: RefCell::default() })
    }
}

type Answer = Result<Response<Out>, Refusal>;

pub async fn answer<B>(registry: &Registry, request: Request<B>) -> Response<Out>
where
    B: Body<Data = Bytes> + Unpin,
{
    let (parts, body) = request.into_parts();
    let is_head = parts.method == Method::HEAD;
    let mut response = serve(registry, &parts, body).await.unwrap_or_else(|refusal| {
        let mut response = text(refusal.status, &refusal.body());
        if refusal.status == StatusCode::METHOD_NOT_ALLOWED {
            response
                .headers_mut()
                .insert(http::header::ALLOW, HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE"));
        }
        response
    });
    if is_head {
        let length = http_body::Body::size_hint(response.body()).exact().unwrap_or(0);
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
        *response.body_mut() = Out::Text(None);
    }
    response.headers_mut().insert(VERSION.0, VERSION.1);
    response
}

fn text(status: StatusCode, value: &Value) -> Response<Out> {
    let mut response = Response::new(Out::Text(Some(value.to_string().into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// An answer without a body.
fn plain(status: StatusCode, headers: &[(HeaderName, &str)]) -> Response<Out> {
    let mut response = Response::new(Out::Text(None));
    *response.status_mut() = status;
    add(response.headers_mut(), headers);
    response
}

fn add(all: &mut HeaderMap, headers: &[(HeaderName, &str)]) {
    for (name, value) in headers {
        // Names and digests, which were checked, are plain text.
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            all.insert(name, value);
        }
    }
}

/// A value of the query.
fn asked(parts: &Parts, name: &str) -> Option<String> {
    let pairs = parts.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    let mut found = pairs.filter(|(known, _)| *known == name);
    found.next().map(|(_, value)| stead_api::request::decode_plus(value))
}

fn header<'a>(parts: &'a Parts, name: &HeaderName) -> Option<&'a str> {
    parts.headers.get(name).and_then(|value| value.to_str().ok())
}

async fn serve<B: Body<Data = Bytes> + Unpin>(registry: &Registry, parts: &Parts, body: B) -> Answer {
    let (name, route) = route(parts.uri.path())?;
    let storage = &registry.storage;
    match (&parts.method, route) {
        (&Method::GET | &Method::HEAD, Route::Version) => Ok(text(StatusCode::OK, &json!({}))),
        (&Method::GET, Route::Catalog) => {
            Ok(page(parts, storage.repositories(), "/v2/_catalog", |names| json!({"repositories": names})))
        }
        (&Method::GET, Route::Tags) => {
            let tags = storage.names(&name, Kind::Tag);
            if tags.is_empty() && !storage.links(&name, Kind::Manifest).exists() {
                return Err(Refusal::name_unknown(&name));
            }
            let path = format!("/v2/{name}/tags/list");
            Ok(page(parts, tags, &path, |tags| json!({"name": name, "tags": tags})))
        }
        (&Method::GET | &Method::HEAD, Route::Manifest(reference)) => {
            let found = manifests::get(storage, &name, &reference)?;
            let mut response = Response::new(Out::Text(Some(found.text.into())));
            add(response.headers_mut(), &[(CONTENT_TYPE, &found.media_type), (DIGEST, &found.digest)]);
            Ok(response)
        }
        (&Method::PUT, Route::Manifest(reference)) => put_manifest(storage, &name, &reference, parts, body).await,
        (&Method::DELETE, Route::Manifest(reference)) => Ok(plain(manifests::delete(storage, &name, &reference)?, &[])),
        (&Method::GET, Route::Referrers(of)) => {
            let wanted = asked(parts, "artifactType");
            let (index, kind) = manifests::referrers(storage, &name, &of, wanted.as_deref())?;
            let mut response = text(StatusCode::OK, &index);
            add(response.headers_mut(), &[(CONTENT_TYPE, kind)]);
            if wanted.is_some() {
                add(response.headers_mut(), &[(FILTERS, "artifactType")]);
            }
            Ok(response)
        }
        (&Method::GET | &Method::HEAD, Route::Blob(digest)) => get_blob(storage, &name, &digest, parts),
        (&Method::DELETE, Route::Blob(digest)) => {
            if !storage.unlink(&name, Kind::Blob, hash(&digest))? {
                return Err(Refusal::blob_unknown(&digest));
            }
            storage.forget(&digest)?;
            Ok(plain(StatusCode::ACCEPTED, &[]))
        }
        (&Method::POST, Route::Uploads) => begin(registry, &name, parts, body).await,
        (&Method::GET, Route::Upload(id)) => {
            let upload = registry.uploads.borrow_mut().take(storage, &id)?;
            let answer = told(StatusCode::NO_CONTENT, &name, &upload);
            registry.uploads.borrow_mut().put_back(upload);
            Ok(answer)
        }
        (&Method::PATCH, Route::Upload(id)) => {
            let upload = receive(registry, &id, parts, body).await?;
            let answer = told(StatusCode::ACCEPTED, &name, &upload);
            registry.uploads.borrow_mut().put_back(upload);
            Ok(answer)
        }
        (&Method::PUT, Route::Upload(id)) => {
            let Some(expected) = asked(parts, "digest") else { return Err(Refusal::digest_invalid("")) };
            let expected = digest(&expected)?;
            let upload = receive(registry, &id, parts, body).await?;
            finish(storage, &name, upload, &expected)
        }
        (&Method::DELETE, Route::Upload(id)) => {
            let upload = registry.uploads.borrow_mut().take(storage, &id)?;
            std::fs::remove_file(storage.upload(&upload.id))?;
            Ok(plain(StatusCode::NO_CONTENT, &[]))
        }
        _ => Err(Refusal::unsupported()),
    }
}

/// A part of a list, with the address of the next one.
fn page(parts: &Parts, names: Vec<String>, path: &str, body: impl Fn(&[String]) -> Value) -> Response<Out> {
    let most = asked(parts, "n").and_then(|most| most.parse().ok()).unwrap_or(usize::MAX).min(NAMES_MAX);
    let last = asked(parts, "last").unwrap_or_default();
    let from = names.partition_point(|name| !last.is_empty() && *name <= last);
    let rest = &names[from..];
    let shown = &rest[..rest.len().min(most)];
    let mut response = text(StatusCode::OK, &body(shown));
    if let Some(last) = shown.last().filter(|_| shown.len() < rest.len()) {
        add(response.headers_mut(), &[(LINK, &format!("<{path}?n={most}&last={last}>; rel=\"next\""))]);
    }
    response
}

async fn put_manifest<B: Body<Data = Bytes> + Unpin>(
    storage: &Storage,
    name: &str,
    reference: &Reference,
    parts: &Parts,
    mut body: B,
) -> Answer {
    let mut manifest = Vec::new();
    while let Some(piece) = next(&mut body).await? {
        if manifest.len() + piece.len() > MANIFEST_BYTES_MAX {
            return Err(Refusal::manifest_too_large(MANIFEST_BYTES_MAX));
        }
        manifest.extend_from_slice(&piece);
    }
    let kind = header(parts, &CONTENT_TYPE).and_then(|kind| kind.split(';').next()).unwrap_or_default().trim();
    let (digest, subject) = manifests::put(storage, name, reference, kind, &manifest)?;
    let place = format!("/v2/{name}/manifests/{digest}");
    let mut response = plain(StatusCode::CREATED, &[(LOCATION, &place), (DIGEST, &digest)]);
    if let Some(subject) = subject {
        add(response.headers_mut(), &[(SUBJECT, &subject)]);
    }
    Ok(response)
}

fn get_blob(storage: &Storage, name: &str, digest: &str, parts: &Parts) -> Answer {
    // Manifests are blobs, too.
    let links = [Kind::Blob, Kind::Manifest].map(|kind| storage.linked(name, kind, hash(digest)));
    let is_there = links.into_iter().collect::<Result<Vec<_>, _>>()?.iter().any(Option::is_some);
    let file = if is_there { File::open(storage.blob(digest)).ok() } else { None };
    let file = file.ok_or_else(|| Refusal::blob_unknown(digest))?;
    let size = file.metadata()?.len();
    let common = [(DIGEST, digest), (CONTENT_TYPE, "application/octet-stream"), (ACCEPT_RANGES, "bytes")];
    match range(header(parts, &RANGE), size) {
        Ok(part) => {
            let (from, length) = part.unwrap_or((0, size));
            let mut response = Response::new(Out::file(file, from, length)?);
            add(response.headers_mut(), &common);
            if part.is_some() {
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                let told = format!("bytes {from}-{}/{size}", from + length - 1);
                add(response.headers_mut(), &[(CONTENT_RANGE, &told)]);
            }
            Ok(response)
        }
        Err(()) => Ok(plain(StatusCode::RANGE_NOT_SATISFIABLE, &[(CONTENT_RANGE, &format!("bytes */{size}"))])),
    }
}

/// Begins an upload, takes a blob from another repository, or gets it as a whole.
async fn begin<B: Body<Data = Bytes> + Unpin>(registry: &Registry, name: &str, parts: &Parts, body: B) -> Answer {
    let storage = &registry.storage;
    if let (Some(wanted), Some(from)) = (asked(parts, "mount"), asked(parts, "from")) {
        let wanted = digest(&wanted)?;
        if !is_repository(&from) {
            return Err(Refusal::name_invalid(&from));
        }
        if storage.linked(&from, Kind::Blob, hash(&wanted))?.is_some() {
            return stored(storage, name, &wanted);
        }
    }
    let whole = asked(parts, "digest").map(|whole| digest(&whole)).transpose()?;
    let upload = registry.uploads.borrow_mut().begin(storage)?;
    match whole {
        None => {
            let answer = told(StatusCode::ACCEPTED, name, &upload);
            registry.uploads.borrow_mut().put_back(upload);
            Ok(answer)
        }
        Some(whole) => {
            let id = upload.id.clone();
            registry.uploads.borrow_mut().put_back(upload);
            let upload = receive(registry, &id, parts, body).await?;
            finish(storage, name, upload, &whole)
        }
    }
}

/// The response with an upload's location and its received range.
fn told(status: StatusCode, name: &str, upload: &Upload) -> Response<Out> {
    let place = format!("/v2/{name}/blobs/uploads/{}", upload.id);
    plain(status, &[(LOCATION, &place), (RANGE, &upload.range()), (UPLOAD, &upload.id)])
}

/// Adds a request's body to an upload. A piece that does not follow the last one changes nothing.
async fn receive<B: Body<Data = Bytes> + Unpin>(
    registry: &Registry,
    id: &str,
    parts: &Parts,
    mut body: B,
) -> Result<Upload, Refusal> {
    let mut upload = registry.uploads.borrow_mut().take(&registry.storage, id)?;
    let expected = header(parts, &CONTENT_RANGE).map(|text| {
        let (first, last) = text.trim_start_matches("bytes ").split_once('-')?;
        Some((first.parse::<u64>().ok()?, last.split('/').next()?.parse::<u64>().ok()?))
    });
    let begin = upload.size;
    let fault = match expected {
        Some(None) => Some(Refusal::upload_invalid("the header Content-Range is not understood")),
        Some(Some((first, last))) if first != begin || last < first => Some(Refusal::out_of_order()),
        _ => None,
    };
    if let Some(fault) = fault {
        registry.uploads.borrow_mut().put_back(upload);
        return Err(fault);
    }
    loop {
        match next(&mut body).await {
            Ok(Some(piece)) => upload.add(&piece)?,
            Ok(None) => break,
            Err(refusal) => {
                registry.uploads.borrow_mut().put_back(upload);
                return Err(refusal);
            }
        }
    }
    match expected {
        Some(Some((first, last))) if upload.size - begin != last - first + 1 => Err(Refusal::size_invalid()),
        _ => Ok(upload),
    }
}

fn finish(storage: &Storage, name: &str, upload: Upload, digest: &str) -> Answer {
    upload.finish(storage, digest)?;
    stored(storage, name, digest)
}

/// The repository has the blob from now on.
fn stored(storage: &Storage, name: &str, digest: &str) -> Answer {
    storage.link(name, Kind::Blob, hash(digest), "")?;
    let place = format!("/v2/{name}/blobs/{digest}");
    Ok(plain(StatusCode::CREATED, &[(LOCATION, &place), (DIGEST, digest)]))
}

/// The next piece of a body.
async fn next<B: Body<Data = Bytes> + Unpin>(body: &mut B) -> Result<Option<Bytes>, Refusal> {
    loop {
        let frame = tokio::time::timeout(SILENCE, body.frame()).await;
        match frame.map_err(|_| Refusal::upload_invalid("nothing came for a minute"))? {
            None => return Ok(None),
            Some(Err(_)) => return Err(Refusal::upload_invalid("the connection broke")),
            Some(Ok(frame)) => {
                if let Ok(piece) = frame.into_data() {
                    return Ok(Some(piece));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
