//! The work of `stead image` on the image store. The command does it itself if it may open the store, and asks the
//! server otherwise.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use stead_client::routes::images::Order;
use stead_file_tree::room::Room;
use stead_host::ImageStore;
use stead_host::workspace::Workspace;
use stead_io::task;
use stead_node::action::{self, Credentials};

use crate::config::{Config, DESCRIPTION};

/// `docker save` prepares the whole archive before its first byte.
const SILENCE_MAX: Duration = Duration::from_secs(600);
/// Stands for the name of an image that was loaded without one, or whose name another image has now.
const UNNAMED: &str = "<none>";
const SHORT_ID_DIGITS: usize = 12;

type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

pub fn check_cluster(data_dir: &Path) -> Result<()> {
    ensure!(data_dir.join(DESCRIPTION).exists(), "there is no cluster in {}; `stead up` makes one", data_dir.display());
    Ok(())
}

fn store(data_dir: &Path) -> Result<ImageStore> {
    check_cluster(data_dir)?;
    crate::node::image_store(data_dir).with_context(|| format!("open the images of {}", data_dir.display()))
}

/// Returns what the command prints.
pub fn perform(data_dir: &Path, order: &Order, progress: Progress) -> Result<String> {
    let store = store(data_dir)?;
    match order {
        Order::List => Ok(table(&store.list())),
        Order::Remove(name) => {
            let image = resolve(&store.list(), name)?;
            ensure!(store.remove(&image, &BTreeSet::new())?, "there is no image {name}; `stead image ls` lists them");
            Ok(format!("removed {name}\n"))
        }
        Order::Pull { name, login } => {
            let credentials = login.as_ref().map(|(user, password)| Credentials::of(user, password));
            let registries = Config::read(data_dir)?.map(|config| config.registries()).unwrap_or_default();
            let image = stead_host::pull_image(&store, name, credentials.as_ref(), &registries, progress)?;
            let asked = stead_node::image::name::ImageName::parse(name).map(|name| name.to_string()).ok();
            Ok(format!(
                "pulled {}\n",
                image
                    .names
                    .iter()
                    .find(|one| Some(*one) == asked.as_ref())
                    .or(image.names.first())
                    .unwrap_or(&image.id)
            ))
        }
    }
}

pub fn load(data_dir: &Path, archive: &Path, progress: Progress) -> Result<String> {
    let images = stead_host::load_images(&store(data_dir)?, archive, progress)?;
    let names = images
        .iter()
        .flat_map(|image| if image.names.is_empty() { std::slice::from_ref(&image.id) } else { &image.names });
    Ok(names.map(|name| format!("loaded {name}\n")).collect())
}

pub(super) async fn serve(data_dir: &Path, order: &[u8]) -> Result<String> {
    let (data_dir, order) = (data_dir.to_owned(), serde_json::from_slice(order)?);
    task::spawn_blocking(move || perform(&data_dir, &order, &|_, _| {})).await?
}

/// The file's name becomes that of an image which has only a tag.
pub(super) async fn receive(data_dir: &Path, file: &str, mut body: Incoming) -> Result<String> {
    let (data_dir, runtime) = (data_dir.to_owned(), tokio::runtime::Handle::current());
    let name = Path::new(file).file_name().unwrap_or("image".as_ref()).to_owned();
    let work = move || {
        let workspace = Workspace::create(&data_dir)?;
        let (path, mut room) = (workspace.directory().join(name), Room::of(&data_dir)?);
        let mut archive = std::fs::File::create(&path)?;
        while let Some(frame) = runtime.block_on(tokio::time::timeout(SILENCE_MAX, body.frame()))? {
            let piece = frame?.into_data().unwrap_or_default();
            room.take(piece.len() as u64)?;
            archive.write_all(&piece)?;
        }
        load(&data_dir, &path, &|_, _| {})
    };
    task::spawn_blocking(work).await?
}

fn short_id(image: &action::Image) -> &str {
    image.id.trim_start_matches("sha256:").get(..SHORT_ID_DIGITS).unwrap_or_default()
}

/// Turns a word of the table into one that the store knows. Fewer digits are no ID, because `db` is a name.
fn resolve(images: &[action::Image], word: &str) -> Result<String> {
    let digits = word.trim_start_matches("sha256:");
    let id_start = format!("sha256:{digits}");
    let is_meant = |image: &&action::Image| match word {
        UNNAMED => image.names.is_empty(),
        _ => digits.len() >= SHORT_ID_DIGITS && image.id.starts_with(&id_start),
    };
    let ids: Vec<&str> = images.iter().filter(is_meant).map(|image| image.id.as_str()).collect();
    match ids[..] {
        [] if word == UNNAMED => bail!("there is no image without a name"),
        [] => Ok(word.to_owned()),
        [id] => Ok(id.to_owned()),
        _ => bail!("{word} stands for several images; name one of {}", ids.join(", ")),
    }
}

fn table(images: &[action::Image]) -> String {
    let mut out = format!("{:<60} {:<14} SIZE\n", "IMAGE", "ID");
    for image in images {
        let id = short_id(image);
        let unnamed = [UNNAMED.to_owned()];
        let names = if image.names.is_empty() { &unnamed[..] } else { &image.names };
        for name in names {
            out.push_str(&format!("{name:<60} {id:<14} {:.1} MB\n", image.size_bytes as f64 / 1e6));
        }
    }
    out
}
