//! The checks before a command is evaluated: the caller's permissions, then admission. Both see the batches in flight.

use super::HomeEvaluator;
use crate::eval::Permit;
use crate::leader::admission::{Demand, Rejection, Usage};
use crate::state::Note;
use crate::types::auth::{Access, Caller};
use crate::types::request::{Alarm, AlarmKind};
use crate::types::{Command, Error, Result};

impl HomeEvaluator {
    /// Whether `caller` may send `command`. The commands that are not named here are either sent by members only, or were checked by
    /// the member that received them.
    pub(super) fn authorize(&self, caller: &Caller, command: &Command) -> Result<()> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        let permit = Permit { auth: &self.auth, caller, engine: &self.io.engine };
        match command {
            Command::Write(write) => permit.write(write),
            Command::LeaseGrant(_) => self.auth.check_somebody(caller),
            Command::LeaseRevoke(id) | Command::LeaseRenew(id) => {
                self.auth.check_somebody(caller)?;
                permit.lease(Access::Write, *id)
            }
            Command::Auth(_)
            | Command::Member(_)
            | Command::Range(_)
            | Command::Lead { .. }
            | Command::GroupAdd => self.auth.check_root(caller),
            _ => Ok(()),
        }
    }

    /// Applies [`crate::leader::Admission`]. If this member is out of space, adds the note that raises its alarm.
    pub(super) fn admit(&mut self, command: &Command, usage: Usage, notes: &mut Vec<Note>) -> Result<()> {
        match self.io.admission.check(Demand::of(command), &self.alarms, usage, self.standing.decides_alone) {
            Ok(()) => Ok(()),
            Err(Rejection::With(error)) => Err(error),
            Err(Rejection::OutOfSpace(shortage)) => {
                shortage.log();
                let member = self.group.member();
                self.alarms.insert(Alarm { member, kind: AlarmKind::NoSpace });
                notes.push(Note::Short { member });
                Err(Error::NoSpace)
            }
        }
    }
}
