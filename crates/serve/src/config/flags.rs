//! The server's flags. Each is declared once, as a [`Flag`]: for the help and the parser of the commands, for `stead
//! server`, and for the settings that a running server reports.

mod general;

use anyhow::{Context, Result, anyhow};

pub use self::general::ETCD;
use super::{Options, local, node_flags, oidc};

/// In the order of the help.
pub fn all() -> impl Iterator<Item = &'static Flag> {
    [general::API, local::FLAGS, general::CLUSTER, ETCD, general::SITE, node_flags::FLAGS, oidc::FLAGS, general::LOGS]
        .into_iter()
        .flatten()
}

pub fn named(name: &str) -> Result<&'static Flag> {
    all().find(|flag| flag.name == name).with_context(|| format!("there is no flag {name}; `stead help` lists them"))
}

/// What follows a flag. A text in a variant is the name of the value in the help.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Switch,
    /// `true`, `false`, or nothing for `true`.
    Bool,
    Text(&'static str),
    Choice(&'static str, &'static [&'static str]),
    /// The flag may be repeated. The server gets its values with commas between them.
    List(&'static str),
    File,
    /// `none` takes back the file of an earlier start.
    FileOrNone,
}

/// How an existing cluster gets another value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    AtRestart,
    /// Only while no container runs, because every pod gets a new address.
    ReplacesAddresses,
    Never,
}

type Setter = fn(&mut Options, &str) -> Result<()>;
type Getter = fn(&Options) -> Option<String>;

pub struct Flag {
    /// With its dashes.
    pub name: &'static str,
    pub form: Form,
    pub help: &'static str,
    pub short: Option<char>,
    pub alias: Option<&'static str>,
    pub change: Change,
    /// Whether a machine that has joined as a node takes it.
    pub is_for_nodes: bool,
    setter: Option<Setter>,
    getter: Option<Getter>,
}

impl Flag {
    /// Without `sets`, the value goes to `Options::local` as text, and later starts keep it.
    pub(super) const fn new(name: &'static str, form: Form) -> Flag {
        Flag {
            name,
            form,
            help: "",
            short: None,
            alias: None,
            change: Change::AtRestart,
            is_for_nodes: false,
            setter: None,
            getter: None,
        }
    }

    pub(super) const fn help(self, help: &'static str) -> Flag {
        Flag { help, ..self }
    }

    pub(super) const fn also_for_nodes(self) -> Flag {
        Flag { is_for_nodes: true, ..self }
    }

    const fn short(self, letter: char) -> Flag {
        Flag { short: Some(letter), ..self }
    }

    const fn alias(self, name: &'static str) -> Flag {
        Flag { alias: Some(name), ..self }
    }

    const fn changes(self, change: Change) -> Flag {
        Flag { change, ..self }
    }

    const fn sets(self, setter: Setter) -> Flag {
        Flag { setter: Some(setter), ..self }
    }

    const fn shows(self, getter: Getter) -> Flag {
        Flag { getter: Some(getter), ..self }
    }

    pub fn set(&self, options: &mut Options, value: &str) -> Result<()> {
        let Some(setter) = self.setter else {
            options.local.insert(self.name.into(), value.into());
            return Ok(());
        };
        setter(options, value).map_err(|why| anyhow!("{} {value}: {why:#}", self.name))
    }

    /// The normalised value, if the flag was given.
    pub fn get(&self, options: &Options) -> Option<String> {
        match self.getter {
            Some(getter) => getter(options),
            None => options.local.get(self.name).cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_reports_its_own_value_and_changes_no_other() {
        let samples = ["/7", "7", "true", "json", "debug", "none", "10.9.0.0/24", "10.9.0.1", "https://a:2379"];
        for flag in all().filter(|flag| flag.form != Form::Switch) {
            let comes_back = |value: &&str| {
                let mut options = Options::default();
                flag.set(&mut options, value).is_ok()
                    && Vec::from_iter(crate::settings::of_options(&options)) == [(flag.name, value.to_string())]
            };
            assert!(samples.iter().any(comes_back), "{}", flag.name);
        }
    }
}
