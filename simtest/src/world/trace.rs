//! The event log of a world. It is always hashed, and optionally written out as text.
//!
//! Two runs of one seed produce the same lines. Each line starts with the time in milliseconds and its
//! source: `net`, `disk`, `member`, `client`, `fault` or `world`.

use std::fmt::{Arguments, Write as _};
use std::io::Write;
use std::sync::Arc;

use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::system;

/// A handle to a world's event log. Clones write to the same log.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<Inner>>);

struct Inner {
    hash: Xxh3,
    lines: u64,
    line: String,
    text: Option<Box<dyn Write + Send>>,
    /// The last events, oldest first, for failure reports.
    recent: std::collections::VecDeque<String>,
}

/// Number of events kept for failure reports.
const RECENT_MAX: usize = 60;

impl std::fmt::Debug for Trace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trace").finish_non_exhaustive()
    }
}

impl Trace {
    /// A trace that is hashed, and written to `text` if there is one.
    #[must_use]
    pub fn new(text: Option<Box<dyn Write + Send>>) -> Trace {
        Trace(Arc::new(Mutex::new(Inner {
            hash: Xxh3::new(),
            lines: 0,
            line: String::new(),
            text,
            recent: std::collections::VecDeque::new(),
        })))
    }

    /// Logs a frequent operation, such as a packet or a disk write.
    pub fn line(&self, part: &str, what: Arguments<'_>) {
        self.0.lock().add(part, what);
    }

    /// Logs a notable event, and also keeps it for failure reports.
    pub fn event(&self, part: &str, what: Arguments<'_>) {
        let mut inner = self.0.lock();
        inner.add(part, what);
        if inner.recent.len() == RECENT_MAX {
            inner.recent.pop_front();
        }
        let line = inner.line.trim_end().to_owned();
        inner.recent.push_back(line);
    }

    /// Hash and number of the lines so far.
    #[must_use]
    pub fn digest(&self) -> (u64, u64) {
        let inner = self.0.lock();
        (inner.hash.digest(), inner.lines)
    }

    /// The last events, oldest first.
    #[must_use]
    pub fn recent(&self) -> Vec<String> {
        self.0.lock().recent.iter().cloned().collect()
    }

    /// Flushes the text output, if there is one.
    ///
    /// # Errors
    /// The writer's I/O error.
    pub fn flush(&self) -> std::io::Result<()> {
        self.0.lock().text.as_mut().map_or(Ok(()), |text| text.flush())
    }
}

impl Inner {
    fn add(&mut self, part: &str, what: Arguments<'_>) {
        self.line.clear();
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.line, "{} {part} {what}", system::now_ms());
        self.hash.update(self.line.as_bytes());
        self.lines += 1;
        if let Some(text) = &mut self.text {
            // A trace that cannot be written is noticed when it is flushed.
            let _ = text.write_all(self.line.as_bytes());
        }
    }
}
