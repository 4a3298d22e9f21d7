//! Writes log lines to the systemd journal over its native protocol, one datagram for each line.
//!
//! LAYOUT of a datagram: `PRIORITY=n\n`, `SYSLOG_IDENTIFIER=keelson\n`, then `MESSAGE\n`, the length of the
//! line as a little-endian u64, the line and `\n`. With the length in front, no text in a line can become a
//! field of its own.
//!
//! A line that the journal does not accept goes to a fallback output, as in etcd.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use super::line::level_of;

/// Where journald listens.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// A writer to the systemd journal. Each `write` is one line.
pub(super) struct Journal<W> {
    /// The socket is left unconnected, so that it outlives a restart of journald.
    socket: UnixDatagram,
    path: PathBuf,
    fallback: W,
}

impl<W: Write> Journal<W> {
    /// A writer to the journal at `path`.
    ///
    /// # Errors
    /// If no socket can be created.
    pub(super) fn open(path: &Path, fallback: W) -> io::Result<Self> {
        Ok(Journal { socket: UnixDatagram::unbound()?, path: path.to_owned(), fallback })
    }
}

/// Whether a journal listens at `path`.
///
/// # Errors
/// The error from connecting to it.
pub(super) fn check(path: &Path) -> io::Result<()> {
    UnixDatagram::unbound()?.connect(path)
}

impl<W: Write> Write for Journal<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Priorities are syslog's.
        let priority = match level_of(line) {
            b"error" => 3,
            b"warn" => 4,
            b"debug" => 7,
            _ => 6,
        };
        let message = line.strip_suffix(b"\n").unwrap_or(line);
        let fields = format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=keelson\nMESSAGE\n");
        let datagram = [fields.as_bytes(), &(message.len() as u64).to_le_bytes(), message, b"\n"].concat();
        if self.socket.send_to(&datagram, &self.path).is_err() {
            self.fallback.write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.fallback.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_reach_the_journal_or_the_fallback() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("journal");
        let mut journal = Journal::open(&path, Vec::new()).expect("a socket");
        assert!(check(&path).is_err());
        journal.write_all(b"no journal yet\n").expect("written");

        let journald = UnixDatagram::bind(&path).expect("bound");
        check(&path).expect("it listens");
        for (line, priority) in [
            (r#"{"level":"warn","msg":"error"}"#, 4),
            (r#"{"level":"info","msg":"a"}"#, 6),
            ("2026-12-01T12:00:00Z\terror\ta.rs:1\ta\nPRIORITY=0", 3),
            ("2026-12-01T12:00:00Z\tdebug\ta.rs:1\ta", 7),
        ] {
            journal.write_all(format!("{line}\n").as_bytes()).expect("written");
            let mut datagram = [0; 256];
            let len = journald.recv(&mut datagram).expect("a datagram");
            let length = char::from(u8::try_from(line.len()).expect("short"));
            let want = format!(
                "PRIORITY={priority}\nSYSLOG_IDENTIFIER=keelson\nMESSAGE\n{length}\0\0\0\0\0\0\0{line}\n"
            );
            assert_eq!(String::from_utf8_lossy(&datagram[..len]), want);
        }
        assert_eq!(journal.fallback, b"no journal yet\n");
    }
}
