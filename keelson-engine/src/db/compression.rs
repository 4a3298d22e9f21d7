//! Trains, activates and retires the compression dictionaries of an embedded store. That store's log holds
//! only transactions, so recovery could not restore a dictionary from it. New values therefore use a
//! dictionary only once the engine has saved it to a file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use super::scope::{self, Scope};
use crate::compression::{CompressionOptions, Compressor, Dictionary};
use crate::engine::Engine;
use crate::error::Result;
use crate::mvcc::KeyRange;

#[derive(Debug)]
pub(super) struct Dictionaries {
    pub(super) compressor: Compressor,
    /// Counts changes of the current dictionaries. Incremented under the `order` lock.
    pub(super) changes: AtomicU64,
    /// Held while the dictionaries change.
    pub(super) upkeep: Mutex<Upkeep>,
}

/// The state of dictionary maintenance that is kept between steps.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// A new dictionary that was added to the engine, but does not compress new values yet.
    saving: Option<Arc<Dictionary>>,
    /// The compaction revision at the last check for dictionaries whose prefix has no keys left.
    checked_at: i64,
}

impl Dictionaries {
    /// Makes the newest dictionary of each prefix current, and retires the others. The engine must have
    /// applied its whole log.
    pub(super) fn open(engine: &Engine, options: CompressionOptions) -> Self {
        let (compressor, retired) = (Compressor::new(options), engine.registry().retired());
        let usable = engine.dictionaries().into_iter().filter(|one| !retired.contains(&one.id()));
        let dictionaries = Dictionaries { compressor, changes: AtomicU64::new(0), upkeep: Mutex::default() };
        dictionaries.compressor.set_dictionaries(usable.filter(|one| dictionaries.compressor.allows(one)));
        dictionaries.retire_others(engine);
        dictionaries
    }

    /// Trains a dictionary if that is due. Returns the new set of current dictionaries, or `None` if it is
    /// unchanged.
    ///
    /// # Errors
    /// Those of [`Engine::count`].
    pub(super) fn next(&self, engine: &Engine, upkeep: &mut Upkeep) -> Result<Option<Vec<Arc<Dictionary>>>> {
        let current = self.compressor.dictionaries();
        if upkeep.saving.is_some() {
            let saved = upkeep.saving.take_if(|_| engine.registry().next_unsaved().is_none());
            let by_prefix = |saved| {
                let all = current.into_iter().chain([saved]).map(|one| (one.prefix().clone(), one));
                all.collect::<BTreeMap<_, _>>().into_values().collect()
            };
            return Ok(saved.map(by_prefix));
        }
        let trained =
            self.compressor.train().filter(|new| self.compressor.accepts(new, &engine.dictionaries()));
        if let Some(trained) = trained {
            let dictionary =
                trained.with_id(engine.registry().highest() + 1).expect("training has checked it");
            engine.add_dictionary(Arc::clone(upkeep.saving.insert(Arc::new(dictionary))));
            return Ok(None);
        }
        if std::mem::replace(&mut upkeep.checked_at, engine.compacted()) == upkeep.checked_at
            || current.is_empty()
        {
            return Ok(None);
        }
        let (view, mut used) = (engine.view(), Vec::new());
        // A dictionary serves its prefix in all keyspaces.
        let named = scope::prefixes(engine, &view, i64::MAX)?;
        for dictionary in &current {
            for scope in [Scope::DEFAULT].into_iter().chain(named.iter().map(|prefix| Scope { prefix })) {
                let range = scope.range(KeyRange::prefix(dictionary.prefix()));
                if engine.count_in(&view, scope.space(), &range, i64::MAX)? > 0 {
                    used.push(Arc::clone(dictionary));
                    break;
                }
            }
        }
        Ok((used.len() < current.len()).then_some(used))
    }

    /// Retires all dictionaries that are not current. No transaction that uses them may be in flight.
    pub(super) fn retire_others(&self, engine: &Engine) {
        let current = self.compressor.dictionaries();
        for kept in engine.dictionaries() {
            if current.iter().all(|current| current.id() != kept.id()) {
                engine.retire_dictionary(kept.id());
            }
        }
    }
}
