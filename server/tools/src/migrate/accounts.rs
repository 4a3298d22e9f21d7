//! Checks that the source's users and roles are still those of the copy. No watch reports their changes.

use raft::auth::Accounts;

use super::{MigrateError, Result};
use crate::accounts;
use crate::client::Failover;

/// Checks that the source's users and roles still match `copied`.
///
/// # Errors
/// [`MigrateError::Users`] if they have changed.
pub(super) async fn check(source: &Failover, copied: &Accounts) -> Result<()> {
    let status = accounts::status(source).await?;
    let is_same = match status.revision {
        Some(revision) => revision == copied.revision.max(1),
        None => Box::pin(has_same_accounts(source, copied)).await?,
    };
    if is_same && status.enabled == copied.enabled { Ok(()) } else { Err(MigrateError::Users) }
}

/// Whether the source's users and roles match `copied`. Used for etcd 3.4, which does not report its auth
/// revision. Its API does not reveal a changed password.
async fn has_same_accounts(source: &Failover, copied: &Accounts) -> Result<bool> {
    let (users, roles) = (accounts::users(source).await?, accounts::roles(source).await?);
    Ok(users.iter().eq(copied.users.iter().map(|user| (&user.name, &user.roles)))
        && roles.iter().eq(copied.roles.iter().map(|role| (&role.name, &role.permissions))))
}
