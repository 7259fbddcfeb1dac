//! Renders `--help`: the commands in groups, and each command with its examples.

use clap::{Command, CommandFactory};

use crate::flags::Cli;

/// The examples come from the manual, where a test checks that the parser accepts them.
const MANUAL: &str = include_str!("../../../docs/cli.md");

struct Group {
    title: &'static str,
    commands: &'static [&'static str],
}

const GROUPS: &[Group] = &[
    Group { title: "Start and stop", commands: &["try", "up", "down", "delete", "install-service", "profile"] },
    Group {
        title: "See what happens",
        commands: &["status", "why", "dashboard", "logs", "doctor", "alerts", "support"],
    },
    Group {
        title: "Develop and test",
        commands: &["run", "checkpoint", "reset", "image", "addons", "node", "pause", "unpause"],
    },
    Group { title: "Reach the cluster", commands: &["kubectl", "update-context", "service", "tunnel", "ip", "ssh"] },
    Group {
        title: "Protect and move data",
        commands: &[
            "repository",
            "protect",
            "backups",
            "restore",
            "sandbox",
            "recover",
            "backup",
            "drill",
            "verify",
            "repair",
            "volume",
            "disk",
            "copy",
        ],
    },
    Group {
        title: "Run several machines",
        commands: &["token", "join", "leave", "reconnect", "upgrade", "certificates", "migrate"],
    },
    Group { title: "About this program", commands: &["completion", "man", "version"] },
];

const FIRST_STEPS: &str = "\
Examples:
  stead try
  stead status
  stead why statefulset/counter

`stead COMMAND --help` shows the flags and examples of a command.
";

/// Returns the text of `stead PATH --help`.
pub fn text(path: &[&str]) -> String {
    let mut root = with_examples(Cli::command(), "stead");
    if path.is_empty() {
        return overview(&root);
    }
    root.build();
    let command = path.iter().try_fold(&mut root, |command, name| command.find_subcommand_mut(name));
    command.map(|command| command.render_help().to_string()).unwrap_or_default()
}

/// clap has no headings for commands, so this list is written here.
fn overview(root: &Command) -> String {
    let mut text = format!("{}\n\nUsage: stead COMMAND [FLAGS]\n", root.get_about().unwrap_or_default());
    for group in GROUPS {
        text += &format!("\n{}:\n", group.title);
        for command in group.commands.iter().filter_map(|name| root.find_subcommand(name)) {
            let names = command.get_name_and_visible_aliases().join(", ");
            text += &format!("  {names:<16} {}\n", command.get_about().unwrap_or_default());
        }
    }
    format!("{text}\n{FIRST_STEPS}")
}

/// Adds examples to a command and to all below it. `name` is the command as it is typed.
fn with_examples(mut command: Command, name: &str) -> Command {
    if let Some(block) = examples(name) {
        command = command.after_help(format!("Examples:\n  {}", block.trim_end().replace('\n', "\n  ")));
    }
    command.mut_subcommands(|below| {
        let name = format!("{name} {}", below.get_name());
        with_examples(below, &name)
    })
}

fn examples(name: &str) -> Option<&'static str> {
    let (_, rest) = MANUAL.split_once(&format!("## {name}\n"))?;
    let section = rest.split("\n##").next()?;
    let (_, block) = section.split_once("```sh\n")?;
    block.split("```").next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let root = Cli::command();
        let mut declared: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|group| group.commands).copied().collect();
        declared.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, declared);
    }

    #[test]
    fn each_command_shows_examples() {
        let root = with_examples(Cli::command(), "stead");
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            assert!(command.has_subcommands() || command.get_after_help().is_some(), "{command}");
            commands.extend(command.get_subcommands());
        }
        assert!(text(&["volume", "move"]).contains("Examples:\n  stead volume move "));
    }
}
