//! The directives of nginx that snippets may use: headers, access, `return` and `rewrite`, with `set`, `if` and
//! `location`.

mod syntax;

use self::syntax::Statement;
use super::options::IpRange;
use super::pattern::{self, Pattern};
use super::template::{Piece, Template};
use super::values::token;

const BYTES_MAX: usize = 32 << 10;
const PATTERNS_MAX: usize = 100;

/// The beginnings of nginx directives that decide nothing about who gets in.
const HARMLESS_DIRECTIVES: &[&str] = &[
    "access_log",
    "add_header",
    "brotli",
    "charset",
    "chunked_transfer_encoding",
    "client_",
    "error_log",
    "etag",
    "expires",
    "grpc_read_timeout",
    "grpc_send_timeout",
    "gzip",
    "keepalive_",
    "large_client_header_buffers",
    "more_clear_headers",
    "more_set_headers",
    "proxy_buffer",
    "proxy_busy_buffers_size",
    "proxy_cache",
    "proxy_connect_timeout",
    "proxy_cookie_",
    "proxy_hide_header",
    "proxy_http_version",
    "proxy_read_timeout",
    "proxy_redirect",
    "proxy_request_buffering",
    "proxy_send_timeout",
    "send_timeout",
    "server_tokens",
    "sub_filter",
    "underscores_in_headers",
];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snippet {
    pub directives: Vec<Directive>,
    /// The variables that it sets.
    pub variables: Vec<String>,
    /// The harmless directives that are not understood.
    pub skipped: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Directive {
    /// Without a range it is for all clients.
    Access {
        allows: bool,
        range: Option<IpRange>,
    },
    Return(u16, Template),
    Rewrite(Pattern, Template, Flag),
    Set(String, Template),
    /// Sets a variable from the response of the authentication server.
    SetAfterAuth(String, Template),
    /// The name is in lower case. An empty value removes the header.
    Header(HeaderAction, String, Template),
    If {
        subject: Template,
        test: Test,
        expected: bool,
        then: Vec<Directive>,
    },
    Location(Location, Vec<Directive>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderAction {
    /// As if the client had sent it.
    SetInput,
    SetForPod,
    HideFromPod,
    SetResponse,
    AddOnSuccess,
    AddAlways,
    /// Only in the response of `return`.
    SetReturned,
}

/// What follows a `rewrite`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    Continue,
    Last,
    Break,
    Redirect(u16),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Test {
    IsTrue,
    Equals(Template),
    Matches(Pattern),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Location {
    Exact(String),
    Prefix { path: String, beats_patterns: bool },
    Pattern(Pattern),
}

/// Request headers that no client can forge, whether a snippet sets them or not.
const OWN_HEADERS: &[&str] = &[
    "connection",
    "host",
    "upgrade",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-real-ip",
];

impl Snippet {
    /// The error says what is not understood.
    pub fn parse(text: &str) -> Result<Snippet, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("it has more than {BYTES_MAX} bytes"));
        }
        let mut reader = Reader::default();
        let directives = reader.block(&syntax::parse(text)?)?;
        Ok(Snippet { directives, variables: reader.variables, skipped: reader.skipped })
    }

    /// Whether it does more than to change the headers of responses and those that the proxy sets anyway.
    pub fn decides(&self) -> bool {
        self.directives.iter().any(|directive| match directive {
            Directive::Header(HeaderAction::SetForPod, name, _) => !OWN_HEADERS.contains(&&**name),
            Directive::Header(action, ..) => *action == HeaderAction::SetInput,
            _ => true,
        })
    }
}

#[derive(Default)]
struct Reader {
    variables: Vec<String>,
    skipped: Vec<String>,
    patterns: usize,
}

impl Reader {
    fn block(&mut self, statements: &[Statement]) -> Result<Vec<Directive>, String> {
        let mut all = Vec::new();
        for Statement { words, block } in statements {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let name = words.first().copied().unwrap_or_default();
            match block {
                Some(inner) if name == "if" => all.push(self.condition(words[1..].to_vec(), inner)?),
                Some(inner) => all.push(Directive::Location(self.location(&words)?, self.block(inner)?)),
                None => match self.simple(&words) {
                    Err(_) if HARMLESS_DIRECTIVES.iter().any(|beginning| name.starts_with(beginning)) => {
                        self.skipped.push(name.into())
                    }
                    read => all.extend(read?),
                },
            }
        }
        Ok(all)
    }

    fn simple(&mut self, words: &[&str]) -> Result<Vec<Directive>, String> {
        let has_options = words.iter().any(|word| word.starts_with('-'));
        let code =
            |text: &str| text.parse().ok().filter(|code| (200..600).contains(code)).ok_or_else(|| unknown(words));
        Ok(vec![match *words {
            [] => return Ok(Vec::new()),
            ["more_set_headers" | "more_clear_headers", ..] if !has_options => {
                return self.lines(HeaderAction::SetResponse, words);
            }
            ["more_set_input_headers" | "more_clear_input_headers", ..] if !has_options => {
                return self.lines(HeaderAction::SetInput, words);
            }
            ["proxy_set_header" | "grpc_set_header", name, value] => {
                self.header(HeaderAction::SetForPod, name, value)?
            }
            ["proxy_hide_header" | "grpc_hide_header", name] => self.header(HeaderAction::HideFromPod, name, "")?,
            ["add_header", name, value] => self.header(HeaderAction::AddOnSuccess, name, value)?,
            ["add_header", name, value, "always"] => self.header(HeaderAction::AddAlways, name, value)?,
            ["default_type", value] => self.header(HeaderAction::SetReturned, "content-type", value)?,
            [verb @ ("allow" | "deny"), who] if who == "all" || IpRange::parse(who).is_some() => {
                Directive::Access { allows: verb == "allow", range: IpRange::parse(who) }
            }
            ["internal"] => Directive::Return(404, Template::default()),
            ["return", url] if is_url(url) => Directive::Return(302, self.template(url)?),
            ["return", status] => Directive::Return(code(status)?, Template::default()),
            ["return", status, text] => Directive::Return(code(status)?, self.template(text)?),
            ["rewrite", from, to, ref flag @ ..] => {
                let flag = match flag {
                    ["permanent"] => Flag::Redirect(301),
                    _ if flag == ["redirect"] || is_url(to) => Flag::Redirect(302),
                    ["last"] => Flag::Last,
                    ["break"] => Flag::Break,
                    [] => Flag::Continue,
                    _ => return Err(unknown(words)),
                };
                Directive::Rewrite(self.pattern(from, false)?, self.template(to)?, flag)
            }
            ["set", name, value] => Directive::Set(self.declare(name)?, self.template(value)?),
            ["auth_request_set", name, value] => Directive::SetAfterAuth(self.declare(name)?, self.template(value)?),
            _ => return Err(unknown(words)),
        }])
    }

    /// The arguments are whole lines: `"Name: value"`.
    fn lines(&self, action: HeaderAction, words: &[&str]) -> Result<Vec<Directive>, String> {
        let pairs = words[1..].iter().map(|line| line.split_once(':').unwrap_or((line, "")));
        pairs
            .map(|(name, value)| {
                self.header(action, name.trim(), if words[0].contains("clear") { "" } else { value.trim() })
            })
            .collect()
    }

    fn header(&self, action: HeaderAction, name: &str, value: &str) -> Result<Directive, String> {
        let name = token(name).map_err(|_| format!("{name:?} is not the name of a header"))?;
        Ok(Directive::Header(action, name.to_ascii_lowercase(), self.template(value)?))
    }

    fn condition(&mut self, mut words: Vec<&str>, inner: &[Statement]) -> Result<Directive, String> {
        let error = unknown(&[&["if"], &*words].concat());
        match words.first().and_then(|first| first.strip_prefix('(')).ok_or(&error)? {
            "" => drop(words.remove(0)),
            rest => words[0] = rest,
        }
        let last = words.pop().and_then(|last| last.strip_suffix(')')).ok_or(&error)?;
        words.extend(Some(last).filter(|last| !last.is_empty()));
        let (test, operator) = match words[..] {
            [_] => (Test::IsTrue, ""),
            [_, operator @ ("=" | "!="), value] => (Test::Equals(self.template(value)?), operator),
            [_, operator @ ("~" | "~*" | "!~" | "!~*"), value] => {
                (Test::Matches(self.pattern(value, operator.ends_with('*'))?), operator)
            }
            _ => return Err(error),
        };
        let subject = self.template(Some(words[0]).filter(|word| word.starts_with('$')).ok_or(error)?)?;
        let then = self.block(inner)?;
        if then.iter().any(|directive| matches!(directive, Directive::Access { .. } | Directive::Location(..))) {
            return Err("allow, deny and location cannot stand inside if".into());
        }
        Ok(Directive::If { subject, test, expected: !operator.starts_with('!'), then })
    }

    fn location(&mut self, words: &[&str]) -> Result<Location, String> {
        let (modifier, path) = match *words {
            ["location", modifier, path] => (modifier, path),
            ["location", both] => ["=", "~*", "~"]
                .into_iter()
                .find_map(|modifier| Some((modifier, both.strip_prefix(modifier)?)))
                .unwrap_or(("", both)),
            _ => return Err(unknown(words)),
        };
        match modifier {
            "=" => Ok(Location::Exact(path.into())),
            "~" | "~*" => Ok(Location::Pattern(self.pattern(path, modifier == "~*")?)),
            "" | "^~" if path.starts_with('/') => {
                Ok(Location::Prefix { path: path.into(), beats_patterns: modifier == "^~" })
            }
            _ => Err(unknown(words)),
        }
    }

    fn pattern(&mut self, text: &str, any_case: bool) -> Result<Pattern, String> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(format!("it has more than {PATTERNS_MAX} regular expressions"));
        }
        pattern::build(&format!("(?s){text}"), any_case)
            .map_err(|why| format!("{text:?} is no regular expression: {why}"))
    }

    fn declare(&mut self, word: &str) -> Result<String, String> {
        let Some(Piece::Own(name)) = word.strip_prefix('$').map(Piece::of_variable) else {
            return Err(format!("{word:?} cannot be set"));
        };
        self.variables.push(name.clone());
        Ok(name)
    }

    fn template(&self, text: &str) -> Result<Template, String> {
        let template = Template::from(text);
        if let Some(name) = template.own_variables().find(|name| !self.variables.iter().any(|known| known == name)) {
            return Err(format!("the variable {name:?} is not known"));
        }
        Ok(template)
    }
}

/// Whether a target makes a `rewrite` a redirect.
pub fn is_url(target: &str) -> bool {
    ["http://", "https://", "$scheme"].iter().any(|beginning| target.starts_with(beginning))
}

fn unknown(words: &[&str]) -> String {
    format!("{:?} is not supported", super::read::short(&words.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_comments_hide_directives_only_where_they_do_in_nginx() {
        for (text, decides) in [
            ("", false),
            ("more_set_headers \"Content-Security-Policy: default-src 'self'; deny all\"; # deny all;", false),
            ("proxy_set_header Upgrade $http_upgrade;\nproxy_read_timeout 1h;", false),
            ("add_header a \"\\\"; deny all;\";", false),
            ("gzip on;deny all;", true),
            ("gzip on; # note\nreturn 403;", true),
            ("add_header a b#; deny all;", true),
            ("add_header a b'; deny all; #';", true),
            ("location /a{internal;}", true),
            ("proxy_set_header X-User \"\";", true),
        ] {
            assert_eq!(Snippet::parse(text).unwrap().decides(), decides, "{text}");
        }
    }

    #[test]
    fn what_is_not_understood_is_named() {
        for (text, cause) in [
            ("add_header a \"b;", "a quote is not closed"),
            ("gzip on", "a ; or } is missing"),
            ("location /a { proxy_pass http://b; }", "\"proxy_pass http://b\" is not supported"),
            ("if ($geoip2_country_code = XX) { return 403; }", "\"geoip2_country_code\" is not known"),
            ("if (-f $uri) { return 403; }", "\"if (-f $uri)\" is not supported"),
            ("set $args a;", "cannot be set"),
            ("{{{{{", "more than 4 levels"),
        ] {
            assert!(Snippet::parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
