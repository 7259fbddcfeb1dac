//! Tests loading images from archives, and pulling them from Debian's docker-registry on loopback, with and without
//! authentication.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::json;
use stead_host::{BUILT_IN, ImageError, ImageStore};
use stead_node::action::*;

use crate::Test;
use crate::fixture::{IMAGE, PATIENCE, World, append, busybox_layer, container, docker_archive, key, sha256};

pub const TESTS: &[Test] = &[
    ("images_are_loaded_from_every_format_with_their_names", images_are_loaded_from_every_format_with_their_names),
    ("nothing_is_left_of_a_damaged_archive", nothing_is_left_of_a_damaged_archive),
    ("unused_images_can_be_removed", unused_images_can_be_removed),
    ("another_process_can_change_the_store", another_process_can_change_the_store),
    ("the_built_in_image_contains_this_binary", the_built_in_image_contains_this_binary),
    ("images_can_be_mounted_as_volumes", images_can_be_mounted_as_volumes),
    ("volumes_declared_by_an_image_are_writable", volumes_declared_by_an_image_are_writable),
    ("images_in_oci_layouts_are_found_by_every_form_of_name", images_in_oci_layouts_are_found_by_every_form_of_name),
    ("images_are_pulled_without_credentials", images_are_pulled_without_credentials),
    ("images_are_pulled_with_a_password", images_are_pulled_with_a_password),
    ("images_are_pulled_with_a_token", images_are_pulled_with_a_token),
    ("pull_errors_describe_the_cause", pull_errors_describe_the_cause),
];

fn find(world: &World, image: &str) -> Option<Image> {
    match world.perform(Action::FindImage { image: image.into() }) {
        Observation::Image { found, .. } => found,
        other => panic!("{other:?}"),
    }
}

fn config(diff_ids: &[String]) -> Vec<u8> {
    let config = json!({"architecture": "amd64", "os": "linux", "config": {"Cmd": ["sh"], "User": "web",
        "ExposedPorts": {"80/tcp": {}}, "StopSignal": "SIGQUIT", "Volumes": {"/srv": {}, "/made/here": {}}}, "rootfs": {"type": "layers", "diff_ids": diff_ids}});
    config.to_string().into_bytes()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// A second layer, which hides a file of the first.
fn upper_layer() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    append(&mut tar, "etc/.wh.group", 0o644, b"");
    append(&mut tar, "srv/upper", 0o644, b"upper\n");
    tar.into_inner().unwrap()
}

/// The blobs of the image, and its manifest.
fn blobs(compress: bool) -> (Vec<Vec<u8>>, Vec<u8>) {
    let layers = [busybox_layer(), upper_layer()];
    let diff_ids: Vec<String> = layers.iter().map(|l| sha256(l)).collect();
    let config = config(&diff_ids);
    let packed: Vec<Vec<u8>> = layers.iter().map(|l| if compress { gzip(l) } else { l.clone() }).collect();
    let kind = if compress { "tar+gzip" } else { "tar" };
    let descriptor =
        |media: String, bytes: &[u8]| json!({"mediaType": media, "digest": sha256(bytes), "size": bytes.len()});
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptor("application/vnd.oci.image.config.v1+json".into(), &config),
        "layers": packed.iter().map(|l| descriptor(format!("application/vnd.oci.image.layer.v1.{kind}"), l)).collect::<Vec<_>>(),
    });
    let mut all = packed;
    all.push(config);
    (all, manifest.to_string().into_bytes())
}

fn oci_layout(dir: &Path, name: &str, compress: bool) {
    let (mut all, manifest) = blobs(compress);
    let index = json!({"schemaVersion": 2, "manifests": [{
        "mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": sha256(&manifest), "size": manifest.len(),
        "annotations": {"org.opencontainers.image.ref.name": name}}]});
    all.push(manifest);
    std::fs::create_dir_all(dir.join("blobs/sha256")).unwrap();
    for blob in all {
        std::fs::write(dir.join("blobs/sha256").join(&sha256(&blob)[7..]), blob).unwrap();
    }
    std::fs::write(dir.join("index.json"), index.to_string()).unwrap();
    std::fs::write(dir.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#).unwrap();
}

fn images_are_loaded_from_every_format_with_their_names() {
    let world = World::new("load");
    let load = |path: &Path| {
        let last = AtomicU64::new(0);
        let images =
            world.host().load_images(path, &|done, total| last.store(done * 100 / total.max(1), Ordering::Relaxed));
        let images = images.unwrap();
        assert_eq!(last.into_inner(), 100, "progress of {}", path.display());
        images
    };
    // An image is found by its short name and by its full name.
    let archive = world.dir.join("a.tar");
    std::fs::write(&archive, docker_archive("k8spatterns/random-generator:1.0")).unwrap();
    let id = load(&archive)[0].id.clone();
    for name in ["k8spatterns/random-generator:1.0", "docker.io/k8spatterns/random-generator:1.0", &id] {
        assert_eq!(find(&world, name).unwrap().id, id, "{name}");
    }
    let mut both = find(&world, IMAGE).unwrap().names;
    both.sort();
    assert_eq!(both, ["docker.io/k8spatterns/random-generator:1.0", IMAGE]);
    // The same image as an OCI layout: a directory, a tar file and a compressed tar file, with and without compressed
    // layers.
    let layout = world.dir.join("layout");
    oci_layout(&layout, "registry.k8s.io/nginx-slim:0.7", true);
    load(&layout);
    let image = find(&world, "registry.k8s.io/nginx-slim:0.7").unwrap();
    assert_eq!(
        (image.config.user.as_str(), image.config.exposed_ports.as_slice()),
        ("web", &["80/tcp".to_string()][..])
    );
    let plain = world.dir.join("plain");
    oci_layout(&plain, "plain:1", false);
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_dir_all(".", &plain).unwrap();
    let tar = gzip(&tar.into_inner().unwrap());
    std::fs::write(world.dir.join("plain.tar.gz"), tar).unwrap();
    load(&world.dir.join("plain.tar.gz"));
    assert_eq!(find(&world, "plain:1").unwrap().id, image.id);
    // The image can be run: without the hidden file, as the image's user, and with the image's stop signal.
    world.sandbox("uid-1");
    let mut spec =
        container("uid-1", "main", "cat /srv/upper; ls /etc; trap 'exit 8' QUIT; id -u; while :; do sleep 0.02; done");
    spec.image_id = image.id;
    world.start_spec(spec.clone());
    let seen = world.wait_for_line(&spec.container, "33");
    assert!(seen.starts_with("upper\n") && !seen.contains("group"), "{seen}");
    world.perform(Action::StopContainer { container: spec.container.clone(), signal: None, grace: PATIENCE });
    assert_eq!(world.exited().1.code, 8);
}

fn nothing_is_left_of_a_damaged_archive() {
    let world = World::new("damaged");
    let before = world.host().images();
    let layers = || std::fs::read_dir(world.dir.join("images/layers")).unwrap().count();
    let count = layers();
    let layout = world.dir.join("layout");
    oci_layout(&layout, "bad:1", true);
    let upper = gzip(&upper_layer());
    let blob = layout.join("blobs/sha256").join(&sha256(&upper)[7..]);
    let mut other = tar::Builder::new(Vec::new());
    append(&mut other, "srv/upper", 0o644, b"other\n");
    std::fs::write(&blob, gzip(&other.into_inner().unwrap())).unwrap();
    let error = world.host().load_images(&layout, &|_, _| {}).unwrap_err();
    assert!(matches!(&error, ImageError::Damaged(why) if why.contains("its digest is")), "{error}");
    std::fs::write(&blob, &upper[..upper.len() / 2]).unwrap();
    world.host().load_images(&layout, &|_, _| {}).unwrap_err();
    std::fs::write(world.dir.join("noise"), vec![7; 100_000]).unwrap();
    world.host().load_images(&world.dir.join("noise"), &|_, _| {}).unwrap_err();
    let mut tar = tar::Builder::new(Vec::new());
    append(&mut tar, "hello", 0o644, b"");
    std::fs::write(world.dir.join("other.tar"), tar.into_inner().unwrap()).unwrap();
    let error = world.host().load_images(&world.dir.join("other.tar"), &|_, _| {}).unwrap_err().to_string();
    assert!(error.ends_with("is neither a docker-archive (manifest.json) nor an OCI layout (index.json)"), "{error}");
    assert_eq!(world.host().images(), before);
    assert_eq!((layers(), std::fs::read_dir(world.dir.join("images/tmp")).unwrap().count()), (count, 0));
}

fn mount(volume: &str, path: &str, sub_path: Option<&str>) -> Mount {
    Mount {
        volume: volume.into(),
        container_path: path.into(),
        sub_path: sub_path.map(str::to_owned),
        read_only: true,
        recursive_read_only: false,
        propagation: Propagation::None,
    }
}

fn images_can_be_mounted_as_volumes() {
    let world = World::new("imagevolume");
    let layout = world.dir.join("layout");
    oci_layout(&layout, "files:1", false);
    let id = world.host().load_images(&layout, &|_, _| {}).unwrap()[0].id.clone();
    world.sandbox("uid-1");
    let script = "cat /all/srv/upper /part/upper; ls /all/etc; touch /all/new /part/new 2>&1 | grep -c Read-only";
    let mut spec = container("uid-1", "main", script);
    spec.mounts = vec![mount(&id, "/all", None), mount(&id, "/part", Some("srv"))];
    let (_, seen) = world.run_spec(spec.clone());
    assert_eq!(seen, "upper\nupper\npasswd\n2\n");
    for (sub_path, why) in
        [("absent", "No such file or directory"), ("srv/upper", "only directory subpath is supported")]
    {
        spec.container = key("uid-1", "other", 0);
        spec.mounts = vec![mount(&id, "/part", Some(sub_path))];
        let failure = world.failure(Action::EnsureContainer(Box::new(spec.clone())));
        assert_eq!(failure.reason, Reason::CreateContainerError);
        let start = format!("ImageVolumeMountFailed: failed to ensure image subpath {sub_path:?}: {why}");
        assert!(failure.message.starts_with(&start), "{}", failure.message);
    }
    // The pod's mount keeps the image until the pod is removed.
    let remove = Action::RemoveImage { image: "files:1".into() };
    assert_eq!(world.failure(remove.clone()).message, "image files:1 is in use by a container");
    world.perform(Action::StopSandbox { pod: "uid-1".into() });
    assert_eq!(world.perform(remove), Observation::ImageRemoved { image: "files:1".into() });
    let gone = world.failure(Action::EnsureContainer(Box::new(spec)));
    assert_eq!(gone.reason, Reason::NotFound, "{}", gone.message);
}

fn volumes_declared_by_an_image_are_writable() {
    let world = World::new("ownvolumes");
    let layout = world.dir.join("layout");
    oci_layout(&layout, "own:1", false);
    let id = world.host().load_images(&layout, &|_, _| {}).unwrap()[0].id.clone();
    world.sandbox("uid-1");
    let empty = Volume::plain("mine", VolumeSource::EmptyDir);
    world.perform(Action::EnsureVolumes { pod: "uid-1".into(), volumes: vec![empty] });
    let script = "cat /srv/upper; for f in /srv/x /made/here/x /etc/x; do touch $f 2>/dev/null && echo $f; done";
    for (name, read_only_root, seen) in
        [("free", false, "upper\n/srv/x\n/made/here/x\n/etc/x\n"), ("fixed", true, "upper\n/srv/x\n/made/here/x\n")]
    {
        let mut spec = container("uid-1", name, script);
        spec.image_id.clone_from(&id);
        spec.security.run_as_user = Some(0);
        spec.security.read_only_root = read_only_root;
        assert_eq!(world.run_spec(spec).1, seen, "{name}");
    }
    // A volume of the pod at a parent directory is not hidden.
    let mut spec = container("uid-1", "above", "touch /made/here/kept; ls /made/here");
    spec.image_id = id;
    spec.security.run_as_user = Some(0);
    spec.security.read_only_root = true;
    spec.mounts = vec![Mount { read_only: false, ..mount("mine", "/made", None) }];
    let here = world.dir.join("sandboxes/uid-1/volumes/mine/here");
    std::fs::create_dir(&here).unwrap();
    assert_eq!(world.run_spec(spec).1, "kept\n");
    assert!(here.join("kept").exists());
}

fn images_in_oci_layouts_are_found_by_every_form_of_name() {
    let world = World::new("layouts");
    let tar_of = |layout: &Path, file: &str| {
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_dir_all(".", layout).unwrap();
        std::fs::write(world.dir.join(file), tar.into_inner().unwrap()).unwrap();
        world.host().load_images(&world.dir.join(file), &|_, _| {}).unwrap()
    };
    // If only a tag is given, the file name becomes the repository.
    let bare = world.dir.join("bare");
    oci_layout(&bare, "2.1", false);
    assert_eq!(tar_of(&bare, "app.tar")[0].names, ["docker.io/library/app:2.1"]);
    // An index within the layout's index, as written by buildx: the image is found by the digests of both.
    let nested = world.dir.join("nested");
    oci_layout(&nested, "unused", false);
    let top: serde_json::Value = serde_json::from_slice(&std::fs::read(nested.join("index.json")).unwrap()).unwrap();
    let mut ours = top["manifests"][0].clone();
    ours["annotations"] = json!({});
    ours["platform"] =
        json!({"os": "linux", "architecture": if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" }});
    let strange = json!({"digest": sha256(b"absent"), "size": 6, "platform": {"os": "linux", "architecture": "s390x"}});
    let inner = json!({"schemaVersion": 2, "manifests": [strange, ours]}).to_string().into_bytes();
    std::fs::write(nested.join("blobs/sha256").join(&sha256(&inner)[7..]), &inner).unwrap();
    let outer = json!({"schemaVersion": 2, "manifests": [{"digest": sha256(&inner), "size": inner.len(),
        "annotations": {"io.containerd.image.name": "registry.example/app:3", "org.opencontainers.image.ref.name": "3"}}]});
    std::fs::write(nested.join("index.json"), outer.to_string()).unwrap();
    let image = tar_of(&nested, "nested.tar").remove(0);
    for digest in [sha256(&inner), ours["digest"].as_str().unwrap().to_owned()] {
        let found = find(&world, &format!("registry.example/app:3@{digest}"));
        assert_eq!(found.unwrap_or_else(|| panic!("{digest}")).id, image.id);
    }
}

fn unused_images_can_be_removed() {
    let mut world = World::new("rmi");
    world.sandbox("uid-1");
    world.run("uid-1", "main", "true");
    let remove = || Action::RemoveImage { image: IMAGE.into() };
    let failure = world.failure(remove());
    assert_eq!(failure.message, format!("image {IMAGE} is in use by a container"));
    let listed = || {
        let Observation::Disk(room) = world.perform(Action::LookAtDisk) else { panic!("no look at the disk") };
        assert!(room.total_bytes > room.free_bytes && room.free_bytes > 0, "{room:?}");
        room.images.iter().flat_map(|image| image.names.clone()).collect::<Vec<_>>()
    };
    assert!(listed().is_empty(), "a loaded image is not offered for collection");
    world.perform(Action::RemovePod { pod: "uid-1".into() });
    assert_eq!(world.perform(remove()), Observation::ImageRemoved { image: IMAGE.into() });
    assert_eq!(find(&world, IMAGE), None);
    assert_eq!(std::fs::read_dir(world.dir.join("images/layers")).unwrap().count(), 0);
    world.reopen();
    assert_eq!(world.host().images(), []);
    assert_eq!(world.perform(remove()), Observation::ImageRemoved { image: IMAGE.into() });
    assert_eq!(world.failure(Action::FindImage { image: "UPPER".into() }).reason, Reason::InvalidImageName);
}

fn another_process_can_change_the_store() {
    let world = World::new("twostores");
    // Another process with the same store, like `stead image`.
    let other = ImageStore::open(&world.dir.join("images")).unwrap();
    let archive = world.dir.join("a.tar");
    std::fs::write(&archive, docker_archive("later:1")).unwrap();
    stead_host::load_images(&other, &archive, &|_, _| {}).unwrap();
    assert!(find(&world, "later:1").is_some());
    let mut spec = container("uid-1", "main", "while :; do sleep 0.1; done");
    world.sandbox("uid-1");
    spec.image_id = "later:1".into();
    world.start_spec(spec);
    // It does not know the container, but finds its record.
    assert!(other.remove("later:1", &Default::default()).unwrap(), "only a name: the other one keeps the image");
    let error = other.remove(IMAGE, &Default::default()).unwrap_err();
    assert!(matches!(error, ImageError::InUse(_)), "{error}");
    world.perform(Action::RemovePod { pod: "uid-1".into() });
    assert!(other.remove(IMAGE, &Default::default()).unwrap());
    assert_eq!((find(&world, IMAGE), world.host().images()), (None, vec![]));
}

fn the_built_in_image_contains_this_binary() {
    let world = World::new("builtin");
    let image = find(&world, BUILT_IN).unwrap();
    let Observation::Disk(room) = world.perform(Action::LookAtDisk) else { panic!("no look at the disk") };
    assert!(!room.images.contains(&image), "it is never in the way");
    assert_eq!(image.config.entrypoint, ["/stead", "demo"]);
    assert_eq!(find(&world, BUILT_IN).unwrap(), image);
    assert!(matches!(world.perform(pull(BUILT_IN, None)), Observation::Image { found: Some(_), .. }));
    let layer = std::fs::read_dir(world.dir.join("images/layers")).unwrap();
    let layers: Vec<_> = layer.flatten().map(|layer| layer.path()).filter(|path| path.join("stead").exists()).collect();
    assert_eq!(std::fs::read_link(layers[0].join("bin/sh")).unwrap().to_str(), Some("/stead"));
    let copies = layers.iter().map(|layer| layer.join("stead"));
    let own = std::fs::metadata("/proc/self/exe").unwrap().len();
    assert_eq!(copies.map(|p| p.metadata().unwrap().len()).collect::<Vec<_>>(), [own]);
}

/// A registry from Debian's package docker-registry.
struct Registry {
    process: Child,
    port: u16,
    authorization: Option<String>,
}

impl Registry {
    fn start(world: &World, auth: &str) -> Registry {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let root = world.dir.join("registry");
        let config = format!(
            "version: 0.1\nlog: {{level: info}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: 127.0.0.1:{port}}}\n{auth}",
            root.display()
        );
        std::fs::write(world.dir.join("registry.yml"), config).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(world.dir.join("registry.yml")).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the package docker-registry is installed");
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let is_up = log.by_ref().map_while(Result::ok).any(|line| line.contains("listening on"));
        assert!(is_up, "docker-registry did not start");
        // Otherwise it would block when the pipe is full.
        std::thread::spawn(move || log.for_each(drop));
        Registry { process, port, authorization: None }
    }

    fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}/v2/{path}", self.port)
    }

    fn send(&self, method: &str, url: &str, kind: &str, body: &[u8]) -> ureq::http::Response<ureq::Body> {
        let mut request = ureq::http::Request::builder().method(method).uri(url).header("content-type", kind);
        if let Some(value) = &self.authorization {
            request = request.header("authorization", value);
        }
        ureq::Agent::new_with_defaults().run(request.body(body).unwrap()).unwrap()
    }

    /// Pushes the image with two layers and returns the digest of its manifest.
    fn push(&self, repository: &str, tag: &str) -> String {
        let (all, manifest) = blobs(true);
        for blob in &all {
            let start = self.send("POST", &self.url(&format!("{repository}/blobs/uploads/")), "", b"");
            let location = start.headers()["location"].to_str().unwrap().to_string();
            let join = if location.contains('?') { '&' } else { '?' };
            let target = format!("{location}{join}digest={}", sha256(blob));
            self.send("PUT", &target, "application/octet-stream", blob);
        }
        let kind = "application/vnd.oci.image.manifest.v1+json";
        self.send("PUT", &self.url(&format!("{repository}/manifests/{tag}")), kind, &manifest);
        sha256(&manifest)
    }

    /// Pushes an index that lists an image for another platform before ours.
    fn push_index(&self, repository: &str, tag: &str, digest: &str, size: usize) {
        let entry = |arch: &str| {
            json!({"mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": digest, "size": size,
                   "platform": {"os": "linux", "architecture": arch}})
        };
        let kind = "application/vnd.oci.image.index.v1+json";
        let index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": [entry("arm64"), entry("amd64")]});
        let url = self.url(&format!("{repository}/manifests/{tag}"));
        self.send("PUT", &url, kind, index.to_string().as_bytes());
    }

    fn name(&self, rest: &str) -> String {
        format!("127.0.0.1:{}/{rest}", self.port)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn pull(image: &str, credentials: Option<(&str, &str)>) -> Action {
    let credentials = credentials.map(|(username, password)| Credentials::of(username, password));
    Action::PullImage { image: image.into(), credentials }
}

fn pulled(world: &World, image: &str, credentials: Option<(&str, &str)>) -> Image {
    match world.perform(pull(image, credentials)) {
        Observation::Image { found: Some(image), .. } => image,
        other => panic!("{other:?}"),
    }
}

fn images_are_pulled_without_credentials() {
    let world = World::new("pull");
    let registry = Registry::start(&world, "");
    let digest = registry.push("team/app", "1");
    let name = registry.name("team/app:1");
    let image = pulled(&world, &name, None);
    assert_eq!(image.names, std::slice::from_ref(&name));
    assert_eq!(image.digests, [registry.name(&format!("team/app@{digest}"))]);
    assert_eq!(image.config.stop_signal.as_deref(), Some("SIGQUIT"));
    let told: Vec<Observation> = world.seen.try_iter().collect();
    let done = told.iter().any(|o| matches!(o, Observation::PullProgress { done_bytes, total_bytes, .. } if done_bytes == total_bytes && *total_bytes > 0));
    assert!(done, "{told:?}");
    // Pulling by digest or through an index gives the same image.
    assert_eq!(pulled(&world, &registry.name(&format!("team/app@{digest}")), None).id, image.id);
    registry.push_index("team/app", "multi", &digest, blobs(true).1.len());
    assert_eq!(pulled(&world, &registry.name("team/app:multi"), None).id, image.id);
    world.sandbox("uid-1");
    let mut spec = container("uid-1", "main", "cat /srv/upper; id -u");
    spec.image_id = image.id;
    assert_eq!(world.run_spec(spec).1, "upper\n33\n");
}

fn images_are_pulled_with_a_password() {
    let world = World::new("basic");
    // The hash of "secret".
    let hash = "$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a";
    std::fs::write(world.dir.join("htpasswd"), format!("me:{hash}\n")).unwrap();
    let auth = format!("auth: {{htpasswd: {{realm: test, path: {}}}}}\n", world.dir.join("htpasswd").display());
    let mut registry = Registry::start(&world, &auth);
    registry.authorization = Some(format!("Basic {}", STANDARD.encode("me:secret")));
    registry.push("app", "1");
    let name = registry.name("app:1");
    let failure = world.failure(pull(&name, None));
    assert_eq!(failure.reason, Reason::ErrImagePull);
    assert!(failure.message.contains("no basic auth credentials"), "{failure:?}");
    let failure = world.failure(pull(&name, Some(("me", "wrong"))));
    assert!(failure.message.contains("pull access denied"), "{failure:?}");
    assert!(find(&world, &name).is_none());
    assert_eq!(pulled(&world, &name, Some(("me", "secret"))).names, [name]);
}

/// Signs tokens that the registry accepts, because it has the issuer's certificate.
struct Issuer {
    pair: EcdsaKeyPair,
    certificate: Vec<u8>,
}

impl Issuer {
    fn new(root: &Path) -> Issuer {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::new(vec!["issuer".into()]).unwrap().self_signed(&key).unwrap();
        std::fs::write(root, certificate.pem()).unwrap();
        let random = ring::rand::SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der(), &random).unwrap();
        Issuer { pair, certificate: certificate.der().to_vec() }
    }

    fn token(&self, actions: &[&str]) -> String {
        let now = jiff::Timestamp::now().as_second();
        let header = json!({"typ": "JWT", "alg": "ES256", "x5c": [STANDARD.encode(&self.certificate)]});
        let claims = json!({"iss": "issuer", "sub": "me", "aud": "registry", "exp": now + 300, "nbf": now - 10,
            "iat": now - 10, "jti": "1", "access": [{"type": "repository", "name": "app", "actions": actions}]});
        let text =
            format!("{}.{}", URL_SAFE_NO_PAD.encode(header.to_string()), URL_SAFE_NO_PAD.encode(claims.to_string()));
        let signature = self.pair.sign(&ring::rand::SystemRandom::new(), text.as_bytes()).unwrap();
        format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
    }
}

/// Issues tokens to clients with the password, until the test ends.
fn token_server(issuer: Issuer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let realm = format!("http://{}/token", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for conn in listener.incoming() {
            let mut conn = conn.unwrap();
            let head: Vec<String> =
                BufReader::new(&conn).lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
            let basic = format!("authorization: Basic {}", STANDARD.encode("me:secret"));
            let asks_right =
                head[0].contains("service=registry") && head[0].contains("app") && head[0].contains("pull");
            let knows = head.iter().any(|l| l.eq_ignore_ascii_case(&basic));
            let (status, body) = match asks_right && knows {
                true => ("200 OK", json!({"token": issuer.token(&["pull"])}).to_string()),
                false => ("401 Unauthorized", String::new()),
            };
            let length = body.len();
            write!(conn, "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}").unwrap();
        }
    });
    realm
}

fn images_are_pulled_with_a_token() {
    let world = World::new("token");
    let root = world.dir.join("root.pem");
    let issuer = Issuer::new(&root);
    let push = format!("Bearer {}", issuer.token(&["push", "pull"]));
    let realm = token_server(issuer);
    let auth = format!(
        "auth: {{token: {{realm: \"{realm}\", service: registry, issuer: issuer, rootcertbundle: {}}}}}\n",
        root.display()
    );
    let mut registry = Registry::start(&world, &auth);
    registry.authorization = Some(push);
    registry.push("app", "1");
    let name = registry.name("app:1");
    let failure = world.failure(pull(&name, Some(("me", "wrong"))));
    assert!(failure.message.contains("failed to fetch oauth token"), "{failure:?}");
    assert_eq!(pulled(&world, &name, Some(("me", "secret"))).names, [name]);
}

fn pull_errors_describe_the_cause() {
    let world = World::new("pullerr");
    let registry = Registry::start(&world, "");
    let digest = registry.push("app", "1");
    let name = registry.name("app:none");
    let failure = world.failure(pull(&name, None));
    assert_eq!(failure.reason, Reason::ErrImagePull);
    let expected = format!(
        "failed to pull and unpack image \"{name}\": failed to resolve reference \"{name}\": {name}: not found"
    );
    assert_eq!(failure.message, expected);
    let failure = world.failure(pull("Bad_Name", None));
    assert_eq!(failure.reason, Reason::InvalidImageName);
    // One byte of a layer is changed on the registry's disk: nothing of the image is kept.
    let layer = gzip(&upper_layer());
    let hash = &sha256(&layer)[7..];
    let file = format!("registry/docker/registry/v2/blobs/sha256/{}/{hash}/data", &hash[..2]);
    let mut other = tar::Builder::new(Vec::new());
    append(&mut other, "srv/upper", 0o644, b"UPPER\n");
    File::create(world.dir.join(file)).unwrap().write_all(&gzip(&other.into_inner().unwrap())).unwrap();
    let failure = world.failure(pull(&registry.name("app:1"), None));
    assert!(failure.message.contains("digest") || failure.message.contains("layer"), "{failure:?}");
    assert_eq!(find(&world, &registry.name(&format!("app@{digest}"))), None);
    let gone = registry.name("app:1");
    drop(registry);
    let failure = world.failure(pull(&gone, None));
    assert!(failure.message.contains("failed to do request: Get"), "{failure:?}");
}
