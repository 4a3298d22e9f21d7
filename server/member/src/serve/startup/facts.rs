//! Reads the facts that `decision` needs from the data directory and the settings, and words its refusals.

use std::sync::Arc;

use engine::Engine;
use engine::disk::Disk;
use raft::StoppedMember;

use super::decision::{Admission, Condition, Directory, Forced, Refusal};
use crate::data_dir::{self, IDENTITY, JOINING, MANIFEST_POINTER};
use crate::errors::ServeError;
use crate::settings::Settings;

const NO_IDENTITY: &str = "the data directory has data but no IDENTITY, which identifies the member; restore that \
     file, replace the member (remove it, add it again, and start it on a new directory), or without a quorum recover its data with \
     `keelson salvage`. Keep this directory until the cluster serves: it can hold the newest writes";
const UNFINISHED_REPAIR: &str = "this member was repairing its store, and has a complete copy; start it without \
     --force-new-cluster and --auto-join-recover until it logs `snapshot installed`, or use `keelson salvage`";

/// Classifies the locked directory, and removes the leftovers of a rebuild. Finding [`Forced::Before`] takes a
/// scan of the log, so that is done only if the member `has_force_flag`.
pub(in crate::serve) async fn directory(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    has_force_flag: bool,
) -> Result<Directory, ServeError> {
    let is_marked = raft::unfinished(&**disk)?.is_some();
    if !has_file(&**disk, IDENTITY)? {
        return Ok(if has_data(settings, disk)? { Directory::Unidentified } else { Directory::Empty });
    }
    let condition = match is_marked {
        false => Condition::Usable,
        true if has_file(&**disk, JOINING)? => return Ok(Directory::Copying),
        true if raft::has_complete_copy(&**disk)? => Condition::Replaced,
        true => Condition::Marked,
    };
    let forced = if StoppedMember::is_force_unfinished(disk).await? {
        Forced::Unfinished
    } else if has_force_flag && StoppedMember::read(disk).await?.is_some_and(|it| it.had_force_flag()) {
        Forced::Before
    } else {
        Forced::Never
    };
    Ok(Directory::Member(condition, forced))
}

/// The admission that `settings.bootstrap` records, once the peers have been asked.
pub(in crate::serve) fn admission(settings: &Settings) -> Admission {
    match &settings.bootstrap {
        Ok(origin) if origin.founds => Admission::AsFounder,
        Ok(_) => Admission::AsNewMember,
        Err(_) => Admission::Denied,
    }
}

/// The error that ends a refused start.
pub(in crate::serve) fn refused(refusal: Refusal, settings: &Settings) -> ServeError {
    let reason = settings.bootstrap.clone().err().unwrap_or_default();
    ServeError::Config(match refusal {
        Refusal::NoCluster if data_dir::has_store(&settings.data_dir) => format!("{reason}; {NO_IDENTITY}"),
        Refusal::NoCluster => reason,
        Refusal::NoIdentity => NO_IDENTITY.to_owned(),
        Refusal::UnfinishedRepair => UNFINISHED_REPAIR.to_owned(),
    })
}

pub(in crate::serve) fn has_file(disk: &dyn Disk, name: &str) -> Result<bool, ServeError> {
    let names = disk.list().map_err(|error| ServeError::Open(engine::Error::io("data directory", &error)))?;
    Ok(names.iter().any(|found| found == name))
}

/// Whether the directory has more than the empty engine that an interrupted first start may leave.
fn has_data(settings: &Settings, disk: &Arc<dyn Disk>) -> Result<bool, ServeError> {
    if !has_file(&**disk, MANIFEST_POINTER)? {
        return Ok(false);
    }
    let opened = Engine::open(Arc::clone(disk), settings.engine.clone()).map_err(ServeError::Open)?;
    Ok(opened.state.is_some() || opened.engine.log().bounds(0).is_some())
}
