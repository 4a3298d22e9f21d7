//! Establishes the connections between members. An HTTP/1.1 request to the peer port, over TLS if the URL
//! requires it, upgrades the connection to a byte stream. [`raft`] defines the protocol on that stream.
//!
//! Before its first start, a member fetches the member list from its peers. It checks that the cluster
//! matches its configuration, and that it has not been bootstrapped before. A member that was bootstrapped
//! earlier and has since lost its data is rejected.

pub mod egress;
pub(crate) mod probe;
pub mod roster;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use raft::request::Member;
use raft::{Connection, Dialer, Origin, has_same_flags, set_disagreement};
use serde::Deserialize;
use tokio::net::UnixStream;
use tokio::time::Instant;
use tonic::body::Body;

use crate::config::{Resolver, Url};
use crate::descriptors::Slot;
use crate::net::dial::first;
use crate::runtime::stream::Stream;
use crate::runtime::thread;
use crate::tls::{Revocable, Tls};
use crate::util::task::spawn;

/// The HTTP path that is upgraded to raft's stream.
pub const PATH: &str = "/keelson/raft";
/// The protocol name in the `Upgrade` header.
const PROTOCOL: HeaderValue = HeaderValue::from_static("keelson-raft");
/// The timeout for DNS, connecting and the TLS handshake of a one-off request to a peer. Raft's connections
/// have their own deadline.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a peer's response to `/members`, measured from when the connection is up; as in etcd.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member that bootstraps a new cluster waits for its peers' member lists; as in etcd. The peers
/// need not be running yet, and the peer handshake repeats the checks.
const FOUNDER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a joining member retries. A peer that lags or has just restarted reports the members from before
/// the addition.
const JOIN_RETRY_TIME: Duration = Duration::from_secs(3);
const JOIN_RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Advice for when a proxy in front of a peer blocks the upgrade.
const PASS_UPGRADE: &str = "forward TCP, or pass the upgrade to keelson-raft on; for nginx add `proxy_http_version 1.1; \
     proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;`";
/// Largest member list response, bytes.
const MEMBERS_BYTES_MAX: usize = 1024 * 1024;
/// Advice for a member whose peer is an etcd.
const NO_MIXED_CLUSTER: &str = "Keelson and etcd cannot be members of one cluster. Move the data with `keelson migrate`, and if this member was added to etcd, \
     undo that with `etcdctl member remove`. After `etcdutl snapshot restore`, restore again, and start the same server on every host";

/// A dialer for peers over TCP and Unix sockets. It uses `tls` for URLs that require it.
pub(crate) fn dialer(tls: Option<Arc<Tls>>) -> Dialer {
    dialer_over(move |url| {
        let tls = tls.clone();
        async move { connect(&url, tls.as_ref()).await }
    })
}

/// A dialer for peers that opens each connection with `connect`, given a peer URL.
pub fn dialer_over<C, S>(connect: C) -> Dialer
where
    C: Fn(String) -> S + Clone + Send + Sync + 'static,
    S: Future<Output = io::Result<Box<dyn Connection>>> + Send + 'static,
{
    Dialer::new(move |urls| Box::pin(dial(urls, connect.clone())))
}

/// Connects to the first URL that responds.
async fn dial<S>(urls: Vec<String>, connect: impl Fn(String) -> S) -> io::Result<Box<dyn Connection>>
where
    S: Future<Output = io::Result<Box<dyn Connection>>>,
{
    let connect = &connect;
    first(urls.into_iter().map(|url| async move {
        let upgraded = async { upgraded(&url, connect(url.clone()).await?).await };
        upgraded.await.map_err(|error| io::Error::new(error.kind(), format!("{url}: {error}")))
    }))
    .await
}

async fn upgraded(url: &str, stream: Box<dyn Connection>) -> io::Result<Box<dyn Connection>> {
    let mut request = get(PATH);
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    request.headers_mut().insert(header::UPGRADE, PROTOCOL);
    let answer = ask(url, stream, request).await?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        let is_absent = matches!(answer.status().as_u16(), 502..=504);
        let kind = if is_absent { io::ErrorKind::HostUnreachable } else { io::ErrorKind::Other };
        return Err(io::Error::new(kind, why_not_upgraded(answer.status())));
    }
    let connection = hyper::upgrade::on(answer).await.map_err(io_error)?;
    Ok(Box::new(TokioIo::new(connection)))
}

fn why_not_upgraded(status: StatusCode) -> String {
    match status {
        StatusCode::NOT_FOUND => format!(
            "not a Keelson member, possibly etcd; {NO_MIXED_CLUSTER}. A proxy in front of it must forward {PATH}"
        ),
        StatusCode::SERVICE_UNAVAILABLE => "peer has no store yet: HTTP status 503".to_owned(),
        StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT => {
            format!("a proxy cannot reach the peer: HTTP status {status}")
        }
        StatusCode::UPGRADE_REQUIRED => {
            format!("a proxy in front of the peer drops the Upgrade header; {PASS_UPGRADE}")
        }
        _ => format!(
            "not a Keelson member: HTTP status {status}. If a proxy rejects the Upgrade header, {PASS_UPGRADE}"
        ),
    }
}

/// The `Host` header for `url`, by which a proxy may route.
fn host(url: &str) -> io::Result<HeaderValue> {
    match url.split_once("://") {
        Some(("http" | "https", authority)) => authority.parse().map_err(io::Error::other),
        _ => Ok(HeaderValue::from_static("localhost")),
    }
}

fn get(path: &str) -> Request<Empty<Bytes>> {
    let mut request = Request::new(Empty::new());
    *request.uri_mut() = path.parse().expect("a path");
    request
}

async fn connect(url: &str, tls: Option<&Arc<Tls>>) -> io::Result<Box<dyn Connection>> {
    let url: Url =
        url.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("{error}")))?;
    let (stream, host) = connect_plain(&url).await?;
    match tls {
        _ if !url.scheme().is_secure() => Ok(stream),
        Some(tls) => {
            let stream = tls.connect(tls.buffered(stream), host).await?;
            Ok(Box::new(Revocable::new(tls, stream, |it| it.get_ref().1.peer_certificates())))
        }
        None => Err(io::Error::other(
            "its URL needs TLS; start this member with --peer-cert-file, --peer-key-file and --peer-trusted-ca-file",
        )),
    }
}

/// Connects without TLS. Also returns the name that the peer's certificate must have.
async fn connect_plain(url: &Url) -> io::Result<(Box<dyn Connection>, &str)> {
    let stream: Box<dyn Connection> = if url.scheme().is_unix() {
        Box::new(Stream::unix(UnixStream::connect(url.path()).await?))
    } else {
        Box::new(Stream::tcp(egress::connect(url).await?))
    };
    Ok((stream, certified_host(url)))
}

/// The name that the certificate of the peer at `url` must have.
fn certified_host(url: &Url) -> &str {
    if url.scheme().is_unix() {
        return "localhost";
    }
    // A certificate has no IPv6 zone.
    url.host().split_once('%').map_or(url.host(), |(address, _)| address)
}

/// Connects to the peer at `url` and sends one request. `timeout` runs from when the connection is up until
/// the response is read.
///
/// # Errors
/// If the request fails or times out, or the response body exceeds `bytes_max`.
pub async fn call<B>(
    url: &str,
    tls: Option<&Arc<Tls>>,
    request: Request<B>,
    timeout: Duration,
    bytes_max: usize,
) -> io::Result<Response<Bytes>>
where
    B: http_body::Body<Data = Bytes, Error = std::convert::Infallible> + Send + 'static,
{
    let late = |what: &str, time: Duration| {
        io::Error::new(io::ErrorKind::TimedOut, format!("no {what} within {} s", time.as_secs()))
    };
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, connect(url, tls)).await;
    let stream = stream.map_err(|_| late("connection", CONNECT_TIMEOUT))??;
    let exchange = async {
        let (head, body) = ask(url, stream, request).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    tokio::time::timeout(timeout, exchange).await.map_err(|_| late("response", timeout))?
}

/// Sends one request over a dedicated connection to `url`.
async fn ask<B>(
    url: &str,
    stream: Box<dyn Connection>,
    mut request: Request<B>,
) -> io::Result<Response<Incoming>>
where
    B: http_body::Body<Data = Bytes, Error = std::convert::Infallible> + Send + 'static,
{
    request.headers_mut().insert(header::HOST, host(url)?);
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    spawn(async { drop(connection.with_upgrades().await) });
    sender.send_request(request).await.map_err(io_error)
}

/// Keeps the kind of the error's cause, by which raft distinguishes a peer's restart from a fault.
fn io_error(error: hyper::Error) -> io::Error {
    let cause = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<io::Error>());
    let kind = match cause {
        Some(cause) => cause.kind(),
        None if error.is_incomplete_message() || error.is_canceled() || error.is_closed() => {
            io::ErrorKind::ConnectionAborted
        }
        None => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

/// Upgrades a request at [`PATH`], and serves the stream that follows. Must be called on the home shard.
pub fn upgrade<F: Future<Output = ()> + Send>(
    request: &mut Request<Incoming>,
    serve: impl FnOnce(TokioIo<hyper::upgrade::Upgraded>, Box<dyn FnOnce() + Send>) -> F + Send + 'static,
) -> Response<Body> {
    let mut answer = Response::new(Body::empty());
    if request.headers().get(header::UPGRADE) != Some(&PROTOCOL) || request.version() != Version::HTTP_11 {
        *answer.status_mut() = StatusCode::UPGRADE_REQUIRED;
        answer.headers_mut().insert(header::UPGRADE, PROTOCOL);
        return answer;
    }
    let slot = request.extensions_mut().remove::<Slot>();
    let admitted = move || slot.iter().for_each(Slot::identified_as_peer);
    let upgraded = hyper::upgrade::on(request);
    spawn(async move {
        match upgraded.await {
            Ok(connection) => serve(TokioIo::new(connection), Box::new(admitted)).await,
            Err(error) => tracing::debug!(%error, "peer disconnected before the handshake"),
        }
    });
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    answer.headers_mut().insert(header::UPGRADE, PROTOCOL);
    answer
}

/// A member as `/members` shows it.
#[derive(Debug, Clone, Deserialize)]
struct Shown {
    id: u64,
    #[serde(rename = "peerURLs", default)]
    peer_urls: Vec<String>,
    #[serde(default)]
    name: String,
    #[serde(rename = "clientURLs", default)]
    client_urls: Vec<String>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
}

impl Shown {
    fn is_standby(&self) -> bool {
        raft::is_standby(self.id, self.is_learner)
    }
}

/// A cluster as one of its members reports it.
#[derive(Debug, Clone)]
struct Told {
    cluster_id: u64,
    members: Vec<Shown>,
}

/// Checks with the other members whether a member without data may start as configured. Returns its IDs and
/// initial cluster configuration, which a joining member takes from its peers. A joining member retries for
/// `JOIN_RETRY_TIME`.
///
/// # Errors
/// The reason for the rejection, with etcd's message where etcd has one.
pub async fn agree(origin: Origin, tls: Option<&Arc<Tls>>) -> Result<Origin, String> {
    let deadline = Instant::now() + JOIN_RETRY_TIME;
    loop {
        match agree_once(origin.clone(), tls).await {
            Err(reason) if !origin.founds && Instant::now() < deadline => {
                tracing::debug!(reason, "failed to join the cluster; retrying");
                tokio::time::sleep(JOIN_RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

async fn agree_once(origin: Origin, tls: Option<&Arc<Tls>>) -> Result<Origin, String> {
    let others = origin.members.iter().filter(|member| member.id != origin.member_id);
    let urls = others.flat_map(|member| &member.peer_urls);
    let founds = origin.founds;
    let requests = urls.map(|url| async move {
        let start = Instant::now();
        let told = if founds {
            let told = tokio::time::timeout(FOUNDER_TIMEOUT, members(url, tls)).await;
            told.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
        } else {
            members(url, tls).await
        };
        let is_etcd = told.is_ok() && is_etcd(url, tls, start.elapsed()).await;
        (url, told, is_etcd)
    });
    let mut responses: FuturesUnordered<_> = requests.collect();
    let (mut etcd, mut all_told, mut failures) = (None, Vec::new(), String::new());
    while let Some((url, told, is_etcd)) = responses.next().await {
        match told {
            Ok(_) if is_etcd => etcd = Some(url),
            Ok(told) if founds && is_unrelated(&origin, &told) => {
                let cluster_id = format!("{:x}", told.cluster_id);
                tracing::warn!(url, cluster_id, "peer belongs to another cluster; bootstrapping without it");
            }
            Ok(told) => {
                // A member that is down must not delay a join.
                if !founds && let Ok(joined) = joined_as_told(&origin, &told, Resolver::OFFLINE) {
                    return Ok(joined);
                }
                all_told.push(told);
            }
            Err(error) => {
                tracing::debug!(url, %error, "failed to get the member list from peer");
                failures += &format!("; {url}: {error}");
            }
        }
    }
    drop(responses);
    // One Keelson member is enough to join: a lost member's address may have been reused by an etcd.
    if let Some(url) = etcd.filter(|_| founds || all_told.is_empty()) {
        return Err(format!("{url} is a member of an etcd cluster; {NO_MIXED_CLUSTER}"));
    }
    if founds {
        all_told.iter().try_for_each(|told| may_found(&origin, told))?;
        return Ok(origin);
    }
    let (send, result) = tokio::sync::oneshot::channel();
    let resolve = move || drop(send.send(joined(&origin, &all_told, Resolver::patient())));
    thread::start("keelson-resolve", resolve).map_err(|error| error.to_string())?;
    result.await.expect("the thread sends a result").map_err(|reason| reason + &failures)
}

/// Whether a member that has served `/members` is an etcd. etcd responds to [`PATH`] with 404, whereas
/// Keelson demands an upgrade. The result only improves an error message, so the timeout is short; it scales
/// with `took`, the duration of the `/members` request.
async fn is_etcd(url: &str, tls: Option<&Arc<Tls>>, took: Duration) -> bool {
    let response = call(url, tls, get(PATH), Duration::from_secs(1) + 2 * took, MEMBERS_BYTES_MAX).await;
    response.is_ok_and(|response| response.status() == StatusCode::NOT_FOUND)
}

async fn members(url: &str, tls: Option<&Arc<Tls>>) -> io::Result<Told> {
    let answer = call(url, tls, get("/members"), MEMBERS_TIMEOUT, MEMBERS_BYTES_MAX).await?;
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    let cluster_id = answer.headers().get("x-etcd-cluster-id").and_then(|id| id.to_str().ok());
    let cluster_id = cluster_id.and_then(|id| u64::from_str_radix(id, 16).ok());
    let cluster_id = cluster_id.ok_or_else(|| invalid("response has no cluster ID"))?;
    let members = serde_json::from_slice(answer.body()).map_err(|_| invalid("malformed member list"))?;
    Ok(Told { cluster_id, members })
}

/// Whether a peer's address is still occupied by another cluster during bootstrap, as when members are
/// replaced one at a time. A cluster that shares a member ID with ours, or expects a member at our URL, is
/// the intended cluster, and a mismatch is then a mistake in the flags.
fn is_unrelated(origin: &Origin, told: &Told) -> bool {
    let is_related = |ours: &Member, theirs: &Shown| {
        let is_awaited = ours.id == origin.member_id && theirs.client_urls.is_empty();
        ours.id == theirs.id || is_awaited && Resolver::OFFLINE.is_same(&ours.peer_urls, &theirs.peer_urls)
    };
    !has_same_flags(told.cluster_id, origin.cluster_id)
        && !origin.members.iter().any(|ours| told.members.iter().any(|theirs| is_related(ours, theirs)))
}

/// Checks that a member without data may bootstrap, given the cluster that one of its peers reports.
fn may_found(origin: &Origin, told: &Told) -> Result<(), String> {
    if !has_same_flags(told.cluster_id, origin.cluster_id) {
        let why = set_disagreement(told.cluster_id, origin.cluster_id)
            .map_or_else(String::new, |why| format!("; {why}"));
        return Err(format!(
            "cluster ID mismatch: {:x} from --initial-cluster and its token, but the peers have {:x}{why}",
            origin.cluster_id, told.cluster_id
        ));
    }
    match told.members.iter().find(|member| member.id == origin.member_id) {
        Some(member) => not_started(member)?,
        None => return Err(format!("member {:x} was removed from the cluster", origin.member_id)),
    }
    if told.cluster_id != origin.cluster_id {
        return Err(
            "the other members were bootstrapped from restored or imported data, and this member has \
             none: create its data directory from the same backup with `keelson restore`, or from the \
             same source with `keelson import`"
                .to_owned(),
        );
    }
    Ok(())
}

/// Rejects a member that was started before: it has lost its data, including its votes and acknowledged
/// entries.
fn not_started(member: &Shown) -> Result<(), String> {
    // A standby publishes only its name.
    if member.client_urls.is_empty() && (member.name.is_empty() || !member.is_standby()) {
        return Ok(());
    }
    Err(format!(
        "member {id:x} has already been bootstrapped, but its data directory is empty. If its data still exists, \
         mount the volume or correct --data-dir. If the data is lost, run `etcdctl member remove {id:x}` and \
         `etcdctl member add`, and start with --initial-cluster-state=existing; without a quorum, run `keelson \
         recover` on a member that has data. If this is meant to be a new cluster, stop the old members or use \
         other peer URLs",
        id = member.id
    ))
}

/// Derives a joining member's `Origin` from the member lists that its peers reported. Tries each list, since
/// some peers may not know the newest member yet.
fn joined(origin: &Origin, told: &[Told], resolver: Resolver) -> Result<Origin, String> {
    let mut reason =
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
            .to_owned();
    for told in told {
        match joined_as_told(origin, told, resolver) {
            Ok(joined) => return Ok(joined),
            Err(other) => reason = other,
        }
    }
    Err(reason)
}

fn joined_as_told(origin: &Origin, told: &Told, resolver: Resolver) -> Result<Origin, String> {
    let mismatch = |reason: String| format!("error validating peerURLs: {reason}");
    let unequal = || mismatch("member count is unequal".to_owned());
    // `--initial-cluster` may leave out the standbys.
    let required = told.members.iter().filter(|member| !member.is_standby()).count();
    if !(required..=told.members.len()).contains(&origin.members.len()) {
        return Err(unequal());
    }
    let ours: Vec<_> = origin.members.iter().map(|member| &member.peer_urls).collect();
    let theirs: Vec<_> = told.members.iter().map(|member| &member.peer_urls).collect();
    let mut joined = Origin { cluster_id: told.cluster_id, ..origin.clone() };
    for (member, index) in joined.members.iter_mut().zip(resolver.pair(&ours, &theirs)) {
        let Some(shown) = index.map(|index| &told.members[index]) else {
            return Err(mismatch(format!(
                "unmatched member while checking PeerURLs ({})",
                member.peer_urls.join(",")
            )));
        };
        if member.id == origin.member_id {
            not_started(shown)?;
            joined.member_id = shown.id;
        }
        let Shown { id, name, client_urls, is_learner, .. } = shown.clone();
        *member = Member { id, name, client_urls, is_learner, peer_urls: member.peer_urls.clone() };
    }
    if joined.members.iter().filter(|member| !member.is_standby()).count() != required {
        return Err(unequal());
    }
    Ok(joined)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        Member { id, name: format!("m{id}"), peer_urls: vec![format!("http://m{id}:1")], ..Member::default() }
    }

    fn told(cluster_id: u64, ids: &[u64], started: &[u64]) -> Told {
        let shown = |&id: &u64| Shown {
            // A running cluster's ids are its own.
            id: id + 10,
            peer_urls: member(id).peer_urls,
            name: String::new(),
            is_learner: id == 2,
            client_urls: if started.contains(&id) { vec!["http://c".to_owned()] } else { Vec::new() },
        };
        Told { cluster_id, members: ids.iter().map(shown).collect() }
    }

    /// A host with several addresses stays reachable if one of them fails.
    #[tokio::test(start_paused = true)]
    async fn an_address_that_swallows_everything_hides_no_other() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let connect = |url: String| async move {
            if url == "swallows" {
                std::future::pending::<()>().await;
            }
            let (ours, mut theirs) = tokio::io::duplex(4096);
            tokio::spawn(async move {
                let mut request = [0; 4096];
                let _ = theirs.read(&mut request).await;
                let answer = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: keelson-raft\r\n\r\n";
                theirs.write_all(answer.as_bytes()).await.expect("it listens");
                theirs.write_all(url.as_bytes()).await.expect("it listens");
            });
            Ok(Box::new(ours) as Box<dyn Connection>)
        };
        for (urls, want, why) in [
            (&["good", "swallows"][..], Some("good"), "the first is good"),
            (&["swallows", "swallows", "good"], Some("good"), "the last is"),
            (&["swallows"], None, "none is"),
        ] {
            let urls = urls.iter().map(|url| (*url).to_owned()).collect();
            // The connect timeout.
            let dialled = tokio::time::timeout(Duration::from_secs(1), dial(urls, connect)).await;
            let mut found = [0; 4];
            match dialled {
                Ok(connection) => {
                    connection.expect(why).read_exact(&mut found).await.expect("it speaks");
                    assert_eq!(Some(&found[..]), want.map(str::as_bytes), "{why}");
                }
                Err(_) => assert_eq!(want, None, "{why}"),
            }
        }
    }

    #[test]
    fn a_founder_that_has_been_there_is_refused() {
        let origin = Origin { members: vec![member(11), member(12)], ..Origin::alone(7, member(12)) };
        for (told, want, why) in [
            (told(7, &[1, 2], &[1]), Ok(()), "the others were faster"),
            (told(7, &[1, 2], &[1, 2]), Err("member c has already been bootstrapped"), "it lost its data"),
            (told(8, &[1, 2], &[1, 2]), Err("already been bootstrapped"), "it lost what was restored"),
            (told(8, &[1, 2], &[1]), Err("`keelson restore`"), "the others were restored"),
            (told(7 << 32, &[1, 2], &[]), Err("cluster ID mismatch"), "another token"),
            (told(7, &[1, 3], &[1]), Err("was removed"), "its place was taken"),
        ] {
            match (may_found(&origin, &told), want) {
                (Ok(()), Ok(())) => {}
                (Err(error), Err(want)) => assert!(error.contains(want), "{why}: {error}"),
                (got, _) => panic!("{why}: {got:?}"),
            }
        }
    }

    #[test]
    fn a_cluster_that_exists_gives_the_ids() {
        let origin =
            Origin { founds: false, members: vec![member(1), member(2)], ..Origin::alone(7, member(2)) };
        let behind = told(99, &[1], &[1]);
        let joined_well =
            joined(&origin, &[behind, told(99, &[2, 1], &[1])], Resolver::OFFLINE).expect("they match");
        assert_eq!((joined_well.cluster_id, joined_well.member_id), (99, 12));
        assert!(joined_well.members[1].is_learner && !joined_well.members[0].is_learner);
        assert_eq!(joined_well.members.iter().map(|member| member.id).collect::<Vec<_>>(), [11, 12]);
        for (told, want) in [
            (None, "cannot fetch cluster info from peer urls"),
            (Some(told(99, &[1], &[1])), "member count is unequal"),
            (Some(told(99, &[1, 3], &[1])), "unmatched member while checking PeerURLs (http://m2:1)"),
            (Some(told(99, &[1, 2], &[1, 2])), "already been bootstrapped"),
        ] {
            let told: Vec<Told> = told.into_iter().collect();
            let error = joined(&origin, &told, Resolver::OFFLINE).expect_err(want);
            assert!(error.contains(want), "{error}");
        }
    }

    #[test]
    fn only_a_standby_may_be_missing_from_the_flags() {
        let mut told = told(99, &[1, 2, 3], &[1]);
        (told.members[1].id, told.members[1].name) = (member(2).into_standby().id, "m2".to_owned());
        for (listed, want) in [
            (&[3, 1, 2][..], "Ok"),
            (&[3, 1], "Ok"),
            (&[3, 2], "member count is unequal"),
            (&[2, 1, 3], "already been bootstrapped"),
        ] {
            let members = listed.iter().copied().map(member).collect();
            let origin = Origin { founds: false, members, ..Origin::alone(7, member(listed[0])) };
            let got = format!("{:?}", joined_as_told(&origin, &told, Resolver::OFFLINE));
            assert!(got.contains(want), "{listed:?}: {got}");
        }
    }

    #[test]
    fn a_founder_ignores_only_an_unrelated_cluster() {
        let origin = Origin { members: vec![member(2), member(13)], ..Origin::alone(7, member(2)) };
        for (told, want, why) in [
            (told(7 << 32, &[1, 2], &[1, 2]), true, "the old cluster at the same URLs"),
            (told(7 << 32, &[1], &[1]), true, "a reused address"),
            (told(7 << 32, &[1, 2], &[1]), false, "it waits for this member"),
            (told(7 << 32, &[2, 3], &[2, 3]), false, "the same token"),
            (told(7, &[1], &[1]), false, "this cluster, after all founders were replaced"),
        ] {
            assert_eq!(is_unrelated(&origin, &told), want, "{why}");
        }
    }
}
