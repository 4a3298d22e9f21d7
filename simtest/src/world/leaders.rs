//! Samples the members' status, and counts leader changes and other events for coverage.

use std::collections::BTreeSet;

use super::computer::Computer;
use super::coverage::Coverage;
use super::member::Told;
use super::network::Host;
use super::range_policy::COVERAGE;

/// The previous sample.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// The highest term that had a leader, and that leader.
    newest: (u64, Host),
    /// Members that still acted as leader after a higher term had one, each with its stale term.
    deposed: BTreeSet<(Host, u64)>,
    /// Each member's status. Its counters restart at 0 with each new process.
    told: Vec<Told>,
}

impl Leaders {
    /// Takes a sample, and adds the changes since the previous one to `coverage`.
    pub(super) fn sample(&mut self, members: &[Computer], coverage: &mut Coverage) {
        self.told.resize(members.len(), Told::default());
        for (member, known) in members.iter().zip(&mut self.told) {
            let (host, now) = (member.host, member.told());
            let before = std::mem::replace(known, now);
            coverage.count_if("rot_healed", now.mended > before.mended);
            now.compression.count_since(before.compression, coverage);
            coverage.count_many("group_transactions", now.across.0.saturating_sub(before.across.0));
            coverage.count_many("group_transactions_lost", now.across.1.saturating_sub(before.across.1));
            for (kind, what) in COVERAGE.into_iter().enumerate() {
                coverage.count_many(what, now.range_actions[kind].saturating_sub(before.range_actions[kind]));
            }
            coverage.count_many("entries_cut_off", now.cuts.saturating_sub(before.cuts));
            let Some(term) = now.leads_in else { continue };
            if term > self.newest.0 {
                coverage.count_if("leader_changes", self.newest.0 > 0 && self.newest.1 != host);
                self.newest = (term, host);
            } else if term < self.newest.0 && self.deposed.insert((host, term)) {
                coverage.count("deposed_leaders");
            }
        }
    }
}
