//! Reports the progress of a long command on stderr: a progress bar on a terminal, and permanent lines for
//! important events on any output.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::config::ConfigError;
use crate::logging::{self, Format, Guard, Level, LogConfig, Output};

/// The unit in which progress is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    /// Progress in bytes. Holds the total number of bytes.
    Bytes(u64),
    /// Progress in items other than bytes. Holds the total number of items, or 0 if it is unknown.
    Count(u64),
}

/// Sends the library's log to stderr, from `level` on, until the guard is dropped.
pub(super) fn log_to_stderr(level: Level) -> Result<Guard, ConfigError> {
    logging::init(&LogConfig {
        level,
        format: Format::Console,
        outputs: vec![Output::Stderr],
        rotation: None,
    })
}

/// A progress reporter. Its output is dropped if stderr is closed.
pub(super) struct Progress {
    /// The progress bar; `None` if stderr is not a terminal.
    bar: Option<ProgressBar>,
    /// The label of the current stage.
    stage: &'static str,
}

impl Progress {
    /// Creates a reporter, which draws nothing until its first update.
    pub(super) fn new() -> Progress {
        let bar = std::io::stderr().is_terminal().then(ProgressBar::no_length);
        Progress { bar, stage: "" }
    }

    /// Updates the progress bar. `done` is the work completed in `stage`, and `unit` gives its unit and
    /// total.
    pub(super) fn tell(&mut self, stage: &'static str, done: u64, unit: Unit) {
        let Some(bar) = &self.bar else { return };
        if self.stage != stage {
            self.stage = stage;
            let template = match unit {
                Unit::Bytes(_) => {
                    "{msg} [{bar:30}] {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}, {eta} left"
                }
                Unit::Count(0) => "{msg} {pos}, {per_sec}",
                Unit::Count(_) => "{msg} [{bar:30}] {pos} of {len}",
            };
            let style = ProgressStyle::with_template(template).expect("a template");
            bar.set_style(style.progress_chars("=> "));
            bar.set_message(stage);
            bar.reset();
            bar.enable_steady_tick(Duration::from_secs(1));
        }
        let (Unit::Bytes(all) | Unit::Count(all)) = unit;
        bar.set_length(all.max(done));
        bar.set_position(done);
    }

    /// Prints a permanent line above the bar.
    pub(super) fn say(&self, line: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| eprintln!("{line}")),
            None => _ = writeln!(std::io::stderr(), "{line}"),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
