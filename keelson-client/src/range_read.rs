//! The options of a read of a range.

use std::pin::Pin;

use bytes::Bytes;

use crate::{Error, KeyRange, Transaction};

/// A read of a range, from [`Transaction::range`]. Await it for keys and values, or call
/// [`keys`](RangeRead::keys).
///
/// ```no_run
/// # use keelson_client::{Error, KeyRange, Transaction};
/// # async fn example(transaction: &mut Transaction) -> Result<(), Error> {
/// for (key, value) in transaction.range("log/2026-01".."log/2026-02").await? {
///     println!("{key:?} = {value:?}");
/// }
/// let newest = transaction.range(KeyRange::prefix("log/")).reverse().limit(10).keys().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing is read until it is awaited"]
pub struct RangeRead<'a> {
    transaction: &'a mut Transaction,
    range: KeyRange,
    options: Options,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    pub(crate) limit: usize,
    pub(crate) is_reverse: bool,
    /// Whether to omit the values of stored keys, which are then returned empty.
    pub(crate) keys_only: bool,
}

impl<'a> RangeRead<'a> {
    pub(crate) fn new(transaction: &'a mut Transaction, range: KeyRange) -> Self {
        RangeRead {
            transaction,
            range,
            options: Options { limit: usize::MAX, is_reverse: false, keys_only: false },
        }
    }

    /// Returns at most `limit` keys; with 0, none. If the limit is reached, changes beyond the last key do
    /// not conflict.
    ///
    /// [`KeyRange::after`] and [`KeyRange::before`] give the range of the next page.
    pub fn limit(mut self, limit: usize) -> Self {
        self.options.limit = limit;
        self
    }

    /// Reads in descending order, from the end of the range. etcd loads the whole range for each such
    /// request; Keelson does not.
    pub fn reverse(mut self) -> Self {
        self.options.is_reverse = true;
        self
    }

    /// Reads the keys without their values. A change of a value still conflicts.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub async fn keys(self) -> Result<Vec<Bytes>, Error> {
        let rows = self.transaction.scan(self.range, Options { keys_only: true, ..self.options }).await?;
        Ok(rows.into_iter().map(|(key, _)| key).collect())
    }
}

impl<'a> IntoFuture for RangeRead<'a> {
    type Output = Result<Vec<(Bytes, Bytes)>, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.transaction.scan(self.range, self.options))
    }
}
