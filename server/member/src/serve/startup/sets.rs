//! Checks `--replication-factor` and `--raft-groups` against a member's existing data.
//!
//! These flags divide a new cluster into replica sets and raft groups. A founding member refuses to start if
//! they contradict the values that its data was created with. A member that joins later learns its set and
//! groups from the cluster, and ignores the flags.

use raft::sets::SET_SIZES;
use raft::{Identity, Origin};

use crate::errors::ServeError;
use crate::settings::Settings;

/// On a founding member, rejects a `--replication-factor` or `--raft-groups` that differs from the value that
/// the cluster was created with.
///
/// # Errors
/// [`ServeError::Config`].
pub(in crate::serve) fn check_founded(settings: &Settings, identity: &Identity) -> Result<(), ServeError> {
    let Origin { founds, members, division, .. } = &identity.origin;
    if !founds {
        return Ok(());
    }
    let size = identity.replication_factor().map_or(members.len(), |factor| factor as usize);
    // A smaller cluster may have grown to that size since.
    if let Some(factor) =
        settings.replication_factor.filter(|factor| size >= SET_SIZES[0] && *factor as usize != size)
    {
        return Err(ServeError::Config(format!(
            "this cluster was created with replica sets of {size} members, not --replication-factor={factor}; remove the flag"
        )));
    }
    let least = identity.replication_factor().map_or(0, |_| (members.len() / size) as u32 + 1);
    if settings.raft_groups != 0 && settings.raft_groups.max(least) != division.groups {
        return Err(ServeError::Config(format!(
            "this cluster was created with {} raft groups, not --raft-groups={}; remove the flag, and use `keelson groups` to change \
             their number",
            division.groups, settings.raft_groups
        )));
    }
    Ok(())
}

/// Rejects flags that would divide restored or imported data into other replica sets or raft groups than
/// `stored` has. Runs before the data adopts `origin`.
///
/// # Errors
/// [`ServeError::Config`].
pub(super) fn check_adoption(
    settings: &Settings,
    stored: &Origin,
    origin: &Origin,
) -> Result<(), ServeError> {
    let (groups, wanted) = (stored.division.groups, settings.raft_groups);
    match settings.replication_factor {
        Some(factor) if origin.members.len() > factor as usize => Err(ServeError::Config(format!(
            "the data was restored or imported for one replica set, so --replication-factor={factor} cannot divide it; restore or \
             import it again with all flags of this start"
        ))),
        _ if wanted != 0 && wanted != groups => Err(ServeError::Config(format!(
            "the data was restored or imported for --raft-groups={groups}, not {wanted}; remove the flag, or restore or import it \
             again with all flags of this start"
        ))),
        _ => Ok(()),
    }
}
