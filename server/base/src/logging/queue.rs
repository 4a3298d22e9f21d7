//! Queues log lines for one output, up to a limit, and writes them on a dedicated thread. No other thread
//! waits for the output.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::runtime::thread;

/// Number of log lines that were lost because an output's queue was full or the write failed.
pub static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

/// How long a flush waits for an output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A log line's priority. Lines of a lower priority cannot use up the queue space of a higher one.
#[derive(Debug, Clone, Copy)]
pub(super) enum Priority {
    Normal,
    /// Errors, and audit lines of requests that were not denied.
    High,
    /// Lines that give the reason for an exit or a panic.
    Fatal,
}

impl Priority {
    /// The queue size in bytes at which new lines of this priority are dropped.
    fn queued_bytes_max(self) -> usize {
        match self {
            Priority::Normal => 1 << 20,
            Priority::High => 4 << 20,
            Priority::Fatal => 5 << 20,
        }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    drained: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<String>,
    /// Total size of `lines` and of the line that is being written.
    bytes: usize,
    /// Number of lines dropped since a line was last queued.
    dropped: u64,
}

impl Queue {
    /// Starts the thread for `output`, which runs until the process exits.
    pub(super) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let shared = Arc::clone(&queue);
        thread::start("keelson-output", move || shared.write_to(output)).map_err(io::Error::other)?;
        Ok(queue)
    }

    /// Queues a line if there is room. `line` gets the number of lines that were dropped before it, and runs
    /// without the lock.
    pub(super) fn push(&self, priority: Priority, line: impl FnOnce(u64) -> String) {
        let mut state = self.state.lock();
        if state.bytes >= priority.queued_bytes_max() {
            return state.count_drop();
        }
        let dropped = std::mem::take(&mut state.dropped);
        let line = MutexGuard::unlocked(&mut state, || line(dropped));
        state.bytes += line.len();
        state.lines.push_back(line);
        self.filled.notify_one();
    }

    /// Waits up to [`FLUSH_TIMEOUT`] for all queued lines to be written. Returns false on timeout.
    pub(super) fn flush(&self) -> bool {
        !self
            .drained
            .wait_while_for(&mut self.state.lock(), |state| state.bytes > 0, FLUSH_TIMEOUT)
            .timed_out()
    }

    /// Flushes before an exit. If the output is too slow, drops all but the last two lines, which give the
    /// reason, and flushes those.
    pub(super) fn finish(&self) {
        if self.flush() {
            return;
        }
        let mut state = self.state.lock();
        while state.lines.len() > 2
            && let Some(line) = state.lines.pop_front()
        {
            state.bytes -= line.len();
            state.count_drop();
        }
        drop(state);
        self.flush();
    }

    fn write_to(&self, mut output: impl Write) {
        let mut state = self.state.lock();
        loop {
            let Some(line) = state.lines.pop_front() else {
                self.drained.notify_all();
                self.filled.wait(&mut state);
                continue;
            };
            if MutexGuard::unlocked(&mut state, || output.write_all(line.as_bytes())).is_err() {
                state.count_drop();
            }
            state.bytes -= line.len();
        }
    }
}

impl State {
    fn count_drop(&mut self) {
        self.dropped += 1;
        DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_counts_drops_and_keeps_room_for_higher_priorities() {
        let queue = Queue::default();
        for priority in [Priority::Normal, Priority::High] {
            (0..5).for_each(|_| queue.push(priority, |dropped| dropped.to_string().repeat(1 << 20)));
        }
        queue.push(Priority::Fatal, |dropped| dropped.to_string());
        let drops = || queue.state.lock().lines.iter().map(|line| &line[..1]).collect::<String>();
        assert_eq!(drops(), "04002");
        queue.finish();
        assert_eq!(drops(), "02", "the last lines do not wait behind a backlog");
    }
}
