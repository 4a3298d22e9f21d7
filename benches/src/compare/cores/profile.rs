//! etcd's serial steps, from a CPU profile in pprof's format.
//!
//! A profile has stacks and no goroutine IDs, so a step is recognized by a function on its stack. Only its
//! share of the samples is used; the CPU time comes from the kernel, as for Keelson.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use prost::Message;

use super::threads::{Cost, ranked};
use crate::client::Failure;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// With idle cores, background workers would do this work. It counts for no step.
const GC_ASSIST: &str = "runtime.gcAssistAlloc";

/// Each step's name, the ends of its functions' names, and whether every connection has its own.
const STEPS: &[(&str, &[&str], bool)] = &[
    // These two goroutines share the lock of the backend's batch transaction.
    ("apply and commit", &["(*EtcdServer).applyAll", "backend.(*backend).run"], false),
    ("raft", &["(*node).run"], false),
    ("WAL", &["(*raftNode).start.func1"], false),
    ("read index", &["linearizableReadLoop", "LinearizableReadLoop"], false),
    ("watch catch-up", &["syncWatchersLoop"], false),
    ("watch stream", &["(*serverWatchStream).sendLoop"], true),
    ("connection", &["serverConn).serve", "(*http2Server).HandleStreams"], true),
    ("connection's reader", &["serverConn).readFrames"], true),
    ("connection's writer", &["serverConn).writeFrameAsync", "(*loopyWriter).run"], true),
];

/// A profile that a member is recording.
pub(super) struct Recording(TcpStream);

impl Recording {
    /// Requests a profile of the next `seconds` at a port of this machine.
    pub(super) fn start(port: u16, seconds: u64) -> Result<Recording, Failure> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let request =
            format!("GET /debug/pprof/profile?seconds={seconds} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        Ok(Recording(stream))
    }

    /// Blocks until the profile has arrived, and keeps it in `file`.
    pub(super) fn finish(mut self, file: &Path) -> Result<Profile, Failure> {
        let mut response = Vec::new();
        self.0.read_to_end(&mut response)?;
        let head_len = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").map_or(0, |at| at + 4);
        fs::write(file, &response[head_len..])?;
        let output = Command::new("gzip").arg("-dc").arg(file).output();
        let output = output.map_err(|error| Failure::Usage(format!("--etcd needs `gzip`: {error}")))?;
        if !output.status.success() {
            return Err(Failure::Transport(format!("etcd sent no profile; see `{}`", file.display())));
        }
        Ok(Profile::decode(&output.stdout[..])?)
    }
}

#[derive(Message)]
pub(super) struct Profile {
    #[prost(message, repeated, tag = "2")]
    stacks: Vec<Stack>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
}

impl Profile {
    /// The steps' parts of `member_us`, the greatest first, for a member with `connections` clients.
    ///
    /// # Errors
    /// [`Failure::Transport`] if no sample belongs to a step.
    pub(super) fn steps(&self, member_us: f64, connections: usize) -> Result<Vec<Cost>, Failure> {
        let names = self.functions.iter().filter_map(|it| Some((it.id, self.strings.get(it.name as usize)?)));
        let names = BTreeMap::from_iter(names);
        let lines = BTreeMap::from_iter(self.locations.iter().map(|it| (it.id, &it.lines)));
        let (mut total, mut by_step) = (0.0, BTreeMap::<&str, f64>::new());
        for stack in &self.stacks {
            let count = stack.values.first().map_or(0.0, |count| *count as f64);
            total += count;
            let frames = stack.location_ids.iter().filter_map(|id| lines.get(id).copied()).flatten();
            let frames = Vec::from_iter(frames.filter_map(|line| names.get(&line.function_id)));
            let has = |end: &str| frames.iter().any(|name| name.ends_with(end));
            let step = STEPS.iter().find(|(_, ends, _)| ends.iter().copied().any(has));
            if let Some(&(name, _, is_per_connection)) = step.filter(|_| !has(GC_ASSIST)) {
                *by_step.entry(name).or_default() +=
                    if is_per_connection { count / connections as f64 } else { count };
            }
        }
        if by_step.is_empty() {
            return Err(Failure::Transport("etcd's profile has none of the known functions".to_owned()));
        }
        Ok(ranked(
            by_step
                .into_iter()
                .map(|(name, count)| Cost { name: name.to_owned(), us: member_us * count / total }),
        ))
    }
}

#[derive(Message)]
struct Stack {
    #[prost(uint64, repeated, tag = "1")]
    location_ids: Vec<u64>,
    /// The first is the number of samples.
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    /// Several if functions were inlined.
    #[prost(message, repeated, tag = "4")]
    lines: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    /// An index into `strings`.
    #[prost(uint64, tag = "2")]
    name: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_under_one_lock_add_up_and_connections_divide() {
        let names = [
            "runtime.memmove",
            "etcdserver.(*EtcdServer).applyAll",
            "backend.(*backend).run",
            "http2.(*serverConn).serve",
            GC_ASSIST,
        ];
        let stacks = [(vec![0, 1], 20), (vec![2], 10), (vec![0, 3], 40), (vec![4, 1], 5), (vec![0], 25)];
        let profile = Profile {
            stacks: stacks.map(|(location_ids, count)| Stack { location_ids, values: vec![count] }).into(),
            locations: (0..5).map(|id| Location { id, lines: vec![Line { function_id: id }] }).collect(),
            functions: (0..5).map(|id| Function { id, name: id }).collect(),
            strings: names.map(str::to_owned).into(),
        };
        let cost = |name: &str, us| Cost { name: name.to_owned(), us };
        assert_eq!(
            profile.steps(200.0, 1),
            Ok(vec![cost("connection", 80.0), cost("apply and commit", 60.0)])
        );
        assert_eq!(
            profile.steps(200.0, 4),
            Ok(vec![cost("apply and commit", 60.0), cost("connection", 20.0)])
        );
        assert!(Profile::default().steps(200.0, 1).is_err());
    }
}
