//! The log: one line per event, in the form of etcd's zap logger, so that what reads etcd's logs reads these.
//!
//! READING ORDER: `line` (an event as text), `time` (and its time), `rotation` (files that are put aside), `journal` (systemd's),
//! `queue` (one per output), `rate_limit`, then levels, formats and outputs here. `traces` exports spans.
//! `recent` keeps the last warnings for a bug report.
//!
//! A line is formatted where it arises, and written by its output's thread. An exit or a panic waits briefly for the queues.
//!
//! INVARIANTS
//! * An event below the level costs one relaxed load: callsites are filtered when they are first seen.
//! * Other people's crates are heard from `warn` up only; at `info` they would drown ours.
//! * An output that fails or blocks never stops the member or another output: its lines are dropped and counted.

mod journal;
mod line;
mod queue;
mod rate_limit;
pub mod recent;
mod rotation;
mod time;
pub mod traces;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, PanicHookInfo};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::errors::ConfigError;
use crate::util::{clock, redact};
use crate::values::ValueError;

use journal::Journal;
pub use queue::DROPPED_LINES;
use queue::{Priority, Queue};
use rate_limit::RateLimit;
pub use rate_limit::SUPPRESSED_LINES;
use rotation::RotatingFile;
pub use rotation::Rotation;
pub use time::time_text;

/// The target of audit events, which are never rate-limited.
pub(crate) const AUDIT: &str = "server::auth::audit";

/// The least severe level that is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Everything.
    Debug,
    /// What an operator wants to know.
    Info,
    /// What an operator should look at.
    Warn,
    /// What went wrong.
    Error,
    /// Only what ends the process; Keelson says that on stderr, not in the log.
    Panic,
    /// As `Panic`.
    Fatal,
}

impl FromStr for Level {
    type Err = ValueError;

    /// Empty text means `info`, as in etcd.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text.to_ascii_lowercase().as_str() {
            "debug" => Ok(Level::Debug),
            "info" | "" => Ok(Level::Info),
            "warn" | "warning" => Ok(Level::Warn),
            "error" => Ok(Level::Error),
            "panic" | "dpanic" => Ok(Level::Panic),
            "fatal" => Ok(Level::Fatal),
            _ => Err(ValueError::new(format!(
                "unrecognized level: {text:?}: use debug, info, warn, error, panic or fatal"
            ))),
        }
    }
}

/// The form of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A JSON object.
    Json,
    /// Columns for people.
    Console,
}

impl FromStr for Format {
    type Err = ValueError;

    /// Empty text means `json`, as in etcd.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            "json" | "" => Ok(Format::Json),
            "console" => Ok(Format::Console),
            _ => Err(ValueError::new(format!("unknown log format: {text}, supported values json, console"))),
        }
    }
}

/// A place where lines go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file, created if need be, appended to. As in etcd, the name `systemd/journal` is reserved for the journal.
    File(String),
}

impl Output {
    /// Whether it is the systemd journal.
    #[must_use]
    pub(crate) fn is_journal(&self) -> bool {
        matches!(self, Output::File(name) if name == "systemd/journal")
    }
}

/// How to log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// The least severe level that is written.
    pub level: Level,
    /// The form of a line.
    pub format: Format,
    /// Where lines go; each to all of them. Invariant: not empty, none twice.
    pub outputs: Vec<Output>,
    /// How the file among `outputs` is put aside when it is large; `None` for never. Invariant: if there is one, there
    /// is at most one file.
    pub rotation: Option<Rotation>,
}

/// Flushes the outputs when dropped, for two seconds each at most.
pub struct Guard {
    /// The first is that of stderr, even if the log does not go there. No code panics while it holds a queue's lock.
    queues: AssertUnwindSafe<Vec<Arc<Queue>>>,
}

impl Guard {
    /// Replaces the panic hook with one that writes through the queue of stderr. The default hook blocks on a full pipe.
    pub fn report_panics(&self) {
        let queues = self.queues.to_vec();
        std::panic::set_hook(Box::new(move |panic| {
            queues[0].push(Priority::Fatal, |_| panic_text(panic));
            queues.iter().for_each(|queue| _ = queue.flush());
        }));
    }

    /// Writes a last line to stderr, whatever the level and the outputs, and flushes. Unlike `eprintln!`, it cannot block for ever.
    pub fn finish_with(self, message: &str) {
        self.queues[0].push(Priority::Fatal, |_| format!("{}\n", redact::credentials(message)));
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.queues.iter().for_each(|queue| queue.finish());
    }
}

/// Opens the outputs and makes them the log of the whole process.
///
/// # Errors
/// [`ConfigError::Log`] if a file cannot be opened, a thread cannot be started, or a log was set up before.
pub fn init(config: &LogConfig) -> Result<Guard, ConfigError> {
    let failed = |output: &str, source| ConfigError::Log { output: output.to_owned(), source };
    let has_stderr = config.outputs.contains(&Output::Stderr);
    let mut queues = vec![Queue::start(io::stderr()).map_err(|source| failed("stderr", source))?];
    for output in &config.outputs {
        let (name, queue) = match output {
            Output::Stderr => continue,
            Output::Stdout => ("stdout", Queue::start(io::stdout())),
            Output::File(name) if output.is_journal() => {
                let fallback: Box<dyn Write + Send> =
                    if has_stderr { Box::new(io::sink()) } else { Box::new(io::stderr()) };
                (name.as_str(), Journal::open(Path::new(journal::SOCKET), fallback).and_then(Queue::start))
            }
            Output::File(path) => {
                (path.as_str(), open(path, config.rotation.as_ref()).and_then(Queue::start))
            }
        };
        queues.push(queue.map_err(|source| failed(name, source))?);
    }
    let subscriber = subscriber(config, queues[usize::from(!has_stderr)..].to_vec(), SystemTime);
    tracing::subscriber::set_global_default(subscriber).map_err(|error| ConfigError::Log {
        output: "the process".to_owned(),
        source: io::Error::new(io::ErrorKind::AlreadyExists, error),
    })?;
    if config.outputs.iter().any(Output::is_journal)
        && let Err(error) = journal::check(Path::new(journal::SOCKET))
    {
        tracing::warn!(%error, socket = journal::SOCKET, "the systemd journal is unavailable; logging to stderr");
    }
    Ok(Guard { queues: AssertUnwindSafe(queues) })
}

fn panic_text(panic: &PanicHookInfo<'_>) -> String {
    let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
    let text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    if backtrace.status() == BacktraceStatus::Captured { format!("{text}{backtrace}") } else { text }
}

#[allow(clippy::disallowed_methods, reason = "logs are no part of the store, and a simulation writes none")]
fn open(path: &str, rotation: Option<&Rotation>) -> io::Result<Box<dyn Write + Send>> {
    Ok(match rotation {
        Some(settings) => Box::new(RotatingFile::open(Path::new(path), settings.clone(), || {
            time_text(clock::since_epoch())
        })?),
        None => Box::new(OpenOptions::new().create(true).append(true).open(path)?),
    })
}

/// Our crates; the binary's own modules are `keelson`.
const OWN_CRATES: [&str; 4] = ["keelson", "server", "raft", "engine"];

fn subscriber(
    config: &LogConfig,
    queues: Vec<Arc<Queue>>,
    clock: impl FormatTime + Send + Sync + 'static,
) -> impl Subscriber + Send + Sync {
    let level = match config.level {
        Level::Debug => LevelFilter::DEBUG,
        Level::Info => LevelFilter::INFO,
        Level::Warn => LevelFilter::WARN,
        Level::Error => LevelFilter::ERROR,
        Level::Panic | Level::Fatal => LevelFilter::OFF,
    };
    let filter = Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        // It warns at each heartbeat to a peer that is down, and logs errors at a clean stop. `raft` reports real failures itself.
        .with_target(
            "openraft",
            if config.level == Level::Debug { LevelFilter::WARN } else { LevelFilter::OFF },
        )
        .with_targets(OWN_CRATES.map(|own| (own, level)));
    tracing_subscriber::registry().with(filter).with(Lines {
        format: config.format,
        queues,
        rate_limit: RateLimit::default(),
        clock,
    })
}

/// Queues each event as a line.
struct Lines<C> {
    format: Format,
    queues: Vec<Arc<Queue>>,
    rate_limit: RateLimit,
    clock: C,
}

impl<S: Subscriber, C: FormatTime + Send + Sync + 'static> Layer<S> for Lines<C> {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let metadata = event.metadata();
        let (priority, is_limited) = match (*metadata.level(), metadata.target() == AUDIT) {
            (tracing::Level::ERROR, is_audit) => (Priority::High, !is_audit),
            // Any client can cause denials, so they must not displace the other audit lines.
            (tracing::Level::WARN, is_audit) => (Priority::Normal, !is_audit),
            (_, true) => (Priority::High, false),
            (_, false) => (Priority::Normal, false),
        };
        let admitted = if is_limited { self.rate_limit.admit(metadata.callsite()) } else { Some(0) };
        let Some(suppressed) = admitted else { return };
        if is_limited {
            recent::record(event);
        }
        let line = |dropped| {
            let counts = [("suppressed-lines", suppressed), ("dropped-lines", dropped)];
            line::line(self.format, &self.clock, event, &counts)
        };
        let common = line(0);
        for queue in &self.queues {
            queue.push(priority, |dropped| if dropped == 0 { common.clone() } else { line(dropped) });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt;
    use std::sync::Mutex;
    use std::time::Duration;

    use tracing_subscriber::fmt::format::Writer;

    use super::*;

    /// A sink that a test can read.
    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no test panics here").extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Noon;

    impl FormatTime for Noon {
        fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
            out.write_str("2026-12-01T12:00:00.000001Z")
        }
    }

    fn logged(level: Level, format: Format, act: impl FnOnce()) -> String {
        let shared = Shared::default();
        let queue = Queue::start(shared.clone()).expect("a thread");
        let config = LogConfig { level, format, outputs: vec![Output::Stderr], rotation: None };
        tracing::subscriber::with_default(subscriber(&config, vec![Arc::clone(&queue)], Noon), act);
        assert!((0..60).any(|_| queue.flush()));
        let bytes = shared.0.lock().expect("no test panics here").clone();
        String::from_utf8(bytes).expect("lines are text")
    }

    fn parsed(line: &str) -> serde_json::Value {
        serde_json::from_str(line).expect(line)
    }

    #[test]
    fn a_json_line_is_zaps() {
        let text = logged(Level::Info, Format::Json, || {
            tracing::info!(target: "server", count = 3, "local-member-id" = "ab", "serving \"x\"\n");
        });
        let start = r#"{"level":"info","ts":"2026-12-01T12:00:00.000001Z","caller":""#;
        assert!(text.starts_with(start), "{text}");
        assert!(
            text.ends_with("\"msg\":\"serving \\\"x\\\"\\n\",\"count\":3,\"local-member-id\":\"ab\"}\n"),
            "{text}"
        );
        let caller = parsed(&text)["caller"].as_str().expect("text").to_owned();
        let (file, line) = caller.split_once(':').expect("file and line");
        assert!(file.ends_with("src/logging/mod.rs") && line.parse::<u32>().is_ok(), "{caller}");
        assert_eq!(text.lines().count(), 1, "a line break in a message is escaped");
    }

    #[test]
    fn repeated_warnings_are_limited_and_counted_but_audit_lines_are_not() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let text = logged(Level::Info, Format::Json, || {
            runtime.block_on(async {
                for repeats in [250, 1] {
                    for _ in 0..repeats {
                        tracing::warn!(target: AUDIT, "denied");
                        tracing::warn!(target: "server", "slow");
                    }
                    tokio::time::advance(Duration::from_secs(10)).await;
                }
            });
        });
        assert_eq!((text.matches("denied").count(), text.matches("slow").count()), (251, 101));
        assert_eq!(parsed(text.lines().last().unwrap())["suppressed-lines"], 150);
    }

    #[test]
    fn fields_keep_their_types() {
        let failed = io::Error::other("disk gone");
        let text = logged(Level::Info, Format::Json, || {
            tracing::info!(
                target: "server",
                yes = true,
                signed = -1i64,
                unsigned = u64::MAX,
                half = 0.5,
                broken = f64::NAN,
                debugged = ?vec![1],
                shown = %"x",
                error = &failed as &(dyn std::error::Error + 'static),
                "m"
            );
        });
        let object = parsed(&text);
        for (field, want) in [
            ("yes", "true"),
            ("signed", "-1"),
            ("unsigned", "18446744073709551615"),
            ("half", "0.5"),
            ("broken", "\"NaN\""),
            ("debugged", "\"[1]\""),
            ("shown", "\"x\""),
            ("error", "\"disk gone\""),
        ] {
            assert_eq!(object[field].to_string(), want, "{field}");
        }
    }

    #[test]
    fn a_console_line_has_columns() {
        let text = logged(Level::Info, Format::Console, || {
            tracing::warn!(target: "raft::group", key = "v", n = 1, "two\nlines");
            tracing::warn!(target: "raft::group", "bare");
        });
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
        assert_eq!(lines.len(), 2, "{text}");
        assert_eq!(lines[0][..2], ["2026-12-01T12:00:00.000001Z", "warn"]);
        assert_eq!(lines[0][3..], ["two lines", "{\"key\": \"v\", \"n\": 1}"]);
        assert_eq!(lines[1][3..], ["bare"]);
    }

    #[test]
    fn levels_filter_ours_and_others() {
        for (level, want, why) in [
            (
                Level::Debug,
                "own-debug own-info own-warn own-error other-warn other-error openraft-error",
                "others from warn up",
            ),
            (Level::Info, "own-info own-warn own-error other-warn other-error", "the usual"),
            (Level::Warn, "own-warn own-error other-warn other-error", "warn"),
            (Level::Error, "own-error other-error", "error"),
            (Level::Panic, "", "nothing that goes on"),
            (Level::Fatal, "", "nothing that goes on"),
        ] {
            let text = logged(level, Format::Json, || {
                tracing::trace!(target: "server::api", "own-trace");
                tracing::debug!(target: "server::api", "own-debug");
                tracing::info!(target: "engine", "own-info");
                tracing::warn!(target: "raft", "own-warn");
                tracing::error!(target: "keelson", "own-error");
                tracing::info!(target: "hyper::proto", "other-info");
                tracing::warn!(target: "hyper::proto", "other-warn");
                tracing::error!(target: "hyper::proto", "other-error");
                tracing::error!(target: "openraft::core", "openraft-error");
            });
            let messages: Vec<String> =
                text.lines().map(|line| parsed(line)["msg"].as_str().expect("text").to_owned()).collect();
            assert_eq!(messages.join(" "), want, "{level:?}: {why}");
        }
    }

    #[test]
    fn an_output_that_cannot_be_opened_is_named() {
        let config = LogConfig {
            level: Level::Info,
            format: Format::Json,
            outputs: vec![Output::File("/nonexistent/keelson.log".to_owned())],
            rotation: None,
        };
        let Err(error) = init(&config) else { panic!("there is no such directory") };
        assert_eq!(error.exit_code(), 1);
        assert!(error.to_string().contains("/nonexistent/keelson.log"), "{error}");
    }
}
