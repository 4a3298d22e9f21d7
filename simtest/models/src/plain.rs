//! The reference: a single store with etcd's semantics. It has no groups, and does not use the leaders'
//! evaluation code.

use crate::entry::{KEYS, Revision};
use crate::request::{Action, Command, Request, Row};
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plain {
    pub(crate) revision: Revision,
    pub(crate) rows: [Option<Row>; KEYS],
    pub(crate) leases: Set,
    pub(crate) permitted: Set,
}

impl Plain {
    pub(crate) fn new() -> Plain {
        Plain { revision: 1, rows: [None; KEYS], leases: Set::EMPTY, permitted: (0..KEYS).collect() }
    }

    /// Executes a write, or deletes the keys of a lease that is revoked. Returns whether that took a
    /// revision.
    pub(crate) fn execute(&mut self, request: &Request) -> bool {
        let (before, modified) = (self.rows, self.revision + 1);
        match request.command {
            Command::Write(write) => {
                let first = write.keys.first().and_then(|key| before[key]);
                let succeeds = write.if_modified.is_none_or(|at| at == first.map_or(0, |row| row.modified))
                    && (!write.by_user || write.keys.iter().all(|key| self.permitted.has(key)))
                    && !matches!(write.action, Action::Put(Some(lease)) if !self.leases.has(lease));
                for key in write.keys.iter().filter(|_| succeeds) {
                    let version = before[key].map_or(1, |row| row.version + 1);
                    let created = before[key].map_or(modified, |row| row.created);
                    let put = |lease| Row { value: request.id, version, modified, created, lease };
                    self.rows[key] = match write.action {
                        Action::Put(lease) => Some(put(lease)),
                        Action::PutKeepingLease => before[key].map(|row| put(row.lease)),
                        Action::Delete => None,
                    };
                }
            }
            Command::Revoke(lease) => {
                self.rows = before.map(|row| row.filter(|row| row.lease != Some(lease)));
            }
            _ => {}
        }
        self.revision += u32::from(self.rows != before);
        self.rows != before
    }
}
