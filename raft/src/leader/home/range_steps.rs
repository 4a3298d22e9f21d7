//! Evaluates changes of the range policy, and the steps that the range reconciler requests, such as splits,
//! merges and moves.
//!
//! A step names the ranges and the policy that it was planned on. This module checks that they are unchanged,
//! taking the batches in flight into account. A move is checked only once its range is locked. So a step that
//! is late, repeated, or from a former leader has no effect.

use engine::KeyRange;

use super::HomeEvaluator;
use crate::state::{Note, Placed};
use crate::types::ranges::{RangeAction, RangePolicy, Step};
use crate::types::{Error, Result};

impl HomeEvaluator {
    pub(super) fn set_range_policy(&mut self, json: &str, notes: &mut Vec<Note>) -> Result<()> {
        let policy: Box<RangePolicy> =
            serde_json::from_str(json).map_err(|error| Error::InvalidPolicy(error.to_string()))?;
        policy
            .check()
            .and_then(|()| policy.check_pins(|group| self.layout.check_target(group).is_ok()))
            .map_err(Error::InvalidPolicy)?;
        tracing::info!(
            paused = policy.paused,
            boundaries = policy.boundaries.len(),
            pins = policy.pins.len(),
            "changing the range policy"
        );
        self.layout.ranges.automatic.set_policy(policy.clone());
        notes.push(Note::RangePolicy(policy));
        Ok(())
    }

    /// Executes one step of the range reconciler's plan. A move must hold the lock of
    /// [`HomeEvaluator::keys_of_step`]; for a change of leader no batch may be in flight.
    ///
    /// # Errors
    /// [`Error::RangeNotFound`] if the step is stale.
    pub(super) fn take_step(&mut self, step: Step, notes: &mut Vec<Note>) -> Result<()> {
        if !self.is_current(&step) {
            return Err(Error::RangeNotFound);
        }
        let keys = step.keys();
        match step.action {
            RangeAction::Split { at } => {
                self.layout.ranges.split(&at)?;
                notes.extend([Note::Split(at.clone()), self.layout.place(Placed::AutomaticBoundary(at))]);
            }
            RangeAction::Merge { at } => {
                self.layout.ranges.merge(&at)?;
                notes.push(Note::Merge(at));
            }
            RangeAction::Move { to, .. } => self.move_keys(keys, to, notes)?,
            RangeAction::Lead { group, member } => {
                self.prefer_leader(group, member, notes)?;
                notes.push(self.layout.place(Placed::AutomaticLeader(group)));
            }
        }
        Ok(())
    }

    /// The keys that must be locked before a step is taken, if any.
    pub(super) fn keys_of_step(&self, step: &Step) -> Option<Vec<KeyRange>> {
        matches!(step.action, RangeAction::Move { to, .. } if !self.layout.crosses_sets(&step.keys(), to))
            .then(|| vec![step.keys()])
    }

    fn is_current(&self, step: &Step) -> bool {
        let (ranges, keys) = (&self.layout.ranges, step.keys());
        let first = ranges.around(&keys.start);
        step.policy_version == ranges.automatic.policy_version
            && match &step.action {
                RangeAction::Split { at } => first == keys && keys.contains(at),
                RangeAction::Merge { at } => {
                    first == KeyRange { start: keys.start.clone(), end: Some(at.clone()) }
                        && ranges.around(at).end == keys.end
                        && ranges.owner_of(&keys).is_some()
                        && ranges.automatic.boundaries.contains(at)
                }
                RangeAction::Move { from, to, .. } => {
                    first == keys
                        && ranges.owner(&keys.start) == *from
                        && self.layout.check_target(*to).is_ok()
                }
                RangeAction::Lead { group, .. } => self.io.applied.group(*group).is_some_and(|state| {
                    state.leader == 0 || self.io.applied.ranges().automatic.leaders.contains(group)
                }),
            }
    }
}
