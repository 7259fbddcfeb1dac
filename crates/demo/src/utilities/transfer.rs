//! `wget` and `curl`: requests to other pods, to Services and to the API server.

use std::fs::File;
use std::io::{self, Read, Write};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ureq::http::{Method, Request, Response};
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::{Agent, Body};

use super::options::Options;

const REDIRECTS_MAX: u32 = 10;
const MACHINE_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// A request before it is sent.
#[derive(Default)]
struct Ask {
    url: String,
    method: Method,
    headers: Vec<(String, String)>,
    body: Option<Vec<u8>>,
    follows: bool,
    time_max: Option<Duration>,
    connect_max: Option<Duration>,
    is_trusting: bool,
    authorities: Option<String>,
}

impl Ask {
    fn send(&self) -> Result<Response<Body>, ureq::Error> {
        let pem = std::fs::read(self.authorities.as_deref().unwrap_or(MACHINE_AUTHORITIES)).unwrap_or_default();
        let known: Vec<Certificate> = parse_pem(&pem)
            .filter_map(|item| match item {
                Ok(PemItem::Certificate(certificate)) => Some(certificate),
                _ => None,
            })
            .collect();
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::new_with_certs(&known))
            .disable_verification(self.is_trusting)
            .unversioned_rustls_crypto_provider(stead_tls::provider());
        let agent: Agent = Agent::config_builder()
            .http_status_as_error(false)
            .allow_non_standard_methods(true)
            .max_redirects(if self.follows { REDIRECTS_MAX } else { 0 })
            .max_redirects_will_error(self.follows)
            .timeout_global(self.time_max)
            .timeout_connect(self.connect_max)
            .tls_config(tls.build())
            .build()
            .new_agent();
        let mut request = Request::builder().method(self.method.clone()).uri(&self.url);
        for (name, value) in &self.headers {
            request = request.header(name, value.as_bytes());
        }
        match &self.body {
            Some(body) => agent.run(request.body(&body[..])?),
            None => agent.run(request.body(())?),
        }
    }

    fn add_header(&mut self, line: &str) -> Result<()> {
        let (name, value) = line.split_once(':').with_context(|| format!("'{line}' is no header"))?;
        self.headers.push((name.trim().to_owned(), value.trim().to_owned()));
        Ok(())
    }
}

fn with_scheme(url: &str) -> String {
    if url.contains("://") { url.to_owned() } else { format!("http://{url}") }
}

fn seconds(options: &Options, flag: char) -> Result<Option<Duration>> {
    options.value(flag).map(super::times::duration).transpose()
}

/// The part of an address before the path.
fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split(['/', '?']).next().unwrap_or(rest)
}

fn status_line(answer: &Response<Body>) -> String {
    let code = answer.status();
    format!("{:?} {} {}", answer.version(), code.as_u16(), code.canonical_reason().unwrap_or_default())
}

/// Whether nobody knows the host's name.
fn is_unknown(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::HostNotFound => true,
        ureq::Error::Io(error) => error.to_string().contains("failed to lookup address"),
        _ => false,
    }
}

/// An error of the connection, without the numbers of Rust.
fn reason(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Io(error) => crate::shell::explain(error),
        error => error.to_string(),
    }
}

pub fn wget(words: &[String], out: &mut dyn Write) -> Result<u8> {
    let long = [
        ("quiet", 'q'),
        ("output-document", 'O'),
        ("timeout", 'T'),
        ("header", 'H'),
        ("post-data", 'd'),
        ("server-response", 'S'),
        ("spider", 's'),
        ("no-check-certificate", 'k'),
    ];
    let options = Options::parse(words, "qO:T:H:d:Ssk", &long)?;
    let [url] = &options.operands[..] else { bail!("usage: wget [-qS] [-O FILE] [-T SECONDS] [--header LINE] URL") };
    let mut ask = Ask { url: with_scheme(url), follows: true, is_trusting: options.has('k'), ..Ask::default() };
    ask.time_max = seconds(&options, 'T')?;
    options.values('H').try_for_each(|line| ask.add_header(line))?;
    if let Some(data) = options.value('d') {
        ask.method = Method::POST;
        ask.body = Some(data.into());
        ask.add_header("Content-Type: application/x-www-form-urlencoded")?;
    }
    let tell = |text: String| if options.has('q') { Ok(()) } else { writeln!(io::stderr(), "{text}") };
    let host = host(&ask.url);
    tell(format!("Connecting to {host}"))?;
    let mut answer = ask.send().map_err(|error| match error {
        error if is_unknown(&error) => anyhow!("bad address '{}'", host.split(':').next().unwrap_or(host)),
        ureq::Error::Timeout(_) => anyhow!("download timed out"),
        ureq::Error::Io(_) | ureq::Error::ConnectionFailed => {
            anyhow!("can't connect to remote host ({host}): {}", reason(&error))
        }
        error => anyhow!("{}", reason(&error)),
    })?;
    if options.has('S') {
        tell(format!("  {}", status_line(&answer)))?;
        for (name, value) in answer.headers() {
            tell(format!("  {name}: {}", String::from_utf8_lossy(value.as_bytes())))?;
        }
    }
    if !answer.status().is_success() {
        bail!("server returned error: {}", status_line(&answer));
    }
    if options.has('s') {
        tell("remote file exists".into())?;
        return Ok(0);
    }
    let path = ask.url.split(['?', '#']).next().unwrap_or_default();
    let of_path = path.split_once("://").and_then(|(_, rest)| rest.split_once('/')).map_or("", |(_, path)| path);
    let usual = of_path.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("index.html");
    let name = options.value('O').unwrap_or(usual);
    let mut body = answer.body_mut().as_reader();
    if name == "-" {
        copy(&mut body, out)?;
        return Ok(0);
    }
    tell(format!("saving to '{name}'"))?;
    let mut file = File::create(name).with_context(|| format!("can't open '{name}'"))?;
    io::copy(&mut body, &mut file)?;
    tell(format!("'{name}' saved"))?;
    Ok(0)
}

/// Copies each piece as it comes, for those who watch.
fn copy(from: &mut dyn Read, out: &mut dyn Write) -> Result<()> {
    let mut piece = vec![0; 16 << 10];
    loop {
        match from.read(&mut piece)? {
            0 => return Ok(()),
            length => out.write_all(&piece[..length])?,
        }
        out.flush()?;
    }
}

pub fn curl(words: &[String], out: &mut dyn Write) -> Result<u8> {
    let long = [
        ("silent", 's'),
        ("show-error", 'S'),
        ("fail", 'f'),
        ("insecure", 'k'),
        ("head", 'I'),
        ("include", 'i'),
        ("location", 'L'),
        ("request", 'X'),
        ("data", 'd'),
        ("header", 'H'),
        ("output", 'o'),
        ("max-time", 'm'),
        ("connect-timeout", 'c'),
        ("user", 'u'),
        ("write-out", 'w'),
        ("cacert", 'C'),
        ("cookie", 'b'),
        ("verbose", 'v'),
    ];
    let options = Options::parse(words, "sSfkIiLvX:d:H:o:m:u:w:b:c:C:", &long)?;
    let [url] = &options.operands[..] else { bail!("one URL is needed") };
    let mut ask =
        Ask { url: with_scheme(url), follows: options.has('L'), is_trusting: options.has('k'), ..Ask::default() };
    (ask.time_max, ask.connect_max) = (seconds(&options, 'm')?, seconds(&options, 'c')?);
    ask.authorities = options.value('C').map(str::to_owned);
    options.values('H').try_for_each(|line| ask.add_header(line))?;
    if let Some(user) = options.value('u') {
        ask.add_header(&format!("Authorization: Basic {}", BASE64_STANDARD.encode(user)))?;
    }
    if let Some(cookies) = options.value('b') {
        ask.add_header(&format!("Cookie: {cookies}"))?;
    }
    if options.has('d') {
        let parts = options.values('d').map(|data| match data.strip_prefix('@') {
            Some(file) => std::fs::read_to_string(file).with_context(|| file.to_owned()),
            None => Ok(data.to_owned()),
        });
        ask.body = Some(parts.collect::<Result<Vec<_>>>()?.join("&").into_bytes());
        ask.method = Method::POST;
        if !ask.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type")) {
            ask.add_header("Content-Type: application/x-www-form-urlencoded")?;
        }
    }
    if options.has('I') {
        ask.method = Method::HEAD;
    }
    if let Some(method) = options.value('X') {
        ask.method = Method::from_bytes(method.as_bytes()).context("invalid method")?;
    }
    // curl's own exit codes, by which scripts decide.
    let fail = |code: u8, why: String| {
        if !options.has('s') || options.has('S') {
            writeln!(io::stderr(), "curl: ({code}) {why}")?;
        }
        Ok(code)
    };
    let host = host(&ask.url);
    let mut answer = match ask.send() {
        Ok(answer) => answer,
        Err(error) => {
            let name = host.split(':').next().unwrap_or(host);
            let code = match &error {
                error if is_unknown(error) => return fail(6, format!("Could not resolve host: {name}")),
                ureq::Error::Timeout(_) => 28,
                ureq::Error::Io(_) | ureq::Error::ConnectionFailed => {
                    return fail(7, format!("Failed to connect to {host}: {}", reason(&error)));
                }
                ureq::Error::Rustls(_) | ureq::Error::Tls(_) => 60,
                ureq::Error::BadUri(_) | ureq::Error::Http(_) => 3,
                _ => 56,
            };
            return fail(code, reason(&error));
        }
    };
    let code = answer.status().as_u16();
    let headers = answer
        .headers()
        .iter()
        .map(|(name, value)| format!("{name}: {}\r\n", String::from_utf8_lossy(value.as_bytes())));
    let head: String = [status_line(&answer) + "\r\n"].into_iter().chain(headers).chain(["\r\n".to_owned()]).collect();
    if options.has('v') {
        let sent = format!("> {} {}\n", ask.method, ask.url);
        let shown: String = head.lines().map(|line| format!("< {line}\n")).collect();
        io::stderr().write_all((sent + &shown).as_bytes())?;
    }
    if options.has('f') && code >= 400 {
        return fail(22, format!("The requested URL returned error: {code}"));
    }
    let mut file = match options.value('o') {
        Some(name) => Some(File::create(name).with_context(|| name.to_owned())?),
        None => None,
    };
    {
        let target: &mut dyn Write = file.as_mut().map_or(&mut *out, |file| file);
        if options.has('i') || options.has('I') {
            target.write_all(head.as_bytes())?;
        }
        copy(&mut answer.body_mut().as_reader(), target)?;
    }
    if let Some(form) = options.value('w') {
        let text = crate::shell::unescape(&form.replace("%{http_code}", &code.to_string())).0;
        write!(out, "{text}")?;
    }
    Ok(0)
}
