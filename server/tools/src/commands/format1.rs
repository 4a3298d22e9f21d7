//! Implements `keelson check` and `keelson inspect` on a data directory of format 1. Both read everything
//! that a conversion reads.

use std::sync::Arc;

use engine::check::Damage;
use engine::disk::Disk;
use raft::format1::{self, Stage, Summary};
use serde_json::json;

const HEADING: &str = "format 1: the server converts this directory when it starts";

/// Checks a data directory of format 1. Returns the report and whether the directory is intact, or `None` for
/// any other format.
///
/// # Errors
/// [`engine::Error`] if the directory cannot be read, or its conversion was interrupted.
pub(super) fn report(disk: &Arc<dyn Disk>, json: bool) -> engine::Result<Option<(String, bool)>> {
    match format1::stage(&**disk) {
        None => return Ok(None),
        Some(Stage::Unconverted) => {}
        Some(Stage::Switching) => {
            let text = "the conversion of this directory from format 1 was interrupted; start the server on it to finish it";
            return Err(engine::Error::refused(text.to_owned()));
        }
    }
    let found = match format1::check(disk) {
        Err(error @ engine::Error::Corrupt { .. }) => Err(Damage::from(error)),
        other => Ok(other?),
    };
    Ok(Some((if json { as_json(&found) } else { for_people(&found) }, found.is_ok())))
}

fn for_people(found: &Result<Summary, Damage>) -> String {
    match found {
        Err(damage) => format!(
            "{HEADING}, unless it is corrupt\ncorrupt: {damage}\nthe check stopped at this error; restore the directory from a backup\n"
        ),
        Ok(Summary {
            cluster_id,
            member_id,
            revision,
            compacted,
            keys,
            versions,
            leases,
            alarms,
            segments,
            tables,
            ..
        }) => format!(
            "{HEADING}\nmember {member_id:x} of cluster {cluster_id:x}\n\
             revision {revision}, compacted at {compacted}: {keys} keys, {versions} versions, {leases} leases, {alarms} alarms\n\
             {segments} segments, {tables} tables\nno corruption found\n"
        ),
    }
}

fn as_json(found: &Result<Summary, Damage>) -> String {
    let (mut value, damages) = match found {
        Ok(summary) => (json!(summary), json!([])),
        Err(Damage { file, offset, reason, .. }) => {
            (json!({}), json!([{"file": file, "offset": offset, "reason": reason}]))
        }
    };
    value["format"] = json!(1);
    value["whole"] = json!(found.is_ok());
    value["damages"] = damages;
    if let Ok(Summary { cluster_id, member_id, .. }) = found {
        value["identity"] = json!({"cluster_id": cluster_id, "member_id": member_id});
    }
    format!("{value:#}\n")
}
