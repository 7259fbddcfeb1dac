//! Which requests a rule is for, and which of several rules comes first.

use std::borrow::Cow;
use std::cmp::Reverse;

use regex::{Regex, RegexBuilder};
use stead_kinds::gateway::{MatchSpec, Method, ValueMatch};
use stead_kinds::ingress::pattern::beginning;

use super::attach::RouteKind;
use crate::ingress::Matcher;
use crate::ingress::path::decode;

/// One entry of `matches`.
#[derive(Clone, Debug)]
pub struct Match {
    pub path: PathMatch,
    method: Option<String>,
    headers: Vec<(String, Text)>,
    query: Vec<(String, Text)>,
}

/// A path, and the text that it was made from.
#[derive(Clone, Debug)]
pub struct PathMatch {
    pub(super) matcher: Matcher,
    text: Box<str>,
}

#[derive(Clone, Debug)]
enum Text {
    Exact(String),
    Pattern(Regex),
    /// An expression that is not understood stands for all values.
    Unknown(String),
}

/// A request as matches see it.
pub struct MatchedRequest<'a> {
    pub method: &'a str,
    /// As `ingress::path::normalize` gives it.
    pub path: &'a str,
    pub query: &'a str,
    /// All values of a header, joined by commas.
    pub header: &'a dyn Fn(&str) -> Option<Cow<'a, str>>,
}

/// The smallest comes first: exact paths, then patterns, then the longest prefix, then who asks for more.
pub type Rank = (u8, Reverse<usize>, bool, Reverse<usize>, Reverse<usize>);

impl Match {
    /// Those of a rule. One without any matches everything.
    pub fn all(kind: RouteKind, specs: &[MatchSpec]) -> Vec<Match> {
        match specs {
            [] => vec![Match::of(kind, &MatchSpec::default())],
            _ => specs.iter().map(|spec| Match::of(kind, spec)).collect(),
        }
    }

    fn of(kind: RouteKind, spec: &MatchSpec) -> Match {
        let (path, method) = match (&spec.method, kind) {
            (Some(Method::Grpc { kind, service, method }), RouteKind::Grpc) => {
                (PathMatch::of_call(kind.as_deref(), service.as_deref(), method.as_deref()), None)
            }
            (Some(Method::Http(method)), RouteKind::Http) => (PathMatch::of(spec.path.as_ref()), Some(method.clone())),
            _ => (PathMatch::of(spec.path.as_ref()), None),
        };
        let text = |one: &ValueMatch| (one.name.clone(), Text::of(one));
        // The first of several with the same name counts. The names of headers are the same in any case.
        let (mut headers, mut query) = (Vec::new(), Vec::new());
        for one in &spec.headers {
            if !headers.iter().any(|(name, _): &(String, Text)| name.eq_ignore_ascii_case(&one.name)) {
                headers.push(text(one));
            }
        }
        for one in &spec.query_params {
            if !query.iter().any(|(name, _): &(String, Text)| *name == one.name) {
                query.push(text(one));
            }
        }
        Match { path, method, headers, query }
    }

    pub fn unknown_expression(&self) -> Option<&str> {
        let of_values = self.headers.iter().chain(&self.query).find_map(|(_, text)| match text {
            Text::Unknown(text) => Some(&**text),
            _ => None,
        });
        matches!(self.path.matcher, Matcher::Unknown(_)).then_some(&*self.path.text).or(of_values)
    }

    pub fn rank(&self) -> Rank {
        let (kind, length) = match &self.path.matcher {
            Matcher::Exact(_) => (0, self.path.text.len()),
            Matcher::Pattern(_) | Matcher::Unknown(_) => (1, self.path.text.len()),
            Matcher::Prefix(prefix) => (2, prefix.len()),
            Matcher::Any => (2, 0),
        };
        (kind, Reverse(length), self.method.is_none(), Reverse(self.headers.len()), Reverse(self.query.len()))
    }

    pub fn is_for(&self, asked: &MatchedRequest) -> bool {
        self.path.matcher.matches(asked.path)
            && self.method.as_ref().is_none_or(|method| method == asked.method)
            && self.headers.iter().all(|(name, text)| (asked.header)(name).is_some_and(|value| text.matches(&value)))
            && self
                .query
                .iter()
                .all(|(name, text)| parameter(asked.query, name).is_some_and(|value| text.matches(&value)))
    }
}

impl PathMatch {
    fn of(spec: Option<&ValueMatch>) -> PathMatch {
        let (kind, text) = spec.map_or((None, "/"), |spec| (spec.kind.as_deref(), &*spec.value));
        let text = if text.is_empty() { "/" } else { text };
        let matcher = match kind {
            Some("RegularExpression") => expression(text),
            _ => Matcher::literal(text, kind == Some("Exact")),
        };
        PathMatch { matcher, text: text.into() }
    }

    /// gRPC calls `/package.Service/Method`.
    fn of_call(kind: Option<&str>, service: Option<&str>, method: Option<&str>) -> PathMatch {
        let is_pattern = kind == Some("RegularExpression");
        let escaped = |text: Option<&str>| match text {
            None => "[^/]+".to_owned(),
            Some(text) if is_pattern => format!("(?:{text})"),
            Some(text) => regex::escape(text),
        };
        let (matcher, text) = match (service, method) {
            (None, None) => (Matcher::Any, "/".to_owned()),
            (Some(service), None) if !is_pattern => {
                (Matcher::Prefix(format!("/{service}").into()), format!("/{service}"))
            }
            (Some(service), Some(method)) if !is_pattern => {
                let path = format!("/{service}/{method}");
                (Matcher::Exact(path.as_str().into()), path)
            }
            _ => {
                let text = format!("/{}/{}", escaped(service), escaped(method));
                (expression(&text), text)
            }
        };
        PathMatch { matcher, text: text.into() }
    }

    /// The path, if it is no expression.
    pub fn literal(&self) -> Option<&str> {
        (!matches!(self.matcher, Matcher::Pattern(_))).then_some(&*self.text)
    }
}

impl Text {
    fn of(spec: &ValueMatch) -> Text {
        match spec.kind.as_deref() {
            Some("RegularExpression") => {
                whole(&spec.value).map_or_else(|| Text::Unknown(spec.value.clone()), Text::Pattern)
            }
            _ => Text::Exact(spec.value.clone()),
        }
    }

    fn matches(&self, value: &str) -> bool {
        match self {
            Text::Exact(text) => text == value,
            Text::Pattern(pattern) => pattern.is_match(value),
            Text::Unknown(_) => true,
        }
    }
}

/// An expression for the whole of a text.
fn whole(text: &str) -> Option<Regex> {
    /// As for Ingresses. A repeat count multiplies the size, and a route may have hundreds of expressions.
    const COMPILED_BYTES_MAX: usize = 1 << 20;
    let text = format!("^(?s:{text})$");
    match RegexBuilder::new(&text).size_limit(COMPILED_BYTES_MAX).build() {
        // In RE2's syntax `\w` and `\d` have only ASCII, and take a small part of the room.
        Err(regex::Error::CompiledTooBig(_)) => stead_api::regexp::compile_within(&text, COMPILED_BYTES_MAX).ok(),
        built => built.ok(),
    }
}

fn expression(path: &str) -> Matcher {
    whole(path).map_or_else(
        || Matcher::Unknown(beginning(path).into()),
        |linear| Matcher::Pattern(stead_kinds::ingress::pattern::Pattern::Linear(linear)),
    )
}

/// The first value of a parameter in a query.
fn parameter<'a>(query: &'a str, name: &str) -> Option<Cow<'a, str>> {
    let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.find(|(known, _)| plain(known) == name).map(|(_, value)| plain(value))
}

fn plain(text: &str) -> Cow<'_, str> {
    match text.contains(['%', '+']) {
        true => Cow::Owned(decode(&text.replace('+', " "))),
        false => Cow::Borrowed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeat_count_does_not_make_an_expression_huge() {
        assert!(whole(r"/\w{1,100}").unwrap().is_match("/shop"));
        assert!(whole(r"(a{300}){300}").is_none());
    }
}
