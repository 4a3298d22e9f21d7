//! Serves the applied log to a backup that follows the cluster.

use super::{Parts, Store};
use crate::read::{LogEnd, LogPage, LogPosition, read_page};
use crate::state::HomeState;
use crate::transfer::stored_sets;
use crate::types::sets::SetId;
use crate::types::{Boxed, Error, HOME, Result, boxed};

impl Store {
    /// The end of the log, once a quorum has confirmed that it has every acknowledged write. The log from there on
    /// is retained for a while, until `reader` reports that it has `stored` it: the raft index of its last entry.
    ///
    /// # Errors
    /// As a linearizable read; [`Error::PermissionDenied`] unless the caller is root; [`Error::Storage`].
    pub fn log_end(&self, reader: u64, stored: u64) -> Boxed<'_, Result<LogEnd>> {
        boxed(async move {
            self.confirm_for_root().await?;
            let Parts { applied, engine, log_holds, .. } = &*self.parts;
            let describe = |home: &HomeState| {
                let groups = home.groups.iter().map(|(group, state)| (*group, state.numbered.index + 1));
                let floors = Vec::from_iter([(HOME, home.index)].into_iter().chain(groups));
                let members = |set: SetId| {
                    let all = home.members.keys().copied();
                    (set, Vec::from_iter(all.filter(|member| home.sets.of_member(*member) == set)))
                };
                let end = LogEnd {
                    position: LogPosition { index: home.index, mark: 0 },
                    revision: home.revision,
                    wall_ms: home.wall_time_ms,
                    lease_ms: home.lease_time_ms,
                    stores: home.member_stores().into(),
                    forks: home.forks().into(),
                    sets: stored_sets(home).into_iter().map(members).collect(),
                    own_set: home.own_set,
                };
                (end, floors)
            };
            let (end, floors) = applied.read_consistent(describe).await;
            log_holds.renew(engine, &floors, reader, stored);
            let index = end.position.index;
            let position = self.build_list(move |store| LogPosition::find(store.engine(), index)).await??;
            // It was purged a moment ago, so there is a newer one.
            Ok(LogEnd { position: position.ok_or(Error::Timeout)?, ..end })
        })
    }

    /// Reads the page of the log that follows `after`, up to raft index `upto` at most. Without `has_home`, it has
    /// only the entries of the other groups. `None` if this member no longer has that part of the log, or if its
    /// log is not the one of `after`.
    ///
    /// # Errors
    /// As [`Store::log_end`].
    pub fn log_page(
        &self,
        after: LogPosition,
        upto: u64,
        has_home: bool,
    ) -> Boxed<'_, Result<Option<LogPage>>> {
        boxed(async move {
            self.check_root()?;
            if self.parts.applied.index() < upto {
                self.confirm_for_root().await?;
            }
            if after.index >= upto || self.parts.applied.index() < upto {
                return Ok(None);
            }
            let read = move |store: &Store| {
                read_page((&*store.parts.engine, &*store.parts.applied), after, upto, has_home)
            };
            self.build_list(read).await?
        })
    }

    async fn confirm_for_root(&self) -> Result<()> {
        self.check_complete()?;
        self.check_root()?;
        self.confirm().await?;
        self.check_in_place()?;
        // An entry applied meanwhile may have revoked the permission.
        self.check_root()
    }
}
