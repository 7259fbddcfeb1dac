//! The one way to ask before data is destroyed: `--yes` agrees, a person is asked, and a script declines.

use std::io::IsTerminal;

use anyhow::Result;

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
        } else if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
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
        complain!("{question} [y/N]");
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        Ok(["y", "yes"].contains(&&*answer.trim().to_lowercase()))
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
