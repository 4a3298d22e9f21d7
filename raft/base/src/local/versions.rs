//! Tracks the format versions that this member supports, that the cluster uses, and that its peers have
//! announced.

use engine::disk::Disk;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sorted::VecMap;
use tokio::sync::watch;

use super::identity;
use super::identity::Identity;
use crate::types::{Build, Error, FormatVersion, Result, check_readable};

/// The oldest release that this one runs beside.
const OLDEST_PEER: [u32; 3] = [0, 2, 0];

/// The version information that a member appends to the peer handshake's request or response. Later releases
/// may append fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The lowest format version that the member accepts. It is at least the cluster version in its applied state.
    min_version: FormatVersion,
    build: Build,
}

/// Whether a peer's release is older than [`OLDEST_PEER`]. The first releases announce nothing.
fn is_too_old(announced: Option<&Announcement>) -> bool {
    announced.is_none_or(|peer| {
        let numbers: Option<Vec<u32>> = peer.build.release().split('.').map(|it| it.parse().ok()).collect();
        numbers.is_some_and(|numbers| numbers[..] < OLDEST_PEER[..])
    })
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
    /// Loads the versions of the stopped member whose directory is `disk`, and changes nothing.
    ///
    /// # Errors
    /// [`Error::Version`] if the directory is marked above what `build` allows; [`Error::Storage`].
    pub fn load(disk: &dyn Disk, build: &Build) -> Result<Versions> {
        let versions = Versions { build: build.clone(), ..Versions::default() };
        if let Some(identity) = Identity::load(disk)? {
            let what = format!("the data directory ({})", identity::FILE);
            versions.check_allowed(identity.format_version(), &what)?;
        }
        Ok(versions)
    }

    /// Loads the versions of a member that starts, and marks its directory with at least
    /// [`FormatVersion::OLDEST`].
    ///
    /// # Errors
    /// As [`Versions::load`] and [`Versions::mark`].
    pub fn open(disk: &dyn Disk, build: &Build) -> Result<Versions> {
        let versions = Versions::load(disk, build)?;
        if let Some(identity) = Identity::load(disk)? {
            // Also if it is marked already: the last process may have ended before its mark was durable.
            let version = identity.format_version().max(build.min_version());
            versions.mark(disk, &identity, version).map_err(|error| match error {
                Error::NoSpace => Error::Storage(format!(
                    "{}: the disk is too full to record format version {version}; free some space, and start again",
                    identity::FILE
                )),
                error => error,
            })?;
        }
        Ok(versions)
    }

    /// Whether this member has applied a cluster version that it can run at. Once true, it stays true.
    pub fn is_supported(&self) -> bool {
        self.allows(self.build.min_version())
    }

    /// Waits until [`Versions::is_supported`].
    pub async fn until_supported(&self) {
        // The sender lives as long as this.
        _ = self.subscribe().wait_for(|version| *version >= self.build.min_version()).await;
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
        identity.require_format(*self.marked.lock());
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
        Announcement { min_version: self.cluster().max(self.build.min_version()), build: self.build.clone() }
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

    /// Describes the version conflict with `peer`, but only if this member's binary is the outdated side.
    pub fn outdated(&self, me: u64, peer: u64) -> Option<String> {
        let needed = self.peers.lock().get(&peer)?.as_ref()?.min_version;
        self.conflict(me, peer).filter(|_| needed > self.build.max_version())
    }

    /// Describes why this member (`me`) cannot run beside `peer`; `None` if it can, or they have not been in
    /// contact. The text is also sent to a peer that dials.
    pub fn conflict(&self, me: u64, peer: u64) -> Option<String> {
        let announced = self.peers.lock().get(&peer)?.clone();
        if is_too_old(announced.as_ref()) {
            let [major, minor, patch] = OLDEST_PEER;
            return Some(format!(
                "member {peer:x} runs a release before {major}.{minor}.{patch}, which cannot run beside {}; upgrade all members to \
                 {major}.{minor}.{patch} first, or stop all members and start them on {0}",
                self.build.release()
            ));
        }
        let range = |it: Announcement| (it.min_version, it.build.max_version());
        let (ours, theirs) = (range(self.announcement()), range(announced?));
        let (older, max, needed) = match (ours, theirs) {
            ((min, _), (_, max)) if max < min => (peer, max, min),
            ((_, max), (min, _)) if max < min => (me, max, min),
            _ => return None,
        };
        let by = if self.cluster() < needed && older == peer { "this release" } else { "the cluster" };
        Some(format!(
            "member {older:x} supports cluster versions up to {max}, but {by} requires {needed}; upgrade that member, or \
             remove its --max-cluster-version"
        ))
    }
}
