//! Keeps backups out of the private `/tmp` and `/var/tmp` of a systemd service, which are deleted when the
//! service stops.

use std::path::Path;

use super::{Failure, output};

/// Checks the location of a new backup. `has_retention` says whether `--keep` or `--keep-for` is set.
///
/// # Errors
/// If the backup would be deleted with the service, and is meant to last.
pub(super) fn check(location: &Path, has_retention: bool) -> Result<(), Failure> {
    let is_url = location.to_str().is_some_and(|text| text.to_ascii_lowercase().starts_with("s3:"));
    if is_url || !platform::is_in_private_tmp(location) {
        return Ok(());
    }
    let is_run_by_systemd = std::os::unix::process::parent_id() == 1;
    reject_or_warn(location, has_retention || is_run_by_systemd)
}

/// A script may stage a backup there and copy it elsewhere, so it is only warned.
fn reject_or_warn(location: &Path, must_last: bool) -> Result<(), Failure> {
    let cause = format!(
        "{} is in the service's private temporary directory (PrivateTmp), which systemd deletes when the service stops",
        location.display()
    );
    if must_last {
        return Err(Failure::failed(&format!(
            "{cause}; back up to a directory outside /tmp and /var/tmp, or to S3"
        )));
    }
    output::warn(&cause);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_must_last_is_rejected_in_a_private_tmp() {
        let location = Path::new("/var/tmp/backups");
        assert!(reject_or_warn(location, true).unwrap_err().text.contains("PrivateTmp"));
        reject_or_warn(location, false).unwrap();
    }
}
