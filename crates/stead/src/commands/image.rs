//! `stead image`: changes the image store that all nodes of a machine share. Its owner can do so while the cluster is
//! down; other users ask the server.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Error, Result, bail, ensure};
use stead_cli::flags::{Build, Image, Pull};
use stead_client::routes::images::Order;
use stead_client::{Client, profile, rights};
use stead_node::image::name::ImageName;
use stead_serve::admin::images;

use crate::terminal::{out, progress};
use crate::umask;

pub const LOADER: &str = "load-image";
/// Programs that may have an image that was built on this machine. Both know `image inspect` and `save`.
const STORES: [&str; 2] = ["docker", "podman"];
/// Those that need no daemon come first.
const BUILDERS: [&str; 3] = ["buildah", "podman", "docker"];

/// # Errors
/// When the data directory has no cluster, or the image cannot be built, loaded, pulled or removed.
pub fn run(image: &Image) -> Result<()> {
    let print = |text: String| out::text(format_args!("{text}"));
    match image {
        Image::Load { files, cluster } => files.iter().try_for_each(|file| load(&cluster.data_dir, file).map(print)),
        Image::Build(asked) => build(asked).map(print),
        Image::Pull(pull) => {
            perform(&pull.cluster.data_dir, &Order::Pull { name: pull.name.clone(), login: login(pull)? }).map(print)
        }
        Image::Ls { cluster } => perform(&cluster.data_dir, &Order::List).map(print),
        Image::Rm { name, cluster } => perform(&cluster.data_dir, &Order::Remove(name.clone())).map(print),
    }
}

pub fn is_installed(program: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .any(|directory| directory.join(program).is_file())
}

/// Without a user namespace an ordinary user cannot give files their owners.
fn needless(data_dir: &Path, name: &str) -> Option<String> {
    let is_users = !rustix::process::geteuid().is_root() && profile::description(data_dir)["nodes"] == 0;
    is_users.then(|| format!("skipped {name}: this cluster runs no containers, so it needs no images\n"))
}

fn perform(data_dir: &Path, order: &Order) -> Result<String> {
    rights::check_api(data_dir)?;
    let work = |progress: &(dyn Fn(u64, u64) + Sync)| match rights::is_foreign(data_dir) {
        true => Ok(Client::new(data_dir).images(order)?),
        false => umask::with_usual(|| images::perform(data_dir, order, progress)),
    };
    let Order::Pull { name, .. } = order else { return work(&|_, _| {}) };
    needless(data_dir, name)
        .map_or_else(|| progress::during(&format!("pulling {name}"), |bar| work(&|done, all| bar.set(done, all))), Ok)
}

fn login(pull: &Pull) -> Result<Option<(String, String)>> {
    let mut password = pull.password.clone();
    if pull.password_stdin {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).context("read the password")?;
        password = Some(line.trim_end_matches(['\r', '\n']).to_owned());
    }
    ensure!(pull.username.is_some() == password.is_some(), "--username and --password go together");
    Ok(pull.username.clone().zip(password))
}

/// Loads an archive or, if there is no such file, the image of that name that docker or podman has.
pub fn load(data_dir: &Path, file: &str) -> Result<String> {
    check_cluster(data_dir)?;
    // Standard input, as for other commands.
    let path = Path::new(if file == "-" { "/dev/stdin" } else { file });
    let has = |program: &str| {
        let mut look = Command::new(program);
        look.args(["image", "inspect", "--", file]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        look.status().is_ok_and(|status| status.success())
    };
    match STORES.iter().find(|program| !path.exists() && has(program)) {
        Some(program) => load_output(data_dir, file, program, &["save", "--", file]),
        None => load_archive(data_dir, file, path),
    }
}

fn check_cluster(data_dir: &Path) -> Result<()> {
    if rights::is_foreign(data_dir) { rights::check_api(data_dir) } else { images::check_cluster(data_dir) }
}

fn build(asked: &Build) -> Result<String> {
    check_cluster(&asked.cluster.data_dir)?;
    let builder = BUILDERS
        .into_iter()
        .find(|one| is_installed(one))
        .context("a builder is needed: install buildah, podman or docker")?;
    // The whole name, because buildah and podman would put a short one below localhost/.
    let name =
        ImageName::parse(&asked.tag).map_err(Error::msg).with_context(|| format!("--tag {}", asked.tag))?.to_string();
    let mut command = Command::new(builder);
    command.args(["build", "--tag", &name]).args(asked.build_opt.iter().map(|flag| format!("--{flag}")));
    let status = command
        .args(asked.file.iter().flat_map(|file| ["--file".as_ref(), file.as_os_str()]))
        .arg(Path::new(".").join(&asked.context))
        .status()?;
    ensure!(status.success(), "`{builder} build` failed ({status})");
    let archive = format!("docker-archive:/dev/stdout:{name}");
    let words: &[&str] = if builder == "buildah" { &["push", "--quiet", &name, &archive] } else { &["save", &name] };
    load_output(&asked.cluster.data_dir, &asked.tag, builder, words)
}

fn load_output(data_dir: &Path, name: &str, program: &str, words: &[&str]) -> Result<String> {
    let mut save = Command::new(program).args(words).stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let archive = save.stdout.take().context("read what is saved")?;
    let loaded = load_archive(data_dir, name, &PathBuf::from(format!("/proc/self/fd/{}", archive.as_raw_fd())));
    // It ends now, also if the rest of the archive was not read.
    drop(archive);
    let status = save.wait().with_context(|| format!("wait for {program}"))?;
    match loaded {
        Err(_) if status.code().is_some_and(|code| code != 0) => {
            bail!("`{program} {} {name}` failed ({status})", words[0])
        }
        loaded => loaded,
    }
}

/// Unpacks in the cluster's user namespace, which docker, podman and the command of `stead run` must not inherit.
pub fn loader(arguments: &[String]) -> Result<()> {
    let [data_dir, name, path] = arguments else { bail!("this is an internal command") };
    crate::rootless::own_files(data_dir.as_ref())?;
    out::text(format_args!("{}", unpack(data_dir.as_ref(), name, path.as_ref())?));
    Ok(())
}

fn load_archive(data_dir: &Path, name: &str, path: &Path) -> Result<String> {
    if !stead_io::user::is_rootless_cluster(data_dir) {
        return unpack(data_dir, name, path);
    }
    let mut loader = Command::new("/proc/self/exe");
    loader.arg(LOADER).arg(data_dir).arg(name).stderr(Stdio::inherit());
    if path.starts_with("/proc/self") {
        loader.arg("/dev/stdin").stdin(File::open(path)?);
    } else {
        loader.arg(path).stdin(Stdio::inherit());
    }
    let done = loader.output()?;
    ensure!(done.status.success(), "{name} was not loaded");
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

fn unpack(data_dir: &Path, name: &str, path: &Path) -> Result<String> {
    let loaded = progress::during(&format!("loading {name}"), |bar| match needless(data_dir, name) {
        Some(note) => Ok(note),
        None if rights::is_foreign(data_dir) => send(data_dir, path),
        None => umask::with_usual(|| images::load(data_dir, path, &|done, all| bar.set(done, all))),
    });
    loaded.with_context(|| format!("load {name}"))
}

fn send(data_dir: &Path, path: &Path) -> Result<String> {
    let archive: Box<dyn Read> = if path == "/dev/stdin" {
        // Another user's pipe cannot be opened again.
        Box::new(std::io::stdin())
    } else if path.is_dir() {
        let (reader, writer) = std::io::pipe()?;
        let directory = path.to_owned();
        // The server notices what is missing.
        std::thread::spawn(move || tar::Builder::new(writer).append_dir_all(".", directory));
        Box::new(reader)
    } else {
        Box::new(File::open(path)?)
    };
    Ok(Client::new(data_dir).load_images(&path.file_name().unwrap_or_default().to_string_lossy(), archive)?)
}
