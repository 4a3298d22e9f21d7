//! Maps the keys of a keyspace to index keys.
//!
//! The index has two key spaces, which a server uses for user keys and for leases. The default keyspace is
//! stored in the first, [`Space::Kv`], with its keys unchanged. An embedded store has no leases, so all named
//! keyspaces share the second. A key there is `| name_len u8 | name | key |`.

use std::borrow::Cow;
use std::ops::{Index, IndexMut};

use bytes::Bytes;

use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::mvcc::view::View;
use crate::table::visible::Question;
use crate::table::{Direction, KeyRange};
use crate::types::Space;

/// The index key space that stores all named keyspaces. An embedded store has no leases, so the lease key
/// space is free.
pub(super) const NAMED: Space = Space::Lease;
pub(super) const SPACES: [Space; 2] = [Space::Kv, NAMED];

/// A keyspace, as the prefix of its keys in the index.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) prefix: &'a [u8],
}

impl Scope<'_> {
    pub(super) const DEFAULT: Scope<'static> = Scope { prefix: &[] };

    pub(super) fn space(self) -> Space {
        if self.prefix.is_empty() { Space::Kv } else { NAMED }
    }

    /// Converts a user key to an index key by prepending the keyspace's prefix.
    pub(super) fn key(self, key: &[u8]) -> Cow<'_, [u8]> {
        if self.prefix.is_empty() { key.into() } else { [self.prefix, key].concat().into() }
    }

    /// Converts a range of user keys to the range of index keys in this keyspace.
    pub(super) fn range(self, range: KeyRange) -> KeyRange {
        if self.prefix.is_empty() {
            return range;
        }
        let key = |key: Bytes| self.key(&key).into_owned().into();
        KeyRange {
            start: key(range.start),
            end: range.end.map(key).or_else(|| KeyRange::prefix(self.prefix).end),
        }
    }
}

/// The prefix of the keyspace `name`.
pub(super) fn prefix(name: &str) -> Result<Bytes> {
    match u8::try_from(name.len()) {
        Ok(len @ 1..) => Ok([&[len], name.as_bytes()].concat().into()),
        _ => Err(Error::refused(format!("a keyspace name must have 1 to 255 bytes, not {}", name.len()))),
    }
}

/// The name of the keyspace with this prefix.
pub(super) fn name(prefix: &[u8]) -> &str {
    str::from_utf8(&prefix[1..]).expect("a prefix is made of a string")
}

/// The length of the keyspace's prefix in a key of the index.
pub(super) fn prefix_len(space: Space, key: &[u8]) -> usize {
    if space == NAMED { 1 + usize::from(key[0]) } else { 0 }
}

/// The prefixes of the named keyspaces that have keys at revision `main`. Costs one seek per keyspace.
pub(super) fn prefixes(engine: &Engine, view: &View, main: i64) -> Result<Vec<Bytes>> {
    let (mut prefixes, mut next) = (Vec::new(), Some(Bytes::new()));
    while let Some(start) = next {
        let question = Question {
            space: NAMED,
            range: KeyRange { start, end: None },
            main,
            direction: Direction::Forward,
            fills_cache: true,
        };
        let mut keys = engine.live_keys(view, question)?;
        if engine.noted(keys.next(view))?.is_none() {
            break;
        }
        let prefix = Bytes::copy_from_slice(&keys.key()[..prefix_len(NAMED, keys.key())]);
        next = KeyRange::prefix(&prefix).end;
        prefixes.push(prefix);
    }
    Ok(prefixes)
}

/// One `T` for each key space of the index.
#[derive(Debug, Clone, Default)]
pub(super) struct PerSpace<T>([T; 2]);

impl<T> Index<Space> for PerSpace<T> {
    type Output = T;

    fn index(&self, space: Space) -> &T {
        &self.0[usize::from(space == NAMED)]
    }
}

impl<T> IndexMut<Space> for PerSpace<T> {
    fn index_mut(&mut self, space: Space) -> &mut T {
        &mut self.0[usize::from(space == NAMED)]
    }
}
