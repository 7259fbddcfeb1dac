//! Runs snippets for a request. As in nginx, `set`, `if`, `rewrite` and `return` run in their order, and the other
//! directives of a block hold wherever they stand in it.

use std::net::IpAddr;

use http::StatusCode;
use http::header::CONTENT_TYPE;
use stead_kinds::ingress::config::Config;
use stead_kinds::ingress::pattern::TooCostly;
use stead_kinds::ingress::snippet::{Directive, Flag, HeaderAction, Location, Snippet, Test};
use stead_net::ingress::{Matcher, Route};

use super::bodies::Answer;
use super::headers;
use super::pages::{Early, empty, moved, page};
use super::request::ClientRequest;
use super::variables::{filled, header_value, rewritten};

/// The proxy frames messages itself.
const FRAMING: [&str; 4] = ["connection", "content-length", "transfer-encoding", "upgrade"];

#[derive(Default)]
pub struct Script<'t> {
    /// The directives of the blocks that were entered, and how many of them are the host's.
    active: Vec<&'t Directive>,
    of_host: usize,
    flow: Flow,
    returned: Option<(u16, String)>,
}

/// What rewrites have done in a phase.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Flow {
    #[default]
    Unchanged,
    Rewritten,
    Last,
    Break,
}

impl Flow {
    pub fn routes_again(self) -> bool {
        matches!(self, Flow::Rewritten | Flow::Last)
    }
}

impl<'t> Script<'t> {
    pub fn run(&mut self, snippet: &'t Snippet, asked: &mut ClientRequest) {
        for name in &snippet.variables {
            asked.variables.entry(name.clone()).or_default();
        }
        self.block(&snippet.directives, asked);
    }

    fn block(&mut self, directives: &'t [Directive], asked: &mut ClientRequest) {
        self.active.extend(directives);
        for directive in directives {
            if self.returned.is_some() || matches!(self.flow, Flow::Last | Flow::Break) {
                return;
            }
            if self.step(directive, asked).is_err() {
                self.refuse(500);
            }
        }
    }

    fn refuse(&mut self, status: u16) {
        self.returned.get_or_insert((status, String::new()));
    }

    fn step(&mut self, directive: &'t Directive, asked: &mut ClientRequest) -> Result<(), TooCostly> {
        match directive {
            Directive::Return(status, text) => self.returned = Some((*status, filled(text, asked))),
            Directive::Set(name, value) => drop(asked.variables.insert(name.clone(), filled(value, asked))),
            Directive::If { subject, test, expected, then } => {
                let value = filled(subject, asked);
                let holds = match test {
                    Test::IsTrue => !matches!(&*value, "" | "0"),
                    Test::Equals(other) => value == filled(other, asked),
                    Test::Matches(pattern) => pattern.groups(&value)?.map(|groups| asked.groups = groups).is_some(),
                };
                if holds == *expected {
                    self.block(then, asked);
                }
            }
            Directive::Rewrite(pattern, target, flag) => {
                let Some(groups) = pattern.groups(asked.path())? else { return Ok(()) };
                asked.groups = groups;
                match flag {
                    Flag::Redirect(status) => self.returned = Some((*status, rewritten(target, asked, true))),
                    _ if asked.rewrite(rewritten(target, asked, false)).is_none() => self.refuse(400),
                    Flag::Continue => self.flow = Flow::Rewritten,
                    Flag::Last => self.flow = Flow::Last,
                    Flag::Break => self.flow = Flow::Break,
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// What the directives since the last call have come to.
    pub fn end_phase(&mut self, config: &Config, asked: &ClientRequest) -> Result<Flow, Early> {
        let Some((code, text)) = self.returned.take() else { return Ok(std::mem::take(&mut self.flow)) };
        let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Err(Box::new(match code {
            301..=303 | 307 | 308 => moved(code, &asked.absolute(text)),
            400.. if text.is_empty() => page(status),
            204 | 304 => empty(status),
            _ => {
                let mut response = empty(status).map(|_| Answer::text(text));
                let default_type = config.headers.default_type.as_deref().unwrap_or("text/html");
                headers::replace(response.headers_mut(), &[(CONTENT_TYPE, default_type.as_bytes().try_into().ok())]);
                headers::replace(response.headers_mut(), &self.headers(HeaderAction::SetReturned, asked));
                response
            }
        }))
    }

    pub fn end_host(&mut self) {
        self.of_host = self.active.len();
    }

    /// Forgets the rule before, and runs the `location` block that nginx would choose, if any.
    pub fn enter_location(
        &mut self,
        snippets: impl Iterator<Item = &'t Snippet>,
        route: Option<&Route>,
        asked: &mut ClientRequest,
    ) {
        self.active.truncate(self.of_host);
        let shortest =
            route.filter(|route| !matches!(route.matcher, Matcher::Pattern(_))).map_or(0, |route| route.path.len());
        let mut block = choose(snippets.flat_map(|snippet| &snippet.directives), shortest, asked);
        let mut is_allowed = None;
        while let Ok(Some(directives)) = block {
            self.block(directives, asked);
            is_allowed = first_verdict(directives, asked.origin.address).or(is_allowed);
            block = choose(directives.iter(), 0, asked);
        }
        if block.is_err() {
            self.refuse(500);
        } else if is_allowed == Some(false) {
            self.refuse(403);
        }
        // Its verdict on access is not the rule's.
        self.active
            .extract_if(self.of_host.., |directive| matches!(directive, Directive::Access { .. }))
            .for_each(drop);
    }

    /// The verdict of `allow` and `deny`: the rule's, else the host's.
    pub fn allows(&self, address: IpAddr) -> Option<bool> {
        let (of_host, own) = self.active.split_at(self.of_host);
        first_verdict(own.iter().chain(of_host).copied(), address)
    }

    pub fn set_after_auth(&self, asked: &mut ClientRequest) {
        for directive in &self.active {
            if let Directive::SetAfterAuth(name, value) = directive {
                asked.variables.insert(name.clone(), filled(value, asked));
            }
        }
    }

    pub fn reads_response(&self) -> bool {
        self.active
            .iter()
            .any(|directive| matches!(directive, Directive::Header(_, _, value) if value.reads_response()))
    }

    pub fn headers(&self, wanted: HeaderAction, asked: &ClientRequest) -> Vec<headers::Change> {
        let change = |directive: &&Directive| match directive {
            Directive::Header(action, name, value) if *action == wanted && !FRAMING.contains(&&**name) => {
                Some((name.parse().ok()?, header_value(value, asked)))
            }
            _ => None,
        };
        self.active.iter().filter_map(change).collect()
    }
}

fn first_verdict<'t>(directives: impl IntoIterator<Item = &'t Directive>, address: IpAddr) -> Option<bool> {
    directives.into_iter().find_map(|directive| match directive {
        Directive::Access { allows, range } if range.is_none_or(|range| range.contains(address)) => Some(*allows),
        _ => None,
    })
}

/// An exact path wins, then the longest prefix if it has `^~`, then the first expression, then the longest prefix.
fn choose<'t>(
    directives: impl Iterator<Item = &'t Directive>,
    mut shortest: usize,
    asked: &mut ClientRequest,
) -> Result<Option<&'t [Directive]>, TooCostly> {
    let (mut by_prefix, mut by_pattern, mut prefix_wins) = (None, None, false);
    for directive in directives {
        let Directive::Location(location, block) = directive else { continue };
        match location {
            Location::Exact(path) if path == asked.path() => return Ok(Some(block)),
            Location::Prefix { path, beats_patterns } if path.len() >= shortest && asked.path().starts_with(path) => {
                (by_prefix, prefix_wins, shortest) = (Some(&block[..]), *beats_patterns, path.len() + 1)
            }
            Location::Pattern(pattern) if by_pattern.is_none() => {
                if let Some(groups) = pattern.groups(asked.path())? {
                    (by_pattern, asked.groups) = (Some(&block[..]), groups);
                }
            }
            _ => {}
        }
    }
    Ok(by_pattern.filter(|_| !prefix_wins).or(by_prefix))
}
