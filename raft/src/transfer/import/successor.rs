//! Imports a cluster's own data into the store of its successor, for a recovery.
//!
//! Values keep their stored form and their dictionaries. Compressing them again could mix values that the
//! cluster's flags or permissions had kept apart, or need a higher cluster version.

use std::sync::Arc;

use engine::compression::Dictionary;
use engine::disk::Disk;
use engine::{Engine, Options};

use super::Import;
use crate::consensus::StoredState;
use crate::local::identity::Identity;
use crate::state::HomeState;
use crate::transfer::loader::without_preallocation;
use crate::types::Result;
use crate::types::request::Alarm;

impl Import {
    /// Starts a store with the state `home`, in an empty directory. `dictionaries` are in the order of their
    /// IDs.
    pub(in crate::transfer) fn begin_successor(
        (disk, options, mut identity): (Arc<dyn Disk>, Options, Identity),
        home: HomeState,
        dictionaries: impl Iterator<Item = Arc<Dictionary>>,
    ) -> Result<Import> {
        identity.require_format(home.cluster_version);
        let engine = Engine::open(Arc::clone(&disk), without_preallocation(options))?.engine;
        dictionaries.for_each(|dictionary| engine.add_dictionary(dictionary));
        Ok(Import::on(disk, engine, identity, StoredState { home, ..StoredState::default() }))
    }

    /// Completes the store. Its member ignores `--initial-cluster`, as on any restart.
    pub(in crate::transfer) fn finish_successor(mut self, alarms: &[Alarm]) -> Result<()> {
        self.end_changes()?;
        self.stored.home.dictionaries.retire_in(&self.engine);
        self.finish_as_same_member(alarms)
    }
}
