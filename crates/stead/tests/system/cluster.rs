//! A cluster of the test's own: data, port, address ranges and kubeconfig that no other cluster has.
//!
//! Guarantees: whatever happens in the test, the cluster and all it made are gone afterwards; after a failure it first
//! tells what the cluster looked like.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// No single command may take longer.
const COMMAND_SECONDS_MAX: &str = "180";
/// Clusters that tests on one machine may have at once.
const PLACES: u16 = 64;
const FIRST_NETWORK: u16 = 160;

/// The binary under test: $STEAD_BINARY, else built as the release is, only faster.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("STEAD_BINARY") {
        Some(path) => std::path::absolute(path).expect("STEAD_BINARY is a path"),
        None => build(),
    })
}

/// Images of the tests have the binary, so it must need no libraries.
fn build() -> PathBuf {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let words = ["rustc", "--quiet", "-p", "stead", "--bin", "stead", "--", "-C", "target-feature=+crt-static"];
    // Cargo gives it the name of the dynamically linked one, which a test needs, too.
    let built = Path::new(env!("CARGO_BIN_EXE_stead"));
    let (aside, own) = (built.with_extension("dynamic"), built.with_extension("static"));
    fs::rename(built, &aside).expect("cargo has built the binary");
    let status = Command::new(cargo).args(words).status().expect("cargo starts");
    assert!(status.success(), "the binary could not be built");
    fs::rename(built, &own).and_then(|()| fs::rename(aside, built)).expect("the target directory is writable");
    own
}

/// The repository's top.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("crates/stead has two parents").to_owned()
}

pub fn own_manifests(name: &str) -> PathBuf {
    repository().join("crates/stead/tests/manifests").join(name)
}

/// A folder of manifests that others wrote. Only ignored tests whose names begin with `outside_` may ask for one.
pub fn outside_manifests(name: &str) -> PathBuf {
    let all = std::env::var_os("STEAD_MANIFESTS").expect("STEAD_MANIFESTS names a directory; see docs/testing.md");
    let folder = Path::new(&all).join(name);
    folder.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", folder.display()))
}

/// What a command did.
#[derive(Debug)]
pub struct Outcome {
    pub command: String,
    /// 128 plus the number of the signal if one killed it, as in a shell.
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Outcome {
    /// Standard output of a command that must have worked.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self}");
        self.out
    }

    /// Standard error of a command that must have failed.
    #[track_caller]
    pub fn fails(self) -> String {
        assert_ne!(self.code, 0, "{self}");
        self.err
    }

    /// It worked and printed this somewhere, however wide its columns are.
    #[track_caller]
    pub fn says(self, text: &str) -> String {
        let is_said = squeezed(&self.out).contains(&squeezed(text));
        assert!(self.code == 0 && is_said, "expected {text:?} in:\n{self}");
        self.out
    }
}

/// Runs of blanks as one.
pub fn squeezed(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter != ' ' || !out.ends_with(' ') {
            out.push(letter);
        }
    }
    out
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "$ {}\n{}{}(exit code {})", self.command, self.out, self.err, self.code)
    }
}

/// A part of a story and its name.
pub type Part = (&'static str, fn(&Cluster));

pub struct Cluster {
    /// Holds everything of the test: data, kubeconfig, scratch files.
    pub dir: PathBuf,
    pub api_port: u16,
    /// The second byte of this cluster's addresses.
    pub network: u16,
    /// The words before each shell, which make it another user's.
    pub runner: Vec<String>,
    /// Held while the place is ours; the kernel gives it back with the process.
    _place: File,
}

impl Cluster {
    /// A place for a cluster; nothing is started.
    pub fn new(name: &str) -> Cluster {
        let (place, number) = take_place();
        let dir = std::env::temp_dir().join(format!("stead-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(dir.join("bin")).expect("the temporary directory is writable");
        std::os::unix::fs::symlink(binary(), dir.join("bin/stead")).expect("a link is made");
        Cluster { dir, api_port: 17000 + number, network: FIRST_NETWORK + number, runner: Vec::new(), _place: place }
    }

    /// A running cluster.
    pub fn up(name: &str) -> Cluster {
        let cluster = Cluster::new(name);
        cluster.start("").says("stead is up: https://127.0.0.1:");
        cluster
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("config")
    }

    /// `stead up` with this cluster's own flags and more.
    pub fn start(&self, more: &str) -> Outcome {
        self.sh(&format!("stead up {} {more}", self.flags()))
    }

    /// The flags that keep this cluster apart from others.
    pub fn flags(&self) -> String {
        let (data, config) = (self.data(), self.kubeconfig());
        format!(
            "--data-dir {} --kubeconfig {} --api-port {} --service-cidr 10.{n}.0.0/17 --pod-cidr 10.{n}.128.0/17 \
             --eviction-hard nodefs.available\\<10Mi",
            data.display(),
            config.display(),
            self.api_port,
            n = self.network
        )
    }

    /// `stead VERB --data-dir …`.
    pub fn stead(&self, verb: &str) -> Outcome {
        self.sh(&format!("stead {verb} --data-dir {}", self.data().display()))
    }

    /// kubectl with arguments as one would type them.
    pub fn kubectl(&self, arguments: &str) -> Outcome {
        self.sh(&format!("kubectl {arguments}"))
    }

    /// Applies a manifest written in the test.
    #[track_caller]
    pub fn apply(&self, manifest: &str) -> String {
        self.feed("kubectl apply -f -", manifest).ok()
    }

    /// A shell command; `stead` and `kubectl` in it mean this cluster's.
    pub fn sh(&self, command: &str) -> Outcome {
        self.feed(command, "")
    }

    /// The same with standard input.
    pub fn feed(&self, command: &str, input: &str) -> Outcome {
        let fed = self.dir.join(format!("stdin-{:?}", std::thread::current().id()));
        fs::write(&fed, input).expect("the scratch directory is writable");
        let output = self
            .shell(command)
            .stdin(File::open(&fed).expect("just written"))
            .output()
            .unwrap_or_else(|error| panic!("{command}: {error}"));
        Outcome {
            command: command.to_owned(),
            code: output.status.code().unwrap_or_else(|| 128 + output.status.signal().unwrap_or_default()),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// The command, not yet started, with the cluster's environment and a deadline.
    pub fn shell(&self, command: &str) -> Command {
        self.shell_within(COMMAND_SECONDS_MAX, command)
    }

    pub fn shell_within(&self, seconds: &str, command: &str) -> Command {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("timeout");
        shell
            .arg(seconds)
            .args(&self.runner)
            .args(["bash", "-c", command])
            .env("KUBECONFIG", self.kubeconfig())
            .env("HOME", &self.dir)
            // kubectl takes a quarter of the tests' processor time, and a fifth of that to collect garbage.
            .env("GOGC", "800")
            .env("PATH", format!("{}:{path}", self.dir.join("bin").display()))
            .current_dir(&self.dir)
            .stdin(Stdio::null());
        shell
    }

    /// Tells the parts of a story one after the other; one that fails does not hide what is wrong with the rest.
    #[track_caller]
    pub fn tells(&self, parts: &[Part]) {
        let is_failed = |part: &&Part| catch_unwind(AssertUnwindSafe(|| part.1(self))).is_err();
        let failed: Vec<&str> = parts.iter().filter(is_failed).map(|part| part.0).collect();
        assert!(failed.is_empty(), "failed: {}", failed.join(", "));
    }

    /// Waits until a JSON path of an object has a value.
    #[track_caller]
    pub fn wait(&self, object: &str, condition: &str) {
        self.kubectl(&format!("wait {object} --for='{condition}' --timeout=90s")).ok();
    }

    /// Repeats a shell command until it succeeds. Long waits ask less often, because kubectl takes 0.1 s of processor
    /// time to start.
    #[track_caller]
    pub fn eventually(&self, command: &str) {
        let pause = "sleep 0.$((SECONDS < 3 ? 3 : 9))";
        self.sh(&format!("until {command}; do [ $SECONDS -lt 90 ] || exit 1; {pause}; done")).ok();
    }

    /// Waits for an Event with this text.
    #[track_caller]
    pub fn event(&self, text: &str) {
        self.eventually(&format!("kubectl get events | grep -F '{text}'"));
    }

    /// A value from an object, by JSON path.
    #[track_caller]
    pub fn value(&self, object: &str, path: &str) -> String {
        self.kubectl(&format!("get {object} -o jsonpath='{path}'")).ok()
    }

    /// The server's process.
    pub fn pid(&self) -> String {
        let status = self.stead("status").ok();
        let after = status.split("pid ").nth(1).expect("status names the process");
        after.split(',').next().expect("a split has a first part").to_owned()
    }

    fn tell(&self) {
        let state = self.sh(
            "kubectl get all,pvc,endpointslices -A -o wide; kubectl get events -A --sort-by=.metadata.creationTimestamp \
             | tail -40; echo; echo '--- stead.log'; tail -40 data/stead.log",
        );
        eprintln!("--- the cluster in {} when the test failed\n{state}", self.dir.display());
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() && self.data().join("cluster.json").exists() {
            self.tell();
        }
        if self.data().join("cluster.json").exists() {
            let gone = self.stead(&format!("delete --yes --kubeconfig {}", self.kubeconfig().display()));
            if gone.code != 0 {
                eprintln!("{gone}");
            }
        }
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// A number that no other test on this machine has now, whose port and addresses are free. A run that was killed
/// leaves the routes of its clusters.
fn take_place() -> (File, u16) {
    for number in 0..PLACES {
        let path = std::env::temp_dir().join(format!("stead-place-{number}.lock"));
        let Ok(file) = File::create(path) else { continue };
        let is_free = || std::net::TcpListener::bind(("127.0.0.1", 17000 + number)).is_ok();
        if file.try_lock().is_ok() && is_free() && !has_route(FIRST_NETWORK + number) {
            return (file, number);
        }
    }
    panic!("{PLACES} clusters of tests are running already");
}

/// Whether the machine has a route into `10.NETWORK.0.0/16`.
fn has_route(network: u16) -> bool {
    let routes = Command::new("ip").args(["route", "show", "root", &format!("10.{network}.0.0/16")]).output();
    routes.is_ok_and(|routes| !routes.stdout.is_empty())
}
