//! Pulls from a registry within the test, which can be made slow, busy, broken or strict.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;

use super::*;

/// What goes wrong with a response.
#[derive(Clone, Copy)]
enum Fault {
    Status(&'static str),
    /// After this many bytes of the body the connection is closed, or stays open without further data.
    Cut(usize),
    Stall(usize),
}

#[derive(Default)]
struct Behaviour {
    contents: BTreeMap<String, Vec<u8>>,
    /// Faults by prefix of the path, in order. Each occurs once.
    faults: VecDeque<(&'static str, Fault)>,
    /// A fault that always occurs.
    constant: Option<(&'static str, Fault)>,
    knows_no_ranges: bool,
    /// The server that blob requests are redirected to.
    storage: Option<String>,
    /// The header that a request must have, and the challenge for requests without it.
    guard: Option<(String, String)>,
    requests: Vec<String>,
}

struct Picky {
    behaviour: Arc<Mutex<Behaviour>>,
    address: String,
    dir: PathBuf,
    store: ImageStore,
}

type Entry<'a> = (tar::EntryType, &'a str, &'a str, u32, &'a [u8]);

fn layer(entries: &[Entry]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, path, link, mode, data) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_mode(*mode);
        header.set_uid(7);
        header.set_gid(8);
        header.set_size(data.len() as u64);
        match kind {
            tar::EntryType::Link | tar::EntryType::Symlink => builder.append_link(&mut header, path, link).unwrap(),
            _ => builder.append_data(&mut header, path, *data).unwrap(),
        }
    }
    builder.into_inner().unwrap()
}

/// A layer of some size that does not compress well.
fn large() -> Vec<u8> {
    let data: Vec<u8> = (0..100_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
    layer(&[(tar::EntryType::Regular, "data", "", 0o644, &data)])
}

impl Picky {
    fn new(name: &str, layers: &[Vec<u8>]) -> Picky {
        let dir = std::env::temp_dir().join(format!("stead-pull-{}-{name}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        let store = ImageStore::open(&dir.join("images")).unwrap();
        let behaviour = Arc::new(Mutex::new(Behaviour::default()));
        let address = serve(&behaviour);
        let picky = Picky { behaviour, address, dir, store };
        picky.publish(layers);
        picky
    }

    fn publish(&self, layers: &[Vec<u8>]) {
        let diff_ids: Vec<String> = layers.iter().map(|layer| sha256(layer)).collect();
        let config = json!({"config": {}, "rootfs": {"type": "layers", "diff_ids": diff_ids}}).to_string().into_bytes();
        let describe = |bytes: &Vec<u8>| json!({"digest": sha256(bytes), "size": bytes.len()});
        let manifest = json!({"schemaVersion": 2, "config": describe(&config), "layers": layers.iter().map(describe).collect::<Vec<_>>()});
        let contents = &mut self.behaviour.lock().unwrap().contents;
        contents.insert("/v2/app/manifests/1".into(), manifest.to_string().into_bytes());
        for blob in layers.iter().chain([&config]) {
            contents.insert(format!("/v2/app/blobs/{}", sha256(blob)), blob.clone());
        }
    }

    fn name(&self) -> String {
        format!("{}/app:1", self.address)
    }

    fn pull_as(&self, credentials: Option<&Credentials>) -> Result<Image, ImageError> {
        let milliseconds = Duration::from_millis;
        let retry = RetryPolicy {
            connect: milliseconds(5000),
            read: milliseconds(300),
            pause: milliseconds(1),
            pause_max: milliseconds(2000),
            tries: 4,
        };
        pull_with(&self.store, &self.name(), credentials, &Default::default(), retry, &|_, _| {})
    }

    fn pull(&self) -> Result<Image, ImageError> {
        self.pull_as(None)
    }

    fn change(&self, change: impl FnOnce(&mut Behaviour)) {
        change(&mut self.behaviour.lock().unwrap());
    }

    /// The requests since the last call, without the probe for TLS.
    fn asked(&self) -> Vec<String> {
        let mut all = std::mem::take(&mut self.behaviour.lock().unwrap().requests);
        all.retain(|request| !request.starts_with("GET /v2/ "));
        all
    }

    /// A file of an image as a container would see it, without mounting: from the highest layer that contains it.
    fn file(&self, image: &Image, path: &str) -> PathBuf {
        let layers = self.store.layers(&image.id).unwrap();
        let found = layers.iter().rev().map(|layer| layer.join(path)).find(|path| path.symlink_metadata().is_ok());
        found.unwrap_or_else(|| panic!("{path} is in no layer"))
    }
}

impl Drop for Picky {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Serves until the test process exits. Returns the address.
fn serve(behaviour: &Arc<Mutex<Behaviour>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let behaviour = Arc::clone(behaviour);
    std::thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let behaviour = Arc::clone(&behaviour);
            std::thread::spawn(move || answer(connection, &behaviour));
        }
    });
    address
}

fn answer(mut connection: TcpStream, behaviour: &Mutex<Behaviour>) {
    let mut reader = BufReader::new(connection.try_clone().unwrap());
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let Some(request) = head.first() else { return };
    let header = |name: &str| {
        let found = head.iter().find_map(|line| line.split_once(": ").filter(|(n, _)| n.eq_ignore_ascii_case(name)));
        found.map(|(_, value)| value.to_owned())
    };
    let length: u64 = header("content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut form = String::new();
    reader.take(length).read_to_string(&mut form).unwrap();
    let mut words = request.split(' ');
    let (method, path) = (words.next().unwrap().to_owned(), words.next().unwrap().to_owned());
    let range = header("range");
    let (fault, found, text) = {
        let mut behaviour = behaviour.lock().unwrap();
        let shown = [header("authorization"), range.clone(), Some(form).filter(|form| !form.is_empty())];
        let shown: Vec<String> = shown.into_iter().flatten().collect();
        behaviour.requests.push(
            format!("{method} {path} {}", shown.join(" ")).trim_end().to_owned()
                + if path == "/v2/" { " " } else { "" },
        );
        if path == "/v2/" {
            (None, Some(Vec::new()), "200 OK\r\n".to_owned())
        } else if let Some((_, challenge)) = behaviour
            .guard
            .clone()
            .filter(|(key, _)| path.starts_with("/v2/") && header("authorization").as_ref() != Some(key))
        {
            (None, None, format!("401 Unauthorized\r\nWWW-Authenticate: {challenge}\r\n"))
        } else if let Some(storage) = behaviour.storage.clone().filter(|_| path.starts_with("/v2/app/blobs/")) {
            (None, None, format!("307 Temporary Redirect\r\nLocation: {storage}{path}\r\n"))
        } else {
            let at = behaviour.faults.iter().position(|(start, _)| path.contains(start));
            let once = at.and_then(|at| behaviour.faults.remove(at));
            let fault = once.or(behaviour.constant).filter(|(start, _)| path.contains(start)).map(|(_, fault)| fault);
            let found = behaviour.contents.get(path.split('?').next().unwrap()).cloned();
            let text = match &found {
                None => "404 Not Found\r\n".to_owned(),
                Some(body) => format!("200 OK\r\nDocker-Content-Digest: {}\r\n", sha256(body)),
            };
            (fault, found, text)
        }
    };
    let mut body = found.unwrap_or_default();
    let mut text = text;
    let start =
        range.as_deref().and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse::<usize>().ok());
    if let Some(start) = start.filter(|_| !behaviour.lock().unwrap().knows_no_ranges) {
        text = format!("206 Partial Content\r\nContent-Range: bytes {start}-{}/{}\r\n", body.len() - 1, body.len());
        body.drain(..start);
    }
    if let Some(Fault::Status(status)) = fault {
        text = format!("{status}\r\n");
        body = br#"{"errors": [{"code": "TOOMANYREQUESTS", "message": "You have reached your pull rate limit."}]}"#
            .to_vec();
    }
    let _ = write!(connection, "HTTP/1.1 {text}Content-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    if method == "HEAD" {
        return;
    }
    match fault {
        Some(Fault::Cut(after)) => drop(connection.write_all(&body[..after.min(body.len())])),
        Some(Fault::Stall(after)) => {
            let _ = connection.write_all(&body[..after.min(body.len())]);
            // Keep the connection open until the client gives up.
            let _ = connection.read(&mut [0]);
        }
        _ => drop(connection.write_all(&body)),
    }
}

#[test]
#[ignore = "needs root"]
fn requests_to_a_busy_registry_are_repeated() {
    let picky = Picky::new("busy", &[large()]);
    picky.change(|b| {
        b.faults.extend([
            ("/manifests/", Fault::Status("503 Service Unavailable")),
            ("/manifests/", Fault::Status("429 Too Many Requests\r\nRetry-After: 1")),
            ("/blobs/", Fault::Status("408 Request Timeout")),
            ("/blobs/", Fault::Status("502 Bad Gateway")),
        ]);
    });
    let start = Instant::now();
    picky.pull().unwrap();
    assert!(start.elapsed() >= Duration::from_secs(1), "as long as the registry asked for");
    assert_eq!(picky.asked().len(), 3 + 2 + 2);
}

#[test]
fn the_error_of_a_registry_that_stays_busy_is_reported() {
    let picky = Picky::new("limited", &[large()]);
    picky.change(|b| b.constant = Some(("/manifests/", Fault::Status("429 Too Many Requests\r\nRetry-After: 3600"))));
    let error = picky.pull().unwrap_err().to_string();
    let end = "429 Too Many Requests: toomanyrequests: You have reached your pull rate limit.";
    assert!(error.ends_with(end), "{error}");
    assert_eq!(picky.asked().len(), 1, "an hour is not waited");
}

#[test]
#[ignore = "needs root"]
fn an_interrupted_or_stalled_download_is_resumed() {
    let picky = Picky::new("breaks", &[large()]);
    for knows_no_ranges in [false, true] {
        picky.change(|b| {
            b.knows_no_ranges = knows_no_ranges;
            // The first blob is the configuration.
            b.faults.extend([("/blobs/", Fault::Cut(10)), ("/blobs/", Fault::Cut(usize::MAX))]);
            b.faults.extend([
                ("/blobs/", Fault::Cut(100_000)),
                ("/blobs/", Fault::Stall(60_000)),
                ("/blobs/", Fault::Stall(0)),
            ]);
        });
        let image = picky.pull().unwrap();
        let ranges: Vec<String> = picky
            .asked()
            .iter()
            .filter_map(|request| request.split_once("bytes="))
            .map(|(_, at)| at.to_owned())
            .collect();
        assert_eq!(ranges.len(), 3, "{ranges:?}");
        assert!(ranges[0] == "100000-" || knows_no_ranges, "{ranges:?}");
        assert!(picky.store.remove(&image.id, &Default::default()).unwrap());
    }
}

#[test]
#[ignore = "needs root"]
fn a_download_that_cannot_be_resumed_fails_the_pull() {
    let picky = Picky::new("stalls", &[large()]);
    picky.change(|b| b.faults.push_back(("/blobs/", Fault::Cut(usize::MAX))));
    picky.change(|b| b.constant = Some(("/blobs/", Fault::Stall(0))));
    let error = picky.pull().unwrap_err().to_string();
    assert!(error.contains("0 of 4") && error.to_lowercase().contains("time"), "{error}");
    assert_eq!(std::fs::read_dir(picky.dir.join("images/tmp")).unwrap().count(), 0);
    picky.change(|b| b.constant = None);
    picky.pull().unwrap();
}

#[test]
#[ignore = "needs root"]
fn nothing_is_downloaded_for_an_unchanged_image() {
    let picky = Picky::new("unchanged", &[large()]);
    let image = picky.pull().unwrap();
    assert_eq!(picky.asked().len(), 3);
    assert_eq!(picky.pull().unwrap(), image);
    assert_eq!(picky.asked(), ["HEAD /v2/app/manifests/1"]);
    picky.publish(&[large(), layer(&[(tar::EntryType::Regular, "new", "", 0o644, b"new")])]);
    let newer = picky.pull().unwrap();
    assert_ne!(newer.id, image.id);
    assert_eq!(picky.store.find(&picky.name()).unwrap().unwrap().id, newer.id);
}

#[test]
#[ignore = "needs root"]
fn credentials_are_sent_only_to_the_registry() {
    let picky = Picky::new("redirect", &[large()]);
    let storage = Arc::new(Mutex::new(Behaviour::default()));
    storage.lock().unwrap().contents = picky.behaviour.lock().unwrap().contents.clone();
    let elsewhere = serve(&storage);
    picky.change(|b| {
        b.storage = Some(format!("http://{elsewhere}"));
        b.guard = Some(("Basic bWU6c2VjcmV0".into(), "Basic realm=\"x\"".into()));
    });
    let error = picky.pull().unwrap_err().to_string();
    assert!(error.contains("no basic auth credentials"), "{error}");
    let mut both = Credentials::of("me", "old");
    both.logins.extend(Credentials::of("me", "secret").logins);
    picky.pull_as(Some(&both)).unwrap();
    let asked = storage.lock().unwrap().requests.clone();
    assert!(asked.len() == 2 && asked.iter().all(|request| !request.contains("Basic")), "{asked:?}");
}

/// Makes a registry demand this token, which its own token server gives to everyone.
fn demand_token(picky: &Picky, token: &str) {
    picky.change(|b| {
        b.guard = Some((format!("Bearer {token}"), format!("Bearer realm=\"http://{}/token\"", picky.address)));
        b.contents.insert("/token".into(), json!({"token": token}).to_string().into_bytes());
    });
}

#[test]
#[ignore = "needs root"]
fn a_token_follows_a_redirect_within_the_registry() {
    let picky = Picky::new("moved", &[large()]);
    demand_token(&picky, "own");
    picky.change(|b| {
        b.storage = Some("/v2/moved".into());
        for (path, content) in b.contents.clone() {
            b.contents.insert(format!("/v2/moved{path}"), content);
        }
    });
    picky.pull().unwrap();
    assert_eq!(picky.asked().iter().filter(|request| request.starts_with("GET /token")).count(), 1);
}

#[test]
#[ignore = "needs root"]
fn the_target_of_a_redirect_gets_its_own_token_without_the_login() {
    for identity_token in [None, Some("identity".to_owned())] {
        let front = Picky::new("front", &[large()]);
        let back = Picky::new("back", &[large()]);
        demand_token(&front, "front");
        demand_token(&back, "back");
        front.change(|b| b.storage = Some(format!("http://{}", back.address)));
        let mut credentials = Credentials::of("me", "secret");
        credentials.logins[0].identity_token = identity_token;
        front.pull_as(Some(&credentials)).unwrap();
        let asked = back.asked().join("\n");
        assert!(asked.contains("Bearer back"), "{asked}");
        assert!(["Basic", "identity", "front"].iter().all(|secret| !asked.contains(secret)), "{asked}");
        assert!(!front.asked().concat().contains("Bearer back"));
    }
}

#[test]
#[ignore = "needs root"]
fn an_identity_token_is_exchanged_for_an_access_token() {
    let picky = Picky::new("identity", &[large()]);
    picky.change(|b| {
        let realm =
            format!("Bearer realm=\"http://{}/token\",service=\"a b\",scope=\"repository:app:pull\"", picky.address);
        b.guard = Some(("Bearer t0k".into(), realm));
        b.contents.insert("/token".into(), br#"{"access_token": "t0k"}"#.to_vec());
    });
    let mut credentials = Credentials::of("<token>", "");
    credentials.logins[0].identity_token = Some("id&entity".into());
    picky.pull_as(Some(&credentials)).unwrap();
    let asked = picky.asked();
    let exchange = asked.iter().find(|request| request.starts_with("POST /token")).unwrap();
    assert!(exchange.contains("grant_type=refresh_token&refresh_token=id%26entity"), "{exchange}");
}

#[test]
#[ignore = "needs root"]
fn a_layer_keeps_the_attributes_of_directories_below_it() {
    use tar::EntryType::{Directory, Link, Regular, Symlink};
    let base = layer(&[
        (Directory, "tmp/", "", 0o1777, b""),
        (Directory, "usr/", "", 0o755, b""),
        (Directory, "usr/bin/", "", 0o711, b""),
        (Regular, "usr/bin/tool", "", 0o4755, b"tool"),
        (Symlink, "bin", "usr/bin", 0o777, b""),
        (Directory, "gone/", "", 0o700, b""),
    ]);
    let middle = layer(&[(Regular, ".wh.gone", "", 0o644, b"")]);
    let top = layer(&[
        (Regular, "tmp/x", "", 0o644, b"x"),
        (Regular, "bin/new/file", "", 0o644, b"new"),
        (Link, "again", "bin/tool", 0o644, b""),
        (Regular, "gone/back", "", 0o644, b"back"),
    ]);
    let picky = Picky::new("below", &[base, middle, top]);
    let image = picky.pull().unwrap();
    let layers = picky.store.layers(&image.id).unwrap();
    let mode = |path: &str| {
        let meta = std::fs::symlink_metadata(layers[2].join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        (meta.permissions().mode() & 0o7777, meta.uid())
    };
    assert_eq!(mode("tmp"), (0o1777, 7));
    assert_eq!(mode("usr/bin"), (0o711, 7));
    assert_eq!(mode("usr/bin/new"), (0o755, 0));
    assert_eq!(mode("gone"), (0o755, 0), "another directory than the one that was removed");
    assert!(layers[2].join("bin").symlink_metadata().is_err(), "the link below stays visible");
    assert_eq!(std::fs::read(picky.file(&image, "usr/bin/new/file")).unwrap(), b"new");
    assert_eq!((std::fs::read(layers[2].join("again")).unwrap(), mode("again")), (b"tool".to_vec(), (0o4755, 7)));
}

#[test]
#[ignore = "needs root"]
fn an_artifact_is_pulled_as_the_files_in_its_titles() {
    let picky = Picky::new("artifact", &[large()]);
    let (empty, model) = (b"{}".to_vec(), b"weights".to_vec());
    let packed = layer(&[(tar::EntryType::Regular, "docs/a", "", 0o644, b"a")]);
    let describe = |bytes: &[u8], kind: &str, annotations: serde_json::Value| json!({"mediaType": kind, "digest": sha256(bytes), "size": bytes.len(), "annotations": annotations});
    let tar = "application/vnd.oci.image.layer.v1.tar";
    let title = |name: &str| json!({"org.opencontainers.image.title": name});
    let directory = json!({"org.opencontainers.image.title": "docs", "io.deis.oras.content.unpack": "true"});
    let publish = |layers: serde_json::Value| {
        let config = describe(&empty, "application/vnd.oci.empty.v1+json", json!({}));
        let manifest = json!({"schemaVersion": 2, "config": config, "layers": layers}).to_string().into_bytes();
        picky.change(|b| {
            b.contents.insert("/v2/app/manifests/1".into(), manifest);
            for blob in [&empty, &model, &packed] {
                b.contents.insert(format!("/v2/app/blobs/{}", sha256(blob)), blob.clone());
            }
        });
        picky.pull()
    };
    // ORAS gives every file the media type of a layer; the title marks it as a file.
    let first = publish(json!([describe(&model, tar, title("m/1.bin")), describe(&packed, tar, directory)])).unwrap();
    assert_eq!(std::fs::read(picky.file(&first, "m/1.bin")).unwrap(), b"weights");
    assert_eq!(std::fs::read(picky.file(&first, "docs/a")).unwrap(), b"a");
    let second = publish(json!([
        describe(&model, "application/octet-stream", title("2.bin")),
        describe(&packed, tar, json!({}))
    ]));
    let second = second.unwrap();
    assert_ne!(first.id, second.id, "the configuration is the same");
    assert_eq!(std::fs::read(picky.file(&second, "2.bin")).unwrap(), b"weights");
    assert_eq!(std::fs::read(picky.file(&second, "docs/a")).unwrap(), b"a");
    let error = publish(json!([describe(&model, "text/plain", title("../x"))])).unwrap_err().to_string();
    assert!(error.contains("the artifact has a file with the name \"../x\""), "{error}");
}

#[test]
#[ignore = "needs root"]
fn a_shared_layer_takes_nothing_from_the_base_of_another_image() {
    use tar::EntryType::{Directory, Link, Regular};
    let top = layer(&[(Regular, "tmp/x", "", 0o644, b"x"), (Link, "again", "tool", 0o644, b"")]);
    let picky = Picky::new("bases", &[]);
    for (mode, tool) in [(0o700, "first"), (0o1777, "second")] {
        let base = layer(&[(Directory, "tmp/", "", mode, b""), (Regular, "tool", "", 0o644, tool.as_bytes())]);
        picky.publish(&[base, top.clone()]);
        let image = picky.pull().unwrap();
        assert_eq!(picky.file(&image, "tmp").metadata().unwrap().mode() & 0o7777, mode);
        assert_eq!(std::fs::read_to_string(picky.file(&image, "again")).unwrap(), tool);
    }
}

#[test]
fn an_image_with_too_many_layers_is_refused() {
    let picky = Picky::new("deep", &vec![layer(&[]); 1001]);
    assert_eq!(picky.pull().unwrap_err().to_string(), "the image has more than 1000 layers");
}

#[test]
fn nested_indexes_and_entries_without_a_platform_are_followed() {
    let picky = Picky::new("nested", &[layer(&[])]);
    let attestation = json!({"digest": sha256(b"absent"), "platform": {"os": "unknown", "architecture": "unknown"}});
    for _ in 0..2 {
        picky.change(|b| {
            let inner = b.contents["/v2/app/manifests/1"].clone();
            let index = json!({"manifests": [attestation, {"digest": sha256(&inner)}]});
            b.contents.insert(format!("/v2/app/manifests/{}", sha256(&inner)), inner);
            b.contents.insert("/v2/app/manifests/1".into(), index.to_string().into_bytes());
        });
    }
    assert_eq!(picky.pull().unwrap().names, [picky.name()]);
}

#[test]
#[ignore = "needs root"]
fn an_implied_directory_inherits_only_the_group_of_a_setgid_parent() {
    use tar::EntryType::{Directory, Regular};
    let setgid = |path| (Directory, path, "", 0o2775, &b""[..]);
    let file = |path| (Regular, path, "", 0o644, &b""[..]);
    let top = layer(&[setgid("./"), setgid("own/"), file("new/x"), file("own/new/x"), file("lower/new/x")]);
    let picky = Picky::new("setgid", &[layer(&[setgid("lower/")]), top]);
    let image = picky.pull().unwrap();
    for (path, group) in [("new", 0), ("own/new", 8), ("lower/new", 8)] {
        let found = picky.file(&image, path).metadata().unwrap();
        assert_eq!((found.mode() & 0o7777, found.gid()), (0o755, group), "{path}");
    }
}
