//! What changed between two revisions in backups: `keelson diff --from`.

use super::catalogue::Catalogue;
use super::put_back::Then;
use super::{At, Result};
use crate::tools::diff::{Change, Counts, compare_next};

impl Catalogue {
    /// As [`crate::diff::diff`], but the changes have values. The revisions may be in different backups.
    ///
    /// # Errors
    /// [`super::BackupError`].
    pub fn diff(
        &self,
        prefix: &[u8],
        (from, to): (i64, i64),
        each: &mut dyn FnMut(&Change),
    ) -> Result<Counts> {
        let open = |revision| {
            self.find_moment(At::Revision(revision), &std::env::temp_dir()).map(|(_, archive, _)| archive)
        };
        let newer = open(to)?;
        let older = if (newer.oldest()..=newer.revision()).contains(&from) { &newer } else { &open(from)? };
        let (mut before, mut after) = (Then::new(older, prefix, from), Then::new(&newer, prefix, to));
        let mut counts = Counts::default();
        loop {
            before.fill()?;
            after.fill()?;
            if before.page.is_empty() && after.page.is_empty() {
                return Ok(counts);
            }
            if let Some(change) = compare_next(&mut before.page, &mut after.page) {
                counts.add(&change);
                each(&change);
            }
        }
    }
}
