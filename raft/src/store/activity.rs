//! The API for client activity: the server registers its connections and requests here, and gets the
//! cluster-wide load report.

use std::net::SocketAddr;
use std::sync::Arc;

use super::Store;
use crate::accounting::{Phase, Registration, Trace};
use crate::cluster::MemberHealth;
use crate::types::activity::{Query, Report, ResourceWrites, Subject};
use crate::types::{HealthDetail, Result};

impl Store {
    /// Reports the requests, watchers and events of all members. Needs no leader, and waits at most 2 s for
    /// other members; the report lists the members that did not respond. A limit or depth that
    /// [`Query::check`] rejects is clamped to the valid range.
    ///
    /// # Errors
    /// [`crate::Error::PermissionDenied`] for all but root.
    pub async fn activity(&self, query: &Query) -> Result<Report> {
        self.check_root()?;
        Ok(self.parts.peer_service.activity.gather(query).await)
    }

    /// The health of this member, and of all others if `with_peers`, by member ID. Needs no leader, and takes
    /// at most 2 s. An inner error says why a member's health is unknown.
    ///
    /// # Errors
    /// [`crate::Error::PermissionDenied`] for all but root.
    pub async fn member_health(
        &self,
        detail: HealthDetail,
        with_peers: bool,
    ) -> Result<Vec<(u64, std::result::Result<MemberHealth, String>)>> {
        self.check_root()?;
        Ok(self.parts.peer_service.activity.gather_health(detail, with_peers).await)
    }

    /// The writes that this member has received, by Kubernetes resource.
    #[must_use]
    pub fn resource_writes(&self) -> Vec<ResourceWrites> {
        self.parts.recorder.resource_writes()
    }

    /// Registers the connection with this [number](crate::policy::Client::connection) for activity reports,
    /// until the result is dropped.
    #[must_use]
    pub fn register_connection(
        &self,
        connection: u64,
        address: Option<SocketAddr>,
        common_name: &str,
        user_agent: &[u8],
    ) -> Registration {
        self.parts.recorder.origins.register(connection, address, common_name, user_agent)
    }

    /// Accounts for the request that this handle is about to run. If the request is sampled (always, if
    /// `is_costly`), calls `subject` and returns the trace. The request ends when the trace and this handle
    /// are dropped.
    #[inline]
    pub fn trace<'a>(
        &mut self,
        is_costly: bool,
        subject: impl FnOnce() -> Subject<'a>,
    ) -> Option<Arc<Trace>> {
        let recorder = &self.parts.recorder;
        let weight = recorder.sample(&self.shard.dice, is_costly)?;
        self.trace = Some(Arc::new(recorder.trace(weight, subject(), self.client.connection, &self.caller)));
        self.trace.clone()
    }

    /// Records the event that this member installed a snapshot from a peer. The store's owner calls this,
    /// because the install happens before the store opens.
    pub fn record_snapshot_install(&self) {
        let events = &self.parts.peer_service.activity.events;
        events.add("install", format!("{} installed a snapshot from a peer", events.own_name()));
    }

    /// If the request is sampled, attributes its time from now on to `phase`.
    #[inline]
    pub(super) fn enter(&self, phase: Phase) {
        if let Some(trace) = &self.trace {
            trace.enter(phase);
        }
    }
}
