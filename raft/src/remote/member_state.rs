//! Collects each member's applied index and disk usage. Members are asked directly, so this needs no leader.
//!
//! A request that is not empty also asks for the member's dates, which follow the state in the response.

use std::time::Duration;

use bytes::Bytes;
use engine::Engine;
use serde::{Deserialize, Serialize};

use crate::transport::{Lane, Links, kinds};
use crate::types::{Counters, MemberDates, codec};

/// How long another member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A member's own report of its revision and disk usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberState {
    /// The newest revision that the member has applied.
    pub revision: i64,
    /// The member's database size, which the quota limits.
    pub db_bytes: u64,
    /// The member's backend quota; `None` if it has none.
    pub quota_bytes: Option<u64>,
    /// Free space of the member's file system; `None` if the system does not report it.
    pub disk_free_bytes: Option<u64>,
    /// Size of the member's file system; `None` if the system does not report it.
    pub disk_bytes: Option<u64>,
    /// The dates of the member's backup and certificates; `None` if it does not report them.
    #[serde(skip)]
    pub dates: Option<MemberDates>,
}

/// Why a member's state is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MemberStateError {
    /// The member is down, cut off or too slow.
    #[error("did not respond within {} s", TIMEOUT.as_secs())]
    NoResponse,
}

impl MemberState {
    /// This member's state. A negative `quota_bytes` means no quota.
    pub(crate) fn local(engine: &Engine, quota_bytes: i64) -> MemberState {
        MemberState {
            revision: engine.revision(),
            db_bytes: engine.stats().db_size_bytes,
            quota_bytes: u64::try_from(quota_bytes).ok(),
            disk_free_bytes: engine.disk().free_bytes().ok(),
            disk_bytes: engine.disk().total_bytes().ok().filter(|bytes| *bytes != u64::MAX),
            dates: None,
        }
    }

    /// Adds this member's dates.
    pub(crate) fn with_dates(self, counters: &Counters) -> MemberState {
        MemberState { dates: counters.monitor.get().map(|monitor| monitor.dates()), ..self }
    }

    /// Encodes this member's response to `request`.
    pub(crate) fn respond(self, request: &[u8], counters: &Counters) -> Bytes {
        if request.is_empty() {
            codec::encode(&self)
        } else {
            codec::encode(&(self, self.with_dates(counters).dates))
        }
    }

    /// Requests another member's state.
    pub(crate) async fn fetch(
        links: &Links,
        member: u64,
        wants_dates: bool,
    ) -> Result<MemberState, MemberStateError> {
        let link = links.to(member, Lane::Control);
        let request = Vec::from_iter(wants_dates.then(|| codec::encode(&true)));
        let response = tokio::time::timeout(TIMEOUT, link.call(kinds::MEMBER_STATE, request)).await;
        let response = response.ok().and_then(Result::ok);
        response.and_then(|response| decode(&response)).ok_or(MemberStateError::NoResponse)
    }
}

fn decode(response: &[u8]) -> Option<MemberState> {
    let (state, dates) = postcard::take_from_bytes::<MemberState>(response).ok()?;
    Some(MemberState { dates: codec::decode(dates).flatten(), ..state })
}
