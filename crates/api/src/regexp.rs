//! Regular expressions in the syntax of Go's `regexp`, as users write them in schemas and CEL rules.
//!
//! Guarantees: an expression that Go accepts means the same here, and one that it rejects is rejected with Go's
//! message. The expression is parsed by Go's grammar and rewritten for the `regex` crate, whose syntax differs:
//! there, `[` within a class opens a nested class, `&&`, `--` and `~~` are operators, `\d` and `\w` include all
//! of Unicode, and a literal `{` must be escaped. Groups become non-capturing, since nobody reads captures.
//! Upstream: Go's regexp/syntax.

use regex::{Regex, RegexBuilder};

use class::Classes;

mod class;
mod escape;

/// The maximum size of a compiled expression, about as much as Go allows.
const COMPILED_BYTES_MAX: usize = 128 << 20;
/// The maximum nesting depth of groups: closing one copies its text.
const DEPTH_MAX: usize = 250;
/// The maximum repeat count, multiplied over nested repetitions, as in Go.
const REPEAT_MAX: u32 = 1000;

/// The kind of error and the part of the expression that has it.
type Fault<'p> = (&'static str, &'p str);

const MISSING_ARGUMENT: &str = "missing argument to repetition operator";
const TOO_DEEP: &str = "expression nests too deeply";

/// Compiles an expression in Go's syntax.
///
/// # Errors
/// Go's message: ``error parsing regexp: missing closing ]: `[a` ``.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    compile_within(pattern, COMPILED_BYTES_MAX)
}

/// The same with a lower limit, for an expression that a tenant can write. A repeat count multiplies its size.
pub fn compile_within(pattern: &str, bytes: usize) -> Result<Regex, String> {
    let told = |(kind, part): Fault| format!("error parsing regexp: {kind}: `{part}`");
    let translated = translate(pattern).map_err(told)?;
    let built = RegexBuilder::new(&translated).size_limit(bytes).nest_limit(8 * DEPTH_MAX as u32).build();
    built.map_err(|_| told(("expression too large", pattern)))
}

/// Rewrites an expression in the syntax of the `regex` crate.
fn translate(pattern: &str) -> Result<String, Fault<'_>> {
    let mut reader =
        Reader { whole: pattern, flags: Flags::default(), groups: Vec::new(), group: Group::default(), repeat: None };
    let mut rest = pattern;
    while !rest.is_empty() {
        let before = reader.repeat.take();
        rest = reader.next(rest, before)?;
    }
    if !reader.groups.is_empty() {
        return Err(("missing closing )", pattern));
    }
    Ok(reader.group.close().text)
}

#[derive(Clone, Copy, Debug, Default)]
struct Flags {
    fold_case: bool,
    each_line: bool,
    any_dot: bool,
    lazy: bool,
}

/// A complete operand, such as a character, a class or a group.
#[derive(Debug)]
struct Item {
    text: String,
    /// The case sensitivity that it needs; None if that makes no difference.
    fold_case: Option<bool>,
    /// The highest product of nested repeat counts inside.
    repeated: u32,
    /// The nesting depth of groups and repetitions.
    depth: usize,
}

/// An open group, or the whole expression.
#[derive(Debug, Default)]
struct Group {
    /// The flags to restore after the group.
    outside: Flags,
    /// The preceding alternatives, each with its `|`.
    before: String,
    items: Vec<Item>,
    /// The case sensitivity at the end of `before`.
    fold_case: bool,
    repeated: u32,
    depth: usize,
}

impl Group {
    /// Ends the current alternative.
    fn end(&mut self) {
        for item in self.items.drain(..) {
            if let Some(fold_case) = item.fold_case.filter(|fold_case| *fold_case != self.fold_case) {
                self.before.push_str(if fold_case { "(?i)" } else { "(?-i)" });
                self.fold_case = fold_case;
            }
            self.before.push_str(&item.text);
            self.repeated = self.repeated.max(item.repeated);
            self.depth = self.depth.max(item.depth);
        }
    }

    /// Turns the group into an operand of the enclosing group.
    fn close(mut self) -> Item {
        self.end();
        let text = format!("(?:{})", self.before);
        Item { text, fold_case: Some(false), repeated: self.repeated.max(1), depth: self.depth + 1 }
    }
}

struct Reader<'p> {
    whole: &'p str,
    flags: Flags,
    groups: Vec<Group>,
    group: Group,
    /// The text from the last repetition operator on; Go rejects another one directly after it.
    repeat: Option<&'p str>,
}

impl<'p> Reader<'p> {
    fn push(&mut self, text: impl Into<String>, fold_case: Option<bool>) {
        self.group.items.push(Item { text: text.into(), fold_case, repeated: 1, depth: 0 });
    }

    fn literal(&mut self, c: char) {
        self.push(regex::escape(c.encode_utf8(&mut [0; 4])), Some(self.flags.fold_case));
    }

    /// Reads one element at the start of `text` and returns the rest.
    fn next(&mut self, text: &'p str, before: Option<&'p str>) -> Result<&'p str, Fault<'p>> {
        let Some(first) = text.chars().next() else { return Ok(text) };
        let rest = &text[first.len_utf8()..];
        match first {
            '(' if rest.starts_with('?') => return self.flags(text),
            '(' => self.open(self.flags)?,
            '|' => {
                self.group.end();
                self.group.before.push('|');
            }
            ')' => {
                let outer = self.groups.pop().ok_or(("unexpected )", self.whole))?;
                let inner = std::mem::replace(&mut self.group, outer);
                self.flags = inner.outside;
                self.group.items.push(inner.close());
            }
            '^' => self.push(if self.flags.each_line { "(?m:^)" } else { "^" }, None),
            '$' => self.push(if self.flags.each_line { "(?m:$)" } else { "$" }, None),
            '.' => self.push(if self.flags.any_dot { "(?s:.)" } else { "[^\\n]" }, None),
            '[' => {
                let (class, rest) = class::read(text)?;
                self.push(class, Some(self.flags.fold_case));
                return Ok(rest);
            }
            '*' | '+' | '?' => return self.repeat(text, rest, &text[..1], 1, before),
            '{' => match counts(text)? {
                Some(Counts { least, most, rest }) => {
                    let count = most.unwrap_or(least).max(1);
                    let operator = match most {
                        Some(most) => format!("{{{least},{most}}}"),
                        None => format!("{{{least},}}"),
                    };
                    return self.repeat(text, rest, &operator, if most == Some(0) { 0 } else { count }, before);
                }
                None => self.literal('{'),
            },
            '\\' => return self.escaped(text),
            c => self.literal(c),
        }
        Ok(rest)
    }

    fn open(&mut self, outside: Flags) -> Result<(), Fault<'p>> {
        if self.groups.len() == DEPTH_MAX {
            return Err((TOO_DEEP, self.whole));
        }
        let outer = std::mem::replace(&mut self.group, Group { outside, ..Group::default() });
        self.groups.push(outer);
        Ok(())
    }

    /// Repeats the last operand. `count` is the number of copies, zero if the repetition removes it.
    fn repeat(
        &mut self,
        text: &'p str,
        mut rest: &'p str,
        operator: &str,
        count: u32,
        before: Option<&'p str>,
    ) -> Result<&'p str, Fault<'p>> {
        let mut is_lazy = self.flags.lazy;
        if let Some(after) = rest.strip_prefix('?') {
            rest = after;
            is_lazy = !is_lazy;
        }
        let upto = |from: &'p str| &from[..from.len() - rest.len()];
        if let Some(before) = before {
            return Err(("invalid nested repetition operator", upto(before)));
        }
        let item = self.group.items.last_mut().ok_or((MISSING_ARGUMENT, upto(text)))?;
        let repeated = if count == 0 { 1 } else { item.repeated.saturating_mul(count) };
        if count > 1 && repeated > REPEAT_MAX {
            return Err(("invalid repeat count", upto(text)));
        }
        if item.depth == DEPTH_MAX {
            return Err((TOO_DEEP, self.whole));
        }
        item.depth += 1;
        item.text = format!("(?:{}){operator}{}", item.text, if is_lazy { "?" } else { "" });
        item.repeated = repeated;
        self.repeat = Some(text);
        Ok(rest)
    }

    /// Reads an escape sequence outside a class.
    fn escaped(&mut self, text: &'p str) -> Result<&'p str, Fault<'p>> {
        let rest = text.get(2..).unwrap_or_default();
        match text.as_bytes().get(1) {
            Some(b'A') => self.push("^", None),
            Some(b'z') => self.push("$", None),
            Some(b'b') => self.push(r"(?-u:\b)", None),
            Some(b'B') => self.push(r"(?-u:\B)", None),
            Some(b'Q') => {
                let (literal, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                literal.chars().for_each(|c| self.literal(c));
                return Ok(rest);
            }
            _ => {
                let mut classes = Classes::default();
                if let Some(rest) = classes.escaped(text)? {
                    self.push(classes.close(false), Some(self.flags.fold_case));
                    return Ok(rest);
                }
                let (code, rest) = escape::read(text)?;
                classes.range(code, code);
                self.push(classes.close(false), Some(self.flags.fold_case));
                return Ok(rest);
            }
        }
        Ok(rest)
    }

    /// Reads `(?i)`, `(?i:` or `(?P<name>`: changed flags, the start of a group, or both.
    fn flags(&mut self, text: &'p str) -> Result<&'p str, Fault<'p>> {
        let named = text.strip_prefix("(?P<").or_else(|| text.strip_prefix("(?<"));
        if let Some(named) = named.filter(|rest| !rest.is_empty()) {
            let (name, rest) = named.split_once('>').ok_or(("invalid named capture", text))?;
            if name.is_empty() || !name.chars().all(|c| c == '_' || c.is_ascii_alphanumeric()) {
                return Err(("invalid named capture", &text[..text.len() - rest.len()]));
            }
            self.open(self.flags)?;
            return Ok(rest);
        }
        let (mut flags, mut is_set, mut has_any) = (self.flags, true, false);
        for (index, c) in text.char_indices().skip(2) {
            let rest = &text[index + c.len_utf8()..];
            match c {
                'i' => flags.fold_case = is_set,
                'm' => flags.each_line = is_set,
                's' => flags.any_dot = is_set,
                'U' => flags.lazy = is_set,
                '-' if is_set => {
                    (is_set, has_any) = (false, false);
                    continue;
                }
                ':' | ')' if is_set || has_any => {
                    if c == ':' {
                        self.open(self.flags)?;
                    }
                    self.flags = flags;
                    return Ok(rest);
                }
                _ => return Err(("invalid or unsupported Perl syntax", &text[..text.len() - rest.len()])),
            }
            has_any = true;
        }
        Err(("invalid or unsupported Perl syntax", text))
    }
}

/// A parsed repeat count and the rest of the text.
struct Counts<'p> {
    least: u32,
    most: Option<u32>,
    rest: &'p str,
}

/// Parses `{2}`, `{2,}` or `{2,5}`; None if the brace is a literal.
fn counts(text: &str) -> Result<Option<Counts<'_>>, Fault<'_>> {
    let Some((inside, rest)) = text[1..].split_once('}') else { return Ok(None) };
    let is_number = |digits: &str| {
        digits.bytes().all(|digit| digit.is_ascii_digit()) && (digits.len() == 1 || digits.starts_with(|c| c > '0'))
    };
    let (least, most) = inside.split_once(',').unwrap_or((inside, inside));
    if !is_number(least) || !(is_number(most) || most.is_empty() && inside.ends_with(',')) {
        return Ok(None);
    }
    // A number that overflows exceeds the maximum count anyway.
    let number = |digits: &str| digits.parse::<u32>().unwrap_or(u32::MAX);
    let (least, most) = (number(least), Some(most).filter(|most| !most.is_empty()).map(number));
    if least > REPEAT_MAX || most.is_some_and(|most| most > REPEAT_MAX || most < least) {
        return Err(("invalid repeat count", &text[..text.len() - rest.len()]));
    }
    Ok(Some(Counts { least, most, rest }))
}

#[cfg(test)]
mod tests;
