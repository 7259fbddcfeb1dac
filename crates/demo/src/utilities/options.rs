//! Flags as all programs take them: `-a`, `-ab`, `-n 5` and `-n5`, also after operands.

use anyhow::{Result, bail};

#[derive(Debug, Default)]
pub struct Options {
    given: Vec<(char, String)>,
    pub operands: Vec<String>,
}

impl Options {
    /// `known`: the letters; those with a value are followed by a colon. A `+` before them ends the flags at the first
    /// operand, for programs that start others. `long`: other names of the letters.
    ///
    /// # Errors
    /// A flag is not known, or its value is missing.
    pub fn parse(words: &[String], known: &str, long: &[(&str, char)]) -> Result<Options> {
        let (stops_early, known) = known.strip_prefix('+').map_or((false, known), |known| (true, known));
        let mut options = Options::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--" {
                break;
            }
            if let Some(name) = word.strip_prefix("--") {
                let (name, value) = name.split_once('=').map_or((name, None), |(name, value)| (name, Some(value)));
                let Some((_, letter)) = long.iter().find(|(known, _)| *known == name) else {
                    bail!("unrecognized option '{word}'");
                };
                let value = match value {
                    None if takes_value(known, *letter) => words.next().cloned(),
                    value => value.map(str::to_owned).or(Some(String::new())),
                };
                let Some(value) = value else { bail!("option '{word}' requires an argument") };
                options.given.push((*letter, value));
                continue;
            }
            let Some(letters) = word.strip_prefix('-').filter(|letters| !letters.is_empty()) else {
                options.operands.push(word.clone());
                if stops_early {
                    break;
                }
                continue;
            };
            for (at, letter) in letters.char_indices() {
                if letter == ':' || !known.contains(letter) {
                    bail!("unrecognized option '-{letter}'");
                }
                if !takes_value(known, letter) {
                    options.given.push((letter, String::new()));
                    continue;
                }
                let rest = &letters[at + letter.len_utf8()..];
                let value = if rest.is_empty() { words.next().cloned() } else { Some(rest.to_owned()) };
                let Some(value) = value else { bail!("option '-{letter}' requires an argument") };
                options.given.push((letter, value));
                break;
            }
        }
        options.operands.extend(words.cloned());
        Ok(options)
    }

    pub fn has(&self, letter: char) -> bool {
        self.value(letter).is_some()
    }

    /// The last value of a flag.
    pub fn value(&self, letter: char) -> Option<&str> {
        self.values(letter).last()
    }

    pub fn values(&self, letter: char) -> impl Iterator<Item = &str> {
        self.given.iter().filter(move |(given, _)| *given == letter).map(|(_, value)| value.as_str())
    }
}

fn takes_value(known: &str, letter: char) -> bool {
    known.split_once(letter).is_some_and(|(_, after)| after.starts_with(':'))
}
