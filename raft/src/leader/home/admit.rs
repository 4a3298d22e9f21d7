//! Checks a command before the home leader evaluates it: first the caller's permissions, then admission
//! (alarms, quota and back-pressure). Both checks include the effects of the batches in flight.

use super::HomeEvaluator;
use super::batch::Building;
use super::machines::Supply;
use crate::admission::{Profile, is_first_class};
use crate::eval::Permit;
use crate::leader::admission::{Demand, Fill};
use crate::state::Note;
use crate::types::auth::{Access, Caller};
use crate::types::policy::Policy;
use crate::types::request::{Alarm, AlarmKind};
use crate::types::{Command, Result};

impl HomeEvaluator {
    /// Checks that `caller` may send `command`. Commands that this function does not list are either sent
    /// only by members, or were already checked by the member that received them.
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
                match &self.fetches.current {
                    Supply::Attached(keys) if self.auth.check_root(caller).is_err() => {
                        keys.iter().try_for_each(|key| self.auth.check_keys(caller, Access::Write, key, b""))
                    }
                    _ => permit.lease(Access::Write, *id),
                }
            }
            Command::Auth(_)
            | Command::Member(_)
            | Command::Range(_)
            | Command::Lead { .. }
            | Command::GroupAdd
            | Command::Set(_)
            | Command::SetRangePolicy(_)
            | Command::GroupRetire(_)
            | Command::SetPolicy(_) => self.auth.check_root(caller),
            _ => Ok(()),
        }
    }

    /// Applies [`crate::leader::Admission`]. If this member is out of space, adds the note that raises its
    /// alarm.
    pub(super) fn admit(
        &mut self,
        caller: &Caller,
        command: &Command,
        fill: Fill,
        notes: &mut Vec<Note>,
    ) -> Result<()> {
        let is_first = |policy: &Policy| {
            Profile::of_command(command).is_some_and(|profile| is_first_class(policy, &profile, caller))
        };
        let decision = self.io.admission.check(
            Demand::of(command),
            is_first,
            &self.alarms,
            fill,
            self.standing.decides_alone,
        );
        if let Some(shortage) = decision.shortage {
            shortage.log();
            let member = self.group.member();
            self.alarms.insert(Alarm { member, kind: AlarmKind::NoSpace });
            notes.push(Note::Short { member });
        }
        decision.result
    }

    /// Applies admission to a large deletion, before its first part. As in etcd, a transaction needs space
    /// for its puts even if it takes a branch that only deletes.
    pub(super) fn admit_large(
        &mut self,
        caller: &Caller,
        command: &Command,
        batch: &mut Building,
    ) -> Result<()> {
        let mut notes = Vec::new();
        let admitted = self.admit(caller, command, self.io.admission.fill(), &mut notes);
        batch.add_notes(&notes);
        admitted
    }
}
