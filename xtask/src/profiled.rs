//! `--profiled`: builds the binary twice, and has the compiler optimise the second for what the first did under the
//! benchmark.
//!
//! A write passes through hundreds of small functions in six crates, and none of them stands out. With the counts, the
//! compiler inlines across crates where it pays, and keeps error paths out of the processor's instruction cache.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::{build, cargo, packages, run};

const PROFILE: &str = "profiled";
/// The runs of `stead-bench` against the first binary.
const TRAINING: [&str; 4] = [
    "--pods 1500 scale",
    "--pods 2000 --workload Claims scale",
    "--objects 4000 --changes 1000 crud watch apply custom",
    "--objects 4000 --changes 1000 --protobuf --http2 64 crud watch",
];
const FEW_NODES: &str = "100";
/// So many simulated nodes renew enough Leases for the compiler to take notice.
const MANY_NODES: &str = "3000";
/// Where a program writes its counts.
const COUNTS_FILE: &str = "LLVM_PROFILE_FILE";

/// Builds the static binary and returns its path.
pub fn build() -> Result<PathBuf> {
    packages::ensure_build()?;
    let profdata = profdata()?;
    let dir = build::target_dir()?.join("training");
    let _ = fs::remove_dir_all(&dir);
    let (counts, merged) = (dir.join("counts"), dir.join("merged.profdata"));
    fs::create_dir_all(&counts)?;

    println!("1 of 3: building a binary that counts its branches");
    // rustc keeps unused functions in such a build, and some of those need symbols that the static C library lacks.
    let counting = [&format!("-Cprofile-generate={}", counts.display()), "-Clink-arg=-Wl,--gc-sections"];
    let programs = compile(&counting, "--bins")?;
    println!("2 of 3: running the benchmark");
    train(&programs, &dir.join("cluster"))?;
    // A sparse profile leaves out the functions that never ran. Otherwise DNS, Ingresses and image pulls would be
    // optimised for size.
    run(Command::new(profdata).args(["merge", "--sparse", "--output"]).arg(&merged).arg(&counts))?;
    println!("3 of 3: building the binary from the counts");
    Ok(compile(&[&format!("-Cprofile-use={}", merged.display())], "--bin=stead")?.join("stead"))
}

/// Returns the directory of the programs.
///
/// Both builds select the same packages, because counts belong to symbols, whose names depend on the features of the
/// libraries. Naming the target keeps the flags away from build scripts.
fn compile(flags: &[&str], programs: &str) -> Result<PathBuf> {
    let target = rustc_print("host-tuple")?;
    let flags = serde_json::to_string(&[build::static_linking(), flags].concat())?;
    let mut build = cargo(&["build", "--package", "stead", "--package", "stead-bench", programs]);
    build.args(["--profile", PROFILE, "--target", &target, "--config", &format!("target.{target}.rustflags={flags}")]);
    // Either would take the place of these flags.
    run(build.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS"))?;
    Ok(build::target_dir()?.join(target).join(PROFILE))
}

fn train(programs: &Path, data_dir: &Path) -> Result<()> {
    let (stead, bench) = (programs.join("stead"), programs.join("stead-bench"));
    // The benchmark's client shares libraries with the server, and uses them otherwise.
    let measure = |words: &str| {
        let mut client = Command::new(&bench);
        client.arg("--kubeconfig").arg(data_dir.join("kubeconfig")).args(words.split(' '));
        run(client.env(COUNTS_FILE, "/dev/null").stdout(Stdio::null()))
    };
    with_server(&stead, data_dir, FEW_NODES, &|| TRAINING.into_iter().try_for_each(measure))?;
    with_server(&stead, data_dir, MANY_NODES, &|| measure("--pods 20000 --workload Deployment --keep scale"))?;
    // This start reads a large store.
    with_server(&stead, data_dir, MANY_NODES, &|| measure("--objects 1000 crud"))?;
    run(Command::new(&bench).args(["scheduler", "--percent", "10"]).stdout(Stdio::null()))?;
    run(Command::new(&stead).arg("delete").arg("--data-dir").arg(data_dir).stdout(Stdio::null()))
}

/// Returns after the server has exited, which is when it writes its counts.
fn with_server(stead: &Path, data_dir: &Path, nodes: &str, work: &dyn Fn() -> Result<()>) -> Result<()> {
    let mut start = Command::new(stead);
    start.args(["server", "--no-node", "--fake-nodes", nodes, "--data-dir"]).arg(data_dir);
    let mut server = start.stderr(Stdio::piped()).spawn().context("start the server")?;
    let log = BufReader::new(server.stderr.take().context("the server has no log")?);
    let mut lines = log.lines().map_while(Result::ok).inspect(|line| eprintln!("{line}"));
    ensure!(lines.any(|line| line.contains("the API server listens")), "the server did not start");
    drop(lines);
    let worked = work();
    run(Command::new(stead).arg("down").arg("--data-dir").arg(data_dir).stdout(Stdio::null()))?;
    let status = server.wait()?;
    ensure!(status.success(), "the server failed ({status})");
    worked
}

/// The program that merges counts. It has to be of the compiler's own LLVM.
fn profdata() -> Result<PathBuf> {
    let program = Path::new(&rustc_print("target-libdir")?).with_file_name("bin").join("llvm-profdata");
    if !program.is_file() {
        run(Command::new("rustup").args(["component", "add", "llvm-tools"]))?;
    }
    Ok(program)
}

fn rustc_print(what: &str) -> Result<String> {
    let output = Command::new("rustc").args(["--print", what]).output().context("start rustc")?;
    ensure!(output.status.success(), "rustc --print {what} failed");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
