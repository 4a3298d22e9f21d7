//! openraft's state machine: that of the home group, which applies, or that of another, which only notes what is committed.
//!
//! * `home`, `cuts`: apply entries. `publish`: makes them visible. `other_log`: reads the logs of other groups.
//! * `committed`: the state machine of another group. `loading`: reads the entries for either.

mod committed;
mod cuts;
mod home;
mod loading;
mod other_log;
mod publish;

pub(in crate::consensus) use committed::Committed;
pub(in crate::consensus) use home::Home;
pub use home::Outputs;
pub(in crate::consensus) use loading::LoadingMachine;
pub(in crate::consensus) use other_log::OtherLog;
pub use publish::Publisher;

use std::io;

use futures_util::{Stream, stream};
use openraft::storage::EntryResponder;
use openraft::type_config::alias::{EntryOf, LogIdOf};

use super::births::Prepared;
use super::snapshots::Snapshots;
use super::types::{StoredMembership, TypeConfig};
use home::Missing;

/// The state machine of the home group, or of another group.
pub(in crate::consensus) enum Machine {
    Home(Box<Home>),
    Other(Committed),
}

impl Machine {
    pub(in crate::consensus) fn snapshots(&self) -> &Snapshots {
        match self {
            Machine::Home(home) => home.snapshots(),
            Machine::Other(other) => other.snapshots(),
        }
    }

    /// Applies entries before raft starts. `false` if it stopped at a cut of entries that this member lacks.
    pub(in crate::consensus) async fn replay(
        &mut self,
        entries: Vec<EntryOf<TypeConfig>>,
    ) -> io::Result<bool> {
        let entries = stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
        match self {
            Machine::Home(home) => home.apply(entries, Missing::Stop).await,
            Machine::Other(other) => other.apply(entries).await.map(|()| true),
        }
    }

    /// Ends the replay, and returns the groups whose raft instances are yet to start.
    pub(in crate::consensus) fn end_replay(&mut self) -> Vec<Prepared> {
        match self {
            Machine::Home(home) => home.end_replay(),
            Machine::Other(_) => Vec::new(),
        }
    }

    /// Starts a flush of the applied state, unless one is in progress. Other groups are flushed with the home group.
    pub(in crate::consensus) fn freeze(&mut self) {
        if let Machine::Home(home) = self {
            home.freeze();
        }
    }

    /// The last applied entry, and the membership as of that entry.
    pub(in crate::consensus) fn applied(&self) -> (Option<LogIdOf<TypeConfig>>, StoredMembership) {
        match self {
            Machine::Home(home) => home.applied(),
            Machine::Other(other) => other.applied(),
        }
    }

    /// Applies entries while raft runs.
    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        match self {
            Machine::Home(home) => home.apply(entries, Missing::Wait).await.map(drop),
            Machine::Other(other) => other.apply(entries).await,
        }
    }
}
