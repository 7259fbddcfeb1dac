//! The server's log: events on standard error, which is `stead.log` in the data directory or the journal of the init
//! system.
//!
//! Guarantees: if a line cannot be written, for instance because the disk is full, it is lost and nothing stops.
//! Nor does a log that hangs stop anything.

mod queue;

use std::fmt::{self, Display};
use std::io::Write;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

use jiff::Timestamp;
use stead_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;

use self::queue::Queue;

/// The prefix of the log targets of Stead's own crates.
const OWN: &str = "stead";

/// The level and format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub level: LevelFilter,
    pub format: Format,
}

impl Default for Options {
    fn default() -> Options {
        Options { level: LevelFilter::INFO, format: Format::Text }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    /// One JSON object per line.
    Json,
}

impl Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Format::Text => "text",
            Format::Json => "json",
        })
    }
}

impl FromStr for Format {
    type Err = ();

    fn from_str(text: &str) -> Result<Format, ()> {
        match text {
            "text" => Ok(Format::Text),
            "json" => Ok(Format::Json),
            _ => Err(()),
        }
    }
}

static QUEUE: OnceLock<Option<Arc<Queue>>> = OnceLock::new();

/// Standard error. Each write has to be a whole line.
pub struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        match QUEUE.get() {
            Some(Some(queue)) => queue.push(line),
            _ => std::io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Leaves the writing to a thread. [`start`] is too early for that: a process with threads enters no user namespace.
pub(crate) fn start_thread() {
    QUEUE.get_or_init(|| Queue::start(std::io::stderr()).ok());
}

/// Starts to log this process's events and panics.
pub fn start(options: Options) {
    // A second call in one process changes nothing.
    let _ = tracing::dispatcher::set_global_default(subscriber(options, || Log));
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let what = panic.to_string().replace('\n', " ");
        tracing::error!(target: OWN, "thread {} {what}", thread.name().unwrap_or("without a name"));
    }));
}

/// Libraries log warnings and errors only: their debug events would drown Stead's.
fn subscriber(options: Options, writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static) -> Dispatch {
    let Options { level, format } = options;
    let targets = Targets::new().with_default(level.min(LevelFilter::WARN)).with_target(OWN, level);
    // The network library logs a warning for each error of the kernel, also for those that its caller expects.
    let targets = targets.with_target("nlink", level.min(LevelFilter::ERROR));
    let events = tracing_subscriber::fmt::layer().with_writer(writer).log_internal_errors(false);
    let registry = tracing_subscriber::registry().with(targets);
    match format {
        Format::Text => Dispatch::new(registry.with(events)),
        Format::Json => Dispatch::new(registry.with(events.event_format(Json))),
    }
}

/// Formats an event as a JSON object with its fields beside `timestamp`, `level`, `target` and `message`.
struct Json;

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut line: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let metadata = event.metadata();
        let mut object = Object(Map::new());
        object.set("timestamp", Timestamp::now().to_string());
        object.set("level", metadata.level().as_str());
        object.set("target", metadata.target());
        event.record(&mut object);
        writeln!(line, "{}", Value::Object(object.0))
    }
}

struct Object(Map);

impl Object {
    fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.into(), value.into());
    }
}

impl Visit for Object {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field.name(), format!("{value:?}"));
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field.name(), value);
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field.name(), value);
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field.name(), value);
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field.name(), value);
    }
}

/// Logs a warning. In a process without a log, such as that of `stead down`, it is a plain line on standard error.
pub fn warn(line: impl Display) {
    if tracing::dispatcher::has_been_set() {
        tracing::warn!(target: "stead_serve", "{line}");
    } else {
        // Unlike `eprintln!` it does not panic when the disk is full.
        let _ = writeln!(std::io::stderr(), "stead: {line}");
    }
}

/// Logs the error that ends the server.
pub fn fail(error: &anyhow::Error) {
    tracing::error!(target: "stead_serve", "{error:#}");
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    fn logged(options: Options, events: fn()) -> String {
        let path = std::env::temp_dir().join(format!("stead-log-{:?}-{}", options.format, std::process::id()));
        let file = Arc::new(File::create(&path).unwrap());
        tracing::dispatcher::with_default(&subscriber(options, file), events);
        let text = fs::read_to_string(&path).unwrap();
        fs::remove_file(&path).unwrap();
        text
    }

    #[test]
    fn events_have_time_level_and_target() {
        let text = logged(Options::default(), || {
            warn("the disk is full");
            tracing::debug!(target: "stead_serve", "not asked for");
            tracing::info!(target: "h2", "a library's");
        });
        let words: Vec<&str> = text.split_whitespace().collect();
        assert!(words[0].starts_with("20") && words[0].ends_with('Z'), "{text}");
        assert_eq!(words[1..], ["WARN", "stead_serve:", "the", "disk", "is", "full"]);
    }

    #[test]
    fn collectors_get_one_object_per_line() {
        let options = Options { level: LevelFilter::DEBUG, format: Format::Json };
        let text = logged(options, || tracing::debug!(target: "stead_serve", pods = 3, "two\nlines"));
        let event: stead_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!((event["level"].as_str(), event["target"].as_str()), (Some("DEBUG"), Some("stead_serve")));
        assert_eq!((event["message"].as_str(), event["pods"].as_u64()), (Some("two\nlines"), Some(3)));
        assert!(event["timestamp"].is_string() && text.lines().count() == 1, "{text}");
    }
}
