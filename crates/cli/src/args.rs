//! Parses the command line into a `Command`.
//!
//! As with kubectl, flags may stand before the command, after it and between its words; of two equal flags the last
//! counts. clap expects a command's flags after the command, so `arrange` moves them there first. A mistake is reported
//! in one line that names the word.

mod config_file;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Error, Result, anyhow, bail};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser};

use crate::flags::{Cli, Command, minikube};
use crate::help;

/// Parses the arguments after the program's name.
///
/// # Errors
/// The first mistake, with a suggestion if something similar exists.
pub fn parse(args: &[String]) -> Result<Command> {
    let root = Cli::command();
    let of_minikube = minikube::translate(args);
    let is_start = arrange(&root, &of_minikube.words).is_ok_and(|words| matches!(words.path[..], ["up" | "try"]));
    if let Some(refusal) = of_minikube.refusal.filter(|_| is_start) {
        bail!(refusal);
    }
    let args = if is_start { &of_minikube.words } else { args };
    let given = arrange(&root, args)?;
    let of_file = config_file::flags(given.path.first().and_then(|name| root.find_subcommand(name)), &given.rest)?;
    let OrderedWords { path, mut rest, is_help } = arrange(&root, &[&of_file, args].concat())?;
    if is_help {
        // Only a word in a command's place is a mistake then: `stead help fly`.
        let command = path.iter().try_fold(&root, |command, name| command.find_subcommand(name));
        rest.retain(|word| !word.starts_with('-') && command.is_some_and(clap::Command::has_subcommands));
    }
    if rest.is_empty() && (is_help || path.is_empty()) {
        return Ok(Command::Help(help::text(&path)));
    }
    refuse_repeated_claims(&rest)?;
    let words = ["stead"].into_iter().chain(path.iter().copied()).chain(rest.iter().map(String::as_str));
    match Cli::try_parse_from(words) {
        Ok(Cli { version: true, .. }) => Ok(Command::Version),
        Ok(Cli { mut command, .. }) => {
            if let Some(Command::Up(up) | Command::Try(up)) = &mut command {
                up.minikube.notes = of_minikube.notes;
            }
            Ok(command.unwrap_or_else(|| Command::Help(help::text(&path))))
        }
        Err(error) => Err(mistake(&error, &path)),
    }
}

/// The last one would count, and the other claims would stay at another time than it.
fn refuse_repeated_claims(words: &[String]) -> Result<()> {
    for flag in ["--claim", "--into-claim"] {
        let own_words = words.iter().take_while(|word| *word != "--");
        let names: BTreeSet<&str> = own_words.filter_map(|word| word.strip_prefix(flag)?.strip_prefix('=')).collect();
        if names.len() > 1 {
            bail!("{flag} takes one claim; run the command for each of {}", Vec::from_iter(names).join(", "));
        }
    }
    Ok(())
}

/// The command line's words in the order that clap expects.
pub struct OrderedWords<'a> {
    /// The command: `image`, `load`.
    pub path: Vec<&'a str>,
    /// Its flags, as `--flag=value`, and its other arguments.
    pub rest: Vec<String>,
    is_help: bool,
}

pub fn arrange<'a>(root: &'a clap::Command, args: &[String]) -> Result<OrderedWords<'a>> {
    let mut flags = flags(root);
    let (mut path, mut rest, mut is_help) = (Vec::new(), Vec::new(), false);
    // The command so far; None after a word that is not a command.
    let mut command = Some(root);
    let mut words = args.iter();
    while let Some(word) = words.next() {
        if command.is_some_and(|command| begins_rest(command, word)) {
            rest.extend(["--", word].map(str::to_owned).into_iter().chain(words.by_ref().cloned()));
            break;
        }
        let (name, value) = word.split_once('=').map_or((word.as_str(), None), |(name, value)| (name, Some(value)));
        match flags.get(name) {
            Some(Arity::Help) => is_help = true,
            Some(Arity::Value) => {
                let is_value =
                    |next: &&String| *next != "--" && !flags.contains_key(next.split('=').next().unwrap_or_default());
                let next = words.as_slice().first().filter(|next| value.is_none() && is_value(next));
                if next.is_some() {
                    words.next();
                }
                match value.or(next.map(String::as_str)) {
                    // Most likely a shell variable that is not set.
                    Some("") => bail!("the value of {name} is empty"),
                    Some(value) => rest.push(format!("{name}={value}")),
                    None => rest.push(name.to_owned()),
                }
            }
            Some(Arity::Nothing) => match value {
                None | Some("true") => rest.push(name.to_owned()),
                Some("false") => rest.retain(|word| word != name),
                Some(other) => bail!("{name}={other}: it is a switch, and takes true, false or nothing"),
            },
            None if word == "--" => {
                rest.push(word.clone());
                rest.extend(words.by_ref().cloned());
            }
            None if word.starts_with('-') => rest.push(word.clone()),
            None if word == "help" && path.is_empty() && rest.iter().all(|word| word.starts_with('-')) => {
                is_help = true
            }
            None => {
                command = command.and_then(|command| command.find_subcommand(word));
                match command {
                    Some(command) => {
                        path.push(command.get_name());
                        flags.extend(self::flags(command));
                    }
                    None => rest.push(word.clone()),
                }
            }
        }
    }
    Ok(OrderedWords { path, rest, is_help })
}

/// Whether the command hands this word and all after it to another program: `stead kubectl get pods -A`.
fn begins_rest(command: &clap::Command, word: &str) -> bool {
    let name = word.split('=').next().unwrap_or_default();
    let is_own = |flag: &clap::Arg| {
        flag.get_long().is_some_and(|long| name.strip_prefix("--") == Some(long))
            || flag.get_short().is_some_and(|short| name.strip_prefix('-') == Some(short.encode_utf8(&mut [0; 4])))
    };
    // No program's name begins with a dash, so that is a mistyped flag.
    let may_be_program = command.get_name() != "run" || !word.starts_with('-');
    may_be_program
        && command.get_positionals().any(clap::Arg::is_trailing_var_arg_set)
        && !["--", "-h", "--help"].contains(&word)
        && !command.get_arguments().any(is_own)
}

/// What follows a flag.
enum Arity {
    Value,
    Nothing,
    /// Nothing, and it prints help whatever else is there.
    Help,
}

/// The flags of all commands: when a flag comes first, its command is not known yet.
fn flags(root: &clap::Command) -> BTreeMap<String, Arity> {
    let mut flags = BTreeMap::from(["-h", "--help"].map(|name| (name.to_owned(), Arity::Help)));
    let mut commands = vec![root];
    while let Some(command) = commands.pop() {
        for flag in command.get_arguments().filter(|argument| !argument.is_positional()) {
            let names = flag.get_long().map(|name| format!("--{name}"));
            for name in names.into_iter().chain(flag.get_short().map(|letter| format!("-{letter}"))) {
                let takes = if flag.get_action().takes_values() { Arity::Value } else { Arity::Nothing };
                // `-f` takes a value only after `image build`.
                if !matches!(flags.get(&name), Some(Arity::Nothing)) {
                    flags.insert(name, takes);
                }
            }
        }
        commands.extend(command.get_subcommands());
    }
    flags
}

/// Turns clap's error into one line.
fn mistake(error: &clap::Error, path: &[&str]) -> Error {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(all)) => all.join(", "),
        _ => String::new(),
    };
    let meant = |kind| match text(kind) {
        none if none.is_empty() => none,
        suggestion => format!("did you mean {suggestion}? "),
    };
    let command = ["stead"].iter().chain(path).copied().collect::<Vec<_>>().join(" ");
    let (argument, value) = (text(ContextKind::InvalidArg), text(ContextKind::InvalidValue));
    // clap appends the value's name: `--nodes <N>`.
    let flag = argument.split(' ').next().unwrap_or_default();
    match error.kind() {
        ErrorKind::UnknownArgument if path.is_empty() => {
            anyhow!("{flag} needs a verb before or after it: `stead help` lists them")
        }
        ErrorKind::UnknownArgument if flag.starts_with('-') => {
            let meant = meant(ContextKind::SuggestedArg);
            anyhow!("there is no flag {flag} for `{command}`; {meant}`{command} --help` lists them")
        }
        ErrorKind::UnknownArgument => {
            anyhow!("`{command}` takes no {argument:?}; `{command} --help` tells what it takes")
        }
        ErrorKind::InvalidSubcommand => {
            let (verb, meant) = (text(ContextKind::InvalidSubcommand), meant(ContextKind::SuggestedSubcommand));
            anyhow!("there is no verb {verb:?}; {meant}`{command} --help` lists them")
        }
        ErrorKind::InvalidValue if value.is_empty() => anyhow!("{flag} needs a value"),
        ErrorKind::InvalidValue => anyhow!("{flag} {value}: there is only {}", text(ContextKind::ValidValue)),
        ErrorKind::ValueValidation => {
            let why = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
            anyhow!("{flag} {value}: {why}")
        }
        ErrorKind::MissingRequiredArgument => anyhow!("`{command}` needs {argument}; `{command} --help` tells more"),
        ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            anyhow!("`{command}` needs a verb after it; `{command} --help` lists them")
        }
        _ => anyhow!("{}", error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ")),
    }
}

#[cfg(test)]
mod tests;
