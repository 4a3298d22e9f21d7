//! Mixes of requests and faults. Each stresses a few rules, since two rules rarely interact unless a run
//! exercises both heavily.

/// The parameters of a run, drawn from the seed or chosen by its planted bug.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mix {
    pub(crate) requests: Requests,
    pub(crate) members: usize,
    /// Number of lease ids in use.
    pub(crate) leases: usize,
    /// This and the following fields are probabilities in percent, applied at each opportunity.
    pub(crate) cuts: u32,
    pub(crate) elections: u32,
    pub(crate) rejections: u32,
    pub(crate) crashes: u32,
    pub(crate) absences: u32,
    pub(crate) slow_logs: u32,
    pub(crate) timeouts: u32,
}

/// What clients request, in percent. The rest are writes of one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requests {
    pub(crate) reads: u32,
    /// The share of lease grants and revokes.
    pub(crate) leases: u32,
    pub(crate) moves: u32,
    pub(crate) permissions: u32,
    pub(crate) compactions: u32,
    /// The share of requests that add or retire a group.
    pub(crate) groups: u32,
    pub(crate) two_keys: u32,
    /// The percentage of puts that keep the key's lease. `with_lease` is the percentage of the other puts
    /// that specify one.
    pub(crate) keeping_lease: u32,
    pub(crate) with_lease: u32,
    /// The percentage of writes that have a compare. Many of those fail.
    pub(crate) compares: u32,
}

const EVEN: Requests = Requests {
    reads: 10,
    leases: 8,
    moves: 5,
    permissions: 3,
    compactions: 3,
    groups: 4,
    two_keys: 12,
    keeping_lease: 5,
    with_lease: 30,
    compares: 25,
};

impl Mix {
    /// A balanced mix of all requests and faults.
    pub(crate) const EVEN: Mix = Mix {
        requests: EVEN,
        members: 3,
        leases: 3,
        cuts: 60,
        elections: 10,
        rejections: 1,
        crashes: 5,
        absences: 5,
        slow_logs: 10,
        timeouts: 10,
    };
    /// Groups attach keys while their leases are revoked, with few faults.
    pub(crate) const LEASES: Mix = Mix {
        requests: Requests {
            reads: 0,
            leases: 14,
            moves: 3,
            permissions: 0,
            compactions: 0,
            groups: 0,
            two_keys: 4,
            keeping_lease: 5,
            with_lease: 85,
            compares: 10,
        },
        leases: 2,
        elections: 2,
        rejections: 0,
        crashes: 1,
        absences: 0,
        ..Mix::EVEN
    };
    /// Leased keys move between groups.
    pub(crate) const MOVES: Mix = Mix {
        requests: Requests { moves: 20, leases: 20, with_lease: 50, ..Mix::LEASES.requests },
        ..Mix::LEASES
    };
    /// Like `MOVES`, with cross-group transactions that keep the leases of their keys.
    pub(crate) const KEEPING: Mix = Mix {
        requests: Requests { two_keys: 30, keeping_lease: 50, with_lease: 90, ..Mix::MOVES.requests },
        leases: 1,
        ..Mix::MOVES
    };
    /// Leases are revoked as soon as they are opened, often by a transaction that attaches nothing.
    pub(crate) const OPENINGS: Mix = Mix {
        requests: Requests { leases: 30, moves: 0, compares: 90, ..Mix::LEASES.requests },
        leases: 1,
        ..Mix::LEASES
    };
    /// Leaders change frequently.
    pub(crate) const ELECTIONS: Mix = Mix {
        requests: Requests { reads: 20, ..EVEN },
        elections: 60,
        rejections: 3,
        absences: 20,
        slow_logs: 25,
        ..Mix::EVEN
    };
    /// Like `ELECTIONS`, with five members.
    pub(crate) const FIVE: Mix = Mix { members: 5, ..Mix::ELECTIONS };
    /// Members are left behind, and install stores.
    pub(crate) const ABSENCES: Mix =
        Mix { elections: 25, crashes: 15, absences: 40, slow_logs: 30, ..Mix::EVEN };
    /// Frequent installs, interleaved with elections.
    pub(crate) const INSTALLS: Mix =
        Mix { elections: 70, crashes: 20, absences: 30, slow_logs: 70, ..Mix::EVEN };
    /// Like `INSTALLS`, with five members, so that the source of an install may lag behind the majority.
    pub(crate) const INSTALLS_OF_FIVE: Mix =
        Mix { members: 5, elections: 10, crashes: 60, absences: 60, ..Mix::INSTALLS };
    /// Groups with open leases are retired.
    pub(crate) const RETIRING: Mix =
        Mix { requests: Requests { groups: 20, moves: 5, ..Mix::LEASES.requests }, ..Mix::LEASES };
    /// Groups are retired, and their logs dropped, while members lag.
    pub(crate) const DROPPING: Mix = Mix {
        requests: Requests { groups: 25, compactions: 15, moves: 0, ..EVEN },
        crashes: 15,
        absences: 20,
        slow_logs: 40,
        ..Mix::EVEN
    };

    pub(crate) const ALL: &[Mix] = &[
        Mix::EVEN,
        Mix::LEASES,
        Mix::MOVES,
        Mix::KEEPING,
        Mix::OPENINGS,
        Mix::ELECTIONS,
        Mix::FIVE,
        Mix::ABSENCES,
        Mix::INSTALLS,
        Mix::INSTALLS_OF_FIVE,
        Mix::RETIRING,
        Mix::DROPPING,
    ];
}
