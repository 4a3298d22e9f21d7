//! Who leads, and who thinks so, and what members did: what happened to a cluster, for its coverage.

use std::collections::BTreeSet;

use super::computer::Computer;
use super::coverage::Coverage;
use super::network::Host;
use super::range_policy::COVERAGE;

/// What was seen so far.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// The newest term that was led, and by whom.
    newest: (u64, Host),
    /// Members that were found to lead after another one did, with their terms.
    deposed: BTreeSet<(Host, u64)>,
    /// How often each member had cut off entries when it was last looked at.
    cuts: Vec<u64>,
    /// The same of what it had healed.
    mended: Vec<u64>,
    /// And of its transactions over several groups.
    across: Vec<(u64, u64)>,
    /// And of its range reconciler's actions.
    range_actions: Vec<[u64; COVERAGE.len()]>,
    /// And of its compression.
    compression: Vec<super::compression::Progress>,
}

impl Leaders {
    /// Looks at what members say of themselves.
    pub(super) fn look(&mut self, members: &[Computer], coverage: &mut Coverage) {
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
            // A new process counts from 0.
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
