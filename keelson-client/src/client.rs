//! The client, which starts transactions.

use std::sync::Arc;

use keelson_proto::etcdserverpb::request_op::Request;
use keelson_proto::etcdserverpb::{RequestOp, TxnRequest};
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;

use crate::cluster::{Call, Cluster, Kind};
use crate::member::{Member, Token};
use crate::{ClientBuilder, Error, Isolation, Transaction, TransactionBuilder, TransactionGuard};

/// A client of a Keelson or etcd cluster. Clones are cheap, and share the connections and the login.
///
/// ```no_run
/// # use keelson_client::{Client, Isolation};
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder(["127.0.0.1:2379"]).connect().await?;
/// let before = client.revision().await?;
///
/// let mut transaction = client.begin(Isolation::Snapshot);
/// transaction.put("color", "blue");
/// transaction.commit().await?;
///
/// let old_color = client.begin_at(Isolation::Snapshot, before)?.get("color").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    cluster: Arc<Cluster>,
    token: Token,
    /// The deadline for all requests of this client. Only the copy in a [`TransactionBuilder`] has one.
    pub(crate) deadline: Option<Instant>,
}

impl Client {
    /// Configures a client that fails over between `endpoints`, which must belong to one cluster.
    ///
    /// Each is `https://HOST:PORT`, `http://HOST:PORT` or `HOST:PORT`. The last form uses TLS if a
    /// certificate is set or another endpoint uses TLS.
    pub fn builder(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> ClientBuilder {
        ClientBuilder::new(endpoints.into_iter().map(|text| text.as_ref().to_owned()).collect())
    }

    /// Creates a client on your own channel. Unlike [`Client::builder`], it adds no timeouts and repeats no
    /// failed request.
    #[must_use]
    pub fn new(channel: Channel) -> Client {
        Client::of(Cluster::new(vec![Member::on_channel(channel)], None, None))
    }

    /// Sends `token`, from etcd's `Authenticate`, with every request. It replaces [`ClientBuilder::login`],
    /// and is not renewed.
    #[must_use]
    pub fn with_token(self, mut token: MetadataValue<Ascii>) -> Client {
        token.set_sensitive(true);
        Client { token: Some(token), ..self }
    }

    /// Returns the cluster's current revision, which includes every commit acknowledged before the call.
    ///
    /// It needs no permission on any key. The request goes through the leader like a write, but takes no
    /// revision.
    ///
    /// # Errors
    /// [`Error::Refused`] if the request fails.
    pub async fn revision(&self) -> Result<i64, Error> {
        // A member serves an empty transaction from its own state, which may be stale. A nested one is
        // linearizable.
        let nested = RequestOp { request: Some(Request::RequestTxn(TxnRequest::default())) };
        let response =
            self.send(Kind::Read, TxnRequest { success: vec![nested], ..TxnRequest::default() }).await?;
        Ok(response.header.ok_or_else(|| Status::internal("the response has no header"))?.revision)
    }

    /// Begins a transaction. Its first read fixes its revision; nothing is sent before that.
    pub fn begin(&self, isolation: Isolation) -> Transaction {
        Transaction::new(self.clone(), isolation, 0)
    }

    /// Begins a transaction that reads at `revision`. If it writes, all changes after that revision count as
    /// concurrent.
    ///
    /// Its reads fail with [`Error::Expired`] if the revision was compacted, and with [`Error::Refused`] if
    /// it does not exist yet.
    ///
    /// # Errors
    /// [`Error::Refused`] if `revision` is less than 1.
    pub fn begin_at(&self, isolation: Isolation, revision: i64) -> Result<Transaction, Error> {
        if revision < 1 {
            return Err(Status::invalid_argument(format!(
                "invalid revision {revision}: revisions start at 1"
            ))
            .into());
        }
        Ok(Transaction::new(self.clone(), isolation, revision))
    }

    /// Runs `run` in a transaction and commits it. The [crate's documentation](crate) has an example.
    ///
    /// After [`Error::Conflict`] or [`Error::Expired`] it waits for up to 256 ms and starts again, without
    /// limit, so `run` must be safe to repeat. If the future is dropped during the commit, the outcome is
    /// unknown; for a deadline, use [`Client::transaction`]. Under `tokio::spawn`, use
    /// [`Client::transact_send`].
    ///
    /// If `?` follows the call, the compiler cannot infer `E`. Name it in the closure, as in
    /// `Ok::<_, Box<dyn std::error::Error>>(())`.
    ///
    /// # Errors
    /// The error of `run`, in which case nothing was written; [`Error::Unknown`] or [`Error::Refused`] from
    /// the commit.
    pub async fn transact<T, E: From<Error>>(
        &self,
        isolation: Isolation,
        run: impl AsyncFnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        Ok(self.transaction(isolation).run(run).await?.value)
    }

    /// As [`Client::transact`], but the future is `Send` even if `run` borrows local variables, so it works
    /// under `tokio::spawn`.
    ///
    /// The borrows must be shared: return results from the closure instead of assigning them.
    ///
    /// ```no_run
    /// # use keelson_client::{Client, Error, Isolation};
    /// # fn example(client: Client, key: String) {
    /// tokio::spawn(async move {
    ///     client
    ///         .transact_send(Isolation::Snapshot, async |mut transaction| {
    ///             let value = transaction.get(&key).await?;
    ///             transaction.delete(&key);
    ///             Ok::<_, Error>(value)
    ///         })
    ///         .await
    /// });
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::transact`]; [`Error::Refused`] if `run` keeps the [`TransactionGuard`] after it has
    /// finished.
    pub async fn transact_send<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        isolation: Isolation,
        run: impl FnMut(TransactionGuard) -> F,
    ) -> Result<T, E> {
        Ok(self.transaction(isolation).run_send(run).await?.value)
    }

    /// Returns a builder that runs a transaction like [`Client::transact`], with an optional deadline, and
    /// also returns the commit's revision.
    pub fn transaction(&self, isolation: Isolation) -> TransactionBuilder {
        TransactionBuilder::new(self.clone(), isolation)
    }

    pub(crate) fn of(cluster: Cluster) -> Client {
        Client { cluster: Arc::new(cluster), token: None, deadline: None }
    }

    pub(crate) async fn send<C: Call>(&self, kind: Kind, message: C) -> Result<C::Response, Error> {
        // Boxed to keep the callers' futures small.
        Box::pin(self.cluster.send(kind, message, &self.token, self.deadline)).await
    }
}
