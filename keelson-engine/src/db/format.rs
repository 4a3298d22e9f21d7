//! Defines the marker in the manifest that distinguishes an embedded store from a server's, and gives its
//! format.
//!
//! INVARIANT: the marker [`WITH_KEYSPACES`] is in the manifest before any key of a named keyspace is in the
//! log. Releases that predate keyspaces would put such a key into the default keyspace, but the marker makes
//! them refuse to open the store.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::effects::GROUP;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::table::Applied;

const MARKER_PREFIX: &[u8] = b"keelson library ";
const PLAIN: &[u8] = b"keelson library 1";
const WITH_KEYSPACES: &[u8] = b"keelson library 5";

/// The format of an open store.
#[derive(Debug)]
pub(super) struct Format {
    /// The marker that the next flush stores. Locked during a freeze, so that no flush restores an older
    /// marker.
    marker: Mutex<&'static [u8]>,
    /// Whether [`WITH_KEYSPACES`] was made durable since the store was opened.
    allows_keyspaces: AtomicBool,
}

impl Format {
    /// Determines the store's format from the marker in `state`, the state stored by its last flush.
    ///
    /// # Errors
    /// [`Error::Refused`] for the store of a server or of a newer release.
    pub(super) fn of(engine: &Engine, state: Option<&[u8]>) -> Result<Self> {
        let marker = match state {
            None if engine.log().groups().is_empty() => PLAIN,
            Some(PLAIN) => PLAIN,
            Some(WITH_KEYSPACES) => WITH_KEYSPACES,
            Some(other) if other.starts_with(MARKER_PREFIX) => {
                let version = other[MARKER_PREFIX.len()..].escape_ascii();
                return Err(Error::refused(format!(
                    "the store has format {version}; open it with a newer keelson-engine"
                )));
            }
            _ => {
                return Err(Error::refused(
                    "the store in this directory was not created by the embedded library".to_owned(),
                ));
            }
        };
        Ok(Format { marker: Mutex::new(marker), allows_keyspaces: AtomicBool::new(false) })
    }

    /// Freezes the memtable at the current revision, with the format marker as the state to store; see
    /// [`Engine::freeze`].
    pub(super) fn freeze(&self, engine: &Engine) -> bool {
        let (marker, revision) = (self.marker.lock(), engine.revision());
        let applied = Applied { revision, groups: [(GROUP, revision.cast_unsigned())].into() };
        engine.freeze(applied, Bytes::from_static(*marker))
    }

    /// Durably raises the format to the one with named keyspaces.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the manifest.
    pub(super) fn allow_keyspaces(&self, engine: &Engine) -> Result<()> {
        if !self.allows_keyspaces.load(Ordering::Acquire) {
            *self.marker.lock() = WITH_KEYSPACES;
            engine.replace_state(WITH_KEYSPACES)?;
            self.allows_keyspaces.store(true, Ordering::Release);
        }
        Ok(())
    }
}
