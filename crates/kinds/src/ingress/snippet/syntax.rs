//! Splits nginx's configuration language into statements, as its `ngx_conf_read_token` does.

use std::iter::Peekable;
use std::str::Chars;

const DEPTH_MAX: usize = 4;

pub struct Statement {
    pub words: Vec<String>,
    pub block: Option<Vec<Statement>>,
}

pub fn parse(text: &str) -> Result<Vec<Statement>, &'static str> {
    block(&mut text.chars().peekable(), 0)
}

fn block(rest: &mut Peekable<Chars>, depth: usize) -> Result<Vec<Statement>, &'static str> {
    let (mut all, mut words) = (Vec::new(), Vec::new());
    loop {
        match rest.next_if(|next| next.is_ascii_whitespace() || "#;{}".contains(*next)) {
            Some('#') => drop(rest.find(|next| *next == '\n')),
            Some(';') => all.push(Statement { words: std::mem::take(&mut words), block: None }),
            Some('{') if depth == DEPTH_MAX => return Err("it has more than 4 levels of blocks"),
            Some('{') => {
                all.push(Statement { words: std::mem::take(&mut words), block: Some(block(rest, depth + 1)?) })
            }
            Some('}') if depth > 0 && words.is_empty() => return Ok(all),
            Some('}') => return Err("a } is unexpected"),
            Some(_) => {}
            None if rest.peek().is_some() => words.push(word(rest)?),
            None if depth == 0 && words.is_empty() => return Ok(all),
            None => return Err("a ; or } is missing at its end"),
        }
    }
}

fn word(rest: &mut Peekable<Chars>) -> Result<String, &'static str> {
    let quote = rest.next_if(|next| matches!(next, '"' | '\''));
    let mut word = String::new();
    loop {
        let is_end = |next: char| next.is_ascii_whitespace() || next == ';' || (next == '{' && !word.ends_with('$'));
        match rest.next_if(|next| quote.is_some() || !is_end(*next)) {
            end if end == quote => return Ok(word),
            None => return Err("a quote is not closed"),
            Some('\\') => match rest.next() {
                Some(same @ ('"' | '\'' | '\\')) => word.push(same),
                Some('n') => word.push('\n'),
                Some('r') => word.push('\r'),
                Some('t') => word.push('\t'),
                other => word.extend(std::iter::once('\\').chain(other)),
            },
            Some(other) => word.push(other),
        }
    }
}
