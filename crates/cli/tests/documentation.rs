//! docs/cli.md against the parser: every command and flag is there with its help text and an example that works, and
//! nothing else is.

use std::collections::BTreeSet;

use clap::{Arg, Command, CommandFactory};
use stead_cli::args;
use stead_cli::flags::Cli;

const PAGE: &str = include_str!("../../../docs/cli.md");
/// Flags with a heading of their own in `--help` stand in this section, for all commands that take them.
const SERVER: &str = "Server flags";
/// The flags that select a cluster stand in this one.
const CLUSTER: &str = "Which cluster";

#[test]
fn the_page_has_every_command_and_flag() {
    let mut sections: BTreeSet<String> = headings().map(str::to_owned).collect();
    assert!(sections.remove(SERVER) && sections.remove(CLUSTER), "there is no section {SERVER:?} or {CLUSTER:?}");
    each(&Cli::command(), "stead", &mut |command, name| {
        assert!(sections.remove(name), "docs/cli.md has no section {name:?}");
        let (own, server): (Vec<&Arg>, Vec<&Arg>) = command
            .get_arguments()
            .filter(|flag| !flag.is_positional() && !flag.is_hide_set())
            .partition(|flag| flag.get_help_heading().is_none());
        let (cluster, own): (Vec<&Arg>, Vec<&Arg>) =
            own.into_iter().partition(|flag| ["data_dir", "profile"].contains(&flag.get_id().as_str()));
        let text = section(name);
        let about = command.get_about().expect("each command says what it does").to_string();
        assert!(text.trim_start().starts_with(&about), "{name} does not begin with {about:?}");
        assert_eq!(table(text), rows(&own), "{name}");
        if !cluster.is_empty() {
            assert_eq!(table(section(CLUSTER)), rows(&cluster), "{CLUSTER}");
        }
        if !server.is_empty() {
            assert_eq!(table(section(SERVER)), rows(&server), "{SERVER}");
        }
        let examples: Vec<Vec<String>> =
            commands().into_iter().filter(|words| words.join(" ").starts_with(name)).collect();
        assert!(command.has_subcommands() || !examples.is_empty(), "{name} has no example");
        for flag in own.iter().chain(&cluster).chain(&server) {
            let name = format!("--{}", flag.get_long().expect("every flag has a long name"));
            let short = flag.get_short().map(|short| format!("-{short}"));
            let is_shown = commands().into_iter().flatten().any(|word| word == name || Some(&word) == short.as_ref());
            assert!(is_shown, "{name} has no example");
        }
    });
    assert!(sections.is_empty(), "docs/cli.md has sections of no command: {sections:?}");
}

#[test]
fn the_examples_are_understood() {
    // `--config` reads its file.
    std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).unwrap();
    for words in commands() {
        if let Err(error) = args::parse(&words[1..]) {
            panic!("{}: {error}", words.join(" "));
        }
    }
}

/// Every command below one, with its name as it is typed.
fn each(command: &Command, name: &str, look: &mut impl FnMut(&Command, &str)) {
    for command in command.get_subcommands() {
        let name = format!("{name} {}", command.get_name());
        look(command, &name);
        each(command, &name, look);
    }
}

fn headings() -> impl Iterator<Item = &'static str> {
    PAGE.lines().filter_map(|line| line.strip_prefix("## ").or(line.strip_prefix("### ")))
}

/// What stands below a heading, up to the next.
fn section(heading: &str) -> &'static str {
    let begin = PAGE.find(&format!("# {heading}\n")).unwrap_or_else(|| panic!("there is no section {heading:?}"));
    let text = PAGE[begin..].split_once('\n').map_or("", |(_, text)| text);
    text.split("\n#").next().unwrap_or_default()
}

/// The flags of a section's table.
fn table(section: &str) -> String {
    section.lines().filter(|line| line.starts_with("| `-")).map(|line| format!("{line}\n")).collect()
}

/// The same, as the parser has them.
fn rows(flags: &[&Arg]) -> String {
    let row = |flag: &&Arg| {
        let short = flag.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
        let long = flag.get_long().expect("every flag has a long name");
        let takes = match flag.get_value_names() {
            Some([name, ..]) if flag.get_action().takes_values() => format!(" {name}"),
            _ => String::new(),
        };
        let help = flag.get_help().expect("every flag says what it does");
        let values: Vec<String> =
            flag.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
        let values =
            if values.is_empty() || takes.is_empty() { String::new() } else { format!(": {}", values.join(", ")) };
        let default: Vec<_> = flag.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        let default = if default.is_empty() { String::new() } else { format!(" (default: {})", default.join(" ")) };
        format!("| `{short}--{long}{takes}` | {help}{values}{default} |\n")
    };
    flags.iter().map(row).collect()
}

/// What the examples type, up to pipes and redirections.
fn commands() -> Vec<Vec<String>> {
    let blocks = PAGE.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let words = |line: &str| -> Vec<String> {
        line.split_whitespace().map(|word| word.trim_matches('\'').to_owned()).collect()
    };
    let mut found = Vec::new();
    for words in blocks.flat_map(str::lines).map(words) {
        let parts = words.split(|word| ["|", "<", ">"].contains(&word.as_str()));
        found.extend(parts.filter(|part| part.first().is_some_and(|word| word == "stead")).map(<[String]>::to_vec));
    }
    found
}
