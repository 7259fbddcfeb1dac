//! `--data-dir` and `--profile`: which cluster a command is for.

use std::path::PathBuf;

use clap::{ArgMatches, Args, FromArgMatches, ValueHint};
use stead_client::profile;
use stead_client::profile::DATA_DIR;

use super::DATA_DIR_VARIABLE;

/// Selects the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cluster {
    pub data_dir: PathBuf,
}

/// As they are typed. Of the two the one given last counts.
#[derive(Args)]
struct ClusterArgs {
    /// Directory of the cluster's data
    #[arg(long, value_name = "DIR", default_value = DATA_DIR, value_hint = ValueHint::DirPath, overrides_with = "profile")]
    data_dir: PathBuf,
    /// Name of the cluster, for more than one on a machine; each has its own data, port and context
    #[arg(long, short, value_name = "NAME", value_parser = profile::data_dir, overrides_with = "data_dir")]
    profile: Option<PathBuf>,
}

impl FromArgMatches for Cluster {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Cluster, clap::Error> {
        let ClusterArgs { data_dir, profile: named } = ClusterArgs::from_arg_matches(matches)?;
        let is_given = matches.value_source("data_dir") == Some(clap::parser::ValueSource::CommandLine);
        let starts_own = matches!(matches.try_get_one("no-node"), Ok(Some(true)))
            || matches!(matches.try_get_one::<String>("nodes"), Ok(Some(count)) if count == "0");
        let data_dir = match (named, std::env::var_os(DATA_DIR_VARIABLE).filter(|path| !path.is_empty())) {
            (None, _) if is_given => data_dir,
            (None, Some(path)) => path.into(),
            (named, _) => {
                let of_machine = named.unwrap_or(data_dir);
                let is_start = matches!(matches.try_get_one::<bool>("no-node"), Ok(Some(_)));
                let is_shut_out = is_start && stead_client::rights::check_api(&of_machine).is_err();
                profile::for_caller(of_machine, starts_own || is_shut_out)
            }
        };
        Ok(Cluster { data_dir: stead_io::files::without_dot_dot(&data_dir) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Cluster::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Cluster {
    fn augment_args(command: clap::Command) -> clap::Command {
        ClusterArgs::augment_args(command)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        ClusterArgs::augment_args_for_update(command)
    }
}
