//! Writes to stdout and stderr. Unlike `print!`, it does not panic if the reader has gone, as in
//! `keelson policy | head -1`.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread::JoinHandle;

/// Prints a command's result and returns `code`, or 1 if the result could not be written.
pub fn finish(text: &str, code: ExitCode) -> ExitCode {
    match print(text) {
        Ok(()) => code,
        Err(error) => {
            report(&format!("keelson: cannot write to stdout: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Writes to stdout. A closed pipe is not an error, since the reader may stop early, as `head` does.
pub(super) fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Writes to stdout on a dedicated thread, so the caller never blocks on a slow reader. Unwritten output is
/// queued in memory.
pub(super) struct Printer {
    texts: mpsc::Sender<String>,
    thread: JoinHandle<()>,
}

impl Printer {
    #[allow(clippy::disallowed_methods, reason = "a command's, which no simulation runs")]
    pub(super) fn start() -> io::Result<Printer> {
        let (texts, queued) = mpsc::channel::<String>();
        // Errors are ignored: if stdout stays unwritable, printing the command's result fails.
        let run = move || queued.iter().for_each(|text| _ = print(&text));
        Ok(Printer {
            texts,
            thread: std::thread::Builder::new().name("keelson-stdout".to_owned()).spawn(run)?,
        })
    }

    pub(super) fn print(&self, text: String) {
        _ = self.texts.send(text);
    }

    /// Blocks until all queued output is written.
    pub(super) fn finish(self) {
        drop(self.texts);
        _ = self.thread.join();
    }
}

/// Writes a warning to stderr.
pub(super) fn warn(warning: &str) {
    report(&format!("keelson: warning: {warning}"));
}

/// Writes a line to stderr, without credentials.
pub fn report(line: &str) {
    // There is nowhere left to report a failure.
    let _ = writeln!(io::stderr(), "{}", crate::util::redact::credentials(line));
}
