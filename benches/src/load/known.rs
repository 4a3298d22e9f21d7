//! The mod revisions that updates compare with. They are read before the load starts. Otherwise the first
//! update of each key would only read, which would favour a slower server.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::payload::Keys;
use crate::client::wire::{RangeRequest, RangeResponse, path};
use crate::client::{Connection, Endpoint, Failure};

/// Keys read at once.
const PAGE: i64 = 10_000;

/// The last known mod revision of each key, shared by all slots.
pub(crate) struct KnownRevisions {
    pub(super) keys: Keys,
    /// By key index; 0 is "does not exist".
    revisions: RefCell<Vec<i64>>,
    /// Updates whose compare failed, so that they only read.
    compares_failed: Cell<u64>,
}

impl KnownRevisions {
    /// Reads the mod revisions of `keys`.
    ///
    /// # Errors
    /// If a request fails.
    pub(crate) async fn read(endpoint: &Endpoint, keys: &Keys) -> Result<Rc<Self>, Failure> {
        let count = usize::try_from(keys.count).expect("a vector of that many keys fits the memory");
        let mut revisions = vec![0; count];
        let mut connection = Connection::open(endpoint).await?;
        let mut request = RangeRequest { keys_only: true, limit: PAGE, ..keys.range() };
        loop {
            let answer: RangeResponse = connection.call(path::RANGE, &request).await?;
            for kv in &answer.kvs {
                if let Some(index) = keys.index(&kv.key) {
                    revisions[index] = kv.mod_revision;
                }
            }
            match answer.kvs.last() {
                Some(last) if answer.more => request.key = [&last.key[..], &[0]].concat().into(),
                _ => break,
            }
        }
        let (keys, revisions) = (keys.clone(), RefCell::new(revisions));
        Ok(Rc::new(KnownRevisions { keys, revisions, compares_failed: Cell::new(0) }))
    }

    pub(super) fn of(&self, index: usize) -> i64 {
        self.revisions.borrow()[index]
    }

    /// Records the mod revision from an update's response, and whether its compare failed.
    pub(super) fn learn(&self, index: usize, revision: i64, failed: bool) {
        self.revisions.borrow_mut()[index] = revision;
        self.compares_failed.set(self.compares_failed.get() + u64::from(failed));
    }

    /// How many compares have failed.
    pub(crate) fn compares_failed(&self) -> i64 {
        self.compares_failed.get().cast_signed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::scripted::{Answer, serve};
    use crate::client::wire::{KeyValue, frame};

    #[tokio::test(flavor = "local")]
    async fn all_pages_are_read_and_other_keys_are_not_taken_for_ours() {
        let page = |more, rows: &[(&'static str, i64)]| {
            let kv = |(key, mod_revision): &(&'static str, i64)| KeyValue {
                key: (*key).into(),
                mod_revision: *mod_revision,
                ..KeyValue::default()
            };
            frame(&RangeResponse { kvs: rows.iter().map(kv).collect(), more, ..RangeResponse::default() })
        };
        let pages = [
            page(true, &[("/k/00", 5), ("/k/0x", 6)]),
            page(false, &[("/k/02", 7), ("/k/99", 8), ("/k/002", 9)]),
        ];
        let endpoint = serve(move |number, _| Answer::body(vec![pages[number as usize % 2].clone()])).await;
        let keys = Keys::new("/k/", 5, 3).expect("there is room");
        let known = KnownRevisions::read(&endpoint, &keys).await.expect("two pages");
        assert_eq!([0, 1, 2].map(|index| known.of(index)), [5, 0, 7]);
    }
}
