//! Which members of the availability phase reach each other, and whether a cluster must serve that way.

use std::ops::Range;

/// Members, counted from 0, and their links.
#[derive(Debug, Clone)]
pub(super) struct Topology {
    pub(super) members: usize,
    /// Number of voters in each replica set.
    pub(super) set_size: usize,
    /// Members that count for no quorum: down, removed, or with a faulty disk.
    pub(super) faulty: Vec<usize>,
    /// Packets from the first member to the second are lost, which ends their connections in both directions.
    pub(super) cuts: Vec<[usize; 2]>,
}

impl Topology {
    /// Whether both members are healthy and connected.
    pub(super) fn reaches(&self, a: usize, b: usize) -> bool {
        ![a, b].iter().any(|member| self.faulty.contains(member)) && !self.is_cut(a, b)
    }

    pub(super) fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cuts.contains(&[a, b]) || self.cuts.contains(&[b, a])
    }

    pub(super) fn is_intact(&self) -> bool {
        self.faulty.is_empty() && self.cuts.is_empty()
    }

    /// Whether a home leader must stay: it has a quorum, and reaches a connected majority of every other set.
    pub(super) fn sustains(&self, leader: usize) -> bool {
        self.sets().all(|set| {
            let has_quorum = |member| {
                self.is_majority(
                    set.clone().filter(|other| self.reaches(leader, *other) && self.reaches(member, *other)),
                )
            };
            set.clone().any(|member| self.reaches(leader, member) && has_quorum(member))
        })
    }

    /// Whether the cluster must serve, whichever members led before.
    ///
    /// Without a mutually connected majority, etcd is sure to serve only if each possible leader has a
    /// quorum, or passes its log to a member that has one. Otherwise the only members with a quorum may have
    /// too short a log to be elected.
    pub(super) fn must_serve(&self) -> bool {
        let all = 0..self.members;
        let has_hub = |leader| all.clone().any(|hub| self.reaches(leader, hub) && self.sustains(hub));
        self.has_connected_majority() || self.set_size == self.members && all.clone().all(has_hub)
    }

    /// Whether healthy members that all reach each other are a majority of every set.
    fn has_connected_majority(&self) -> bool {
        (0..1_u32 << self.members).any(|subset| {
            let chosen = || (0..self.members).filter(|member| subset >> member & 1 == 1);
            chosen().all(|a| chosen().all(|b| self.reaches(a, b)))
                && self.sets().all(|set| self.is_majority(chosen().filter(|member| set.contains(member))))
        })
    }

    fn sets(&self) -> impl Iterator<Item = Range<usize>> {
        (0..self.members).step_by(self.set_size).map(|start| start..start + self.set_size)
    }

    fn is_majority(&self, members: impl Iterator<Item = usize>) -> bool {
        2 * members.count() > self.set_size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_must_serve_with_a_connected_majority_or_a_hub() {
        let star = vec![[0, 1], [0, 2], [0, 3], [1, 2], [1, 3], [2, 3]];
        for (members, set_size, faulty, cuts, must_serve, stays, why) in [
            (3, 3, vec![], vec![[0, 1]], true, true, "a chain"),
            (3, 3, vec![2], vec![[1, 0]], false, false, "no two are connected"),
            (5, 5, vec![1], vec![[0, 2], [0, 3]], true, false, "the leader reaches one of a majority"),
            (5, 5, vec![], star.clone(), true, false, "all reach only the last"),
            (5, 5, vec![0], star, false, false, "the hub may lack the dead leader's last entry"),
            (6, 3, vec![], vec![[0, 3]], true, true, "the leader reaches two of the other set"),
            (6, 3, vec![], vec![[0, 3], [4, 5]], true, false, "but they do not reach each other"),
        ] {
            let topology = Topology { members, set_size, faulty, cuts };
            assert_eq!((topology.must_serve(), topology.sustains(0)), (must_serve, stays), "{why}");
        }
    }
}
