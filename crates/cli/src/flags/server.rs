//! Gives the server's flags to the commands that start one. They pass the values on as text, and the server parses it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches, ValueHint, value_parser};
use stead_serve::config::flags::{self, Flag, Form};

/// The values of the given flags, by their names with dashes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerFlags(BTreeMap<&'static str, String>);

/// Only the flags that say how etcd is reached.
#[derive(Clone, Debug, PartialEq)]
pub struct EtcdFlags(pub ServerFlags);

impl ServerFlags {
    pub fn get(&self, name: &str) -> Option<&str> {
        debug_assert!(flags::named(name).is_ok());
        self.0.get(name).map(String::as_str)
    }

    /// Returns the value that the flag had.
    pub fn replace(&mut self, name: &'static str, value: Option<String>) -> Option<String> {
        debug_assert!(flags::named(name).is_ok());
        match value {
            Some(value) => self.0.insert(name, value),
            None => self.0.remove(name),
        }
    }

    pub fn set_default(&mut self, name: &'static str, value: &str) {
        if self.get(name).is_none() {
            self.replace(name, Some(value.into()));
        }
    }

    pub fn wants_no_node(&self) -> bool {
        self.get("--no-node").is_some() || self.get("--nodes") == Some("0")
    }

    pub fn wants_ha(&self) -> bool {
        self.get("--ha").is_some()
    }

    /// Gives a new cluster with a name a free port, unless a flag has chosen one.
    pub fn choose_port(&mut self, data_dir: &std::path::Path) {
        let mut port = self.replace("--api-port", None);
        stead_client::profile::choose_port(data_dir, &mut port);
        self.replace("--api-port", port);
    }

    /// The arguments for `stead server`.
    pub fn words(&self) -> Vec<String> {
        let mut words = Vec::new();
        let mut switches = Vec::new();
        for flag in flags::all() {
            match self.get(flag.name) {
                Some(_) if flag.form == Form::Switch => switches.push(flag.name.to_owned()),
                Some(value) => words.extend([flag.name.to_owned(), value.to_owned()]),
                None => {}
            }
        }
        words.extend(switches);
        words
    }

    fn of(matches: &ArgMatches, known: impl Iterator<Item = &'static Flag>) -> ServerFlags {
        let mut given = ServerFlags::default();
        for flag in known {
            let value = if matches!(flag.form, Form::Switch | Form::Bool) {
                matches.get_one::<bool>(id(flag)).filter(|is_on| **is_on).map(bool::to_string)
            } else {
                matches.get_many::<String>(id(flag)).map(|values| Vec::from_iter(values.cloned()).join(","))
            };
            given.replace(flag.name, value);
        }
        given
    }
}

fn id(flag: &Flag) -> &'static str {
    flag.name.trim_start_matches('-')
}

fn argument(flag: &Flag) -> Arg {
    let argument = Arg::new(id(flag)).long(id(flag)).short(flag.short).aliases(flag.alias).help(flag.help);
    match flag.form {
        Form::Switch => argument.action(ArgAction::SetTrue),
        Form::Bool => argument
            .value_name("BOOL")
            .value_parser(value_parser!(bool))
            .action(ArgAction::Set)
            .num_args(0..=1)
            .default_missing_value("true"),
        Form::Text(name) => argument.value_name(name).action(ArgAction::Set),
        Form::Choice(name, values) => {
            argument.value_name(name).action(ArgAction::Set).value_parser(PossibleValuesParser::new(values))
        }
        Form::List(name) => argument.value_name(name).action(ArgAction::Append),
        Form::File => for_file(argument).value_parser(absolute),
        Form::FileOrNone => for_file(argument).value_parser(absolute_or_none),
    }
}

fn for_file(argument: Arg) -> Arg {
    argument.value_name("FILE").value_hint(ValueHint::FilePath).action(ArgAction::Set)
}

/// Makes a path absolute: a server that systemd starts has another working directory.
fn absolute(path: &str) -> Result<String, String> {
    let path = std::path::absolute(path).map_err(|error| error.to_string())?;
    Ok(path.to_string_lossy().into_owned())
}

fn absolute_or_none(path: &str) -> Result<String, String> {
    if path == "none" { Ok(path.into()) } else { absolute(path) }
}

impl Args for ServerFlags {
    fn augment_args(command: Command) -> Command {
        let config = for_file(Arg::new("config"))
            .long("config")
            .value_parser(value_parser!(PathBuf))
            .help("YAML file with flags by their names; those on the command line win");
        command.next_help_heading("Server options").arg(config).args(flags::all().map(argument))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServerFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(ServerFlags::of(matches, flags::all()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for EtcdFlags {
    fn augment_args(command: Command) -> Command {
        let group = ArgGroup::new("EtcdFlags").multiple(true).args(flags::ETCD.iter().map(id));
        command.args(flags::ETCD.iter().map(argument)).group(group)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for EtcdFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(EtcdFlags(ServerFlags::of(matches, flags::ETCD.iter())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::flags::{Cli, Command};

    #[test]
    fn every_flag_of_the_server_is_handed_on() {
        let flags = ServerFlags::augment_args(clap::Command::new("stead"));
        for flag in flags.get_arguments().filter(|flag| flag.get_id() != "config") {
            let name = format!("--{}", flag.get_long().expect("flags of the server have long names"));
            let value = match flag.get_possible_values().first() {
                Some(value) => value.get_name().to_owned(),
                None => "/7".to_owned(),
            };
            let takes_value = flag.get_action().takes_values();
            let given = if takes_value { format!("{name}={value}") } else { name.clone() };
            let words = match Cli::try_parse_from(["stead", "up", &given]).expect("the flag exists").command {
                Some(Command::Up(up)) => up.server.words(),
                other => panic!("{other:?}"),
            };
            let expected = if takes_value { vec![name, value] } else { vec![name] };
            assert_eq!(words, expected);
        }
    }
}
