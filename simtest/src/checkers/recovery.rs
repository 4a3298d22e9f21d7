//! What each single member promises across its restarts: its serializable reads never go back, its backups
//! have every write that it acknowledged or served, and no access follows an acknowledged denial.
//!
//! A member that is merely behind may serve old data under old permissions, as in etcd. So a serializable
//! read is checked only against what the same member responded before; a linearizable one against what any
//! member acknowledged.

use std::collections::BTreeSet;

use crate::checkers::{Judged, Violation};
use crate::history::Stamp;

/// A response of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Observation {
    pub(crate) member: u64,
    pub(crate) invoked: Stamp,
    pub(crate) completed: Stamp,
    pub(crate) response: Response,
}

/// Each write has a `serial` number of its own. Each `secret` is a key that becomes unreadable once, for
/// good.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Response {
    Wrote {
        revision: i64,
        serial: u64,
    },
    /// A serializable read.
    Read {
        revision: i64,
        serial: Option<u64>,
    },
    Backup {
        serials: BTreeSet<u64>,
    },
    /// The member acknowledged the change that denies access.
    Revoked {
        secret: u64,
    },
    Granted {
        secret: u64,
        is_serializable: bool,
    },
    /// The member denied an access that it had granted before.
    Denied {
        secret: u64,
    },
}

/// Reports, for each guarantee, the first response that contradicts an earlier one.
pub(crate) fn check(observations: &[Observation], judged: &mut Judged) -> Vec<Violation> {
    let mut violations: Vec<Violation> = Vec::new();
    for later in observations {
        let (guarantee, message) = match later.response {
            Response::Read { .. } => ("member_reads", "a member's serializable read went back"),
            Response::Backup { .. } => {
                ("member_backups", "a backup lacks a write that its member had served")
            }
            Response::Granted { .. } => ("member_denials", "access was granted after an acknowledged denial"),
            Response::Wrote { .. } | Response::Revoked { .. } | Response::Denied { .. } => continue,
        };
        *judged.entry(guarantee).or_default() += 1;
        if violations.iter().any(|violation| violation.guarantee == guarantee) {
            continue;
        }
        let is_contradicted = |earlier: &&Observation| {
            earlier.completed.order < later.invoked.order && contradicts(later, earlier)
        };
        if let Some(earlier) = observations.iter().find(is_contradicted) {
            let line = |seen: &Observation| format!("{seen:?}").chars().take(300).collect();
            let window = vec![line(earlier), line(later)];
            violations.push(Violation { guarantee, message: message.to_owned(), revision: None, window });
        }
    }
    violations
}

fn contradicts(later: &Observation, earlier: &Observation) -> bool {
    use Response::{Backup, Denied, Granted, Read, Revoked, Wrote};
    let is_same_member = later.member == earlier.member;
    match (&later.response, &earlier.response) {
        (Read { revision, .. }, Wrote { revision: before, .. } | Read { revision: before, .. }) => {
            is_same_member && revision < before
        }
        (Backup { serials }, Wrote { serial, .. } | Read { serial: Some(serial), .. }) => {
            is_same_member && !serials.contains(serial)
        }
        (Granted { secret, is_serializable }, Revoked { secret: denied } | Denied { secret: denied }) => {
            secret == denied && (is_same_member || !is_serializable)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::Response::{Backup, Denied, Granted, Read, Revoked, Wrote};
    use super::*;

    #[test]
    fn a_member_is_held_to_its_own_responses() {
        let wrote = Wrote { revision: 5, serial: 1 };
        let read = |revision| Read { revision, serial: Some(1) };
        let granted = |is_serializable| Granted { secret: 3, is_serializable };
        let backup = |serial| Backup { serials: [serial].into() };
        for (first, (member, second), want, why) in [
            (wrote.clone(), (1, read(5)), None, "the write is there"),
            (wrote.clone(), (1, read(4)), Some("member_reads"), "an acknowledged write is undone"),
            (read(5), (1, read(1)), Some("member_reads"), "a served write is undone"),
            (wrote.clone(), (2, read(4)), None, "another member is behind"),
            (wrote, (1, backup(1)), None, "a complete backup"),
            (read(5), (1, backup(0)), Some("member_backups"), "a backup without a served write"),
            (Revoked { secret: 3 }, (1, granted(true)), Some("member_denials"), "its own acknowledgement"),
            (Denied { secret: 3 }, (1, granted(true)), Some("member_denials"), "its own denial"),
            (Revoked { secret: 3 }, (2, granted(true)), None, "another member is behind"),
            (Revoked { secret: 3 }, (2, granted(false)), Some("member_denials"), "a linearizable read"),
            (Revoked { secret: 2 }, (1, granted(true)), None, "another key"),
        ] {
            let at = |order, member, response| {
                let stamp = |order| Stamp { order, ..Stamp::default() };
                Observation { member, invoked: stamp(order), completed: stamp(order + 2), response }
            };
            let found = |begins| {
                let history = [at(0, 1, first.clone()), at(begins, member, second.clone())];
                check(&history, &mut Judged::new()).pop().map(|violation| violation.guarantee)
            };
            assert_eq!(found(3), want, "{why}");
            assert_eq!(found(1), None, "{why}: concurrent requests have no order");
        }
    }
}
