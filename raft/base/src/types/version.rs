//! Format versions: what may be written and sent while members run different releases.
//!
//! A FORMAT VERSION names a set of notes (logged changes of state other than keys), peer messages and file
//! formats. The CLUSTER VERSION is the one in use. It is replicated state, never falls, and is raised once
//! every member allows a higher one (`cluster::version`). Members exchange their ranges of versions in the
//! peer handshake, and reject a peer whose range does not overlap theirs (`local::versions`).
//!
//! A member speaks no version below [`FormatVersion::OLDEST`], but opens the data of all (`old_formats`). A new
//! or old state below that version is raised to it by the first batch of the home leader, without asking the
//! other members: every peer that passes the handshake supports it.
//!
//! TO ADD A FORMAT: add a constant to [`FormatVersion`] and make it [`FormatVersion::NEWEST`]. Write or send
//! the new format only if `Versions::allows` returns true for that constant; other crates call
//! `raft::Store::allows`. Readers need no check: a member may receive the new format before it has applied
//! the entry that raises the cluster version. `raft/src/golden.rs` requires test data for the new format.
//!
//! INVARIANTS
//! * A member marks its directory with the oldest version before it joins its peers, and evaluates or submits
//!   no request until it has applied that version.
//! * Before the entry that raises the cluster version further is proposed, the directory of every member is
//!   marked with the new version. A member that joins later marks its directory before it copies anything, and a
//!   founder that starts later before it serves.
//! * A binary opens no directory that is marked above its maximum. So no member that has served is ever
//!   given an entry that it cannot decode.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum length of a release name or commit label, in bytes; a longer label is truncated.
const LABEL_BYTES_MAX: usize = 64;

/// Identifies a set of log, peer message and file formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FormatVersion(u32);

impl FormatVersion {
    /// The formats of releases 0.1.5 and 0.1.6.
    pub const V9: FormatVersion = FormatVersion(9);
    /// The formats of release 0.2.0. Adds the note by which the first leader of a restored cluster raises its revision.
    pub const V10: FormatVersion = FormatVersion(10);
    /// The lowest version that this binary can run a cluster at.
    pub const OLDEST: FormatVersion = FormatVersion::V10;
    /// The highest version that this binary supports.
    pub const NEWEST: FormatVersion = FormatVersion::V10;

    /// The version with this number, if this binary can run a cluster at it.
    #[must_use]
    pub fn supported(number: u32) -> Option<FormatVersion> {
        Some(FormatVersion(number)).filter(|version| (Self::OLDEST..=Self::NEWEST).contains(version))
    }

    /// The version as a number.
    #[must_use]
    pub const fn number(self) -> u32 {
        self.0
    }

    /// Whether this is the default version, which is assumed for a stored state that records no version.
    pub(crate) fn is_default(&self) -> bool {
        *self == FormatVersion::default()
    }
}

/// Rejects stored data, named by `what`, whose version is above this binary's.
///
/// # Errors
/// [`crate::types::Error::Version`].
pub fn check_readable(number: u64, what: &str) -> crate::types::Result<()> {
    let newest = FormatVersion::NEWEST;
    if number <= newest.0.into() {
        return Ok(());
    }
    Err(crate::types::Error::Version(format!(
        "{what} has format version {number}, but this binary supports versions up to {newest}; use the release that \
         wrote it, or a newer one. To downgrade, save a snapshot with that release (etcdctl snapshot save) and load it with \
         `keelson import`"
    )))
}

impl Default for FormatVersion {
    /// The version of an empty state, and of a stored one that records none.
    fn default() -> Self {
        FormatVersion(2)
    }
}

impl fmt::Display for FormatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The binary that a member runs, and the highest cluster version that it allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// Known only of this member's own build.
    #[serde(skip)]
    min_version: FormatVersion,
    newest_version: FormatVersion,
    max_version: FormatVersion,
    release: String,
    commit: String,
}

impl Build {
    /// Describes this binary, with no cap on the cluster version. Of each label the first 64 printable ASCII
    /// characters are kept.
    #[must_use]
    pub fn new(release: &str, commit: &str) -> Build {
        Build {
            min_version: FormatVersion::OLDEST,
            newest_version: FormatVersion::NEWEST,
            max_version: FormatVersion::NEWEST,
            release: label(release),
            commit: label(commit),
        }
    }

    /// Lets the member run at `version`, as the previous release does. For tests: a raise needs two versions, and
    /// a release that adds no format has only one.
    #[must_use]
    pub fn with_min_version(self, version: FormatVersion) -> Build {
        Build { min_version: version.min(FormatVersion::OLDEST), ..self }
    }

    /// Holds the cluster version at `version` or below. The member then acts like a binary that supports no
    /// higher one.
    #[must_use]
    pub fn with_max_version(self, version: FormatVersion) -> Build {
        Build { max_version: version.clamp(self.min_version, FormatVersion::NEWEST), ..self }
    }

    /// Truncates and filters the release and commit labels received from a peer, by the same rules as
    /// [`Build::new`].
    pub(crate) fn sanitize(&mut self) {
        (self.release, self.commit) = (label(&self.release), label(&self.commit));
    }

    /// Keelson's own version, such as `0.1.0`.
    #[must_use]
    pub fn release(&self) -> &str {
        &self.release
    }

    /// The commit that the binary was built from.
    #[must_use]
    pub fn commit(&self) -> &str {
        &self.commit
    }

    /// The highest format version that the binary supports.
    #[must_use]
    pub fn newest_version(&self) -> FormatVersion {
        self.newest_version
    }

    /// The lowest cluster version that this member runs at: [`FormatVersion::OLDEST`], except in tests.
    #[must_use]
    pub fn min_version(&self) -> FormatVersion {
        self.min_version
    }

    /// The highest cluster version that the member allows: [`Build::newest_version`], unless
    /// `with_max_version` set a lower cap.
    #[must_use]
    pub fn max_version(&self) -> FormatVersion {
        self.max_version
    }
}

impl Default for Build {
    fn default() -> Self {
        Build::new(env!("CARGO_PKG_VERSION"), "unknown")
    }
}

/// Sanitizes `text` for use in logs, metric labels and terminals.
fn label(text: &str) -> String {
    text.chars().filter(char::is_ascii_graphic).take(LABEL_BYTES_MAX).collect()
}
