//! Runs a closure in a transaction, and again after conflicts, until it commits or its deadline passes.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use tonic::Status;

use crate::cluster::{back_off, within};
use crate::{Client, Error, Isolation, Transaction};

/// Runs a transaction like [`Client::transact`], but accepts a deadline and also returns the commit's
/// revision. Created by [`Client::transaction`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use keelson_client::{Client, Error, Isolation};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let committed = client
///     .transaction(Isolation::Snapshot)
///     .timeout(Duration::from_secs(5))
///     .run(async |transaction| {
///         let old = transaction.get("color").await?;
///         transaction.put("color", "blue");
///         Ok::<_, Error>(old)
///     })
///     .await?;
/// println!("replaced {:?} at revision {}", committed.value, committed.revision);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "call `run` or `run_send`"]
pub struct TransactionBuilder {
    /// A copy of the client that carries the transaction's deadline.
    client: Client,
    isolation: Isolation,
}

/// The result of a transaction that has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed<T> {
    /// The value that the closure returned.
    pub value: T,
    /// The commit's revision, as returned by [`Transaction::commit`].
    pub revision: i64,
}

impl TransactionBuilder {
    pub(crate) fn new(client: Client, isolation: Isolation) -> Self {
        TransactionBuilder { client, isolation }
    }

    /// Gives up at `deadline`, which covers the closure, the commit and all retries. By default there is
    /// none.
    ///
    /// The error has the code `DeadlineExceeded`. It is [`Error::Unknown`] if a commit was in flight, and
    /// otherwise [`Error::Refused`]: `tokio::time::timeout` could not tell you which. The closure is
    /// cancelled where it awaits.
    pub fn deadline(mut self, deadline: impl Into<Instant>) -> Self {
        self.client.deadline = Some(deadline.into());
        self
    }

    /// Sets the [deadline](TransactionBuilder::deadline) to `timeout` from now.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.client.deadline = Instant::now().checked_add(timeout);
        self
    }

    /// Runs and commits the transaction, as [`Client::transact`] does.
    ///
    /// # Errors
    /// As [`Client::transact`], and at the [deadline](TransactionBuilder::deadline).
    pub async fn run<T, E: From<Error>>(
        self,
        mut run: impl AsyncFnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<Committed<T>, E> {
        let (deadline, mut retries) = (self.client.deadline, 0);
        loop {
            let mut transaction = self.client.begin(self.isolation);
            let result = within(deadline, run(&mut transaction)).await.map_err(Error::Refused)?;
            if let Some(result) = finish(transaction, result).await {
                return result;
            }
            within(deadline, back_off(&mut retries)).await.map_err(Error::Refused)?;
        }
    }

    /// Runs and commits the transaction like [`TransactionBuilder::run`], but works under `tokio::spawn`: see
    /// [`Client::transact_send`].
    ///
    /// # Errors
    /// As [`Client::transact_send`], and at the [deadline](TransactionBuilder::deadline).
    pub async fn run_send<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        self,
        mut run: impl FnMut(TransactionGuard) -> F,
    ) -> Result<Committed<T>, E> {
        let (deadline, mut retries) = (self.client.deadline, 0);
        loop {
            let shared = Arc::new(Mutex::new(self.client.begin(self.isolation)));
            let guard = TransactionGuard(Arc::clone(&shared).lock_owned().await);
            let result = within(deadline, run(guard)).await.map_err(Error::Refused)?;
            let Some(transaction) = Arc::into_inner(shared) else {
                let status = Status::failed_precondition(
                    "cannot commit: the closure of transact_send must drop its TransactionGuard",
                );
                return result.and(Err(Error::Refused(status).into()));
            };
            if let Some(result) = finish(transaction.into_inner(), result).await {
                return result;
            }
            within(deadline, back_off(&mut retries)).await.map_err(Error::Refused)?;
        }
    }
}

/// The argument of the closure of [`Client::transact_send`]. Use it like a `&mut` [`Transaction`].
#[derive(Debug)]
pub struct TransactionGuard(OwnedMutexGuard<Transaction>);

impl Deref for TransactionGuard {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        &self.0
    }
}

impl DerefMut for TransactionGuard {
    fn deref_mut(&mut self) -> &mut Transaction {
        &mut self.0
    }
}

/// Commits if the closure's `result` is a success. Returns `None` if the closure must run again.
async fn finish<T, E: From<Error>>(
    transaction: Transaction,
    result: Result<T, E>,
) -> Option<Result<Committed<T>, E>> {
    let value = match result {
        Ok(value) => value,
        // The closure may have converted `Error::Expired` to its own error.
        Err(error) => return (!transaction.is_expired()).then_some(Err(error)),
    };
    match transaction.commit().await {
        Ok(revision) => Some(Ok(Committed { value, revision })),
        Err(Error::Conflict | Error::Expired) => None,
        Err(error) => Some(Err(error.into())),
    }
}
