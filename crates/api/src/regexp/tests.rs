//! Tests of regular expressions.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::compile;

/// The first match as a byte range, or the error in the expression.
fn find(pattern: &str, text: &str) -> String {
    match compile(pattern) {
        Ok(pattern) => pattern.find(text).map_or("nothing".into(), |found| format!("{:?}", found.as_str())),
        Err(why) => why,
    }
}

#[test]
fn expressions_match_as_in_go() {
    for (pattern, text, expected) in [
        // In a class, an open bracket and the crate's class operators are literals.
        ("^[^[]+$", "ab", "ab"),
        ("[[]+", "a[[", "[["),
        ("[a&&b]+", "x&a&b", "&a&b"),
        ("[+--b]+", "x-b", "-b"),
        ("[a~~b]+", "~a~", "~a~"),
        ("[]a]+", "x]a", "]a"),
        ("[^]a]+", "]x", "x"),
        ("[a-]+", "b-a", "-a"),
        (r"[\d-z]+", "a-9z", "-9z"),
        ("[[:alpha:][:^digit:]]+", "1a-", "a-"),
        ("[[:a]+", ":[a", ":[a"),
        // `\d` and `\w` match ASCII only.
        (r"\d+", "٣3", "3"),
        (r"\w+", "éa_9", "a_9"),
        (r"\s+", "\u{b}\u{a0} \t", " \t"),
        (r"[^\w]+", "aé", "é"),
        (r"\bb", "éb", "b"),
        (r"(?i)k\w", "\u{212a}\u{17f}", "\u{212a}\u{17f}"),
        // Braces without a count are literals.
        ("a{,2}", "aa{,2}", "a{,2}"),
        ("{a}", "{a}", "{a}"),
        ("a{02}", "a{02}", "a{02}"),
        ("x{2}{", "xx{", "xx{"),
        (r"\Qa.b*\E+", "a.b**", "a.b**"),
        (r"\Q[", "[", "["),
        (r"\x41\x{42}\103\007\012?", "ABC\u{7}", "ABC\u{7}"),
        (r"\_\-\#\ ", "_-# ", "_-# "),
        (r"a\z", "a", "a"),
        ("a$", "a\na", "a"),
        ("(?m)^b$", "a\nb\nc", "b"),
        ("(?s)a.b", "a\nb", "a\nb"),
        ("(?U)a+", "aaa", "a"),
        ("(?U)a+?", "aaa", "aaa"),
        ("(?U:a+)a+", "aaa", "aaa"),
        ("(?i:a)b", "Ab", "Ab"),
        ("(?i)a(?-i)b|c", "xC Ab", "Ab"),
        ("a(?i)*", "aaA", "aa"),
        ("a(?i)b|c", "C", "C"),
        ("((?i)a)a", "Aa", "Aa"),
        (r"\pN\p{Greek}\p{^L}\P{Lu}", "1β-a", "1β-a"),
        (r"\p{Lowercase_Letter}\p{any}", "aB", "aB"),
        ("(?P<a>x)(?<a>y)", "xy", "xy"),
        ("(|a)b", "ab", "ab"),
        ("^*a", "a", "a"),
        (r"a\B", "ab", "a"),
    ] {
        assert_eq!(find(pattern, text), format!("{expected:?}"), "{pattern}");
    }
    for (pattern, text) in
        [("[a-b]", "-"), (r"\d", "٣"), (r"\w", "é"), ("a.b", "a\nb"), (r"\x{D800}", "\u{fffd}"), ("(?i:a)b", "AB")]
    {
        assert_eq!(find(pattern, text), "nothing", "{pattern}");
    }
}

#[test]
fn expressions_that_go_rejects_fail_with_its_message() {
    for (pattern, expected) in [
        ("(", "missing closing ): `(`"),
        ("a)", "unexpected ): `a)`"),
        ("x[a", "missing closing ]: `[a`"),
        ("[[:foo:]]", "invalid character class range: `[:foo:]`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        (r"[a-\d]", r"invalid escape sequence: `\d`"),
        (r"\p{Grek}", r"invalid character class range: `\p{Grek}`"),
        (r"\p{Alphabetic}", r"invalid character class range: `\p{Alphabetic}`"),
        (r"\pé", r"invalid character class range: `\pé`"),
        (r"\p", r"invalid character class range: `\p`"),
        (r"\1", r"invalid escape sequence: `\1`"),
        (r"\C", r"invalid escape sequence: `\C`"),
        (r"\Z", r"invalid escape sequence: `\Z`"),
        (r"\u0041", r"invalid escape sequence: `\u`"),
        (r"\xg0", r"invalid escape sequence: `\xg0`"),
        (r"\x{110000}", r"invalid escape sequence: `\x{110000`"),
        ("\\", "trailing backslash at end of expression: ``"),
        ("*", "missing argument to repetition operator: `*`"),
        ("a|+?", "missing argument to repetition operator: `+?`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a+?*", "invalid nested repetition operator: `+?*`"),
        ("a{2}{3}b", "invalid nested repetition operator: `{2}{3}`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        ("a{99999999999}", "invalid repeat count: `{99999999999}`"),
        ("(a{40}|b){40}", "invalid repeat count: `{40}`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?x)a", "invalid or unsupported Perl syntax: `(?x`"),
        ("(?i-)a", "invalid or unsupported Perl syntax: `(?i-)`"),
        ("(?i", "invalid or unsupported Perl syntax: `(?i`"),
        ("(?P<a-b>x)", "invalid named capture: `(?P<a-b>`"),
        ("(?P<a", "invalid named capture: `(?P<a`"),
    ] {
        assert_eq!(find(pattern, ""), format!("error parsing regexp: {expected}"));
    }
    let deep = format!("{}{}", "(".repeat(100_000), ")".repeat(100_000));
    assert!(find(&deep, "").starts_with("error parsing regexp: expression nests too deeply"));
    assert!(find(&format!("a{}", "(?i)*".repeat(100_000)), "").contains("nests too deeply"));
}

proptest! {
    /// Every expression that passes Go's grammar must also compile in the `regex` crate; random combinations of
    /// these elements check it.
    #[test]
    fn what_is_translated_compiles(parts in vec(select(PARTS), 1..10)) {
        let pattern = parts.concat();
        match super::translate(&pattern) {
            Ok(translated) => {
                let built = regex::Regex::new(&translated);
                prop_assert!(built.is_ok(), "{} became {}: {:?}", pattern, translated, built);
            }
            Err((_, part)) => prop_assert!(pattern.contains(part)),
        }
    }

    #[test]
    fn any_text_that_is_quoted_finds_itself(text in any::<String>()) {
        prop_assume!(!text.contains(r"\E"));
        let quoted = format!(r"\A\Q{text}\E\z");
        let found = compile(&quoted).map_err(TestCaseError::fail)?;
        prop_assert!(found.is_match(&text));
    }
}

const PARTS: &[&str] = &[
    "a",
    "é",
    "[",
    "]",
    "[^",
    "(",
    ")",
    "(?i)",
    "(?-i)",
    "(?U:",
    "(?m)",
    "|",
    "*",
    "+?",
    "{2}",
    "{",
    "}",
    ",",
    "-",
    "&&",
    "~~",
    "^",
    "$",
    ".",
    r"\d",
    r"\W",
    r"\pL",
    r"\p{^Han}",
    r"\P{Assigned}",
    "[:word:]",
    r"\x{D7FF}",
    r"\x{E000}",
    r"\x{D800}",
    r"\Q",
    r"\E",
    r"\b",
    r"\B",
    r"\z",
    r"\]",
    "#",
    " ",
    "0",
    r"\p{Surrogate}",
    "(?s).",
];
