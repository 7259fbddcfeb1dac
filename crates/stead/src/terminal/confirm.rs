//! The one way to ask before data is destroyed: `--yes` agrees, a person is asked, and a script declines.

use std::fs::File;
use std::io::{IsTerminal, Write};

use anyhow::Result;

use crate::complain;

const SHOWN_MAX: usize = 20;
const ID_DIGITS: usize = 16;

/// Where a command gets the agreement of its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    Given,
    OnTerminal,
    Unattended,
}

impl Consent {
    /// `yes` is the flag `--yes`.
    pub fn of(yes: bool) -> Consent {
        if yes {
            Consent::Given
        } else if std::io::stdin().is_terminal() && (std::io::stderr().is_terminal() || is_typed_at_prompt()) {
            Consent::OnTerminal
        } else {
            Consent::Unattended
        }
    }

    /// `--yes --plan ID` agrees to no other plan, and `--yes` alone to none with a risk.
    pub fn for_plan(yes: bool, agreed: Option<&str>, id: &str, risk: Option<&str>) -> Consent {
        if let Some(risk) = risk.filter(|_| yes && agreed.is_none()) {
            crate::tell!("--yes alone does not agree to this plan, because {risk}.");
            return Consent::of(false);
        }
        let is_other_plan = agreed.is_some_and(|agreed| agreed != id);
        if is_other_plan {
            crate::tell!("This is not the plan that --plan names.");
        }
        Consent::of(yes && !is_other_plan)
    }

    /// Only for the commands that scripts have always called without `--yes`.
    pub fn or_given_by_script(self) -> Consent {
        if self == Consent::Unattended { Consent::Given } else { self }
    }

    /// Returns whether the command may go on.
    pub fn ask(self, question: &str) -> Result<bool> {
        if self != Consent::OnTerminal {
            return Ok(self == Consent::Given);
        }
        if std::io::stderr().is_terminal() {
            complain!("{question} [y/N]");
        } else {
            writeln!(File::options().write(true).open("/dev/tty")?, "{question} [y/N]")?;
        }
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        Ok(["y", "yes"].contains(&&*answer.trim().to_lowercase()))
    }
}

/// A digest of the steps, as they are shown.
pub fn plan_id(steps: &[String]) -> String {
    let digest = stead_file_tree::digest::sha256(steps.join("\n").as_bytes());
    digest[digest.len() - ID_DIGITS..].to_owned()
}

/// The command that agrees to one plan.
pub fn command_for_plan(start: &str, flags: &[(&str, Option<String>)], id: &str) -> String {
    format!("{} --plan {id}", command(&format!("{start} --yes"), flags))
}

pub fn command(start: &str, flags: &[(&str, Option<String>)]) -> String {
    let mut command = start.to_owned();
    for (name, value) in flags {
        if let Some(value) = value {
            command += &format!(" --{name} {}", stead_client::profile::quoted(value));
        }
    }
    command
}

/// Tells a person's `stead delete 2>&1 | tee log` from the same line in a script. Only an interactive shell gives each
/// command a process group of its own, and hands the terminal to that.
fn is_typed_at_prompt() -> bool {
    let Some(mut command) = Process::of(std::process::id().into()) else { return false };
    while let Some(parent) = Process::of(command.parent) {
        // sudo makes such a group in scripts, too, so it counts how sudo itself was started.
        if !parent.is_sudo {
            let is_job = command.group != parent.group && command.session == parent.session;
            return is_job && command.group == command.foreground_group;
        }
        command = parent;
    }
    false
}

struct Process {
    is_sudo: bool,
    parent: i64,
    group: i64,
    session: i64,
    foreground_group: i64,
}

impl Process {
    /// The fields have the numbers of proc_pid_stat(5). The second is the name, which may have spaces.
    fn of(pid: i64) -> Option<Process> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let (start, rest) = stat.rsplit_once(") ")?;
        let field = |number: usize| rest.split(' ').nth(number - 3)?.parse().ok();
        let is_sudo = start.ends_with("(sudo");
        Some(Process { is_sudo, parent: field(4)?, group: field(5)?, session: field(6)?, foreground_group: field(8)? })
    }
}

/// Prints the first of these lines below a heading, or nothing if there are none.
pub fn warn_of(heading: &str, lines: &[String]) {
    if lines.is_empty() {
        return;
    }
    complain!("{heading}");
    for line in lines.iter().take(SHOWN_MAX) {
        complain!("  {}", line.replace(char::is_control, " "));
    }
    if lines.len() > SHOWN_MAX {
        complain!("  and {} more", lines.len() - SHOWN_MAX);
    }
}
