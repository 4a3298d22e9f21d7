//! Finds the files that the next start would need, but not find. Unlike the scrub, this reads none of them.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use super::Engine;
use crate::error::{Error, Result};
use crate::file_names::is_data_file;

/// The result of [`Engine::missing_files`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MissingFiles {
    /// The files that [`Engine::rewrite_metadata`] replaces.
    pub metadata: Vec<String>,
    /// Log segments, tables and value runs.
    pub data: Vec<String>,
}

impl Engine {
    /// The files that were deleted or moved away while the engine needs them. The log's active segment also
    /// counts if it was replaced by a copy, which gets no further writes.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn missing_files(&self) -> Result<MissingFiles> {
        let mut missing = self.needed_files();
        for name in self.disk.list().map_err(|error| Error::io("data directory", &error))? {
            missing.remove(&name);
        }
        // A listing may miss a name that is being replaced.
        missing.retain(|name| self.disk.open_sealed(name).is_err_and(|it| it.kind() == ErrorKind::NotFound));
        missing.extend(self.log.replaced_segment());
        if !missing.is_empty() {
            // The engine itself may have removed some meanwhile.
            missing = &missing & &self.needed_files();
        }
        let (data, metadata) = missing.into_iter().partition(|name| is_data_file(name));
        Ok(MissingFiles { metadata, data })
    }

    fn needed_files(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::from_iter(self.maintenance.lock().manifest.needed_files());
        names.extend(self.log.needed_files());
        names.extend(self.values.runs.live().iter().map(|run| crate::run::file_name(run.record().uid)));
        names.extend(self.view().tables.iter().map(|it| crate::table::writer::file_name(it.record().uid)));
        names
    }
}
