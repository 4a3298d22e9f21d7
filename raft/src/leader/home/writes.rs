//! Evaluates the puts, deletions and transactions that fit into one batch, and adds their effects to it.

use engine::Revision;
use engine::batch::{Change, Op};

use super::HomeEvaluator;
use super::batch::Building;
use crate::eval::Overlay;
use crate::eval::{Changed, Context, EngineView, Layered, Outcome, evaluate};
use crate::types::auth::Caller;
use crate::types::sets::FIRST_SET;
use crate::types::{Frames, Response, Result, Write};

impl HomeEvaluator {
    /// Evaluates a write on the newest state, without any effect.
    pub(super) fn outcome(&self, write: &Write) -> Result<Outcome> {
        let lease_exists = |id| self.lessor.exists(id);
        let context = Context {
            compacted: self.compacted,
            lease_exists: &lease_exists,
            holds_up: true,
            response_bytes_max: self.io.config.response_bytes_max(),
        };
        if let Some(fetched) = self.fetches.view() {
            // The view has been patched with the writes in flight.
            return evaluate(&Layered::new(fetched, &Overlay::default(), self.revision), write, &context);
        }
        let applied = EngineView::latest(&self.io.engine);
        evaluate(&Layered::new(&applied, &self.overlay, self.revision), write, &context)
    }

    /// Whether one of these changes must wait for a large deletion, or for the end of a lease.
    pub(super) fn is_blocked(&self, ops: &[Op]) -> bool {
        self.large.as_ref().is_some_and(|large| ops.iter().any(|op| large.blocks(op)))
            || ops.iter().any(|op| self.across.blocks(op))
    }

    /// Adds the outcome of a write to the batch. Returns the response, and whether keys change.
    ///
    /// # Errors
    /// [`crate::Error::NoSpace`] if it exceeds a hard quota.
    pub(super) fn add_write(
        &mut self,
        caller: &Caller,
        outcome: Outcome,
        frames: Frames,
        batch: &mut Building,
    ) -> Result<(Response, bool)> {
        if outcome.ops.is_empty() {
            return Ok((Response::Op(outcome.answer), false));
        }
        if self.io.usage.is_active() {
            let (is_fetched, layout) = (self.fetches.view().is_some(), &self.layout);
            let other_set = |key: &[u8]| {
                is_fetched
                    .then(|| layout.sets.of_group(layout.ranges.owner(key)))
                    .filter(|set| *set != FIRST_SET)
            };
            self.quotas.admit(
                &self.io.usage,
                other_set,
                &outcome,
                self.io.engine.revision().cast_unsigned(),
                self.revision.cast_unsigned() + 1,
            )?;
        }
        let Outcome { ops, rows, kept, answer: response } = outcome;
        let frames = frames.with_kept(kept);
        self.revision += 1;
        self.io.compression.encode(&mut batch.encoder, &ops, frames, self.io.applied.auth(), Some(caller));
        for ((op, Changed { row, .. }), sub) in ops.into_iter().zip(rows).zip(0..) {
            let lease = row.as_ref().map_or(0, |row| row.lease);
            if lease != op.old_lease {
                batch.attaches.extend([lease, op.old_lease]);
            }
            if self.layout.sets.is_divided() {
                self.fetches.written.insert(op.key.clone(), (self.revision, row.clone()));
            }
            self.overlay.put(&op.key, self.revision, row);
            batch.keys += 1;
            if let Change::Put { value, .. } = op.change {
                batch.originals.push((Revision { main: self.revision, sub }, value));
            }
        }
        Ok((Response::Op(response), true))
    }
}
