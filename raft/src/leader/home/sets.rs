//! Commands about replica sets.

use super::HomeEvaluator;
use crate::state::Note;
use crate::types::sets::SetCommand;
use crate::types::{Response, Result};

impl HomeEvaluator {
    /// No batch may be in flight.
    pub(super) fn set_command(&mut self, command: SetCommand, notes: &mut Vec<Note>) -> Result<Response> {
        self.check_version_3()?;
        match command {
            SetCommand::Pace { paused, bytes_per_second } => {
                self.set_pace(paused, bytes_per_second, notes)?
            }
            SetCommand::Drain { set, is_draining } => self.drain_set(set, is_draining, notes)?,
            SetCommand::CancelMoves => self.cancel_moves(notes),
            SetCommand::Slice => {}
        }
        Ok(Response::Done)
    }
}
