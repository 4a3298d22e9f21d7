//! Evaluates the administrative commands that need nothing but the evaluator's state: compaction, alarms,
//! users, the admission policy, and marker entries up to which a member can purge its log.

use super::HomeEvaluator;
use crate::state::Note;
use crate::types::auth::AuthChange;
use crate::types::policy::Policy;
use crate::types::request::{Alarm, AlarmKind};
use crate::types::{Error, Response, Result};

impl HomeEvaluator {
    pub(super) fn compact(&mut self, revision: i64, notes: &mut Vec<Note>) -> Result<()> {
        if revision <= self.compacted {
            return Err(Error::Compacted);
        }
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        self.compacted = revision;
        self.layout.sets.compact(revision);
        notes.push(Note::Compact(revision));
        Ok(())
    }

    /// Raises the revision of a restored cluster, and compacts there.
    pub(super) fn bump(&mut self, revision: i64, notes: &mut Vec<Note>) -> Response {
        tracing::info!(from = self.revision, to = revision, "raising the revision of the restored cluster");
        (self.revision, self.compacted) = (revision, revision);
        self.layout.sets.compact(revision);
        notes.push(Note::Bump(revision));
        Response::Done
    }

    /// Raises an alarm. It is logged even if already active: once an operator has raised it, it no longer clears automatically.
    pub(super) fn raise_alarm(&mut self, alarm: Alarm, notes: &mut Vec<Note>) -> Response {
        self.alarms.insert(alarm);
        notes.push(Note::AlarmRaise(alarm));
        Response::Alarms(vec![alarm])
    }

    pub(super) fn clear_alarm(&mut self, alarm: Alarm, notes: &mut Vec<Note>) -> Response {
        if !self.alarms.remove(&alarm) {
            return Response::Alarms(Vec::new());
        }
        notes.push(Note::AlarmClear(alarm));
        Response::Alarms(vec![alarm])
    }

    /// Raises a member's NOSPACE alarm, unless the member was removed meanwhile.
    pub(super) fn report_out_of_space(&mut self, member: u64, notes: &mut Vec<Note>) -> Response {
        if self.io.applied.member(member).is_some()
            && self.alarms.insert(Alarm { member, kind: AlarmKind::NoSpace })
        {
            tracing::warn!(member = %format_args!("{member:x}"), "member is out of disk space; raising NOSPACE alarm");
            notes.push(Note::Short { member });
        }
        Response::Done
    }

    pub(super) fn change_auth(&mut self, change: AuthChange, notes: &mut Vec<Note>) -> Result<()> {
        if self.auth.apply(&change)? {
            notes.push(Note::Auth(change));
        }
        Ok(())
    }

    pub(super) fn set_policy(&self, json: &str, notes: &mut Vec<Note>) -> Result<()> {
        let policy: Box<Policy> =
            serde_json::from_str(json).map_err(|error| Error::InvalidPolicy(error.to_string()))?;
        policy.check().map_err(Error::InvalidPolicy)?;
        tracing::info!(
            rules = policy.rules.len(),
            rate_limits = policy.rate_limits.len(),
            quotas = policy.quotas.len(),
            "changing the admission policy"
        );
        notes.push(Note::Policy(policy));
        Ok(())
    }

    /// Logs a marker entry for a member that is freeing space, and wants to purge its log up to that entry.
    pub(super) fn mark(&mut self, notes: &mut Vec<Note>) -> Response {
        self.floor_wanted = self.io.applied.index() + self.batcher.in_flight() + 1;
        notes.push(Note::Mark);
        Response::Done
    }
}
