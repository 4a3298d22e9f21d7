//! Convenience wrappers around [`Plan`] that restore one prefix from backups in a single call.

use std::path::Path;

use bytes::Bytes;

use super::catalogue::Catalogue;
use super::undo::{ExpiredKeys, Plan, Point, Selection, Source};
use super::{At, BackupError, Result};
use crate::client::Client;
use crate::tools::diff::{Change, Counts};

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PutBack {
    /// The moment.
    pub at: At,
    /// Keys that came later are deleted.
    pub deletes: bool,
    /// Nothing is done but told.
    pub is_rehearsal: bool,
}

/// What came of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Back {
    /// The revision of the backup that the keys are of now.
    pub revision: i64,
    /// What was, or would have been, done.
    pub counts: Counts,
    /// Skipped keys: another client changed them meanwhile, the change to a Kubernetes object is not safe,
    /// or, from [`put_back`] only, their lease no longer exists.
    pub left: Vec<Bytes>,
}

/// Makes the keys that begin with `prefix` what they were, from the backups in `folder`. `each` is called after a key is written:
/// in key order, except that Kubernetes objects follow their dependencies.
/// Keys whose lease no longer exists are skipped and listed in [`Back::left`].
///
/// # Errors
/// [`super::BackupError`], also if the prefix matches nothing; what was told until then was done.
pub async fn put_back(
    client: &Client,
    folder: &Path,
    prefix: &[u8],
    how: PutBack,
    each: &mut dyn FnMut(&Change),
) -> Result<Back> {
    let (mut back, skipped) = put_back_with(client, folder, prefix, how, ExpiredKeys::Skip, each).await?;
    back.left.extend(skipped);
    Ok(back)
}

/// As [`put_back`], with a choice for keys whose lease no longer exists. Returns those keys separately, whether skipped or restored.
///
/// # Errors
/// As [`put_back`].
pub async fn put_back_with(
    client: &Client,
    folder: &Path,
    prefix: &[u8],
    how: PutBack,
    expired_keys: ExpiredKeys,
    each: &mut dyn FnMut(&Change),
) -> Result<(Back, Vec<Bytes>)> {
    put_back_from(client, &Catalogue::open_read_only(folder)?, prefix, how, expired_keys, each).await
}

/// As [`put_back_with`], from an open catalogue, which may have [identities](Catalogue::with_identities).
///
/// # Errors
/// As [`put_back`].
pub async fn put_back_from(
    client: &Client,
    catalogue: &Catalogue,
    prefix: &[u8],
    how: PutBack,
    expired_keys: ExpiredKeys,
    each: &mut dyn FnMut(&Change),
) -> Result<(Back, Vec<Bytes>)> {
    let (source, selection) = (Source::backups(catalogue), Selection::default().prefix(prefix));
    let mut plan = Plan::read(client, &source, &selection, &Point::At(how.at), how.deletes).await?;
    let revision = plan.revision();
    let outcome = if how.is_rehearsal {
        plan.dry_run(expired_keys, each).await?
    } else {
        plan.apply(expired_keys, each).await?
    };
    if let Some(key) = outcome.gone.first() {
        return Err(BackupError::NotThere(format!(
            "{} restored objects were deleted again, such as {}",
            outcome.gone.len(),
            key.escape_ascii()
        )));
    }
    let left = outcome.conflicts.into_iter().chain(outcome.skipped.into_iter().map(|(key, _)| key)).collect();
    Ok((Back { revision, counts: outcome.counts, left }, outcome.expired))
}
