//! What changed between two revisions of a store: `keelson diff`.
//!
//! Both revisions are read side by side in the order of keys, a page at a time and without values. So it takes no more memory for
//! a store of any size, and as long as listing its keys twice.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;

use crate::client::{Client, ClientError, interval};
use crate::protocol::pb::etcdserverpb::RangeRequest;
use crate::protocol::pb::mvccpb::KeyValue;

/// Keys without values that are asked for at once.
const PAGE_KEYS: i64 = 1000;

/// A key that is not the same at both revisions. What [`diff`] tells has no values.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// It is there only at the later one.
    Created(KeyValue),
    /// It was written in between: before, after. If it was deleted too, it has another create revision.
    Changed(KeyValue, KeyValue),
    /// It is there only at the earlier one.
    Deleted(KeyValue),
}

/// How many keys are not the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Counts {
    pub created: u64,
    pub changed: u64,
    pub deleted: u64,
}

impl Counts {
    /// Counts one more.
    pub(crate) fn add(&mut self, change: &Change) {
        match change {
            Change::Created(_) => self.created += 1,
            Change::Changed(..) => self.changed += 1,
            Change::Deleted(_) => self.deleted += 1,
        }
    }
}

/// Tells `each` how the keys that begin with `prefix` differ between the revisions `from` and `to`, in their order.
///
/// # Errors
/// [`ClientError`]; what was told until then holds.
pub async fn diff(
    client: &Client,
    prefix: &[u8],
    (from, to): (i64, i64),
    each: &mut dyn FnMut(&Change),
) -> Result<Counts, ClientError> {
    let mut before = Keys::new(client, prefix, from);
    let mut after = Keys::new(client, prefix, to);
    let mut counts = Counts::default();
    loop {
        tokio::try_join!(before.fill(), after.fill())?;
        if before.page.is_empty() && after.page.is_empty() {
            return Ok(counts);
        }
        if let Some(change) = compare_next(&mut before.page, &mut after.page) {
            counts.add(&change);
            each(&change);
        }
    }
}

/// Takes the lowest key from two sorted pages, and returns how it has changed. A page is empty only at the end of its keys.
pub(crate) fn compare_next(
    before: &mut VecDeque<KeyValue>,
    after: &mut VecDeque<KeyValue>,
) -> Option<Change> {
    let order = match (before.front(), after.front()) {
        (_, None) => Ordering::Less,
        (None, _) => Ordering::Greater,
        (Some(before), Some(after)) => before.key.cmp(&after.key),
    };
    match order {
        Ordering::Less => before.pop_front().map(Change::Deleted),
        Ordering::Greater => after.pop_front().map(Change::Created),
        Ordering::Equal => {
            let (old, new) = (before.pop_front()?, after.pop_front()?);
            (old.mod_revision != new.mod_revision).then_some(Change::Changed(old, new))
        }
    }
}

/// The keys of an interval at a revision, in order.
pub(crate) struct Keys<'a> {
    client: &'a Client,
    revision: i64,
    /// Keys asked for at once.
    page_keys: i64,
    with_values: bool,
    /// What comes next; `None` at the end.
    next: Option<Bytes>,
    end: Bytes,
    page: VecDeque<KeyValue>,
}

impl<'a> Keys<'a> {
    fn new(client: &'a Client, prefix: &[u8], revision: i64) -> Keys<'a> {
        let (start, end) = interval(prefix);
        let (page_keys, next, page) = (PAGE_KEYS, Some(start), VecDeque::new());
        Keys { client, revision, page_keys, with_values: false, next, end, page }
    }

    /// The same with values, fewer at once.
    pub(crate) fn with_values(client: &'a Client, prefix: &[u8], revision: i64) -> Keys<'a> {
        Keys { page_keys: PAGE_KEYS / 10, with_values: true, ..Keys::new(client, prefix, revision) }
    }

    /// The next key, if [`Keys::fill`] has found any.
    pub(crate) fn first(&self) -> Option<&KeyValue> {
        self.page.front()
    }

    /// Goes on behind it.
    pub(crate) fn take(&mut self) -> Option<KeyValue> {
        self.page.pop_front()
    }

    /// Reads the next page if there is no key left of the last one.
    pub(crate) async fn fill(&mut self) -> Result<(), ClientError> {
        if !self.page.is_empty() {
            return Ok(());
        }
        let Some(key) = self.next.take() else { return Ok(()) };
        let request = RangeRequest {
            key,
            range_end: self.end.clone(),
            revision: self.revision,
            limit: self.page_keys,
            keys_only: !self.with_values,
            ..RangeRequest::default()
        };
        let answer = self.client.kv().range(request).await?.into_inner();
        self.page = answer.kvs.into();
        if answer.more
            && let Some(last) = self.page.back()
        {
            self.next = Some([&last.key[..], b"\0"].concat().into());
        }
        Ok(())
    }
}
