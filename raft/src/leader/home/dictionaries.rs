//! Evaluates requests to add or remove a compression dictionary, on the home leader.
//!
//! A change is a batch of its own, with nothing in flight before or after it. So it is checked against the
//! applied state, and no later batch of the home group uses a dictionary that the change supersedes.

use super::HomeEvaluator;
use super::batch::Building;
use crate::state::{DictionaryNote, Note};
use crate::types::dictionary::DictionaryChange;
use crate::types::{Reply, Response, Result};

impl HomeEvaluator {
    /// Proposes a change of the compression dictionaries. A change that is outdated, or that this leader's
    /// options or the limits forbid, has no effect. The sender needs no reason: it trains again later.
    pub(super) async fn change_dictionaries(
        &mut self,
        change: &DictionaryChange,
        reply: Option<Reply>,
        batch: &mut Building,
    ) -> Result<()> {
        self.propose_and_drain(batch).await?;
        let note = self.dictionary_note(change).map(Note::Dictionary);
        self.record(batch, Ok((Response::Done, false)), note.as_slice(), reply);
        self.propose_and_drain(batch).await
    }

    fn dictionary_note(&self, change: &DictionaryChange) -> Option<DictionaryNote> {
        let compressor = &self.io.compression.compressor;
        match change {
            DictionaryChange::Add(trained) => {
                if !compressor.accepts(trained, &self.io.engine.dictionaries()) {
                    return None;
                }
                let added = trained.with_id(self.io.applied.highest_dictionary().checked_add(1)?).ok()?;
                let (prefix, bytes) = (added.prefix().escape_ascii(), added.encoded().len());
                tracing::info!(id = added.id(), %prefix, bytes, "adding a compression dictionary");
                Some(DictionaryNote { supersedes: trained.supersedes, adds: Some(added.encoded().clone()) })
            }
            DictionaryChange::Remove(id) => {
                let removed = compressor.dictionaries().into_iter().find(|current| current.id() == *id)?;
                tracing::info!(id, prefix = %removed.prefix().escape_ascii(), "retiring a compression dictionary");
                Some(DictionaryNote { supersedes: Some(*id), adds: None })
            }
        }
    }
}
