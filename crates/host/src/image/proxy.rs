//! Selects the proxy for a server: `HTTPS_PROXY` for `https://` and `HTTP_PROXY` for `http://`, unless `NO_PROXY` names
//! the server. If a variable is missing or empty, the one in lower case counts.
//!
//! `NO_PROXY` is a list of names (which include subdomains), `.names` (only the subdomains) and addresses, each
//! optionally with a port, of ranges such as 10.0.0.0/8, or `*`. Loopback addresses never use a proxy.
//! Upstream: Go's golang.org/x/net/http/httpproxy.

use std::net::IpAddr;

#[derive(Debug, Default)]
pub struct Proxies {
    http: Option<String>,
    https: Option<String>,
    no_proxy: Vec<NoProxy>,
}

/// An entry of `NO_PROXY`.
#[derive(Debug, PartialEq)]
enum NoProxy {
    All,
    Range(IpAddr, u32),
    Address { address: IpAddr, port: Option<u16> },
    Name { name: String, only_below: bool, port: Option<u16> },
}

impl Proxies {
    pub fn from_environment() -> Proxies {
        Proxies::of(|name| std::env::var(name).ok())
    }

    fn of(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let filled = |name: &str| variable(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
        let get = |name: &str| filled(name).or_else(|| filled(&name.to_lowercase()));
        Proxies {
            http: get("HTTP_PROXY"),
            https: get("HTTPS_PROXY"),
            no_proxy: get("NO_PROXY").unwrap_or_default().split(',').filter_map(NoProxy::parse).collect(),
        }
    }

    /// `None` for a direct connection.
    pub fn for_server(&self, scheme: &str, host: &str, port: Option<u16>) -> Option<&str> {
        let proxy = if scheme == "http" { &self.http } else { &self.https };
        let port = port.unwrap_or(if scheme == "http" { 80 } else { 443 });
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        let is_loopback = host == "localhost" || address.is_some_and(|address| address.is_loopback());
        let is_direct = is_loopback || self.no_proxy.iter().any(|entry| entry.fits(&host, address, port));
        proxy.as_deref().filter(|_| !is_direct)
    }
}

impl NoProxy {
    fn parse(text: &str) -> Option<NoProxy> {
        let text = text.trim().to_ascii_lowercase();
        if text == "*" {
            return Some(NoProxy::All);
        }
        if let Some((address, bits)) = text.split_once('/') {
            return Some(NoProxy::Range(address.parse().ok()?, bits.parse().ok()?));
        }
        if let Ok(address) = text.parse() {
            return Some(NoProxy::Address { address, port: None });
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, "")) => (host, None),
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (text.as_str(), None),
        };
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return Some(NoProxy::Address { address, port });
        }
        let parent = host.strip_prefix("*.").or_else(|| host.strip_prefix('.'));
        let name = parent.unwrap_or(host).to_owned();
        (!host.is_empty()).then_some(NoProxy::Name { name, only_below: parent.is_some(), port })
    }

    fn fits(&self, host: &str, address: Option<IpAddr>, port: u16) -> bool {
        match self {
            NoProxy::All => true,
            NoProxy::Range(range, bits) => address.is_some_and(|address| is_within(address, *range, *bits)),
            NoProxy::Address { address: own, port: only } => {
                address == Some(own.to_canonical()) && only.is_none_or(|only| only == port)
            }
            NoProxy::Name { name, only_below, port: only } => {
                let is_below = host.strip_suffix(name.as_str()).is_some_and(|rest| rest.ends_with('.'));
                only.is_none_or(|only| only == port) && (is_below || !only_below && host == name)
            }
        }
    }
}

fn is_within(address: IpAddr, range: IpAddr, bits: u32) -> bool {
    let number = |address: IpAddr| match address {
        IpAddr::V4(v4) => (32, u128::from(v4.to_bits())),
        IpAddr::V6(v6) => (128, v6.to_bits()),
    };
    let ((length, address), (range_length, range)) = (number(address), number(range));
    let differing = address ^ range;
    length == range_length && bits <= length && differing.checked_shr(length - bits).unwrap_or(0) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> Proxies {
        Proxies::of(|name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn the_environment_sets_a_proxy_for_each_scheme() {
        let both = proxies(&[("HTTP_PROXY", "http://a:1"), ("https_proxy", "http://b:2")]);
        assert_eq!(both.for_server("http", "r.test", None), Some("http://a:1"));
        assert_eq!(both.for_server("https", "r.test", None), Some("http://b:2"));
        for (variable, scheme) in [("HTTPS_PROXY", "http"), ("HTTP_PROXY", "https"), ("ALL_PROXY", "https")] {
            assert_eq!(proxies(&[(variable, "http://c")]).for_server(scheme, "r.test", None), None, "{variable}");
        }
        let lower = proxies(&[("HTTPS_PROXY", ""), ("https_proxy", "b:2")]);
        assert_eq!(lower.for_server("https", "r.test", None), Some("b:2"));
        assert_eq!(proxies(&[("HTTP_PROXY", " ")]).for_server("http", "r.test", None), None);
    }

    #[test]
    fn servers_in_no_proxy_are_connected_to_directly() {
        let no_proxy = "10.0.0.0/8, fd00::/8,192.168.1.7, corp.test,.below.test,*.star.test,port.test:5000,\
                        2001:db8::1,[2001:db8:0::2]:5000,*glued.test";
        let some = proxies(&[("HTTPS_PROXY", "http://p"), ("NO_PROXY", no_proxy)]);
        let is_direct = |host: &str, port: u16| some.for_server("https", host, Some(port)).is_none();
        let all_direct = [
            ("10.1.2.3", 443),
            ("[fd00::1]", 443),
            ("192.168.1.7", 5000),
            ("corp.test", 443),
            ("r.CORP.test", 443),
            ("[2001:db8::2]", 5000),
            ("[::ffff:10.0.0.1]", 443),
            ("a.below.test", 443),
            ("a.star.test", 443),
            ("port.test", 5000),
            ("[2001:db8::1]", 443),
            ("localhost", 5000),
            ("127.0.0.9", 5000),
            ("[::1]", 5000),
        ];
        for (host, port) in all_direct {
            assert!(is_direct(host, port), "{host}:{port}");
        }
        for (host, port) in [
            ("11.0.0.1", 443),
            ("192.168.1.8", 443),
            ("xcorp.test", 443),
            ("a.glued.test", 443),
            ("[2001:db8::2]", 443),
            ("below.test", 443),
            ("star.test", 443),
            ("port.test", 443),
            ("[fe00::1]", 443),
        ] {
            assert!(!is_direct(host, port), "{host}:{port}");
        }
        assert!(
            proxies(&[("HTTPS_PROXY", "http://p"), ("NO_PROXY", "*")]).for_server("https", "r.test", None).is_none()
        );
    }
}
