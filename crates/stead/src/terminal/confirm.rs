//! The one way to ask before data is destroyed: `--yes` agrees, a person is asked, and a script declines.

use std::fs::File;
use std::io::{IsTerminal, Write};

use anyhow::Result;
use rustix::fs::FileType;

use crate::complain;

const SHOWN_MAX: usize = 20;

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

/// Tells a person's `stead delete 2>&1 | tee log` from the same line in a script. Only an interactive shell gives each
/// command a process group of its own, and hands the terminal to that.
fn is_typed_at_prompt() -> bool {
    let Some(own) = JobControl::of("self") else { return false };
    let Some(parent) = JobControl::of(&std::os::unix::process::parent_id().to_string()) else { return false };
    let is_job = own.group == own.foreground_group && own.group != parent.group && own.session == parent.session;
    // sudo makes such a group in scripts, too. Those send the output to a file or to /dev/null.
    let is_piped =
        rustix::fs::fstat(std::io::stderr()).is_ok_and(|file| FileType::from_raw_mode(file.st_mode).is_fifo());
    is_job && (is_piped || std::env::var_os("SUDO_USER").is_none())
}

struct JobControl {
    group: i32,
    session: i32,
    foreground_group: i32,
}

impl JobControl {
    /// The fields 5, 6 and 8 of proc_pid_stat(5). The name before them may have spaces.
    fn of(pid: &str) -> Option<JobControl> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let field = |number: usize| stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse().ok();
        Some(JobControl { group: field(5)?, session: field(6)?, foreground_group: field(8)? })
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
