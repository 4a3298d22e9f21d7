//! The steps common to all gRPC calls: metadata checks, metrics, accounting, the caller's store handle and
//! the response header.

use std::sync::Arc;

use http::{Extensions, HeaderMap, HeaderValue};
use raft::auth::Caller;
use raft::policy::Client;
use raft::{Store, Trace};
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::{Code, Response, Status};

use super::Context;
use super::accounted::Accounted;
use crate::auth::Credentials;
use crate::metrics::grpc::{CODES, Handling, Method};
use crate::protocol::error::Refusal;
use crate::protocol::pb::etcdserverpb::ResponseHeader;
use crate::util::flag::Flag;

/// How the messages of a request are compressed.
///
/// # Errors
/// [`Refusal::UnknownCompression`].
pub(super) fn compression(headers: &HeaderMap) -> Result<Option<CompressionEncoding>, Refusal> {
    match headers.get("grpc-encoding").map(HeaderValue::as_bytes) {
        None | Some(b"identity") => Ok(None),
        Some(b"gzip") => Ok(Some(CompressionEncoding::Gzip)),
        Some(other) => Err(Refusal::UnknownCompression(String::from_utf8_lossy(other).into_owned())),
    }
}

/// The client that sent a request, from the request's extensions. KV requests do not carry this extension,
/// because it would cost two allocations per request.
pub(super) fn client(extensions: &Extensions) -> Client {
    extensions.get().copied().unwrap_or_default()
}

/// A call that was admitted.
#[derive(Debug)]
pub(super) struct Call {
    handling: Handling,
    /// The client wants the call to end if the member loses its leader.
    pub(super) needs_leader: bool,
    /// Set if the call is sampled.
    trace: Option<Arc<Trace>>,
}

impl Call {
    /// If `request`, which `store` is about to run, is sampled for the load statistics, starts the trace that
    /// records it there.
    pub(super) fn account(&mut self, store: &mut Store, request: &impl Accounted) {
        self.trace = store.trace(request.is_costly(), || request.subject());
    }

    /// Adds the size of a response chunk to the call's trace, if the call is sampled.
    pub(super) fn sent(&self, chunk: &[u8]) {
        if let Some(trace) = &self.trace {
            trace.sent(chunk.len());
        }
    }

    /// Records a unary call's status code, and wraps `result` in a response.
    pub(super) fn answer<T>(self, result: Result<T, Status>) -> Result<Response<T>, Status> {
        self.respond(result.map(Response::new))
    }

    /// Adds the size of a response to the call's trace, if the call is sampled.
    pub(super) fn sent_message(&self, response: &impl prost::Message) {
        if let Some(trace) = &self.trace {
            trace.sent(response.encoded_len());
        }
    }

    /// Ends the call's trace now, so that a wait for other clients does not rank it among the slowest requests.
    pub(super) fn start_waiting(&mut self) {
        if let Some(trace) = self.trace.take() {
            trace.set_outcome("Started");
        }
    }

    /// Records the status code of a unary call whose response is already built.
    pub(super) fn respond<T>(self, result: Result<Response<T>, Status>) -> Result<Response<T>, Status> {
        match &result {
            Ok(_) => self.end(Code::Ok),
            Err(status) => self.fail(status),
        }
        result
    }

    /// Records the call's error.
    pub(super) fn fail(self, status: &Status) {
        if let Some(trace) = self.trace.as_ref().filter(|_| crate::protocol::error::is_rejection(status)) {
            trace.set_rejected();
        }
        self.end(status.code());
    }

    /// Records the call's status code.
    pub(super) fn end(self, code: Code) {
        if let Some(trace) = &self.trace {
            trace.set_outcome(CODES[code as usize]);
        }
        self.handling.end(code);
    }
}

impl Context {
    /// Begins a call: counts it in the gRPC metrics, and checks its metadata.
    ///
    /// # Errors
    /// [`Refusal::InvalidClientApiVersion`], [`Refusal::NotForLearner`], [`Refusal::NoLeader`].
    pub(super) fn begin(&self, method: Method, metadata: &MetadataMap) -> Result<Call, Status> {
        let handling = self.metrics.grpc.begin(method);
        match self.admit(method, metadata) {
            Ok(needs_leader) => Ok(Call { handling, needs_leader, trace: None }),
            Err(refusal) => {
                handling.end(refusal.code());
                Err(refusal.into())
            }
        }
    }

    /// Checks the call's metadata. Returns whether the client requires a leader.
    fn admit(&self, method: Method, metadata: &MetadataMap) -> Result<bool, Refusal> {
        let version = match metadata.get("client-api-version") {
            Some(version) => {
                std::str::from_utf8(version.as_bytes()).map_err(|_| Refusal::InvalidClientApiVersion)?
            }
            None => "unknown",
        };
        self.metrics.clients.count(method.is_unary(), version);
        // A learner serves only serializable ranges, which the range handler checks.
        let for_learners = [
            Method::MaintenanceStatus,
            Method::MaintenanceSnapshot,
            Method::KvRange,
            Method::ActivityDiagnose,
        ];
        // A standby is a learner for good, and has no other way to erase compacted values.
        let is_for_standby = || method == Method::MaintenanceDefragment && self.store.is_standby();
        if self.store.is_learner() && !for_learners.contains(&method) && !is_for_standby() {
            return Err(Refusal::NotForLearner);
        }
        let needs_leader = metadata.get("hasleader").is_some_and(|value| value.as_bytes() == b"true");
        if needs_leader && self.store.reported_leader().is_none() {
            return Err(Refusal::NoLeader);
        }
        Ok(needs_leader)
    }

    /// A store handle for a request. Both the client and the caller, whose permissions apply, come from the
    /// request's `extensions`.
    pub(super) fn asked_by(&self, extensions: &Extensions) -> Store {
        self.store_for(extensions, client(extensions))
    }

    /// A store handle that acts for `client`, with the permissions of the caller in a request's `extensions`.
    pub(super) fn store_for(&self, extensions: &Extensions, client: Client) -> Store {
        if self.public.has_auth()
            && let Some(caller) = extensions.get::<Caller>()
        {
            return self.store.asked_by(caller.clone()).for_client(client);
        }
        self.public.clone().for_client(client)
    }

    /// The store handle for a stream that was opened with `credentials`. Each call of this function resolves
    /// the credentials to a caller again.
    pub(super) fn asked_with(&self, credentials: &Credentials, client: Client) -> Store {
        if self.public.has_auth() {
            let caller = self.logins.caller_now(credentials, &self.store);
            return self.store.asked_by(caller).for_client(client);
        }
        self.public.clone().for_client(client)
    }

    /// The response header for `revision`.
    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        Some(header(&self.store, revision))
    }

    /// The conditions on which the server ends a stream.
    pub(super) fn endings(&self, needs_leader: bool) -> Endings {
        Endings {
            stopping: self.stopping.clone(),
            shedding: Some(self.shedding.clone()),
            leaderless: needs_leader.then(|| (self.leaderless.clone(), self.store.clone())),
            has_leader: |store| store.reported_leader().is_some(),
        }
    }
}

fn header(store: &Store, revision: i64) -> ResponseHeader {
    ResponseHeader {
        cluster_id: store.cluster_id(),
        member_id: store.member_id(),
        revision,
        raft_term: store.raft_term(),
    }
}

/// The conditions on which the server ends a stream: shutdown, shedding of clients, and loss of the leader.
#[derive(Debug)]
pub(super) struct Endings {
    stopping: Flag,
    /// Raised while the member sheds its clients; `None` for a stream that shedding does not end.
    shedding: Option<Flag>,
    /// The flag for the loss of the leader, and the store that confirms it; `None` if the client does not
    /// require a leader.
    leaderless: Option<(Flag, Store)>,
    has_leader: fn(&Store) -> bool,
}

impl Endings {
    /// Keeps the stream open while the member sheds its clients. Used for snapshots and backups, which check
    /// their own freshness and cannot resume on another member.
    pub(super) fn without_shedding(self) -> Endings {
        Endings { shedding: None, ..self }
    }

    /// Keeps a stream of lease renewals open while this member's disk is stalled, since they do not depend on it.
    pub(super) fn for_renewals(self) -> Endings {
        Endings { has_leader: Store::has_leader_for_renewals, ..self.without_shedding() }
    }

    /// Waits until the stream must end, and returns the reason. Cancel-safe.
    pub(super) async fn reached(&mut self) -> Refusal {
        async fn raised(flag: Option<&mut Flag>) {
            match flag {
                Some(flag) => flag.raised().await,
                None => std::future::pending().await,
            }
        }
        let has_leader = self.has_leader;
        let leaderless = async {
            match &mut self.leaderless {
                Some((flag, store)) => until_leaderless(flag, || has_leader(store)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.stopping.raised() => Refusal::Stopped,
            // After this error, etcd's clients resume the stream at another member.
            () = raised(self.shedding.as_mut()) => Refusal::Stopped,
            () = leaderless => Refusal::NoLeader,
        }
    }
}

/// Waits until `flag` is raised and the member has no leader. The flag stays raised for up to an election
/// timeout after a leader is back. That must not end the streams that start meanwhile.
async fn until_leaderless(flag: &mut Flag, has_leader: impl Fn() -> bool) {
    const RECHECK: std::time::Duration = std::time::Duration::from_millis(100);
    flag.raised().await;
    while has_leader() {
        // Boxed, since every stream holds this future.
        Box::pin(tokio::time::sleep(RECHECK)).await;
        flag.raised().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::util::flag::FlagPole;

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_starts_once_the_leader_is_back_stays_open() {
        for (is_raised, has_leader, ends) in [(true, true, false), (true, false, true), (false, false, false)]
        {
            let pole = FlagPole::new();
            pole.set(is_raised);
            let mut flag = pole.flag();
            let ended =
                tokio::time::timeout(Duration::from_secs(1), until_leaderless(&mut flag, || has_leader))
                    .await;
            assert_eq!(ended.is_ok(), ends, "raised: {is_raised}, leader: {has_leader}");
        }
    }
}
