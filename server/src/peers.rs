//! How other members are reached: by an HTTP/1.1 request on their peer port that turns the connection into a stream of
//! raft's own. What passes there is the business of [`raft`]; below it is TLS, where the URL says so.
//!
//! Before its first start a member asks the others who they are: whether the cluster that it is to join is the one it was
//! told of, and whether it has been there before. One that has, and comes without its data, is refused.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use raft::request::Member;
use raft::{Connection, Dialer, Origin, Store, has_same_flags, set_disagreement};
use serde::Deserialize;
use tokio::net::{TcpStream, UnixStream};
use tonic::body::Body;

use crate::config::Url;
use crate::runtime::stream::Stream;
use crate::tls::Tls;

/// Where raft's stream begins.
pub(crate) const PATH: &str = "/keelson/raft";
/// What the connection is upgraded to.
const PROTOCOL: HeaderValue = HeaderValue::from_static("keelson-raft");
/// How long a member may take to tell who is in its cluster.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a way to a member has before the next one is tried beside it. Whoever dials allows an election timeout for all.
const NEXT_AFTER: Duration = Duration::from_millis(100);
/// Longest list of members.
const MEMBERS_BYTES_MAX: usize = 1024 * 1024;
/// The way out for a member whose peer is an etcd.
const NO_MIXED_CLUSTER: &str = "Keelson and etcd cannot be members of one cluster. Move the data with `keelson migrate`, and if this member was added to etcd, \
     undo that with `etcdctl member remove`";

/// Reaches other members over TCP and Unix sockets, and with `tls` those that ask for it.
pub(crate) fn dialer(tls: Option<Arc<Tls>>) -> Dialer {
    dialer_over(move |url| {
        let tls = tls.clone();
        async move { connect(&url, tls.as_ref()).await }
    })
}

/// Reaches other members over whatever `connect` makes to a URL of theirs.
pub fn dialer_over<C, S>(connect: C) -> Dialer
where
    C: Fn(String) -> S + Clone + Send + Sync + 'static,
    S: Future<Output = io::Result<Box<dyn Connection>>> + Send + 'static,
{
    Dialer::new(move |urls| Box::pin(dial(urls, connect.clone())))
}

/// Connects to the first URL that answers.
async fn dial<S>(urls: Vec<String>, connect: impl Fn(String) -> S) -> io::Result<Box<dyn Connection>>
where
    S: Future<Output = io::Result<Box<dyn Connection>>>,
{
    let connect = &connect;
    first(urls.into_iter().map(|url| async move {
        let upgraded = async { upgraded(connect(url.clone()).await?).await };
        upgraded.await.map_err(|error| io::Error::new(error.kind(), format!("{url}: {error}")))
    }))
    .await
}

/// What the first of `ways` gives that leads anywhere. Each begins once one before it has failed, or has taken a while: a network that
/// is gone swallows what is sent there, and nobody says so.
async fn first<T>(ways: impl Iterator<Item = impl Future<Output = io::Result<T>>>) -> io::Result<T> {
    let mut ways = ways.fuse();
    let mut tried = FuturesUnordered::new();
    let mut last = io::Error::new(io::ErrorKind::NotFound, "no known address");
    loop {
        let next = ways.next();
        let is_another = next.is_some();
        tried.extend(next);
        tokio::select! {
            biased;
            ended = tried.next() => match ended {
                Some(Ok(found)) => return Ok(found),
                Some(Err(error)) => last = error,
                None => return Err(last),
            },
            () = tokio::time::sleep(NEXT_AFTER), if is_another => {}
        }
    }
}

async fn upgraded(stream: Box<dyn Connection>) -> io::Result<Box<dyn Connection>> {
    let mut request = get(PATH);
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    request.headers_mut().insert(header::UPGRADE, PROTOCOL);
    let answer = ask(stream, request).await?;
    if answer.status() == StatusCode::NOT_FOUND {
        return Err(io::Error::other(format!("not a Keelson member, possibly etcd; {NO_MIXED_CLUSTER}")));
    }
    if answer.status() == StatusCode::SERVICE_UNAVAILABLE {
        return Err(io::Error::other("peer has no store yet: HTTP status 503"));
    }
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(io::Error::other(format!("not a Keelson member: HTTP status {}", answer.status())));
    }
    let connection = hyper::upgrade::on(answer).await.map_err(io::Error::other)?;
    Ok(Box::new(TokioIo::new(connection)))
}

fn get(path: &str) -> Request<Empty<Bytes>> {
    let mut request = Request::new(Empty::new());
    *request.uri_mut() = path.parse().expect("a path");
    request.headers_mut().insert(header::HOST, HeaderValue::from_static("keelson"));
    request
}

pub(crate) async fn connect(url: &str, tls: Option<&Arc<Tls>>) -> io::Result<Box<dyn Connection>> {
    let url: Url =
        url.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("{error}")))?;
    let (stream, host): (Box<dyn Connection>, _) = if url.scheme().is_unix() {
        (Box::new(Stream::unix(UnixStream::connect(url.path()).await?)), "localhost")
    } else {
        let addresses = tokio::net::lookup_host((url.host(), url.port())).await?;
        let stream = first(addresses.map(TcpStream::connect)).await?;
        stream.set_nodelay(true)?;
        (Box::new(Stream::tcp(stream)), url.host())
    };
    match tls {
        _ if !url.scheme().is_secure() => Ok(stream),
        Some(tls) => Ok(Box::new(tls.connect(stream, host).await?)),
        None => Err(io::Error::other(
            "its URL needs TLS; start this member with --peer-cert-file, --peer-key-file and --peer-trusted-ca-file",
        )),
    }
}

/// Sends one request over a connection that is for it alone.
pub(crate) async fn ask<B>(stream: Box<dyn Connection>, request: Request<B>) -> io::Result<Response<Incoming>>
where
    B: http_body::Body<Data = Bytes, Error = std::convert::Infallible> + Send + 'static,
{
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.map_err(io::Error::other)
}

/// Answers a request at [`PATH`], and serves the stream that follows. To be called on the home shard.
pub(crate) fn upgrade(request: &mut Request<Incoming>, store: Store) -> Response<Body> {
    let mut answer = Response::new(Body::empty());
    if request.headers().get(header::UPGRADE) != Some(&PROTOCOL) {
        *answer.status_mut() = StatusCode::UPGRADE_REQUIRED;
        answer.headers_mut().insert(header::UPGRADE, PROTOCOL);
        return answer;
    }
    let upgraded = hyper::upgrade::on(request);
    tokio::spawn(async move {
        match upgraded.await {
            Ok(connection) => store.serve_peer(TokioIo::new(connection)).await,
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

/// A cluster as one of its members tells it.
#[derive(Debug, Clone)]
struct Told {
    cluster_id: u64,
    members: Vec<Shown>,
}

/// Asks the other members whether a member without data may start as it was told. Gives what it is then.
///
/// # Errors
/// Why not, in etcd's words where etcd has any.
pub(crate) async fn agree(origin: Origin, tls: Option<&Arc<Tls>>) -> Result<Origin, String> {
    let others = origin.members.iter().filter(|member| member.id != origin.member_id);
    let urls = others.flat_map(|member| &member.peer_urls);
    let told = join_all(urls.map(|url| async move {
        let told = tokio::time::timeout(MEMBERS_TIMEOUT, members(url, tls)).await;
        let told = told.unwrap_or(Err(io::ErrorKind::TimedOut.into())).inspect_err(|error| {
            tracing::debug!(url, %error, "failed to get the member list from peer");
        });
        Some((told.ok()?, is_etcd(url, tls).await.then_some(url)))
    }));
    let (etcds, told): (Vec<_>, Vec<_>) =
        told.await.into_iter().flatten().partition(|(_, etcd)| etcd.is_some());
    // One Keelson member is enough to join by: the address of a lost member may have gone to an etcd.
    if let Some((_, Some(url))) = etcds.first().filter(|_| origin.founds || told.is_empty()) {
        return Err(format!("{url} is a member of an etcd cluster; {NO_MIXED_CLUSTER}"));
    }
    let told: Vec<Told> = told.into_iter().map(|(told, _)| told).collect();
    if !origin.founds {
        return joined(&origin, &told);
    }
    told.iter().try_for_each(|told| may_found(&origin, told))?;
    Ok(origin)
}

/// Whether a member that has served `/members` is an etcd: it does not know [`PATH`], where Keelson demands an upgrade.
async fn is_etcd(url: &str, tls: Option<&Arc<Tls>>) -> bool {
    let response =
        tokio::time::timeout(MEMBERS_TIMEOUT, async { ask(connect(url, tls).await?, get(PATH)).await });
    matches!(response.await, Ok(Ok(response)) if response.status() == StatusCode::NOT_FOUND)
}

async fn members(url: &str, tls: Option<&Arc<Tls>>) -> io::Result<Told> {
    let answer = ask(connect(url, tls).await?, get("/members")).await?;
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    let cluster_id = answer.headers().get("x-etcd-cluster-id").and_then(|id| id.to_str().ok());
    let cluster_id = cluster_id.and_then(|id| u64::from_str_radix(id, 16).ok());
    let cluster_id = cluster_id.ok_or_else(|| invalid("response has no cluster ID"))?;
    let body =
        Limited::new(answer.into_body(), MEMBERS_BYTES_MAX).collect().await.map_err(io::Error::other)?;
    let members = serde_json::from_slice(&body.to_bytes()).map_err(|_| invalid("malformed member list"))?;
    Ok(Told { cluster_id, members })
}

/// Judges a founder without data by what one of the others tells.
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

/// Refuses a member that has been there: it comes back without what it has promised.
fn not_started(member: &Shown) -> Result<(), String> {
    if member.client_urls.is_empty() {
        return Ok(());
    }
    Err(format!("member {:x} has already been bootstrapped", member.id))
}

/// What a member is in a cluster that exists. Some of those who told of it may not have heard of the newest member.
fn joined(origin: &Origin, told: &[Told]) -> Result<Origin, String> {
    let mut reason =
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
            .to_owned();
    for told in told {
        match joined_as_told(origin, told) {
            Ok(joined) => return Ok(joined),
            Err(other) => reason = other,
        }
    }
    Err(reason)
}

fn joined_as_told(origin: &Origin, told: &Told) -> Result<Origin, String> {
    let mismatch = |reason: String| format!("error validating peerURLs: {reason}");
    if told.members.len() != origin.members.len() {
        return Err(mismatch("member count is unequal".to_owned()));
    }
    let sorted = |urls: &[String]| {
        let mut urls = urls.to_vec();
        urls.sort();
        urls
    };
    let mut joined = Origin { cluster_id: told.cluster_id, ..origin.clone() };
    for member in &mut joined.members {
        let wanted = sorted(&member.peer_urls);
        let Some(shown) = told.members.iter().find(|shown| sorted(&shown.peer_urls) == wanted) else {
            return Err(mismatch(format!("unmatched member while checking PeerURLs ({})", wanted.join(","))));
        };
        if member.id == origin.member_id {
            not_started(shown)?;
            joined.member_id = shown.id;
        }
        let Shown { id, name, client_urls, is_learner, .. } = shown.clone();
        *member = Member { id, name, client_urls, is_learner, peer_urls: member.peer_urls.clone() };
    }
    Ok(joined)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Division;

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

    /// A host has several addresses so that one may go.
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
            // The time that there is to connect in.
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
        let origin = Origin {
            cluster_id: 7,
            member_id: 12,
            founds: true,
            members: vec![member(11), member(12)],
            division: Division::default(),
        };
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
        let origin = Origin {
            cluster_id: 7,
            member_id: 2,
            founds: false,
            members: vec![member(1), member(2)],
            division: Division::default(),
        };
        let behind = told(99, &[1], &[1]);
        let joined_well = joined(&origin, &[behind, told(99, &[2, 1], &[1])]).expect("they match");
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
            let error = joined(&origin, &told).expect_err(want);
            assert!(error.contains(want), "{error}");
        }
    }
}
