//! The unrelated puts: one caller for each pair of a member and a group, so that none waits behind another.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::client::wire::{self, frame, path};
use crate::client::{Connection, Failure};
use crate::clock;

/// The pause between a caller's puts. A stall can be this much longer than the wait that it causes.
const PAUSE: Duration = Duration::from_millis(25);
const PUT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a put took, whether or not it succeeded. Ordered by duration.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wait {
    pub(super) duration: Duration,
    pub(super) group: u32,
    /// Counted from 1.
    pub(super) member: usize,
}

pub(super) struct Probes {
    callers: JoinSet<(Wait, Result<(), Failure>)>,
    is_stopped: Rc<Cell<bool>>,
}

impl Probes {
    /// Starts to put each of `keys`, which come with their groups, through each of `members`.
    pub(super) fn start(members: &[Connection], keys: &[(u32, Bytes)]) -> Probes {
        let mut probes = Probes { callers: JoinSet::new(), is_stopped: Rc::default() };
        for (member, connection) in (1..).zip(members) {
            for (group, key) in keys.iter().cloned() {
                let (mut connection, is_stopped) = (connection.clone(), Rc::clone(&probes.is_stopped));
                let request = frame(&wire::put(key, "v".into(), 0));
                probes.callers.spawn_local(async move {
                    let (mut duration, mut outcome) = (Duration::ZERO, Ok(()));
                    while !is_stopped.get() {
                        let start = clock::now();
                        outcome = outcome.and(put(&mut connection, request.clone()).await);
                        duration = duration.max(clock::now() - start);
                        tokio::time::sleep(PAUSE).await;
                    }
                    (Wait { duration, group, member }, outcome)
                });
            }
        }
        probes
    }

    /// Waits for the puts in flight. Returns the longest wait, and one of the failures if there were any.
    pub(super) async fn stop(self) -> (Wait, Result<(), Failure>) {
        self.is_stopped.set(true);
        let callers = self.callers.join_all().await;
        let longest = callers.iter().map(|(wait, _)| *wait).max().unwrap_or_default();
        (longest, callers.into_iter().try_for_each(|(_, outcome)| outcome))
    }
}

async fn put(connection: &mut Connection, request: Bytes) -> Result<(), Failure> {
    let late = |_| Failure::Transport(format!("timed out after {PUT_TIMEOUT:?}"));
    tokio::time::timeout(PUT_TIMEOUT, connection.unary(path::PUT, request)).await.map_err(late)?.map(drop)
}
