//! Backups that upload the live files first, and copy only what has changed since.

use stead_file_tree::copy::{Copies, Writers};

use super::*;
use crate::LiveVolume;
use crate::lock::{Lock, Sharing};

impl Fixture {
    fn preload(&self) {
        let [path, ledger, staging] = ["volume", "ledger", "none"].map(|name| self.dir.join(name));
        self.run::<()>(Task::Preload(vec![LiveVolume { path, excluded: Default::default(), ledger, staging }]))
            .unwrap();
    }

    fn change(&self, script: &str) {
        self.sh(&format!(
            "cd volume; put() {{ head -c $3 /dev/urandom | dd of=$1 bs=1K seek=$2 conv=notrunc; }}; {script}"
        ));
    }

    /// The script runs before the last pass.
    fn thin_copy(&self, meanwhile: &str) -> Vec<Source> {
        self.sh("rm -rf thin");
        let path = self.dir.join("thin");
        let mut copies = Copies::default();
        copies.add_without(&self.dir.join("volume"), &path, Default::default(), Some(self.dir.join("ledger"))).unwrap();
        copies.catch_up().unwrap();
        self.change(meanwhile);
        copies.settle(&Writers::default()).unwrap();
        copies.finish_without_sync().unwrap();
        vec![Source { path, is_thin: true, ..self.source().remove(0) }]
    }

    fn kibibytes(&self, directory: &str) -> u64 {
        self.sh(&format!("du -sk {directory} | cut -f 1")).trim().parse().unwrap()
    }

    /// A file's time says nothing before it is a second old.
    fn let_settle(&self) {
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
}

#[test]
#[ignore = "needs restic"]
fn a_backup_shows_the_moment_of_its_last_pass_whatever_was_uploaded_before() {
    let fixture = Fixture::new();
    let mut state = 7_u64;
    let mut draw = |count: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % count
    };
    let mut changes = || {
        let mut script = String::new();
        for _ in 0..3 {
            let [one, other] =
                [draw(5), draw(5)].map(|name| ["a", "d.x", "d/a", "d/b", "$(printf 'z\\377')"][name as usize]);
            let at = draw(2500);
            script += &match draw(10) {
                0 => format!("truncate -s {at}001 {one}"),
                1 => format!("fallocate -p -o {at}K -l 900K {one}"),
                2 => format!("mv {one} {other}"),
                3 => format!("ln -f {one} {other}"),
                4 => format!("rm {one}; mv d e; mv e d"),
                5 => format!("echo more >> {one}; chmod 64{} {other}", at % 8),
                6 => format!("put {one} {at} 700K"),
                _ => format!("put {one} {at} 9"),
            };
            script += " || true; ";
        }
        format!("set +e; {script}")
    };
    let describe = |tree: &str| fixture.sh(&format!("cd {tree}; find . -printf '%p %y %m %n %T@ %l\\n' | sort"));
    fixture.change("mkdir d; ln -s ../../kept d/link; touch ../kept; put a 0 2M; put d/a 900 1M");
    for round in 0..12 {
        fixture.change(&changes());
        if round % 2 == 0 {
            fixture.let_settle();
        }
        if round % 3 > 0 {
            fixture.preload();
        }
        fixture.change(&changes());
        let copy = fixture.thin_copy(&changes());
        fixture.sh("mv volume away");
        let backup = fixture.save("db", copy);
        fixture.sh("mv away volume");
        fixture.restore(&fixture.commit(backup)).unwrap();
        assert_eq!(describe("restored"), describe("volume"), "round {round}");
    }
    fixture.restic("check --read-data").unwrap();
    fixture.restic("restore latest --path /claims/data --target theirs").unwrap();
    fixture.sh("diff -r --no-dereference volume theirs/claims/data");
    assert_eq!(describe("theirs/claims/data"), describe("volume"));
}

#[test]
fn holes_links_and_renames_cost_nothing_and_a_write_one_chunk() {
    let fixture = Fixture::new();
    fixture.change("put same 0 2M; put old 0 2M; put index 0 9; truncate -s 1G index");
    fixture.let_settle();
    fixture.preload();
    let uploaded = fixture.kibibytes("repository/data");
    let copy = fixture.thin_copy("mv old new; ln new also; put index 1 9");
    let outline = copy[0].outline().unwrap();
    let staged = outline.files().filter(|(_, contents)| contents.staged.is_some()).map(|(path, _)| path);
    assert_eq!(Vec::from_iter(staged), ["also", "index"]);
    assert!(outline.data_bytes() < 5 << 20);
    fixture.restore(&fixture.commit(fixture.save("db", copy))).unwrap();
    assert!(fixture.kibibytes("repository/data") < uploaded + 100);
}

#[test]
#[ignore = "needs restic"]
fn data_that_has_moved_in_its_file_is_cut_as_restic_cuts_it() {
    let fixture = Fixture::new();
    fixture.change("put dump 0 12M");
    fixture.preload();
    fixture.change("{ echo first; cat dump; } > ../moved; cat ../moved > dump");
    fixture.restic("backup volume").unwrap();
    let uploaded = fixture.kibibytes("repository/data");
    fixture.preload();
    assert_eq!(fixture.kibibytes("repository/data"), uploaded);
}

#[test]
fn data_that_is_pruned_during_a_backup_is_read_again_unless_it_has_changed() {
    let fixture = Fixture::new();
    fixture.change("put table 0 100K");
    fixture.let_settle();
    fixture.preload();
    let members = fixture.thin_copy("");
    let prune = "rm -r repository/data/* repository/index/*";
    fixture.sh(prune);
    fixture.restore(&fixture.commit(fixture.save("db", members.clone()))).unwrap();
    fixture.sh(prune);
    fixture.change("put table 1 9");
    let error = fixture.run::<u64>(Task::Save { backup: Backup::default(), members }).unwrap_err();
    assert!(format!("{error:#}").contains("has lost data"), "{error:#}");

    fixture.sh("echo rotten >> ledger");
    fixture.restore(&fixture.commit(fixture.save("db", fixture.thin_copy("")))).unwrap();
}

#[test]
fn a_thin_copy_keeps_the_holes_between_small_writes() {
    let fixture = Fixture::new();
    let copy = fixture.thin_copy("for n in $(seq 40); do put index ${n}00 9; done");
    assert!(fixture.kibibytes("thin") < fixture.kibibytes("volume") + 100);
    fixture.restore(&fixture.commit(fixture.save("db", copy))).unwrap();
}

#[test]
fn an_upload_that_has_lost_its_lock_writes_no_index() {
    let fixture = Fixture::new();
    let opened = fixture.opened();
    let lock = Lock::take(&opened, Sharing::Shared, Default::default()).unwrap();
    fixture.change("put table 0 9; rm ../repository/locks/*");
    assert!(crate::commit::save_part(&opened, &lock, &Backup::default(), &fixture.source()).is_err());
    assert_eq!(fixture.sh("find repository -path '*/index/*'"), "");
}

#[test]
fn the_cache_spares_requests_and_hides_no_overwrite() {
    let fixture = Fixture::new();
    fixture.back_up("db");
    let listed = || fixture.run::<(Access, Vec<Backup>)>(Task::Open { may_create: false }).unwrap().1.len();
    assert_eq!(listed(), 1);
    fixture.sh("touch -d 2001-01-01 cache/*/snapshots/*");
    assert_eq!(listed(), 1);
    assert_eq!(fixture.sh("find cache/*/snapshots -type f -mtime -1"), "", "no file was fetched again");
    fixture.sh("truncate -s 9 cache/*/snapshots/*");
    assert_eq!(listed(), 1);
    fixture.sh("for file in repository/snapshots/*; do echo rotten | dd of=$file conv=notrunc; done");
    assert_eq!(listed(), 0);
}
