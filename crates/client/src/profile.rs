//! Clusters with a name (`--profile NAME`): where their data is, and which port a new one gets.
//!
//! The name is the data directory's and the context's. The cluster without a name is called `stead`.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use stead_json::Value;

/// The default of `--data-dir`.
pub const DATA_DIR: &str = "/var/lib/stead";
/// Has a data directory for each name.
const DIRECTORY: &str = "/var/lib/stead-profiles";
/// The name of the cluster in the default data directory.
const DEFAULT: &str = "stead";
/// The longest name: it is a file's name and part of others.
const NAME_BYTES_MAX: usize = 63;
/// The port of the first cluster. Others get the next free ones.
const API_PORT: u16 = 6443;
/// How many ports to try.
const PORTS_MAX: u16 = 1000;

/// The data directory of the cluster with this name.
///
/// # Errors
/// When no cluster can have the name.
pub fn data_dir(name: &str) -> Result<PathBuf, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.len() > NAME_BYTES_MAX
        || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name.chars().all(is_plain)
    {
        return Err("a name has letters, digits, dots and dashes, and begins with a letter or digit".to_owned());
    }
    Ok(if name == DEFAULT { DATA_DIR.into() } else { Path::new(DIRECTORY).join(name) })
}

/// An ordinary user's counterpart of one of the machine's directories.
fn of_user(of_machine: &Path) -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")?.join(".local/share")))?;
    let below = of_machine.strip_prefix("/var/lib").ok()?;
    (!stead_io::user::is_root()).then(|| base.join(below))
}

/// An ordinary user means their own cluster of a name, unless they have none, start none, and the machine has one.
pub fn for_caller(of_machine: PathBuf, starts_own: bool) -> PathBuf {
    let is_writable = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    let has_cluster = |path: &Path| path.join("cluster.json").try_exists().unwrap_or(true);
    let own = of_user(&of_machine).filter(|_| !is_writable(&of_machine) && !is_writable("/var/lib".as_ref()));
    own.filter(|own| starts_own || own.join("cluster.json").exists() || !has_cluster(&of_machine)).unwrap_or(of_machine)
}

/// The name of the cluster in a data directory, if `--profile` selects it.
pub fn name_of(data_dir: &Path) -> Option<&str> {
    let is =
        |path: &Path, known: &str| path == Path::new(known) || of_user(known.as_ref()).is_some_and(|own| own == path);
    if is(data_dir, DATA_DIR) {
        return Some(DEFAULT);
    }
    data_dir.parent().filter(|parent| is(parent, DIRECTORY))?;
    data_dir.file_name()?.to_str()
}

/// The systemd unit of a cluster: `stead`, or `stead-NAME` for one with a name.
pub fn unit(data_dir: &Path) -> String {
    match name_of(data_dir) {
        Some(name) if name != DEFAULT => format!("{DEFAULT}-{name}"),
        _ => DEFAULT.to_owned(),
    }
}

/// A port for a new cluster with a name, unless a flag chooses one.
pub fn choose_port(data_dir: &Path, api_port: &mut Option<String>) {
    let is_named = name_of(data_dir).is_some() && data_dir != Path::new(DATA_DIR);
    if !is_named || api_port.is_some() || data_dir.join("cluster.json").exists() {
        return;
    }
    // Those of clusters that are down count, too.
    let known: Vec<Value> = clusters().iter().map(|dir| description(dir)["apiPort"].clone()).collect();
    *api_port = free_port(&known).map(|port| port.to_string());
}

fn free_port(known: &[Value]) -> Option<u16> {
    let is_free =
        |port: &u16| !known.iter().any(|one| one == port) && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok();
    (API_PORT..API_PORT + PORTS_MAX).find(is_free)
}

/// The data directories of the clusters with a name, the default one first.
pub fn clusters() -> Vec<PathBuf> {
    let both = |path: &str| [PathBuf::from(path)].into_iter().chain(of_user(path.as_ref()));
    let entries = both(DIRECTORY).flat_map(std::fs::read_dir).flatten().flatten();
    let mut named: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    named.sort();
    named.splice(..0, both(DATA_DIR));
    named.retain(|dir| dir.join("cluster.json").exists());
    named
}

/// What the data directory's `cluster.json` says.
pub fn description(data_dir: &Path) -> Value {
    let text = std::fs::read(data_dir.join("cluster.json")).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// ` --data-dir DIR` or ` --profile NAME` for a command that is printed; nothing for the default directory.
pub fn place(data_dir: &Path) -> String {
    match name_of(data_dir) {
        _ if data_dir == Path::new(DATA_DIR) => String::new(),
        Some(name) => format!(" --profile {name}"),
        None => format!(" --data-dir {}", quoted(&data_dir.to_string_lossy())),
    }
}

/// Quotes a word for a shell.
pub fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/-_.:,=+@".contains(letter);
    match word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn a_name_is_a_data_directory_of_its_own() {
        assert_eq!(data_dir("shop").unwrap(), Path::new("/var/lib/stead-profiles/shop"));
        assert_eq!(data_dir("stead").unwrap(), Path::new(DATA_DIR));
        for wrong in ["", "..", ".a", "a/b", "-a", "a b", &"a".repeat(64)] {
            assert!(data_dir(wrong).is_err(), "{wrong:?}");
        }
        for name in ["shop", "stead", "v1.2"] {
            assert_eq!(name_of(&data_dir(name).unwrap()), Some(name));
        }
        assert_eq!(name_of(Path::new("/srv/shop")), None);
        let units = ["shop", "stead"].map(|name| unit(&data_dir(name).unwrap()));
        assert_eq!(units, ["stead-shop", "stead"]);
        assert_eq!(unit(Path::new("/srv/shop")), "stead");
    }

    #[test]
    fn a_port_is_free_when_nobody_has_it_or_will_want_it_back() {
        let first = free_port(&[]).unwrap();
        let second = free_port(&[json!(first)]).unwrap();
        assert!(second > first);
        let held = TcpListener::bind((Ipv4Addr::UNSPECIFIED, second));
        assert!(free_port(&[json!(first)]).unwrap() > second || held.is_err());
    }
}
