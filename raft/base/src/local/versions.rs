//! Tracks the format versions that this member supports, that the cluster uses, and that its peers have
//! announced.

use engine::disk::Disk;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sorted::VecMap;
use tokio::sync::watch;

use super::identity;
use super::identity::Identity;
use crate::local::require_format;
use crate::types::{Build, Error, FormatVersion, Result, check_readable};

/// The version information that a member appends to the peer handshake's request or response. Release 1068678
/// neither sends nor reads it; later releases may append fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The lowest format version that the member accepts: the cluster version in its applied state.
    min_version: FormatVersion,
    build: Build,
}

/// The lowest and highest format version that a peer supports. A peer without an announcement supports only
/// version 2.
fn range(announced: Option<&Announcement>) -> (FormatVersion, FormatVersion) {
    announced
        .map_or((FormatVersion::V2, FormatVersion::V2), |peer| (peer.min_version, peer.build.max_version()))
}

/// The format versions of this member, its cluster and its peers.
#[derive(Debug, Default)]
pub struct Versions {
    build: Build,
    /// The cluster version in this member's applied state.
    cluster: watch::Sender<FormatVersion>,
    /// The highest format version known to be durably recorded in the data directory. The lock is never held
    /// during I/O.
    marked: Mutex<FormatVersion>,
    /// Held while the directory's format version is being written.
    marking: Mutex<()>,
    /// Each peer's announcement in its last hello.
    peers: Mutex<VecMap<u64, Option<Announcement>>>,
}

impl Versions {
    /// Loads the versions of the member whose directory is `disk`.
    ///
    /// # Errors
    /// [`Error::Version`] if the directory is marked above what `build` allows; [`Error::Storage`].
    pub fn open(disk: &dyn Disk, build: &Build) -> Result<Versions> {
        let versions = Versions { build: build.clone(), ..Versions::default() };
        if let Some(identity) = Identity::load(disk)? {
            versions.check_allowed(
                identity.format_version(),
                &format!("the data directory ({})", identity::FILE),
            )?;
            // The last process may have ended before its mark was durable.
            versions.mark(disk, &identity, identity.format_version())?;
        }
        Ok(versions)
    }

    /// Whether the formats of `version` may be written and sent. Once true, it stays true.
    pub fn allows(&self, version: FormatVersion) -> bool {
        self.cluster() >= version
    }

    pub fn cluster(&self) -> FormatVersion {
        *self.cluster.borrow()
    }

    pub fn subscribe(&self) -> watch::Receiver<FormatVersion> {
        self.cluster.subscribe()
    }

    pub fn build(&self) -> &Build {
        &self.build
    }

    /// Durably marks the directory with `version`, so that no binary with a lower maximum opens it again.
    /// Waits for the disk, unless it is marked already.
    ///
    /// # Errors
    /// [`Error::Version`] if this member does not allow it; [`Error::Storage`].
    pub fn mark(&self, disk: &dyn Disk, identity: &Identity, version: FormatVersion) -> Result<()> {
        self.check_allowed(version, "the cluster")?;
        if *self.marked.lock() >= version {
            return Ok(());
        }
        let _marking = self.marking.lock();
        identity.raise_format(disk, version)?;
        let mut marked = self.marked.lock();
        *marked = version.max(*marked);
        Ok(())
    }

    /// Rewrites the identity file, with the format version that the directory is marked with.
    pub(super) fn rewrite(&self, disk: &dyn Disk, mut identity: Identity) -> Result<()> {
        let _marking = self.marking.lock();
        require_format(&mut identity, *self.marked.lock());
        identity.store(disk)
    }

    /// Raises the cluster version to `version`, that of an applied state. Marks the directory first, which
    /// needs a write only if the directory is new or an old copy.
    ///
    /// # Errors
    /// As [`Versions::mark`].
    pub fn advance(&self, disk: &dyn Disk, identity: &Identity, version: FormatVersion) -> Result<()> {
        if !self.allows(version) {
            self.mark(disk, identity, version)?;
            self.cluster.send_replace(version);
        }
        Ok(())
    }

    fn check_allowed(&self, version: FormatVersion, what: &str) -> Result<()> {
        check_readable(version.number().into(), what)?;
        let max = self.build.max_version();
        if version <= max {
            return Ok(());
        }
        Err(Error::Version(format!(
            "{what} has format version {version}, above --max-cluster-version={max}; a version cannot be lowered, so remove the \
             flag or set it to {version}"
        )))
    }

    pub fn announcement(&self) -> Announcement {
        Announcement { min_version: self.cluster().max(FormatVersion::OLDEST), build: self.build.clone() }
    }

    /// Records the announcement in a peer's hello.
    pub fn record(&self, member: u64, mut announced: Option<Announcement>) {
        if let Some(Announcement { build, .. }) = &mut announced {
            build.sanitize();
        }
        self.peers.lock().insert(member, announced);
    }

    /// A peer's build, if it has announced one.
    pub fn build_of(&self, member: u64) -> Option<Build> {
        self.peers.lock().get(&member)?.as_ref().map(|announced| announced.build.clone())
    }

    /// Whether a peer's binary understands the requests introduced in `version`, even if the peer is
    /// configured with a lower maximum version.
    pub fn peer_knows(&self, member: u64, version: FormatVersion) -> bool {
        self.build_of(member).is_some_and(|build| build.newest_version() >= version)
    }

    /// Whether a peer's cluster version was at least `version` at its last handshake.
    pub fn peer_allows(&self, member: u64, version: FormatVersion) -> bool {
        self.peers.lock().get(&member).is_some_and(|announced| range(announced.as_ref()).0 >= version)
    }

    /// Describes the version conflict with `peer`, but only if this member's binary is the outdated side.
    pub fn outdated(&self, me: u64, peer: u64) -> Option<String> {
        let (needed, _) = range(self.peers.lock().get(&peer)?.as_ref());
        self.conflict(me, peer).filter(|_| needed > self.build.max_version())
    }

    /// Describes why this member (`me`) and `peer` have no version in common; `None` if they share a version,
    /// or have not been in contact. The text is logged on both sides.
    pub fn conflict(&self, me: u64, peer: u64) -> Option<String> {
        let theirs = range(self.peers.lock().get(&peer)?.as_ref());
        let ours = range(Some(&self.announcement()));
        let (older, max, needed) = match (ours, theirs) {
            ((min, _), (_, max)) if max < min => (peer, max, min),
            ((_, max), (min, _)) if max < min => (me, max, min),
            _ => return None,
        };
        Some(format!(
            "member {older:x} supports cluster versions up to {max}, but the cluster requires {needed}; upgrade that member, or \
             remove its --max-cluster-version"
        ))
    }
}
