//! Implements the store's accessors for the cluster version, and for the release that each member runs.

use super::Store;
use crate::types::request::Member;
use crate::types::{Boxed, Build, Error, FormatVersion, Result, boxed};

/// A member's build, as known to another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberVersion {
    /// The member's id.
    pub id: u64,
    /// The member's name; empty until it has started.
    pub name: String,
    /// Whether the member is the local one, or is connected to it now.
    pub is_connected: bool,
    /// The build that the member last reported. `None` if it has not connected since this member started.
    pub build: Option<Build>,
}

impl Store {
    /// The format version that the cluster uses, as far as this member has applied the log.
    #[must_use]
    pub fn cluster_version(&self) -> FormatVersion {
        self.parts.versions.cluster()
    }

    /// Whether the formats introduced by `version` may be written or sent: every member, present or future,
    /// can read them. Once true, it stays true.
    #[must_use]
    pub fn allows(&self, version: FormatVersion) -> bool {
        self.parts.versions.allows(version)
    }

    /// Waits for a leader to raise the cluster version to one that this member runs at. A leader of the previous
    /// release may run at a lower one, and would evaluate a command by that version's rules.
    ///
    /// # Errors
    /// After half the request timeout, [`Error::VersionTooLow`], or in a new cluster [`Error::NoLeader`].
    pub(super) fn until_version_is_supported(&self) -> Boxed<'_, Result<()>> {
        let raised = tokio::time::timeout(self.request_timeout() / 2, self.parts.versions.until_supported());
        boxed(async move {
            raised.await.or_else(|_| self.parts.availability.check_version().and(Err(Error::NoLeader)))
        })
    }

    /// The build that this member announces to its peers.
    #[must_use]
    pub fn build(&self) -> &Build {
        self.parts.versions.build()
    }

    /// The last known build of each member. Needs no leader.
    #[must_use]
    pub fn member_versions(&self) -> Vec<MemberVersion> {
        let version = |Member { id, name, .. }| {
            if id == self.member_id() {
                return MemberVersion { id, name, is_connected: true, build: Some(self.build().clone()) };
            }
            let is_connected = self.parts.links.connected_since(id).is_some();
            MemberVersion { id, name, is_connected, build: self.parts.versions.build_of(id) }
        };
        self.members().into_iter().map(version).collect()
    }
}
