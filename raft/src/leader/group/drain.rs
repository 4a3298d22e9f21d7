//! Sends periodic reports to the home leader while a raft group is being drained of its ranges. Each report
//! triggers the next step of the group's retirement.

use super::GroupEvaluator;
use crate::types::Command;

impl GroupEvaluator {
    /// If the group is draining, reports to the home leader whether every member of its set has its log up to
    /// the last cut.
    pub(super) fn report_drain(&self) {
        let group = self.group.id();
        let Some(state) = self.io.applied.group(group).filter(|state| state.is_draining) else { return };
        // Read after the cut: a member that is missing here was added after it, and so installs a state that
        // includes it.
        let mut members = self.io.applied.replicas_of(group);
        members.extend(self.group.configuration().members());
        members.remove(&self.group.member());
        // A standby that is down replaces its store when it returns (see `cluster::retirement`).
        let is_active = |member| self.group.progress(member).is_some_and(|progress| progress.is_active);
        members.retain(|member| !self.io.applied.is_standby(*member) || is_active(*member));
        let has_log = |member: &u64| {
            self.group.progress(*member).is_some_and(|progress| progress.has >= state.numbered.index)
        };
        let replicated = members.iter().all(has_log).then_some(state.numbered.index);
        self.io.to_home.send(Command::GroupDrain { group, replicated });
    }
}
