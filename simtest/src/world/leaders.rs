//! Samples the members' status, and counts leader changes and other events for coverage.

use std::collections::BTreeSet;

use super::computer::Computer;
use super::coverage::Coverage;
use super::network::Host;
use super::range_policy::COVERAGE;

/// The previous sample. The vectors hold one entry for each member.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// The highest term that had a leader, and that leader.
    newest: (u64, Host),
    /// Members that still acted as leader after a higher term had one, each with its stale term.
    deposed: BTreeSet<(Host, u64)>,
    /// Number of log truncations.
    cuts: Vec<u64>,
    /// Number of repairs of corrupt data.
    mended: Vec<u64>,
    /// The counters of cross-group transactions.
    across: Vec<(u64, u64)>,
    /// Number of range reconciler actions of each kind.
    range_actions: Vec<[u64; COVERAGE.len()]>,
    compression: Vec<super::compression::Progress>,
}

impl Leaders {
    /// Takes a sample, and adds the changes since the previous one to `coverage`.
    pub(super) fn sample(&mut self, members: &[Computer], coverage: &mut Coverage) {
        self.cuts.resize(members.len(), 0);
        self.mended.resize(members.len(), 0);
        for (member, mended) in members.iter().zip(&mut self.mended) {
            let now = member.told().mended;
            coverage.count_if("rot_healed", now > *mended);
            *mended = now;
        }
        self.compression.resize(members.len(), Default::default());
        for (member, known) in members.iter().zip(&mut self.compression) {
            let now = member.told().compression;
            now.count_since(std::mem::replace(known, now), coverage);
        }
        self.across.resize(members.len(), (0, 0));
        for (member, known) in members.iter().zip(&mut self.across) {
            let now = member.told().across;
            coverage.count_many("group_transactions", now.0.saturating_sub(known.0));
            coverage.count_many("group_transactions_lost", now.1.saturating_sub(known.1));
            *known = now;
        }
        self.range_actions.resize(members.len(), Default::default());
        for (member, known) in members.iter().zip(&mut self.range_actions) {
            let now = member.told().range_actions;
            for (kind, what) in COVERAGE.into_iter().enumerate() {
                coverage.count_many(what, now[kind].saturating_sub(known[kind]));
            }
            *known = now;
        }
        let all = members.iter().map(|member| (member.host, member.told()));
        for ((host, told), cuts) in all.zip(&mut self.cuts) {
            // The counter restarts at 0 with each new process.
            for _ in *cuts..told.cuts {
                coverage.count("entries_cut_off");
            }
            *cuts = told.cuts;
            let Some(term) = told.leads_in else { continue };
            if term > self.newest.0 {
                coverage.count_if("leader_changes", self.newest.0 > 0 && self.newest.1 != host);
                self.newest = (term, host);
            } else if term < self.newest.0 && self.deposed.insert((host, term)) {
                coverage.count("deposed_leaders");
            }
        }
    }
}
