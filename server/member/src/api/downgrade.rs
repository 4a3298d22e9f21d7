//! etcd's Downgrade RPC, which can validate a target version but never starts a downgrade.
//!
//! `VALIDATE` compares the target with the cluster's etcd version, as etcd does. `ENABLE` is rejected:
//! Keelson cannot write an older etcd's storage format, so the client would wait forever. `CANCEL` succeeds,
//! as it does in etcd when no downgrade is in progress.

use crate::protocol::error::Refusal;
use crate::protocol::pb::etcdserverpb::downgrade_request::DowngradeAction;
use crate::protocol::pb::etcdserverpb::{DowngradeRequest, DowngradeResponse};
use crate::protocol::version;

/// Handles a Downgrade request. The response has no header yet.
///
/// # Errors
/// [`Refusal::DowngradeVersionFormat`], [`Refusal::DowngradeTarget`], [`Refusal::NotImplemented`], and for an
/// unknown action [`Refusal::UnknownAction`].
pub(super) fn answer(request: &DowngradeRequest) -> Result<DowngradeResponse, Refusal> {
    match DowngradeAction::try_from(request.action).map_err(|_| Refusal::UnknownAction)? {
        DowngradeAction::Validate => check(&request.version)?,
        DowngradeAction::Enable => {
            check(&request.version)?;
            return Err(Refusal::NotImplemented("Downgrade: its storage format cannot be lowered"));
        }
        DowngradeAction::Cancel => {}
    }
    Ok(DowngradeResponse { header: None, version: version::CLUSTER_SHORT.to_owned() })
}

/// Checks that etcd would downgrade to `target`: it must be one minor version below the cluster's.
fn check(target: &str) -> Result<(), Refusal> {
    let target = minor_version(target).ok_or(Refusal::DowngradeVersionFormat)?;
    let (major, minor) = minor_version(version::CLUSTER).expect("our own version is well-formed");
    if target == (major, minor - 1) { Ok(()) } else { Err(Refusal::DowngradeTarget) }
}

/// Parses the major and minor version from `text`, which is either `MAJOR.MINOR` or a full semantic version.
fn minor_version(text: &str) -> Option<(u64, u64)> {
    let numbers = text.split(['-', '+']).next()?;
    let parts: Vec<u64> = numbers.split('.').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    match parts[..] {
        [major, minor] if numbers == text => Some((major, minor)),
        [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_etcd_says_of_each_target() {
        use DowngradeAction::{Cancel, Enable, Validate};
        let one_format = Refusal::NotImplemented("Downgrade: its storage format cannot be lowered");
        for (action, version, want) in [
            (Validate as i32, "3.6.0", Ok("3.7")),
            (Validate as i32, "3.6", Ok("3.7")),
            (Validate as i32, "3.6.1", Ok("3.7")),
            (Validate as i32, "3.6.0-rc.1", Ok("3.7")),
            (Validate as i32, "3.6-rc.1", Err(Refusal::DowngradeVersionFormat)),
            (Validate as i32, "3.5.0", Err(Refusal::DowngradeTarget)),
            (Validate as i32, "3.7.0", Err(Refusal::DowngradeTarget)),
            (Validate as i32, "3.8.0", Err(Refusal::DowngradeTarget)),
            (Validate as i32, "xx", Err(Refusal::DowngradeVersionFormat)),
            (Validate as i32, "", Err(Refusal::DowngradeVersionFormat)),
            (Enable as i32, "3.5.0", Err(Refusal::DowngradeTarget)),
            (Enable as i32, "xx", Err(Refusal::DowngradeVersionFormat)),
            (Enable as i32, "3.6.0", Err(one_format)),
            (Cancel as i32, "", Ok("3.7")),
            (7, "3.6.0", Err(Refusal::UnknownAction)),
        ] {
            let got = answer(&DowngradeRequest { action, version: version.to_owned() });
            assert_eq!(
                got.as_ref().map(|got| &got.version[..]),
                want.as_ref().copied(),
                "{action} {version}"
            );
        }
    }
}
