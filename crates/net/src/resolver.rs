//! The `resolv.conf` of pods, composed of the node's file, the cluster's DNS and the pod's `dnsConfig`.
//!
//! Contract: the agent writes a pod's file without knowing the node's. It uses the word `*` for the node's values, and
//! [`fill`] inserts them. `nameserver * IP` inserts the node's servers, with IP in the place of those that only the
//! node can reach. Later `search` lines replace earlier ones and options are merged by name, as in the resolver and the
//! kubelet.
//! Upstream: network/dns of the kubelet, with its limits.

use std::net::Ipv4Addr;

/// The resolver ignores further servers.
const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
/// The length of all search domains with the blanks between them.
const SEARCH_CHARS_MAX: usize = 2048;
/// Some resolvers abort at a longer domain.
const DOMAIN_CHARS_MAX: usize = 253;
/// The placeholder for the node's values.
const OF_NODE: &str = "*";

/// The contents of a `resolv.conf`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolver {
    pub servers: Vec<String>,
    pub searches: Vec<String>,
    /// With their values: `ndots:5`.
    pub options: Vec<String>,
}

impl Resolver {
    /// Parses a file and ignores unknown lines.
    pub fn parse(text: &str) -> Resolver {
        let mut found = Resolver::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => found.servers.extend(words.next().map(str::to_owned)),
                Some("search") => found.searches = searches(words),
                Some("options") => words.for_each(|option| found.set(option)),
                _ => {}
            }
        }
        found
    }

    /// Adds a server or a domain unless the list has it.
    fn add(list: &mut Vec<String>, word: &str) {
        if !list.iter().any(|known| known == word) {
            list.push(word.to_owned());
        }
    }

    /// Sets an option and replaces one of the same name.
    fn set(&mut self, option: &str) {
        let name = |option: &str| option.split(':').next().unwrap_or_default().to_owned();
        self.options.retain(|known| name(known) != name(option));
        self.options.push(option.to_owned());
    }

    /// Omits what exceeds the limits. Returns one message for each exceeded limit.
    pub fn fit(&mut self) -> Vec<String> {
        let mut cut = Vec::new();
        if self.servers.len() > SERVERS_MAX {
            self.servers.truncate(SERVERS_MAX);
            let left = self.servers.join(" ");
            cut.push(format!("Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {left}"));
        }
        let before = self.searches.len();
        self.searches.truncate(SEARCHES_MAX);
        self.searches.retain(|domain| domain.len() <= DOMAIN_CHARS_MAX);
        while self.searches.join(" ").len() > SEARCH_CHARS_MAX {
            self.searches.pop();
        }
        if self.searches.len() < before {
            let left = self.searches.join(" ");
            cut.push(format!("Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {left}"));
        }
        cut
    }
}

impl std::fmt::Display for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.searches.is_empty() {
            writeln!(f, "search {}", self.searches.join(" "))?;
        }
        self.servers.iter().try_for_each(|server| writeln!(f, "nameserver {server}"))?;
        if !self.options.is_empty() {
            writeln!(f, "options {}", self.options.join(" "))?;
        }
        Ok(())
    }
}

/// Search domains without their final dots; the root domain is skipped.
fn searches<'a>(words: impl Iterator<Item = &'a str>) -> Vec<String> {
    words.filter(|word| *word != ".").map(|word| word.strip_suffix('.').unwrap_or(word).to_owned()).collect()
}

/// The pod's file with the node's values in the place of `*`. The limits are not applied yet ([`Resolver::fit`]).
pub fn fill(pod: &str, node: &Resolver) -> Resolver {
    let mut filled = Resolver::default();
    for line in pod.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("nameserver") => match (words.next(), words.next()) {
                (Some(OF_NODE), instead) => {
                    let reached = |server: &String| match instead {
                        Some(instead) if !is_reached_by_pods(server) => instead.to_owned(),
                        _ => server.clone(),
                    };
                    node.servers.iter().map(reached).for_each(|server| Resolver::add(&mut filled.servers, &server));
                }
                (Some(server), _) => Resolver::add(&mut filled.servers, server),
                (None, _) => {}
            },
            Some("search") => {
                let own = searches(words).into_iter();
                let all = own.flat_map(|word| if word == OF_NODE { node.searches.clone() } else { vec![word] });
                all.for_each(|domain| Resolver::add(&mut filled.searches, &domain));
            }
            Some("options") => {
                let all = words.flat_map(|word| match word {
                    OF_NODE => node.options.clone(),
                    own => vec![own.to_owned()],
                });
                all.for_each(|option| filled.set(&option));
            }
            _ => {}
        }
    }
    filled
}

/// Whether pods can reach a server of the node: they have only IPv4 and a loopback address of their own.
fn is_reached_by_pods(server: &str) -> bool {
    server.parse::<Ipv4Addr>().is_ok_and(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "# made by hand\nnameserver 127.0.0.1\nnameserver 192.0.2.53\nnameserver 2001:db8::53\nsearch old.example\n\
                        search corp.example. lab.example .\noptions edns0 timeout:3 timeout:1\n";

    fn filled(pod: &str) -> String {
        fill(pod, &Resolver::parse(NODE)).to_string()
    }

    #[test]
    fn a_star_is_replaced_by_the_nodes_values() {
        let cluster = "search ns.svc.cluster.local cluster.local *\nnameserver 10.96.0.10\noptions ndots:5\n";
        let told = "search ns.svc.cluster.local cluster.local corp.example lab.example\nnameserver 10.96.0.10\noptions ndots:5\n";
        assert_eq!(filled(cluster), told);
        let default =
            "search * lab.example more.example\nnameserver * 10.96.0.10\nnameserver 192.0.2.99\noptions * timeout:2\n";
        let told = "search corp.example lab.example more.example\nnameserver 10.96.0.10\nnameserver 192.0.2.53\n\
                    nameserver 192.0.2.99\noptions edns0 timeout:2\n";
        assert_eq!(filled(default), told, "what only the node reaches is asked through the cluster's DNS");
        assert_eq!(filled("nameserver 1.1.1.1\n"), "nameserver 1.1.1.1\n", "a pod that asks for nothing of the node");
        assert_eq!(fill("search a *\nnameserver *\noptions *\n", &Resolver::default()).to_string(), "search a\n");
    }

    #[test]
    fn entries_beyond_the_limits_are_omitted_with_a_message() {
        let domain = |n: usize| format!("{n:02}.{}", "d".repeat(90));
        let mut many = Resolver { searches: (0..40).map(domain).collect(), ..Resolver::default() };
        many.servers = ["1.1.1.1", "2.2.2.2", "3.3.3.3", "4.4.4.4"].map(str::to_owned).to_vec();
        let cut = many.fit();
        assert_eq!(many.servers.len(), 3);
        assert_eq!(many.searches.len(), 21, "21 of 93 letters and the blanks between them are 1973, one more is 2067");
        assert!(cut[0].ends_with("the applied nameserver line is: 1.1.1.1 2.2.2.2 3.3.3.3"), "{cut:?}");
        assert!(cut[1].starts_with("Search Line limits were exceeded"), "{cut:?}");
        assert_eq!(many.fit(), [""; 0]);
        let mut long = Resolver { searches: vec!["d".repeat(254), "short".into()], ..Resolver::default() };
        assert_eq!((long.fit().len(), long.searches), (1, vec!["short".to_owned()]));
        let mut short = Resolver { searches: (0..33).map(|n| format!("d{n}")).collect(), ..Resolver::default() };
        assert_eq!((short.fit().len(), short.searches.len()), (1, 32));
    }
}
