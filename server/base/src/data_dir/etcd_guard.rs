//! Keeps etcd from starting on a directory that Keelson has served from.
//!
//! etcd ignores files that it does not know. If a manager put it back, it would serve an empty store, or the
//! data from before an import, and report health. But etcd 3.4 to 3.7 take an entry named `proxy` for the data
//! of their former proxy mode, and exit. An entry named `member` would not do: kubeadm's rollback would then
//! overwrite the store.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::{ETCD_SOURCE, IMPORTED_STORE};

/// The name of the guard, in the directory that etcd would get as `--data-dir`.
pub(super) const GUARD: &str = "proxy";

const TEXT: &str = "\
This directory belongs to Keelson. This file keeps etcd from starting here, because etcd would
serve an empty or an outdated store.

To go back to etcd, save a snapshot of the running cluster with `etcdctl snapshot save`, and
restore it into a new directory with `etcdutl snapshot restore`.

Delete this file only together with Keelson's data.
";

/// Creates the guard for the store in `store_dir`, unless it exists. Call it before the member accepts any
/// write, from a client or a peer. A failure is only logged, since a full disk must not prevent a start.
pub fn ensure(store_dir: &Path) {
    let is_imported = |parent: &&Path| {
        let signs = [store_dir.join(ETCD_SOURCE), parent.join("member"), parent.join(GUARD)];
        store_dir.ends_with(IMPORTED_STORE) && signs.iter().any(|path| path.exists())
    };
    let data_dir = store_dir.parent().filter(is_imported).unwrap_or(store_dir);
    let path = data_dir.join(GUARD);
    // A full disk leaves the file empty.
    if !path.symlink_metadata().is_ok_and(|found| !found.is_file() || found.len() > 0)
        && let Err(error) = create(data_dir)
    {
        tracing::warn!(path = %path.display(), %error, "failed to write the file that keeps etcd from starting on this directory");
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the guard is no part of the store, and may be outside its directory"
)]
fn create(data_dir: &Path) -> io::Result<()> {
    let mut file = File::options().append(true).create(true).mode(0o600).open(data_dir.join(GUARD))?;
    // The name alone stops etcd.
    File::open(data_dir)?.sync_all()?;
    if let Err(error) = file.write_all(TEXT.as_bytes()) {
        tracing::info!(%error, "failed to write the text of the file `proxy`; it stops etcd all the same");
    }
    Ok(())
}
