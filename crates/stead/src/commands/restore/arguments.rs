//! Reads the words that the commands for backups have in common: a target, a place and a time.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use stead_api::Key;
use stead_client::{Client, kubeconfig};
use stead_control::names::REPOSITORY;
use stead_kinds::stead::repository::RepositorySpec;
use stead_planner::target::Target;

use crate::commands::catalog::entry::is_repository;

/// Without `--namespace`, that of the user's context counts.
pub fn target(text: &str, namespace: Option<&str>, data_dir: &Path) -> Result<Target> {
    let of_context = || kubeconfig::access::find(None, data_dir).map_or("default".into(), |access| access.namespace);
    let target = Target::parse(text, &namespace.map_or_else(of_context, str::to_owned));
    let target =
        target.with_context(|| format!("{text:?} is no name of an object such as sts/db, deploy/wiki or ns/shop"))?;
    ensure!(namespace.is_none_or(|name| name == target.namespace), "--namespace names another one than {target}");
    Ok(target)
}

/// Tells `sts/db` from the path of an archive, which the same argument has always taken.
pub fn resembles_target(argument: &Path) -> Option<&str> {
    let text = argument.to_str().filter(|text| text.contains('/') && !argument.is_file())?;
    let target = Target::parse(text, "default")?;
    let has_extension = [".tar", ".gz", ".tgz", ".zst"].iter().any(|end| text.ends_with(end));
    (!has_extension && (target.has_built_in_kind() || !argument.parent()?.exists())).then_some(text)
}

/// The URL of the BackupRepository with this name.
pub fn repository_url(name: &str, data_dir: &Path) -> Option<String> {
    if !stead_api::names::dns1123_subdomain(name).is_empty() {
        return None;
    }
    let object = Client::new(data_dir).object(&Key::new(REPOSITORY, "", name)).ok()??;
    Some(RepositorySpec::of_value(&object).ok()?.url)
}

/// The same, but a file or a directory of archives with that name goes first, and any other word stays.
pub fn place(word: &str, data_dir: &Path) -> String {
    match repository_url(word, data_dir) {
        Some(url) if Path::new(word).exists() && !is_repository(Path::new(word)) => {
            crate::complain!("stead: this uses ./{word}, which exists; for the repository {word}, write {url}");
            word.to_owned()
        }
        url => url.unwrap_or(word.to_owned()),
    }
}

pub fn resolve(path: &mut PathBuf, data_dir: &Path) {
    if let Some(word) = path.to_str() {
        *path = place(word, data_dir).into();
    }
}

/// `--before`, in the time zone of this machine unless it names another.
pub fn time(text: &str) -> Result<Timestamp> {
    let zone = match std::env::var("TZ") {
        Ok(name) if !name.is_empty() => {
            TimeZone::get(name.trim_start_matches(':')).or(TimeZone::posix(&name)).context("TZ")?
        }
        _ => std::fs::read("/etc/localtime").map_or(Ok(TimeZone::UTC), |data| TimeZone::tzif("local", &data))?,
    };
    time_in(text.trim(), stead_io::clock::now(), &zone).with_context(|| {
        format!("--before {text:?} is no time such as 14:05, \"2027-03-01 14:05\" or 2027-03-01T13:05:00Z")
    })
}

/// A time of day is the last one that has passed.
fn time_in(text: &str, now: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time);
    } else if let Ok(time) = text.parse::<DateTime>() {
        return zone.to_timestamp(time).ok();
    }
    let (text, zone) = text.strip_suffix('Z').map_or((text, zone.clone()), |text| (text, TimeZone::UTC));
    let (hours, rest) = text.split_once(':').filter(|_| text.chars().all(|one| one == ':' || one.is_ascii_digit()))?;
    let time: Time = format!("{hours:0>2}:{rest}").parse().ok()?;
    let now = zone.to_datetime(now);
    let day = if time <= now.time() { now.date() } else { now.date().yesterday().ok()? };
    zone.to_timestamp(day.to_datetime(time)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        let read = |text| time_in(text, "2027-03-02T10:00Z".parse().unwrap(), &berlin).map(|time| time.to_string());
        for text in ["14:05", "13:05Z", "2027-03-01 14:05", "2027-03-01T13:05:00Z"] {
            assert_eq!(read(text).unwrap(), "2027-03-01T13:05:00Z", "{text}");
        }
        assert_eq!(read("9:05:30").unwrap(), "2027-03-02T08:05:30Z");
        for text in ["14", "25:00", "14:05+03", "noon"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn paths_of_archives_are_no_targets() {
        for (text, is_target) in
            [("sts/db", true), ("kafka/a", true), ("deploy/a.tar", false), ("src/a", false), ("db", false)]
        {
            assert_eq!(resembles_target(Path::new(text)).is_some(), is_target, "{text}");
        }
    }
}
