//! `stead image load|pull|ls|rm`: changes the image store in the data directory, whether the cluster is up or down. All nodes share it.

use std::collections::BTreeSet;

use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use stead_cli::flags::{Cluster, Image, Pull};
use stead_cli::{out, progress, tell};
use stead_host::ImageStore;
use stead_node::action::{self, Credentials};

/// Performs `stead image …`.
///
/// # Errors
/// When the data directory has no cluster, or the image cannot be loaded, pulled or removed.
pub fn run(image: &Image) -> Result<()> {
    match image {
        Image::Load { files, cluster } => {
            let store = store(cluster)?;
            files.iter().try_for_each(|file| load(&store, file))
        }
        Image::Pull(pull) => {
            let credentials = credentials(pull)?;
            fetch(&store(&pull.cluster)?, &pull.name, credentials.as_ref())
        }
        Image::Ls { cluster } => {
            out::text(format_args!("{}", table(&store(cluster)?.list())));
            Ok(())
        }
        Image::Rm { name, cluster } => remove(&store(cluster)?, name),
    }
}

fn store(cluster: &Cluster) -> Result<ImageStore> {
    let data_dir = &cluster.data_dir;
    if !data_dir.join("cluster.json").exists() {
        bail!("there is no cluster in {}; `stead up` makes one", data_dir.display());
    }
    ImageStore::open(&data_dir.join("images")).with_context(|| format!("open the images of {}", data_dir.display()))
}

fn credentials(pull: &Pull) -> Result<Option<Credentials>> {
    let mut password = pull.password.clone();
    if pull.password_stdin {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).context("read the password")?;
        password = Some(line.trim_end_matches(['\r', '\n']).to_owned());
    }
    match (&pull.username, &password) {
        (Some(username), Some(password)) => Ok(Some(Credentials::of(username, password))),
        (None, None) => Ok(None),
        _ => bail!("--username and --password go together"),
    }
}

/// Programs that may have an image that was built on this machine. Both know `image inspect` and `save`.
const BUILDERS: [&str; 2] = ["docker", "podman"];

/// Loads an archive or, if there is no such file, the image of that name that docker or podman has.
fn load(store: &ImageStore, file: &str) -> Result<()> {
    // Standard input, as for other commands.
    let path = if file == "-" { "/dev/stdin" } else { file };
    let has = |builder: &&str| {
        let mut look = Command::new(builder);
        look.args(["image", "inspect", "--", file]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        look.status().is_ok_and(|status| status.success())
    };
    let Some(builder) = BUILDERS.iter().find(|builder| !Path::new(path).exists() && has(builder)) else {
        return load_archive(store, file, Path::new(path));
    };
    let mut save = Command::new(builder);
    let mut save = save.args(["save", "--", file]).stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let archive = save.stdout.take().context("read what is saved")?;
    let loaded = load_archive(store, file, format!("/proc/self/fd/{}", archive.as_raw_fd()).as_ref());
    // It ends now, also if the rest of the archive was not read.
    drop(archive);
    let status = save.wait().with_context(|| format!("wait for {builder}"))?;
    match loaded {
        Err(_) if !status.success() => bail!("`{builder} save {file}` failed ({status})"),
        loaded => loaded,
    }
}

fn load_archive(store: &ImageStore, file: &str, path: &Path) -> Result<()> {
    let images = progress::during(&format!("loading {file}"), |bar| {
        stead_host::load_images(store, path, &|done, all| bar.set(done, all))
    });
    for image in images.with_context(|| format!("load {file}"))? {
        let names = if image.names.is_empty() { std::slice::from_ref(&image.id) } else { &image.names };
        names.iter().for_each(|name| tell!("loaded {name}"));
    }
    Ok(())
}

fn fetch(store: &ImageStore, name: &str, credentials: Option<&Credentials>) -> Result<()> {
    let image = progress::during(&format!("pulling {name}"), |bar| {
        stead_host::pull_image(store, name, credentials, &[], &|done, all| bar.set(done, all))
    })?;
    tell!("pulled {}", image.names.first().unwrap_or(&image.id));
    Ok(())
}

fn remove(store: &ImageStore, name: &str) -> Result<()> {
    if !store.remove(name, &BTreeSet::new())? {
        bail!("there is no image {name}; `stead image ls` lists them");
    }
    tell!("removed {name}");
    Ok(())
}

fn table(images: &[action::Image]) -> String {
    let mut out = format!("{:<60} {:<14} SIZE\n", "IMAGE", "ID");
    for image in images {
        let id = image.id.trim_start_matches("sha256:").get(..12).unwrap_or_default();
        // It was loaded without a name, or another image has its name now.
        let unnamed = ["<none>".to_owned()];
        let names = if image.names.is_empty() { &unnamed[..] } else { &image.names };
        for name in names {
            out.push_str(&format!("{name:<60} {id:<14} {:.1} MB\n", image.size_bytes as f64 / 1e6));
        }
    }
    out
}
