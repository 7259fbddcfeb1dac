use std::process::Command;

use rustix::fs::XattrFlags;

use super::*;
use crate::fixture::Scratch;

fn copy(from: &Path, to: &Path, meanwhile: impl FnOnce() -> io::Result<()>) -> io::Result<Copied> {
    let mut copies = Copies::default();
    copies.add(from, to)?;
    copies.catch_up()?;
    meanwhile()?;
    copies.settle(&Writers::default())?;
    Ok(copies.finish()?[to])
}

fn shell(directory: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-euc", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Everything that a copy has to keep, as text.
const DESCRIBE: &str = "find . -printf '%p %y %m %U:%G %s %n %T@ %l\\n' | sort; \
    find . -type f -print0 | sort -z | xargs -0 sha256sum; getfattr -Rhd -m - . 2>/dev/null | sort";

#[test]
#[ignore = "needs root"]
fn a_copy_keeps_all_that_a_file_has() {
    let scratch = Scratch::new("copy-all");
    let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
    fs::create_dir(&from).unwrap();
    shell(
        &from,
        "mkdir -p deep/er; echo text > deep/er/file; chown 12:34 deep deep/er/file; chmod 4711 deep/er/file; chmod 2770 deep; \
         ln -s /etc/passwd link; ln deep/er/file same; mkfifo fifo; truncate -s 3M holes; printf x | dd of=holes bs=1 seek=2000000 conv=notrunc 2>/dev/null; \
         touch -d 2001-02-03T04:05:06.789 deep/er; touch -h -d 2002-01-01 link",
    );
    rustix::fs::lsetxattr(from.join("deep"), "trusted.note", b"kept", XattrFlags::empty()).unwrap();
    let copied = copy(&from, &to, || Ok(())).unwrap();
    assert_eq!(shell(&from, DESCRIBE), shell(&to, DESCRIBE));
    assert_eq!(copied, Copied { files: 5, bytes: 5 + 5 + 11 + 3 * 1024 * 1024 });
    let blocks = fs::metadata(to.join("holes")).unwrap().blocks() * 512;
    assert!(blocks <= 64 * 1024, "{blocks} bytes on disk for one that was written");
    assert!(!partial(&to).exists());
    assert!(copy(&from, &to, || Ok(())).is_err(), "the target exists");
}

#[test]
fn what_changes_during_the_first_pass_is_copied_in_the_second() {
    let scratch = Scratch::new("copy-passes");
    let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
    fs::create_dir(&from).unwrap();
    shell(
        &from,
        "seq 400000 > large; echo old > changed; echo x > removed; mkdir gone; echo x > gone/x; echo 1 > one; ln one two; echo k > kind",
    );
    copy(&from, &to, || {
        shell(
            &from,
            "printf X | dd of=large bs=1 seek=1500000 conv=notrunc 2>/dev/null; echo new > changed; rm -r removed gone; \
             echo 2 > one; mv two three; rm kind; mkdir kind; echo in > kind/in; echo added > added",
        );
        Ok(())
    })
    .unwrap();
    assert_eq!(shell(&from, DESCRIBE), shell(&to, DESCRIBE));
}

#[test]
fn a_copy_that_was_cut_short_is_made_anew() {
    let scratch = Scratch::new("copy-again");
    let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
    fs::create_dir(&from).unwrap();
    fs::write(from.join("file"), "text").unwrap();
    assert!(copy(&from, &to, || Err::<(), _>(io::Error::other("cut"))).is_err());
    assert!(!to.exists() && !partial(&to).exists());
    fs::create_dir(partial(&to)).unwrap();
    fs::write(partial(&to).join("leftover"), "").unwrap();
    copy(&from, &to, || Ok(())).unwrap();
    assert!(to.join("file").exists() && !to.join("leftover").exists());
}

#[test]
fn a_source_that_goes_away_fails_the_copy() {
    let scratch = Scratch::new("copy-gone");
    let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
    fs::create_dir(&from).unwrap();
    let error = copy(&from, &to, || fs::remove_dir(&from)).unwrap_err();
    assert!(error.to_string().contains("is missing") && !to.exists(), "{error}");
}

/// Each pass takes all times for settled, so that it skips as much as it ever may.
#[test]
fn passes_follow_any_sequence_of_changes() {
    const CHANGES: &str = r#"name() { n=$((RANDOM % 4)); [ $((RANDOM % 2)) = 0 ] || n=$n/$((RANDOM % 3)); }
        for i in $(seq 12); do name; a=$n; name; b=$n
          case $((RANDOM % 10)) in
            0) mkdir $a ;; 1) rm -r $a ;; 2) mv -T $a $b ;; 3) ln -fT $a $b ;; 4) ln -sT /nowhere/$b $a ;; 5) chmod 7$((i % 8))0 $a ;;
            6) truncate -s ${i}000 $a ;; 7) echo $RANDOM >> $a ;; *) echo $RANDOM 1<> $a ;;
          esac || true
        done
        # Until the clock of the file system has ticked.
        touch ../then; until touch ../now; [ ../now -nt ../then ]; do :; done"#;
    for seed in 0..12 {
        let scratch = Scratch::new("copy-sequence");
        let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
        fs::create_dir(&from).unwrap();
        let mut copies = Copies::default();
        copies.add(&from, &to).unwrap();
        for round in 0..10 {
            shell(&from, &format!("RANDOM={}; {CHANGES}", seed * 10 + round));
            copies.pass(Timestamp::MAX, &Writers::default(), drop).unwrap();
            assert_eq!(shell(&from, DESCRIBE), shell(&partial(&to), DESCRIBE), "seed {seed}, round {round}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn another_machine_gets_the_blocks_that_have_changed() {
    let scratch = Scratch::new("copy-send");
    let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
    shell(scratch.path(), "mkdir from to");
    let mut sender = Sender::new(&from);
    let mut pass = |script: &str| {
        let mut sent = Vec::new();
        shell(&from, script);
        sender.pass(&mut sent, true).unwrap();
        receive(&to, &sent[..]).unwrap();
        assert_eq!(shell(&from, DESCRIBE), shell(&to, DESCRIBE), "{script}");
        sent.len() >> 16
    };
    let first = "head -c 4M /dev/urandom > large; mkdir -p d/e; echo 1 > d/e/one; ln d/e/one two; chown 1:2 two; chmod 4711 two; \
        mkfifo fifo; ln -s /nowhere link; truncate -s 64M holes; setfattr -n trusted.note -v kept d";
    assert_eq!(pass(first), 64);
    assert_eq!(pass("printf changed | dd of=large bs=1 seek=1500000 conv=notrunc"), 1);
    assert_eq!(pass("fallocate -p -o 1M -l 1M large; truncate -s 3M large"), 0);
    for script in [
        "echo 2 >> two",
        "ln two a; echo 3 >> a",
        "rm a; echo 1 > two",
        "mv d f; echo x > d",
        "rm -r f link; mkdir link",
        "truncate -s 5 large",
    ] {
        pass(script);
    }
}

#[test]
fn steps_of_another_machine_stay_in_the_directory() {
    use super::receive::Step;

    let scratch = Scratch::new("copy-receive");
    shell(scratch.path(), "mkdir to other; echo kept > other/file; ln -s ../other to/out; ln -s ../other/file to/link");
    let before = shell(&scratch.path().join("other"), DESCRIBE);
    let paths = [scratch.path().join("other/file"), "../other/file".into(), "out/file".into(), "..".into()]
        .map(PathBuf::into_os_string);
    let open = |path| Step::Open { path, size: 0, is_new: true };
    let steps = paths.into_iter().flat_map(|path| {
        [open(path.clone()), Step::Remove(path.clone()), Step::Link { first: path, path: "x".into() }]
    });
    for step in steps.chain([open("link".into()), Step::Write { offset: 0, length: 1 }]) {
        let text = format!("{}\n\"End\"\n", serde_json::to_string(&step).unwrap());
        assert!(receive(&scratch.path().join("to"), text.as_bytes()).is_err(), "{text}");
    }
    assert_eq!(shell(&scratch.path().join("other"), DESCRIBE), before);
}

#[test]
#[ignore = "needs root"]
fn a_new_sender_goes_on_wherever_the_stream_was_cut() {
    let files = "mkdir -p a/in b; echo 1 > a/in/x; echo 2 > b/y; echo 3 > c; ln c d; ln -s c e; echo 4 > f; \
        setfattr -n trusted.note -v old f; head -c 2M /dev/urandom > large; ln large same; seq 99999 > tail";
    let changes = "rm -r a b/y d e; echo file > a; echo apart > d; echo plain > e; rm c; mkdir c; \
        setfattr -x trusted.note f; fallocate -p -l 128K tail; truncate -s 128K tail";
    for percent in [0, 10, 50, 90, 100] {
        let scratch = Scratch::new("copy-resume");
        let from = scratch.path().join("from");
        let to = scratch.path().join("to");
        shell(scratch.path(), "mkdir from to");
        shell(&from, files);
        let mut first = Vec::new();
        Sender::new(&from).pass(&mut first, true).unwrap();
        first.truncate(first.len() * percent / 100);
        assert_eq!(receive(&to, &first[..]).is_ok(), percent == 100);
        shell(&from, changes);

        let mut found = Vec::new();
        survey(&to, &mut found).unwrap();
        let mut sender = Sender::new(&from);
        sender.resume(&found[..]).unwrap();
        let mut second = Vec::new();
        sender.pass(&mut second, true).unwrap();
        receive(&to, &second[..]).unwrap();
        assert_eq!(shell(&from, DESCRIBE), shell(&to, DESCRIBE), "{percent} %");
        let missing = (2_usize << 20).saturating_sub(first.len());
        assert!(second.len() < missing + (100 << 10), "{percent} %: {} bytes for {missing}", second.len());
    }
}

#[test]
#[ignore = "needs root and mkfs.xfs"]
fn on_xfs_a_sender_finds_the_changes_of_a_large_file_without_reading_it() {
    struct Mounted<'a>(&'a Path);
    impl Drop for Mounted<'_> {
        fn drop(&mut self) {
            shell(self.0, "umount -l disk");
        }
    }
    let scratch = Scratch::new("copy-extents");
    shell(scratch.path(), "mkdir disk to; truncate -s 400M image; mkfs.xfs -q -m reflink=1 image; mount image disk");
    let _mounted = Mounted(scratch.path());
    let from = scratch.path().join("disk/from");
    shell(scratch.path(), "mkdir disk/from; head -c 40M /dev/urandom > disk/from/table");
    let mut sender = Sender::new(&from);
    let bytes_read = || -> u64 {
        fs::read_to_string("/proc/thread-self/io").unwrap().split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let mut pass = |change: &str, is_last: bool| {
        shell(
            &from,
            &format!(
                "put() {{ head -c 8K /dev/urandom | dd of=table bs=8K seek=$1 conv=notrunc ${{2:-}}; }}; {change}"
            ),
        );
        let before = bytes_read();
        let mut sent = Vec::new();
        sender.pass(&mut sent, is_last).unwrap();
        let read = bytes_read() - before;
        receive(&scratch.path().join("to"), &sent[..]).unwrap();
        shell(scratch.path(), &format!("cmp disk/from/table to/table # {change}"));
        read
    };
    pass("", false);
    for change in [
        "put 7; put 900 oflag=direct; put 901",
        "fallocate -p -o 1000 -l 1M table",
        "fallocate -z -o 3M -l 100K table; put 20",
        "truncate -s -1001 table",
        "truncate -s +5 table",
        "truncate -s -70000 table; truncate -s +2M table",
        "fallocate -o 50M -l 1M table; put 6410; echo more >> table",
        "fallocate -c -o 39M -l 64K table",
    ] {
        assert!(pass(change, false) < 8 << 20, "{change}");
    }
    // Without room for a clone, the digests take over.
    assert!(pass("put 7; fallocate -l $(($(df --output=avail . | tail -1) - 40000))K ../filler", false) > 30 << 20);
    pass("rm ../filler; until [ $(df --output=avail . | tail -1) -gt 99000 ]; do sync -f .; done; put 8", false);
    assert!(pass("put 9; fallocate -o 60M -l 1M table; put 7690", true) < 8 << 20);
}
