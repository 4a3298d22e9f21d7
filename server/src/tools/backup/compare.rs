//! Lists the keys under a prefix that differ between two revisions in backups, as `keelson diff --from` does.

use futures_util::FutureExt as _;

use super::catalogue::Catalogue;
use super::undo::{Point, Selection, Source};
use super::{At, Result};
use crate::tools::diff::{Change, Counts};

impl Catalogue {
    /// Calls `each` for the keys under `prefix` that differ between two revisions, which may be in different
    /// backups. Unlike [`crate::diff::diff`], it reports values too.
    ///
    /// # Errors
    /// [`super::BackupError`].
    pub fn diff(
        &self,
        prefix: &[u8],
        (from, to): (i64, i64),
        each: &mut dyn FnMut(&Change),
    ) -> Result<Counts> {
        let (source, selection) = (Source::backups(self), Selection::default().prefix(prefix));
        let [from, to] = [from, to].map(|revision| Point::At(At::Revision(revision)));
        let compared = source.diff(&selection, (&from, &to), each).now_or_never();
        Ok(compared.expect("backups are read synchronously")?.0)
    }
}
