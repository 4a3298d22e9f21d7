//! Implements `Store::member_states`, which queries every member for its applied index and disk usage.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use sorted::VecMap;

use super::Store;
use crate::cluster::{MemberState, MemberStateError};
use crate::types::{Boxed, boxed};

impl Store {
    /// Requests every member's state, and returns the responses by member ID. Needs no leader, and takes at
    /// most a second.
    pub fn member_states(&self) -> Boxed<'_, BTreeMap<u64, Result<MemberState, MemberStateError>>> {
        boxed(async move {
            let parts = &*self.parts;
            let state = async |member: u64| {
                if member == self.member_id() {
                    let state = MemberState::local(&parts.engine, parts.config.quota_bytes);
                    return (member, Ok(state.with_dates(&parts.counters)));
                }
                (member, MemberState::fetch(&parts.links, member, true).await)
            };
            join_all(parts.applied.member_ids().into_iter().map(state))
                .await
                .into_iter()
                .collect::<VecMap<_, _>>()
                .into()
        })
    }
}
