//! What clients request, and how leaders turn a write into effects.

use crate::entry::{Group, Key, Lease, Revision};
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    /// The request's ID, which is unique in a run. A put also writes it as its value.
    pub(crate) id: u32,
    /// The highest revision that any client could have seen when the request was sent.
    pub(crate) seen: Revision,
    pub(crate) command: Command,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    Write(Write),
    /// A linearizable read.
    Read,
    Grant(Lease),
    /// Revokes a lease. Expiry is modelled in the same way.
    Revoke(Lease),
    Move(Set, Group),
    Permit(Set),
    AddGroup,
    Retire(Group),
    Compact,
}

/// A transaction that applies the same operation to each of its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) keys: Set,
    /// The write does nothing unless the first key was last modified at this revision; 0 if it must not
    /// exist.
    pub(crate) if_modified: Option<Revision>,
    pub(crate) action: Action,
    /// Whether the write is subject to permissions. Otherwise it comes from root.
    pub(crate) by_user: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Put(Option<Lease>),
    /// A put with etcd's `ignore_lease`.
    PutKeepingLease,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) value: u32,
    pub(crate) version: u32,
    /// The key's mod revision, or 0 while the write has no revision yet.
    pub(crate) modified: Revision,
    /// The key's create revision, or 0 while the write that created it has no revision yet.
    pub(crate) created: Revision,
    pub(crate) lease: Option<Lease>,
}

/// A key and its new row; `None` deletes it.
pub(crate) type Op = (Key, Option<Row>);

impl Row {
    /// The row once its write has been assigned the revision `modified`.
    pub(crate) fn at(self, modified: Revision) -> Row {
        Row { modified, created: if self.created == 0 { modified } else { self.created }, ..self }
    }
}

impl Write {
    /// Whether the write compares the revision of one of `keys`.
    pub(crate) fn compares(&self, keys: Set) -> bool {
        self.if_modified.is_some() && self.keys.first().is_some_and(|key| keys.has(key))
    }

    /// Whether one of this write's keys was created by a write without a revision.
    pub(crate) fn follows_pending_creation(&self, rows: &[Option<Row>]) -> bool {
        self.keys.iter().any(|key| rows[key].is_some_and(|row| row.created == 0))
    }

    /// The lease that the write attaches its keys to, if it specifies one.
    pub(crate) fn lease(&self) -> Option<Lease> {
        match self.action {
            Action::Put(lease) => lease,
            Action::PutKeepingLease | Action::Delete => None,
        }
    }

    /// The write's effects on `rows`, given that the user may write the keys in `permitted`. The caller
    /// checks the lease.
    pub(crate) fn evaluate(&self, id: u32, rows: &[Option<Row>], permitted: Set) -> Vec<Op> {
        let modified = self.keys.first().and_then(|key| rows[key]).map_or(0, |row| row.modified);
        let is_denied = self.by_user && !(self.keys - permitted).is_empty();
        if is_denied || self.if_modified.is_some_and(|wanted| wanted != modified) {
            return Vec::new();
        }
        let op = |key: Key| {
            let old = rows[key];
            let lease = match self.action {
                Action::Put(lease) => lease,
                Action::PutKeepingLease => old?.lease,
                Action::Delete => return old.map(|_| (key, None)),
            };
            let version = old.map_or(0, |row| row.version) + 1;
            let created = old.map_or(0, |row| row.created);
            Some((key, Some(Row { value: id, version, modified: 0, created, lease })))
        };
        self.keys.iter().filter_map(op).collect()
    }
}

/// The keys among `rows` that are attached to a lease.
pub(crate) fn attached(rows: &[Option<Row>], lease: Lease) -> Set {
    (0..rows.len()).filter(|key| rows[*key].is_some_and(|row| row.lease == Some(lease))).collect()
}
