//! Finds the tiebreakers of this member's replica set: the voters whose election timeout is much longer than
//! the others'. That is how etcd's operators mark a distant member, which should vote but not lead.
//!
//! A member learns a peer's timeout when it connects, and remembers it while the peer is down. It leaves out
//! the peers that it has not reached since its start. So members may disagree
//! on who is a tiebreaker.

use std::collections::BTreeSet;
use std::time::Duration;

use sorted::{DynSort as _, VecMap};

use crate::replica::AppliedState;
use crate::transport::{Lane, Links};

/// A tiebreaker's election timeout is at least this many times the median.
const TIMEOUT_FACTOR: u32 = 3;

/// The tiebreakers that this member knows of.
pub(crate) struct Tiebreakers {
    pub(crate) members: BTreeSet<u64>,
    /// The median of the voters' election timeouts. Of two in the middle, it is the shorter.
    pub(super) median: Duration,
}

impl Tiebreakers {
    pub(crate) fn find(applied: &AppliedState, links: &Links) -> Tiebreakers {
        let timeout = |voter: u64| {
            if voter == links.us.member_id {
                Some(links.silence)
            } else {
                links.to(voter, Lane::Control).election_timeout()
            }
        };
        let voters = applied.voters_of(applied.own_set());
        Tiebreakers::among(voters.into_iter().filter_map(|voter| Some((voter, timeout(voter)?))).collect())
    }

    fn among(mut timeouts: VecMap<u64, Duration>) -> Tiebreakers {
        let mut sorted = Vec::from_iter(timeouts.values().copied());
        sorted.dyn_sort();
        let median = sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        timeouts.retain(|_, timeout| *timeout / TIMEOUT_FACTOR >= median);
        Tiebreakers { members: timeouts.into_keys().collect(), median }
    }
}

#[test]
fn a_tiebreaker_has_three_times_the_median_timeout() {
    for (timeouts_ms, want, why) in [
        (&[1000, 1000, 1000][..], &[][..], "equal timeouts"),
        (&[1000, 1000, 2999], &[], "not much longer"),
        (&[1000, 3000, 1000], &[2], "three times"),
        (&[1000, 5000, 5000], &[], "one short timeout makes no tiebreakers of the rest"),
        (&[1000, 5000], &[2], "a near member is being replaced, or was never reached"),
        (&[500, 1000, 1000, 5000, 9000], &[4, 5], "two distant members"),
        (&[5000], &[], "a single voter"),
        (&[], &[], "no voter is known"),
    ] {
        let timeouts = (1..).zip(timeouts_ms.iter().map(|ms| Duration::from_millis(*ms))).collect();
        assert_eq!(Vec::from_iter(Tiebreakers::among(timeouts).members), want, "{why}");
    }
}
