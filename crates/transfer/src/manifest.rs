//! `backup.json`, the first member of an archive: the volumes that the archive has, and those that it leaves out.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_kinds::persistentvolume::exclusions::Exclusions;
use stead_kinds::statefulset::addresses::Addresses;

pub const FILE: &str = "backup.json";
pub const FORMAT: u32 = 1;
/// The directory of an archive for the `local` and `hostPath` volumes.
pub const STATIC: &str = "static";
/// Earlier releases have no [`Gap`], and know [`Gap::Elsewhere`] by these words in the reason.
pub const ELSEWHERE: &str = "is on another machine";
/// The reason for the temporary snapshot of another backup, which nobody misses.
pub const FOR_UPLOAD: &str = "it exists only for an upload that is under way";
/// A reason keeps this many characters of its start and of its end. A path between them may have thousands.
const REASON_END_CHARS: usize = 150;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub format: u32,
    /// Whether the backup was made with `--volumes`.
    pub has_volumes: bool,
    pub volumes: Vec<Volume>,
    /// The moment of an archive. Earlier releases have not recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<jiff::Timestamp>,
    /// In a repository: the nodes of the machine whose settings the backup has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own_nodes: Vec<String>,
    /// A line for each set whose snapshot hooks have failed. Its volumes are in the backup nevertheless.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hook_failures: Vec<String>,
    /// A line for each set with a pod that was down, and so ran no hook.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed_hooks: Vec<String>,
    /// The images of its pods that were loaded from files. The backup has only their names.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub loaded_images: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<crate::layout::Layout>,
    /// The addresses that go with the data, where the objects have no pods or those of another moment.
    #[serde(skip)]
    pub addresses: Addresses,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// That of a PersistentVolume, or of a directory.
    pub name: String,
    /// For people: `claim shop/data-db-0`.
    pub of: String,
    /// In an archive: when its claim was created, or made anew on the same volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_created: Option<jiff::Timestamp>,
    /// Its directory in the archive.
    pub member: Option<String>,
    /// The path of a static volume on its machine.
    pub path: Option<PathBuf>,
    /// When a static volume had last changed, by which a restore recognises an older state of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_change: Option<jiff::Timestamp>,
    /// In a repository: a node of that machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Why the archive does not have it.
    pub left_out: Option<String>,
    /// The kind of that reason. Read it with [`Volume::gap()`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
    /// The paths that the backup does not have, by the wish of the claim.
    #[serde(default, skip_serializing_if = "Exclusions::is_empty")]
    pub excluded: Exclusions,
    /// Why that wish was not followed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Everything but directories.
    pub files: u64,
    pub bytes: u64,
}

/// Why a backup does not have a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Gap {
    /// Its claim asks for that, or Stead does not copy its kind of storage.
    ByDesign,
    /// Another machine has to copy it.
    Elsewhere,
    /// Its machine has tried and failed. A kind of a later release counts as this.
    #[serde(other)]
    Unreadable,
}

impl Manifest {
    pub fn new(has_volumes: bool, volumes: Vec<Volume>) -> Manifest {
        Manifest { format: FORMAT, has_volumes, volumes, ..Manifest::default() }
    }

    pub fn hook_error(&self) -> Option<String> {
        (!self.hook_failures.is_empty()).then(|| self.hook_failures.join("; "))
    }

    pub fn find(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }
}

impl Volume {
    /// `NAMESPACE/NAME`.
    pub fn claim(&self) -> Option<&str> {
        self.of.strip_prefix("claim ")
    }

    pub fn gap(&self) -> Option<Gap> {
        let why = self.left_out.as_ref()?;
        Some(self.gap.unwrap_or(if why.contains(ELSEWHERE) { Gap::Elsewhere } else { Gap::ByDesign }))
    }

    pub fn leave_out(&mut self, gap: Gap, why: &str) {
        // Pods choose the names of files, and the reason goes to a terminal.
        let mut why: Vec<char> = why.replace(char::is_control, " ").chars().collect();
        if why.len() > 2 * REASON_END_CHARS {
            why.splice(REASON_END_CHARS..why.len() - REASON_END_CHARS, ['…']);
        }
        *self = Volume {
            name: self.name.clone(),
            of: self.of.clone(),
            gap: Some(gap),
            left_out: Some(String::from_iter(why)),
            ..Volume::default()
        };
    }

    /// Whether people have to be told what the backup has of it.
    pub fn is_notable(&self) -> bool {
        self.left_out.as_ref().is_some_and(|why| why != FOR_UPLOAD)
            || !self.excluded.is_empty()
            || self.warning.is_some()
    }

    /// The node that its data was on, if the backup has that.
    pub fn home(&self) -> Option<&str> {
        self.node.as_deref().or(node_of(self.member.as_ref()?))
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.of)?;
        if let Some(why) = &self.left_out {
            return write!(f, " is left out: {why}");
        }
        write!(f, ": {} files, {} MiB", self.files, self.bytes.div_ceil(1 << 20))?;
        if !self.excluded.is_empty() {
            write!(f, ", without {}", self.excluded)?;
        }
        self.warning.iter().try_for_each(|warning| write!(f, "; {warning}"))
    }
}

/// The directory of a provisioned volume or a snapshot, in an archive.
pub fn member(node: &str, name: &str) -> String {
    format!("nodes/{node}/volumes/{name}")
}

pub fn node_of(member: &str) -> Option<&str> {
    member.strip_prefix("nodes/")?.split('/').next()
}

/// The value of [`Volume::of`] for a PersistentVolume or a VolumeSnapshotContent.
pub fn user_of(object: &stead_json::Value) -> String {
    let named = |(kind, field): (&str, &str)| {
        let reference = &object["spec"][field];
        Some(format!("{kind} {}/{}", reference["namespace"].as_str()?, reference["name"].as_str()?))
    };
    [("claim", "claimRef"), ("snapshot", "volumeSnapshotRef")].into_iter().find_map(named).unwrap_or("no claim".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_told_of_the_snapshot_of_an_upload() {
        let mut volume = Volume::default();
        volume.leave_out(Gap::ByDesign, FOR_UPLOAD);
        assert!(!volume.is_notable());
        volume.leave_out(Gap::ByDesign, "the snapshot is missing on its node");
        assert!(volume.is_notable());
    }

    #[test]
    fn only_the_reasons_of_earlier_releases_are_known_by_their_words() {
        let old = r#"{"name": "a", "of": "b", "files": 0, "bytes": 0, "leftOut": "it is on another machine, node c"}"#;
        let mut volume: Volume = serde_json::from_str(old).unwrap();
        assert_eq!(volume.gap(), Some(Gap::Elsewhere));
        volume.leave_out(Gap::Unreadable, &format!("/is on another machine\n{} is too deep", "/d".repeat(300)));
        let sent: Volume = serde_json::from_str(&serde_json::to_string(&volume).unwrap()).unwrap();
        assert_eq!(sent.gap(), Some(Gap::Unreadable));
        assert!(sent.left_out.is_some_and(|why| why.len() < 310 && why.ends_with("too deep") && !why.contains('\n')));
    }
}
