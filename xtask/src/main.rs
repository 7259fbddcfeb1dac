//! `cargo xtask COMMAND`: builds, packages and tests Stead, and generates data from Kubernetes' definitions.

use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};

mod book;
mod build;
mod check;
mod conformance;
mod descriptions;
mod fuzz;
mod gateway;
mod group_snapshots;
mod links;
mod notices;
mod openapi;
mod package;
mod packages;
mod page;
mod profiled;
mod protobuf;
mod reference;
mod schema;
mod scripts;
mod shipped;
mod snapshots;
mod tidy;

const HELP: &str = "\
usage: cargo xtask COMMAND
  try [FLAGS]         build, start a cluster and bring up the example (flags are those of `stead try`)
  build [--profiled]  build one static binary and print its path; --profiled builds twice, for a faster one
  install [FLAG]      build it and copy it to /usr/local/bin; --quick optimises less, --profiled more
  package [FLAGS]     build it and make an archive, a Debian package, an image and their checksums (see its --help)
  test [--long]       install what the tests need and run them; --long adds seeds, kills and emulated machines
  ci                  test, and formatting, lints, licences, docs and layers
  conformance [FLAGS] Kubernetes' own conformance tests, of any release (see its --help)
  tidy                layers and habits that the compiler does not check, and the links of the manual
  book                build the manual into a searchable site and print its path
  reference           write the manual's pages on kinds and annotations
  sim [FLAGS]         the simulator: --seeds N, --seed S
  fuzz TARGET [FLAGS] fuzz a parser for ten minutes (flags are those of libFuzzer)
  bench [FLAGS]       the benchmark (see its --help)
  page                build the dashboard into dashboard/page.json.gz
  schema DEFINITIONS  make schema/ from the published definitions
  protobuf SOURCES    make the table of protobuf fields
  descriptions        make the texts of kubectl explain
  gateway CRDS CRDS   make the kinds of the Gateway API
  snapshots CRDS      make the kinds of volume snapshots
  group-snapshots     make the kinds of group snapshots
";

fn main() -> ExitCode {
    match dispatch() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        ["try", ref flags @ ..] => build::try_it(flags),
        ["build"] => build::release().map(|binary| println!("{}", binary.display())),
        ["build", "--profiled"] => profiled::build().map(|binary| println!("{}", binary.display())),
        ["install"] => build::install(&build::release()?),
        ["install", "--quick"] => build::install(&build::with_profile("quick")?),
        ["install", "--profiled"] => build::install(&profiled::build()?),
        ["package", "help" | "--help" | "-h"] => {
            print!("{}", package::USAGE);
            Ok(())
        }
        ["package", ref words @ ..] => package::package(words),
        ["test"] => check::test(&check::SHORT),
        ["test", "--long"] => check::test(&check::LONG),
        ["ci"] => check::ci(),
        ["conformance", "help" | "--help" | "-h"] => {
            print!("{}", conformance::USAGE);
            Ok(())
        }
        ["conformance", ref words @ ..] => conformance::test(words),
        ["fuzz", target, ref flags @ ..] => fuzz::fuzz(target, flags),
        ["page"] => page::write(),
        ["book"] => book::run(),
        ["reference"] => reference::run(),
        ["tidy"] => tidy::run(),
        ["sim", ref flags @ ..] => check::simulate(flags),
        ["bench", ref flags @ ..] => run(Command::new(build::tool("stead-bench")?).args(flags)),
        ["schema", definitions] => schema::run(definitions.as_ref()),
        ["protobuf", sources] => protobuf::run(sources.as_ref()),
        ["descriptions"] => descriptions::run(),
        ["gateway", standard, experimental] => gateway::run(standard.as_ref(), experimental.as_ref()),
        ["group-snapshots"] => group_snapshots::run(),
        ["snapshots", definitions] => snapshots::run(definitions.as_ref()),
        ["help" | "--help"] | [] => {
            print!("{HELP}");
            Ok(())
        }
        _ => bail!("there is no such command\n{HELP}"),
    }
}

/// The cargo that started this program.
fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    command.args(args);
    // They describe this program. Build scripts watch them, so a plain `cargo build` afterwards would compile half of
    // the crates again.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
        command.env_remove(name);
    }
    command.envs(packages::seccomp_directory().map(|directory| (packages::SECCOMP_VARIABLE, directory)));
    command
}

/// Runs a command and shows its output. An exit code other than 0 is an error.
fn run(command: &mut Command) -> Result<()> {
    let shown = format!("{command:?}");
    let status = command.status().with_context(|| format!("start {shown}"))?;
    if !status.success() {
        bail!("{shown} failed ({status})");
    }
    Ok(())
}
