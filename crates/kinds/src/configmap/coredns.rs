//! The part of CoreDNS's configuration that the cluster's DNS follows: hosts, rewrites of names, and forwarding.
//!
//! As on k3s and AKS, keys `*.server` of the ConfigMap `coredns-custom` have server blocks, and keys `*.override`
//! directives for all other names. A key with anything else is left out as a whole.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::ConfigMap;
use regex::{Regex, RegexBuilder};

pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "coredns-custom";
/// They change no answer, and nearly every example has some.
const NEEDLESS: [&str; 6] = ["errors", "log", "cache", "loop", "reload", "loadbalance"];
const DEPTH_MAX: usize = 4;
const REWRITES_MAX: usize = 500;
const PATTERN_BYTES_MAX: usize = 256 << 10;
const HOSTS_TTL_SECONDS: u32 = 3600;

/// Names are in lower case and end with a dot.
#[derive(Clone, Debug, Default)]
pub struct Block {
    pub zones: Vec<String>,
    pub rewrites: Vec<Rewrite>,
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
    pub hosts_ttl: u32,
    pub has_reverse: bool,
    /// `hosts` without `fallthrough`.
    pub ends_at_hosts: bool,
    /// For each domain its servers; none for those of the machine.
    pub forwards: Vec<(String, Vec<SocketAddr>)>,
}

#[derive(Clone, Debug)]
pub struct Rewrite {
    pub pattern: Regex,
    /// In the syntax of [`Regex::replace`].
    pub replacement: String,
    pub continues: bool,
}

#[derive(Debug, Default)]
pub struct Custom {
    /// The last one is for the root.
    pub blocks: Vec<Block>,
    /// The keys that are left out, each with the reason.
    pub refusals: Vec<String>,
}

struct Directive<'a> {
    words: Vec<&'a str>,
    body: Vec<Directive<'a>>,
}

pub(super) fn warnings(map: &ConfigMap) -> Vec<String> {
    match map.metadata.name.as_deref().filter(|_| map.metadata.namespace.as_deref() == Some(NAMESPACE)) {
        Some(NAME) => {
            let is_used = |name: &&str| {
                map.data.iter().flatten().any(|(_, text)| text.split_whitespace().any(|word| word == *name))
            };
            let needless = NEEDLESS
                .into_iter()
                .filter(is_used)
                .map(|name| format!("the directive {name} has no effect in the built-in DNS"));
            Custom::of(map).refusals.into_iter().chain(needless).collect()
        }
        Some("coredns") => {
            vec![format!("the built-in DNS does not read this ConfigMap; put hosts, rewrite and forward into {NAME}")]
        }
        _ => Vec::new(),
    }
}

impl Custom {
    pub fn of(map: &ConfigMap) -> Custom {
        let (mut custom, mut root) = (Custom::default(), Block { zones: vec![".".into()], ..Block::default() });
        for (key, text) in map.data.iter().flatten() {
            let lines =
                text.trim_start_matches('\u{feff}').lines().map(|line| line.split('#').next().unwrap_or_default());
            let mut words =
                lines.flat_map(|line| line.split_whitespace().map(|word| word.trim_matches('"')).chain(["\n"]));
            let taken = parse(&mut words, 0).and_then(|directives| match key.rsplit('.').next() {
                Some("override") => root.clone().with(&directives).map(|block| root = block),
                Some("server") => directives
                    .iter()
                    .map(server)
                    .collect::<Result<Vec<_>, _>>()
                    .map(|blocks| custom.blocks.extend(blocks)),
                _ => Err("only keys that end with .server or .override are read".into()),
            });
            custom.refusals.extend(taken.err().map(|why| format!("{key} is left out: {why}")));
        }
        root.forwards.push((".".into(), Vec::new()));
        custom.blocks.push(root);
        custom
    }
}

fn parse<'a>(words: &mut impl Iterator<Item = &'a str>, depth: usize) -> Result<Vec<Directive<'a>>, String> {
    let (mut all, mut line) = (Vec::new(), Vec::new());
    while let Some(word) = words.next() {
        let body = match word {
            "{" if line.is_empty() || depth == DEPTH_MAX => return Err("a { is out of place".into()),
            "}" if depth == 0 => return Err("a } has no {".into()),
            "{" => parse(words, depth + 1)?,
            "}" | "\n" => Vec::new(),
            _ => {
                line.push(word);
                continue;
            }
        };
        all.extend((!line.is_empty()).then(|| Directive { words: std::mem::take(&mut line), body }));
        if word == "}" {
            return Ok(all);
        }
    }
    if depth == 0 { Ok(all) } else { Err("a { has no }".into()) }
}

fn server(directive: &Directive) -> Result<Block, String> {
    let zone = |word: &&str| domain(word.trim_start_matches("dns://").trim_end_matches(',').trim_end_matches(":53"));
    if directive.body.is_empty() {
        return Err(format!("{} is no server block such as `example.org {{ … }}`", directive.words.join(" ")));
    }
    Block { zones: directive.words.iter().map(zone).collect::<Result<_, _>>()?, ..Block::default() }
        .with(&directive.body)
}

fn domain(word: &str) -> Result<String, String> {
    let is_name =
        word.trim_start_matches("*.").chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
    is_name.then(|| whole(word)).ok_or(format!("{word} is no domain name"))
}

fn whole(name: &str) -> String {
    format!("{}.", name.trim_end_matches('.').to_lowercase())
}

fn unsupported(words: &[&str]) -> String {
    format!("`{}` is not supported", words.join(" "))
}

impl Block {
    fn with(mut self, directives: &[Directive]) -> Result<Block, String> {
        for Directive { words, body } in directives {
            match words[..] {
                ["hosts"] => self.add_hosts(body)?,
                ["rewrite", ..] if self.rewrites.len() == REWRITES_MAX => {
                    return Err(format!("a block may have {REWRITES_MAX} rewrites"));
                }
                ["rewrite", ref rest @ ..] => self.rewrites.push(rewrite(&Vec::from_iter(
                    rest.iter().chain(body.iter().flat_map(|line| &line.words)).copied(),
                ))?),
                ["forward", ..] if !body.is_empty() => {
                    return Err(format!("in forward, {}", unsupported(&body[0].words)));
                }
                ["forward", from, "/etc/resolv.conf"] => self.forwards.push((domain(from)?, Vec::new())),
                ["forward", from, _, ..] => self
                    .forwards
                    .push((domain(from)?, words[2..].iter().copied().map(address).collect::<Result<_, _>>()?)),
                [name, ..] if NEEDLESS.contains(&name) => {}
                _ => {
                    return Err(format!(
                        "{}; there are hosts without a file, rewrite name, and forward",
                        unsupported(words)
                    ));
                }
            }
        }
        Ok(self)
    }

    fn add_hosts(&mut self, lines: &[Directive]) -> Result<(), String> {
        (self.hosts_ttl, self.has_reverse, self.ends_at_hosts) = (HOSTS_TTL_SECONDS, true, true);
        for Directive { words, .. } in lines {
            match (&words[..], words[0].parse::<IpAddr>()) {
                (["fallthrough"], _) => self.ends_at_hosts = false,
                (["no_reverse"], _) => self.has_reverse = false,
                (["reload", _], _) => {}
                (["ttl", seconds], _) => self.hosts_ttl = seconds.parse().map_err(|_| unsupported(words))?,
                ([_, _, ..], Ok(address)) => {
                    for name in &words[1..] {
                        self.hosts.entry(domain(name)?).or_default().push(address);
                    }
                }
                _ => return Err(format!("in hosts, {}", unsupported(words))),
            }
        }
        Ok(())
    }
}

fn address(word: &str) -> Result<SocketAddr, String> {
    let word = word.trim_start_matches("dns://");
    let without_port = |_| word.parse::<IpAddr>().map(|address| SocketAddr::new(address, 53));
    word.parse().or_else(without_port).map_err(|_| format!("forward takes IP[:PORT] or /etc/resolv.conf, not {word}"))
}

/// Answers always get the name of their question, which is what `answer auto` and `answer name` are written for.
fn rewrite(all: &[&str]) -> Result<Rewrite, String> {
    let (continues, refusal) = (all.first() == Some(&"continue"), || unsupported(&[&["rewrite"], all].concat()));
    let (kind, from, to) = match all[usize::from(continues || all.first() == Some(&"stop"))..] {
        ["name", from, to] => ("exact", from, to),
        ["name", kind, from, to]
        | ["name", kind, from, to, "answer", "auto"]
        | ["name", kind, from, to, "answer", "name", _, _] => (kind, from, to),
        _ => return Err(refusal()),
    };
    let (part, end) = (regex::escape(&from.to_lowercase()), regex::escape(&whole(from)));
    let (pattern, replacement) = match kind {
        "exact" => (format!("^{end}$"), whole(to)),
        "suffix" => (format!("{end}$"), whole(to)),
        "prefix" => (format!("^{part}"), to.to_lowercase()),
        "substring" => (part, to.to_lowercase()),
        "regex" => (format!("^.*?(?:{from}).*$"), whole(to).replace('{', "${")),
        _ => return Err(refusal()),
    };
    let pattern = RegexBuilder::new(&pattern).size_limit(PATTERN_BYTES_MAX).build();
    Ok(Rewrite {
        pattern: pattern.map_err(|_| format!("{from} is no regular expression, or too large"))?,
        replacement,
        continues,
    })
}
