//! The audit log: events of audit.k8s.io/v1, one line of JSON each.
//!
//! Guarantees: without a policy it costs nothing. A slow disk never delays a request: events that do not fit into the
//! buffer are dropped, and the server's log says how many.

mod answer;
mod sink;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use http::request::Parts;
use http::{HeaderMap, HeaderName};
use jiff::Timestamp;
use sink::Sink;
use stead_api::{AuditDetail, Request, Status, Target, User, Verb};
use stead_apiserver::audit::{Level, Policy, Stage, Verdict};
use stead_apiserver::auth::access;
use stead_apiserver::{Attributes, Head, Reply};
use stead_io::clock;
use stead_json::{Value, json};

pub use sink::Options;

/// In the data directory. No backup has it, because another machine would lack the policy.
pub(crate) const KEPT_FLAGS: &str = "audit.json";
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// The maximum length of a client's Audit-ID.
const ID_BYTES_MAX: usize = 64;

pub struct Audit {
    policy: Policy,
    sink: Sink,
    random: ring::rand::SystemRandom,
}

/// The address of the client, as an extension of HTTP requests.
#[derive(Clone, Copy)]
pub struct Peer(pub SocketAddr);

impl Options {
    pub(crate) fn ends_auditing(&self) -> bool {
        self.policy.as_deref() == Some(Path::new("none"))
    }
}

impl Audit {
    /// Without a policy and a path, the flags of the last start that had them count.
    pub fn open_or_resume(given: &Options, data_dir: &Path) -> Result<Option<Arc<Audit>>> {
        let file = data_dir.join(KEPT_FLAGS);
        if given.policy.is_some() || given.path.is_some() {
            let options = if given.ends_auditing() { &Options::default() } else { given };
            let audit = Audit::open(options)?;
            stead_io::files::write_private(&file, &serde_json::to_vec(options)?)?;
            return Ok(audit);
        }
        let resume = || Audit::open(&serde_json::from_slice(&std::fs::read(&file)?)?);
        let resumed = if file.exists() { resume() } else { Ok(None) };
        // A policy that was deleted since must not keep the databases from starting.
        Ok(resumed.unwrap_or_else(|error| {
            tracing::error!("nothing is audited: {error:#}; `--audit-policy-file none` makes that final");
            None
        }))
    }

    /// Opens the audit log. `None` without a policy.
    ///
    /// # Errors
    /// The flags contradict each other, or the policy or the file cannot be used.
    pub fn open(options: &Options) -> Result<Option<Arc<Audit>>> {
        let (policy, path) = match (&options.policy, &options.path) {
            (None, None) => return Ok(None),
            (Some(policy), Some(path)) => (policy, path),
            _ => bail!("--audit-policy-file and --audit-log-path need each other"),
        };
        let value = stead_io::settings::read(policy).with_context(|| format!("read {}", policy.display()))?;
        let parsed = Policy::of(&value).map_err(|why| anyhow::anyhow!("{}: {why}", policy.display()))?;
        let sink = Sink::open(path, options)?;
        Ok(Some(Arc::new(Audit { policy: parsed, sink, random: ring::rand::SystemRandom::new() })))
    }

    /// Starts the audit of a request. `None` if the policy does not log it. `user` is the authenticated user, who may
    /// impersonate `request.user`.
    pub fn begin(self: &Arc<Self>, parts: &Parts, user: &User, request: &Request) -> Option<RequestAudit> {
        let mut asked = Attributes::of(request);
        let method = parts.method.as_str().to_ascii_lowercase();
        if matches!(request.target, Target::Path(_)) {
            asked.verb = &method;
        }
        let verdict = self.policy.judge(&request.user, &asked);
        if verdict.level == Level::None {
            return None;
        }
        let received = clock::now();
        let id = self.id(&parts.headers);
        let mut event = json!({"kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": format!("{:?}", verdict.level),
            "auditID": id, "stage": "", "requestURI": parts.uri.path_and_query().map(ToString::to_string), "verb": asked.verb, "user": user.info()});
        if user.name != request.user.name {
            event["impersonatedUser"] = request.user.info();
        }
        event["sourceIPs"] = json!(source_ips(parts));
        event["userAgent"] = json!(request.user_agent);
        if let Target::Resource(_) = &request.target {
            event["objectRef"] = object_reference(request);
        }
        let trail = RequestAudit { audit: Arc::clone(self), verdict, event, id, received, is_over: false };
        trail.write(Stage::RequestReceived, None);
        Some(trail)
    }

    fn id(&self, headers: &HeaderMap) -> String {
        let given = headers.get(AUDIT_ID).and_then(|value| value.to_str().ok());
        let is_fine = |id: &&str| !id.is_empty() && id.len() <= ID_BYTES_MAX;
        given
            .filter(is_fine)
            .map_or_else(|| stead_pki::token::fresh_id(&self.random).unwrap_or_default(), str::to_owned)
    }
}

/// The audit events of one request.
pub struct RequestAudit {
    audit: Arc<Audit>,
    verdict: Verdict,
    event: Value,
    id: String,
    received: Timestamp,
    is_over: bool,
}

impl RequestAudit {
    /// Records the authorization decision.
    pub fn decided(&mut self, head: &Head, request: &Request) {
        let (is_allowed, reason) = access::explain(&head.store.snapshot, &request.user, &Attributes::of(request));
        let decision = if is_allowed { "allow" } else { "forbid" };
        self.event["annotations"] =
            json!({"authorization.k8s.io/decision": decision, "authorization.k8s.io/reason": reason});
    }

    /// Which audit annotations admission has to create.
    pub fn noted(&self) -> AuditDetail {
        if self.verdict.level >= Level::Request { AuditDetail::Patches } else { AuditDetail::Decisions }
    }

    /// Records the request's body.
    pub fn asked(&mut self, request: &Request) {
        if request.body.is_null() {
            return;
        }
        let meta = &request.body["metadata"];
        if let Some(reference) = self.event.get_mut("objectRef") {
            for (field, from) in
                [("name", "name"), ("namespace", "namespace"), ("uid", "uid"), ("resourceVersion", "resourceVersion")]
            {
                if reference[field].is_null() && meta[from].is_string() {
                    reference[field] = meta[from].clone();
                }
            }
        }
        if self.verdict.level >= Level::Request {
            self.event["requestObject"] = self.kept(request.body.clone());
        }
    }

    /// Records the reply.
    pub fn answered(&mut self, reply: &Reply) {
        if let Some(status) = reply.status() {
            return self.failed(status);
        }
        let has_object =
            matches!(reply, Reply::Body(_) | Reply::Object { .. } | Reply::List { .. } | Reply::LongList { .. });
        if self.verdict.level >= Level::RequestResponse && has_object {
            let object = serde_json::from_slice(&reply.flat().1).unwrap_or(Value::Null);
            if !object.is_null() {
                self.event["responseObject"] = self.kept(object);
            }
        }
    }

    pub fn failed(&mut self, status: &Status) {
        let mut told = status.to_json();
        if let Some(told) = told.as_object_mut() {
            told.remove("kind");
            told.remove("apiVersion");
        }
        self.event["responseStatus"] = told;
    }

    /// The object without the fields that the policy omits.
    fn kept(&self, mut object: Value) -> Value {
        if self.verdict.omit_managed_fields {
            strip(&mut object);
            object["items"].as_array_mut().into_iter().flatten().for_each(strip);
        }
        if object["items"].is_null() {
            object.as_object_mut().map(|map| map.remove("items"));
        }
        object
    }

    fn end(&mut self) {
        self.is_over = true;
        self.write(Stage::ResponseComplete, None);
    }

    fn write(&self, stage: Stage, code: Option<u16>) {
        if self.verdict.omit_stages.contains(&stage) {
            return;
        }
        let mut event = self.event.clone();
        event["stage"] = json!(format!("{stage:?}"));
        if let Some(code) = code {
            event["responseStatus"] = json!({"metadata": {}, "status": "Failure", "code": code});
        }
        let annotations = event.as_object_mut().and_then(|event| event.remove("annotations"));
        event["requestReceivedTimestamp"] = time(self.received);
        event["stageTimestamp"] = time(clock::now());
        if let Some(annotations) = annotations {
            event["annotations"] = annotations;
        }
        let mut line = event.to_string().into_bytes();
        line.push(b'\n');
        self.audit.sink.write(line);
    }
}

impl Drop for RequestAudit {
    /// Logs the end of a watch, or of a request whose handler was aborted.
    fn drop(&mut self) {
        if self.is_over {
            return;
        }
        match std::thread::panicking() {
            true => self.write(Stage::Panic, Some(500)),
            false => self.end(),
        }
    }
}

fn time(at: Timestamp) -> Value {
    json!(stead_api::time::rfc3339_micro(at))
}

fn strip(object: &mut Value) {
    object["metadata"].as_object_mut().map(|meta| meta.remove("managedFields"));
    if object["metadata"].is_null() {
        object.as_object_mut().map(|map| map.remove("metadata"));
    }
}

fn source_ips(parts: &Parts) -> Vec<String> {
    let forwarded = parts.headers.get("x-forwarded-for").and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut ips: Vec<String> =
        forwarded.split(',').map(str::trim).filter(|ip| !ip.is_empty()).map(str::to_owned).collect();
    if let Some(Peer(address)) = parts.extensions.get::<Peer>() {
        let own = address.ip().to_string();
        if ips.last() != Some(&own) {
            ips.push(own);
        }
    }
    ips
}

fn object_reference(request: &Request) -> Value {
    let Some(resource) = request.resource() else { return Value::Null };
    let name = if request.verb == Verb::Create && resource.subresource.is_empty() { "" } else { &resource.name };
    let fields = [
        ("resource", resource.plural.as_str()),
        ("namespace", &resource.namespace),
        ("name", name),
        ("apiGroup", &resource.group),
        ("apiVersion", &resource.version),
        ("subresource", &resource.subresource),
    ];
    let set = fields.into_iter().filter(|(_, text)| !text.is_empty());
    Value::Object(set.map(|(field, text)| (field.to_owned(), json!(text))).collect())
}
