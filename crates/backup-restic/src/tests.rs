//! Tasks on a repository in a directory, with the real restic as the judge.

mod thin;

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, LazyLock};

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use rustic_core::repofile::{BlobType, IndexFile};
use serde::de::DeserializeOwned;

use crate::backend::path_in;
use crate::index::Index;
use crate::open::Opened;
use crate::{Access, Backup, Kind, Member, Mode, Report, Source, Task};

pub struct Fixture {
    dir: PathBuf,
    access: Access,
}

impl Fixture {
    fn empty() -> Fixture {
        let dir = std::env::temp_dir().join(format!("stead-repository-{}", stead_io::random::number().unwrap()));
        let url = format!("local:{}/repository", dir.display());
        std::fs::create_dir_all(dir.join("volume")).unwrap();
        Fixture {
            access: Access::new(&url, &[("RESTIC_PASSWORD".into(), "x".into())].into(), crate::Spelling::Literal)
                .unwrap(),
            dir,
        }
    }

    pub fn new() -> Fixture {
        // Deriving a key takes seconds without optimisation.
        static FIRST: LazyLock<(Access, String)> = LazyLock::new(|| {
            let first = Fixture::empty();
            let (access, _): (Access, Vec<Backup>) = first.run(Task::Open { may_create: true }).unwrap();
            (access, first.sh("tar cz repository | base64 -w0"))
        });
        let mut fixture = Fixture::empty();
        fixture.sh(&format!("echo {} | base64 -d | tar xz", FIRST.1));
        fixture.access.cache = Some(fixture.dir.join("cache"));
        fixture.access.key = FIRST.0.key.clone();
        fixture
    }

    pub fn opened(&self) -> Opened {
        Opened::new(&self.access, false, &Arc::default()).unwrap()
    }

    fn try_sh(&self, script: &str) -> Result<String, String> {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&self.dir).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    #[track_caller]
    pub fn sh(&self, script: &str) -> String {
        self.try_sh(script).unwrap()
    }

    pub fn restic(&self, words: &str) -> Result<String, String> {
        self.try_sh(&format!("RESTIC_PASSWORD=x restic --no-cache -r repository {words}"))
    }

    fn run<T: DeserializeOwned>(&self, task: Task) -> Result<T> {
        Ok(serde_json::from_value(crate::tasks::perform(&self.access, task, &Arc::default())?)?)
    }

    fn member(&self, directory: &str) -> Vec<Member> {
        vec![Member { name: "claims/data".into(), path: self.dir.join(directory) }]
    }

    fn source(&self) -> Vec<Source> {
        vec![Source { name: "claims/data".into(), path: self.dir.join("volume"), ..Source::default() }]
    }

    fn save(&self, set: &str, members: Vec<Source>) -> Backup {
        let backup = Backup {
            set: set.into(),
            volumes: 1,
            ..Backup::new(stead_io::random::number().unwrap(), "nightly", "", Timestamp::now())
        };
        self.run::<u64>(Task::Save { backup: backup.clone(), members }).unwrap();
        backup
    }

    /// Keeps a copy of the volume under the id, which it returns.
    fn back_up(&self, set: &str) -> String {
        self.commit(self.save(set, self.source()))
    }

    fn commit(&self, backup: Backup) -> String {
        let id = backup.id.clone();
        self.sh(&format!("cp -a volume {id}; mkdir -p record"));
        self.run::<()>(Task::Commit { backup, record: self.dir.join("record"), members: vec!["claims/data".into()] })
            .unwrap();
        id
    }

    fn restore(&self, id: &str) -> Result<()> {
        self.sh("rm -rf restored");
        self.run::<()>(Task::Restore { backup: id.into(), members: self.member("restored") })?;
        self.sh(&format!("diff -r {id} restored"));
        Ok(())
    }

    fn damaged(&self) -> Vec<String> {
        self.run::<Report>(Task::Check { part: 0, parts: 1 })
            .unwrap()
            .damaged
            .into_iter()
            .map(|backup| backup.id)
            .collect()
    }

    fn examined(&self) -> Vec<String> {
        self.run::<Report>(Task::Examine).unwrap().damaged.into_iter().map(|backup| backup.id).collect()
    }

    fn prune(&self, forgotten: &[&String]) -> Result<()> {
        self.run(Task::Prune {
            forgotten: forgotten.iter().map(|id| id.to_string()).collect(),
            patience: Default::default(),
        })
    }

    fn change_index(&self, change: impl Fn(&mut IndexFile)) {
        let opened = self.opened();
        for (id, bytes) in opened.backend.read_all("index").unwrap() {
            let mut file = opened.cipher.decode(&bytes).unwrap();
            change(&mut file);
            opened.backend.add("index", opened.cipher.encode(&file).unwrap()).unwrap();
            opened.backend.remove(&path_in("index", &id)).unwrap();
        }
    }

    fn pass_a_day(&self) {
        self.change_index(|file| {
            for pack in file.packs.iter_mut().chain(&mut file.packs_to_delete) {
                pack.time = pack.time.map(|time| time - SignedDuration::from_hours(24));
            }
        });
    }

    fn largest_pack(&self, kind: BlobType) -> String {
        let packs = Index::read(&self.opened()).unwrap().packs;
        let pack = packs.iter().filter(|pack| pack.entry.blob_type() == kind).max_by_key(|pack| pack.entry.pack_size());
        format!("repository/{}", crate::backend::path_of(rustic_core::FileType::Pack, &pack.unwrap().entry.id))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

const TABLE: &str = "head -c 100000 /dev/urandom > volume/table";

#[test]
#[ignore = "needs restic"]
fn pruning_frees_unused_data_and_keeps_a_tree_that_equals_a_file() {
    let fixture = Fixture::new();
    fixture.sh(r#"mkdir volume/empty; echo '{"nodes":[]}' > volume/graph.json"#);
    let mut last = fixture.back_up("db");
    for _ in 0..4 {
        fixture.sh(TABLE);
        let before = std::mem::replace(&mut last, fixture.back_up("db"));
        fixture.pass_a_day();
        fixture.prune(&[&before]).unwrap();
        fixture.restore(&last).unwrap();
    }
    assert_eq!(fixture.sh("find repository/data -size +90k | wc -l"), "2\n", "the table, and the one that is marked");
    fixture.restic("check --read-data").unwrap();
}

#[test]
#[ignore = "needs restic"]
fn data_that_an_earlier_release_has_marked_by_mistake_comes_back() {
    let fixture = Fixture::new();
    fixture.sh(r#"mkdir volume/empty; echo '{"nodes":[]}' > volume/graph.json"#);
    let id = fixture.back_up("db");
    fixture.change_index(|file| file.packs_to_delete.append(&mut file.packs));
    fixture.pass_a_day();
    fixture.restore(&id).unwrap();
    fixture.prune(&[]).unwrap();
    fixture.restic("check --read-data").unwrap();
}

#[test]
#[ignore = "needs restic"]
fn a_new_backup_does_not_build_on_a_lost_or_corrupt_pack() {
    let flip = "printf damage | dd bs=1 seek=40 conv=notrunc of=";
    for (kind, harm) in
        [(BlobType::Data, "rm "), (BlobType::Data, flip), (BlobType::Data, "truncate -s 99 "), (BlobType::Tree, flip)]
    {
        let fixture = Fixture::new();
        fixture.sh(&format!("{TABLE}; mkdir -p volume/a/b/c"));
        let first = fixture.back_up("db");
        fixture.sh(&format!("{harm}{}", fixture.largest_pack(kind)));
        assert_eq!(fixture.damaged(), [first.as_str()], "{harm}");
        assert_eq!(Kind::of(&fixture.restore(&first).unwrap_err()), Kind::Damaged);
        assert_eq!(Kind::of(&fixture.prune(&[]).unwrap_err()), Kind::Damaged);
        fixture.restore(&fixture.back_up("db")).unwrap();
        fixture.prune(&[&first]).unwrap();
        assert!(fixture.damaged().is_empty());
        fixture.restic("check --read-data").unwrap();
    }
}

#[test]
#[ignore = "needs restic"]
fn a_backup_is_compared_with_its_record() {
    let fixture = Fixture::new();
    fixture.sh(TABLE);
    let other = fixture.back_up("other");
    let id = fixture.back_up("db");
    fixture.restic(&format!("forget latest --tag stead-backup={id} --path /claims/data")).unwrap();
    assert_eq!(fixture.damaged(), [id.as_str()]);
    // A part whose file is cut short, as `restic repair snapshots` leaves it.
    fixture.sh(": > volume/table");
    let backup = Backup { id: id.clone(), ..Backup::default() };
    fixture.run::<u64>(Task::Save { backup, members: fixture.source() }).unwrap();
    assert_eq!(fixture.damaged(), [id.as_str()]);
    assert!(format!("{:#}", fixture.restore(&id).unwrap_err()).contains("0 of 100000 bytes"));
    fixture.restore(&other).unwrap();
}

#[test]
#[ignore = "needs restic"]
fn restic_forget_keeps_the_newest_backup_of_each_set() {
    let fixture = Fixture::new();
    let ids = ["db", "db", "queue"].map(|set| fixture.back_up(set));
    // This one fails before its record.
    fixture.save("db", fixture.source());
    fixture.restic("forget --keep-last 1 --prune").unwrap();
    assert_eq!(ids.map(|id| fixture.restore(&id).is_ok()), [false, true, true]);
    assert!(fixture.damaged().is_empty());
}

#[test]
fn an_unreadable_snapshot_stops_pruning_but_no_backup_or_restore() {
    let fixture = Fixture::new();
    fixture.sh(&format!("echo > repository/snapshots/{0}; echo > repository/index/{0}", "0".repeat(64)));
    fixture.restore(&fixture.back_up("db")).unwrap();
    assert_eq!(fixture.run::<Report>(Task::Check { part: 0, parts: 1 }).unwrap().unreadable.len(), 2);
    assert_eq!(Kind::of(&fixture.prune(&[]).unwrap_err()), Kind::Damaged);
}

#[test]
fn a_repository_is_created_once_and_opens_with_a_stray_key() {
    let fixture = Fixture::empty();
    let open = || Opened::new(&fixture.access, true, &Arc::default()).unwrap().id;
    let ids = std::thread::scope(|scope| [scope.spawn(open), scope.spawn(open)].map(|thread| thread.join().unwrap()));
    assert_eq!(ids[0], ids[1]);
    // As if its creation had been killed.
    fixture.sh("rm repository/config");
    let id = open();
    assert_eq!(fixture.sh("ls repository/keys | wc -l"), "1\n");
    let other = Fixture::new();
    fixture.sh(&format!("cp {}/repository/keys/* repository/keys/{}", other.dir.display(), "0".repeat(64)));
    assert_eq!(open(), id);
}

#[test]
fn restricted_modes_remove_or_write_nothing() {
    let mut fixture = Fixture::new();
    fixture.access.mode = Mode::AppendOnly;
    let id = fixture.back_up("db");
    assert_eq!(Kind::of(&fixture.prune(&[&id]).unwrap_err()), Kind::Refused);
    fixture.access.mode = Mode::ReadOnly;
    let times = || fixture.sh("find repository -printf '%p %T@\n'");
    let before = times();
    fixture.restore(&id).unwrap();
    assert!(fixture.damaged().is_empty());
    assert!(fixture.run::<u64>(Task::Save { backup: Backup::default(), members: fixture.source() }).is_err());
    assert_eq!(times(), before);
}

#[test]
fn a_forged_record_changes_neither_the_age_nor_the_guard_of_a_backup() {
    let mut fixture = Fixture::new();
    fixture.access.mode = Mode::AppendOnly;
    fixture.back_up("db");
    fixture.sh("touch -d @60 repository/snapshots/*");
    let listed = |fixture: &Fixture| fixture.run::<(Access, Vec<Backup>)>(Task::Open { may_create: false }).unwrap().1;
    let real = listed(&fixture).remove(0);
    assert!(real.is_append_only);
    assert_eq!(real.received.unwrap().as_second(), 60);
    fixture.access.mode = Mode::ReadWrite;
    fixture.commit(Backup { time: Timestamp::now(), ..real.clone() });
    let [found] = &listed(&fixture)[..] else { panic!() };
    assert!(found.is_append_only && found.time == real.time && found.received > real.received);
}

#[test]
#[ignore = "needs root"]
fn a_drill_writes_nothing_if_its_data_does_not_fit() {
    let mut fixture = Fixture::new();
    fixture.sh("head -c 2M /dev/urandom > volume/large");
    let backup = fixture.back_up("db");
    fixture.access.checks_room_first = true;
    fixture.restore(&backup).unwrap();
    fixture.sh("mkdir small; mount -t tmpfs -o size=1M none small");
    let outcome = fixture.run::<()>(Task::Restore { backup, members: fixture.member("small/data") });
    assert_eq!(fixture.sh("ls -A small; umount small"), "");
    assert!(format!("{:#}", outcome.unwrap_err()).contains("no room for the copy: it needs 3 MiB"));
}

#[test]
fn no_backup_builds_on_data_that_a_restore_has_found_corrupt() {
    let fixture = Fixture::new();
    fixture.sh("head -c 100k /dev/urandom > volume/large");
    let first = fixture.back_up("db");
    fixture.sh(&format!("echo rotten | dd of={} seek=9 conv=notrunc", fixture.largest_pack(BlobType::Data)));
    assert_eq!(Kind::of(&fixture.restore(&first).unwrap_err()), Kind::Damaged);
    fixture.restore(&fixture.back_up("db")).unwrap();
    fixture.restore(&first).unwrap();
}

#[test]
fn an_examination_notices_lost_files_and_noted_packs() {
    let fixture = Fixture::new();
    fixture.sh("head -c 300000 /dev/urandom > volume/first");
    let old = fixture.back_up("db");
    assert!(fixture.examined().is_empty());
    fixture.sh("head -c 900000 /dev/urandom > volume/second");
    let new = fixture.back_up("db");
    assert!(fixture.examined().is_empty());
    let largest = fixture.sh("ls -S repository/data/*/* | head -1");
    for (path, lost) in [(largest.trim(), vec![&new]), ("repository/index", vec![&old, &new])] {
        fixture.sh(&format!("mv {path} aside"));
        assert_eq!(Vec::from_iter(&fixture.examined()), lost);
        fixture.sh(&format!("mv --no-target-directory aside {path}"));
        assert!(fixture.examined().is_empty());
    }
    fixture.sh(&format!("printf rotten | dd of={} seek=1 conv=notrunc", largest.trim()));
    assert!(fixture.examined().is_empty());
    assert_eq!([fixture.damaged(), fixture.examined()], [[new.clone()], [new]]);
}
