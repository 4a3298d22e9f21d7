//! Dispatches the administrative commands for replica sets, and logs the initial sets of a new cluster.

use std::sync::Arc;

use super::HomeEvaluator;
use crate::state::{Note, SetNote};
use crate::types::request::MemberChange;
use crate::types::sets::SetCommand;
use crate::types::{Response, Result};

impl HomeEvaluator {
    /// Records the replica sets of the founding members, in the batch that records those members and creates
    /// their groups.
    pub(super) fn create_initial_sets(&mut self, notes: &mut Vec<Note>) -> Response {
        let config = Arc::clone(&self.io.config);
        let founding = SetNote::founding(config.identity.founding_sets(), config.identity.initial_groups());
        notes.extend(founding.into_iter().map(|note| self.change_sets(note)));
        Response::Done
    }

    /// Evaluates a command on replica sets. No batch may be in flight.
    pub(super) fn set_command(&mut self, command: SetCommand, notes: &mut Vec<Note>) -> Result<Response> {
        match command {
            SetCommand::Pace { paused, bytes_per_second } => {
                self.set_pace(paused, bytes_per_second, notes)?
            }
            SetCommand::Drain { set, is_draining } => self.drain_set(set, is_draining, notes)?,
            SetCommand::CancelMoves => self.cancel_moves(notes),
            SetCommand::Slice => {}
            SetCommand::Add(members) => return self.add_set(members, notes),
            SetCommand::Remove(set) => self.remove_set(set, notes)?,
            SetCommand::AddMember(member, set) => {
                self.layout.check_set(set)?;
                return self.change_members_of(set, &MemberChange::Add(member), notes);
            }
            SetCommand::AddGroup(set) => return self.add_group_to(set, notes).map(Response::Group),
        }
        Ok(Response::Done)
    }
}
