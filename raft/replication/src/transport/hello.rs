//! Implements the handshake (hello) of a peer connection, which identifies both sides. Nothing else is sent
//! until both have accepted.
//!
//! A member is identified by its member ID and by a random store ID, generated when its store was created. A
//! member that lost its data has a new store ID, and may have forgotten votes and acknowledged entries. So
//! every peer that knew the old store rejects it under the old member ID, whichever side dials. The log
//! records all store IDs. Until a member's store ID is in the log, its peers remember the first one that it
//! presents.
//!
//! A removed member is notified once its removal is committed, since it may not learn of it otherwise. An
//! unknown member with the right cluster ID is accepted: it may have been added while this member was down,
//! and may deliver the entry that says so. A forced cluster is stricter: see `ancestry`.
//!
//! The dialling side also sends its peer URLs. A member that was down may have no address for it, or a stale
//! one. It could then never request that peer's vote, and without a leader it would never learn the address.
//!
//! VERSIONS. A hello and its response end with an [`Announcement`] of the sender's range of format versions.
//! Each side rejects the other if their ranges do not overlap, or its release is too old. A rejection must stay
//! readable for that side, so [`FORMAT`] and the front of both messages never change.
//!
//! GROUPS. The hello of a connection for a group other than home has that group's id after the announcement.
//! The ID only selects the shard that runs the connection, so a member that ignores it still serves the
//! connection correctly. A member of a forced cluster always sends the ID, followed by its fork digest.
//!
//! ELECTION TIMEOUT. A response has the sender's election timeout in milliseconds after the announcement, for
//! leader placement.
//!
//! RECOVERIES. In a rejection by a member of a recovered cluster, its [`Descent`] follows the announcement. A
//! hello to member [`NO_MEMBER`] serves only to get that rejection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use super::ancestry::{Ancestry, Descent, Removal};
use super::traffic::Traffic;
use crate::local::identity::has_same_flags;
use crate::local::{Announcement, Versions, set_disagreement};
use crate::types::{Error, HOME, TRANSFERS};

/// The magic number at the start of every handshake request.
const MAGIC: u32 = 0x4b50_4545;
/// Version of the hello and of frames; unrelated to format versions.
const FORMAT: u32 = 3;
/// An ID that no member has.
pub(super) const NO_MEMBER: u64 = 0;

/// A peer's membership status, as this member knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Known {
    /// The peer was removed from the cluster.
    Removed,
    /// The peer is a member, with this store ID.
    Member(u64),
    /// The peer cannot be admitted now, for example because its store ID could not be persisted. Holds the
    /// error text.
    Unsure(String),
}

/// Why a connection is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The dialling member was removed from the cluster.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// The member with this ID has a different store ID than before, so it has lost its data.
    #[error(
        "member {0:x} lost its data and possibly acknowledged writes; remove it from the cluster and add it again"
    )]
    Wiped(u64),
    /// Any other reason for the rejection, as text.
    #[error("{0}")]
    For(String),
    /// The two members have no format version in common. Sent as [`Refused::For`].
    #[error("{0}")]
    #[serde(skip)]
    Version(String),
    /// A [`Refused::Removed`] as its receiver passes it to [`Us::shut_out`]. Never sent.
    #[error("member {:x} reports that this member was removed", .0.peer)]
    #[serde(skip)]
    RemovedBy(Removal),
}

impl Refused {
    /// Returns the error that stops this member, for a rejection that is passed to [`Us::shut_out`].
    pub fn fatal_error(&self) -> Error {
        if matches!(self, Refused::Removed | Refused::RemovedBy(_)) { Error::Removed } else { Error::Wiped }
    }
}

/// This member's identity, and its callbacks for looking up peers.
#[derive(Clone)]
pub struct Us {
    pub cluster_id: u64,
    pub member_id: u64,
    pub store_id: u64,
    /// Per-peer traffic counters.
    pub traffic: Arc<Traffic>,
    /// The versions that this member and its peers announce.
    pub versions: Arc<Versions>,
    pub ancestry: Ancestry,
    /// Looks up a member by ID. The second argument is the store ID that it presents, which is used if none
    /// is known yet.
    pub known: Arc<dyn Fn(u64, u64) -> Known + Send + Sync>,
    /// The recorded store ID of a member, if any.
    pub met: Arc<dyn Fn(u64) -> Option<u64> + Send + Sync>,
    /// This member's peer URLs.
    pub urls: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Called with the peer URLs that an admitted member has announced.
    pub reached_at: Arc<dyn Fn(u64, Vec<String>) + Send + Sync>,
    /// Called when a peer reports that this member was removed, or has lost its data.
    pub shut_out: Arc<dyn Fn(&Refused) + Send + Sync>,
}

impl Us {
    /// An identity that trusts every peer's claims, and ignores all notifications.
    pub(super) fn trusting(cluster_id: u64, member_id: u64, store_id: u64) -> Us {
        Us {
            cluster_id,
            member_id,
            store_id,
            traffic: Arc::default(),
            versions: Arc::default(),
            ancestry: Ancestry::default(),
            known: Arc::new(|_, store| Known::Member(store)),
            met: Arc::new(|_| None),
            urls: Arc::new(Vec::new),
            reached_at: Arc::new(|_, _| {}),
            shut_out: Arc::new(|_| {}),
        }
    }
}

/// The dialling side's handshake request, followed by its peer URLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    magic: u32,
    format: u32,
    cluster_id: u64,
    from: u64,
    store_id: u64,
    to: u64,
    /// The receiver's store ID, if the sender knows it.
    to_store: Option<u64>,
}

/// The handshake response: the receiver's store ID, or the reason for the rejection.
type Welcome = Result<u64, Refused>;

/// The result of checking a hello: the dialling member's ID or the reason for its rejection, and the encoded
/// response.
pub(super) type Verdict = (Result<u64, Refused>, Vec<u8>);

impl Hello {
    pub(super) fn new(us: &Us, to: u64) -> Hello {
        let Us { cluster_id, member_id, store_id, .. } = *us;
        let to_store = (us.met)(to);
        Hello { magic: MAGIC, format: FORMAT, cluster_id, from: member_id, store_id, to, to_store }
    }

    pub(super) fn encode(&self, urls: &[String]) -> Vec<u8> {
        postcard::to_allocvec(&(self, urls)).expect("plain data")
    }
}

/// Decodes the version announcement at the end of a handshake request or response; `None` if the peer sent
/// none.
fn announcement(rest: &[u8]) -> Result<Option<Announcement>, Refused> {
    let announced = (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose();
    announced.map_err(|_| Refused::For("malformed announcement of versions".to_owned()))
}

/// The raft group that a validated handshake request names; the home group if it names none.
pub(super) fn group_of(hello: &[u8]) -> GroupId {
    postcard::from_bytes::<(Hello, Vec<String>, Announcement, GroupId)>(hello)
        .map_or(HOME, |(.., group)| group)
}

/// Appends this member's election timeout to the handshake response.
pub(super) fn with_election_timeout((judged, welcome): Verdict, timeout: Duration) -> Verdict {
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    (judged, postcard::to_extend(&timeout_ms, welcome).expect("plain data"))
}

/// The election timeout in a handshake response; `None` if it is malformed.
pub(super) fn election_timeout_of(welcome: &[u8]) -> Option<Duration> {
    let (.., timeout_ms) = postcard::from_bytes::<(Welcome, Announcement, u64)>(welcome).ok()?;
    Some(Duration::from_millis(timeout_ms))
}

/// The descent in a handshake response; `None` unless it is a rejection by a member of a recovered cluster.
pub(super) fn descent_of(welcome: &[u8]) -> Option<Descent> {
    let ((welcome, _), rest) = postcard::take_from_bytes::<(Welcome, Announcement)>(welcome).ok()?;
    welcome.err().and_then(|_| Descent::decode(rest))
}

impl Us {
    /// Encodes the handshake request to member `to`.
    pub(super) fn hello(&self, to: u64) -> Vec<u8> {
        let hello = Hello::new(self, to).encode(&(self.urls)());
        postcard::to_extend(&self.versions.announcement(), hello).expect("plain data")
    }

    /// Encodes the handshake request to member `to`, on a connection for `group`.
    pub(super) fn hello_for(&self, to: u64, group: GroupId) -> Vec<u8> {
        let hello = self.hello(to);
        match (self.ancestry.fork_digest)() {
            0 if group == HOME => hello,
            0 => postcard::to_extend(&group, hello).expect("plain data"),
            digest => postcard::to_extend(&(group, digest), hello).expect("plain data"),
        }
    }

    /// Validates a peer's handshake request, and builds the response.
    pub(super) fn judge(&self, bytes: &[u8]) -> Verdict {
        self.verdict(self.admit(bytes))
    }

    /// Checks a hello on a member that is rebuilding its store. It rejects raft's connections, so that peers
    /// count it as down.
    pub(super) fn judge_transfer(&self, bytes: &[u8]) -> Verdict {
        self.verdict(self.admit(bytes).and_then(|from| match group_of(bytes) {
            TRANSFERS => Ok(from),
            _ => Err(Refused::For("the member is rebuilding its store".to_owned())),
        }))
    }

    fn verdict(&self, judged: Result<u64, Refused>) -> Verdict {
        let welcome: Welcome = match &judged {
            Ok(_) => Ok(self.store_id),
            Err(Refused::Version(reason)) => Err(Refused::For(reason.clone())),
            Err(reason) => Err(reason.clone()),
        };
        let response = postcard::to_allocvec(&(welcome, self.versions.announcement())).expect("plain data");
        match self.ancestry.descent(self.cluster_id).filter(|_| judged.is_err()) {
            Some(descent) => (judged, postcard::to_extend(&descent, response).expect("plain data")),
            None => (judged, response),
        }
    }

    fn admit(&self, bytes: &[u8]) -> Result<u64, Refused> {
        let refused = |reason: &str| Err(Refused::For(reason.to_owned()));
        let begins = postcard::take_from_bytes::<(u32, u32)>(bytes);
        match begins {
            Ok(((MAGIC, FORMAT), _)) => {}
            Ok(((MAGIC, format), _)) => {
                return refused(&format!("unsupported peer protocol version {format}, expected {FORMAT}"));
            }
            _ => return refused("not a Keelson member"),
        }
        let Ok((hello, rest)) = postcard::take_from_bytes::<Hello>(bytes) else {
            return refused("malformed handshake request");
        };
        if hello.cluster_id != self.cluster_id {
            if hello.to == self.member_id && self.ancestry.former_clusters.contains(&hello.cluster_id) {
                return Err(Refused::Removed);
            }
            if hello.to == NO_MEMBER {
                return refused(&format!(
                    "member {:x} was recovered as a new cluster, and checks whether its former peers were recovered too",
                    hello.from
                ));
            }
            let other_data = has_same_flags(hello.cluster_id, self.cluster_id).then_some(
                if self.ancestry.former_clusters.is_empty() {
                    "the members were bootstrapped from different data: restore all from the same backup, or import all from the same source, with the same bump and cluster flags, and with the same release and --value-compression flags"
                } else {
                    "this cluster was recovered, and the remote member belongs to another history: stop it, and add it again with an empty data directory and --initial-cluster-state=existing. If both were just restored, restore all members from the same backup instead, and with the same bump"
                },
            );
            let why = other_data.or_else(|| set_disagreement(hello.cluster_id, self.cluster_id));
            let why = why.map_or_else(String::new, |why| format!("; {why}"));
            return refused(&format!(
                "cluster ID mismatch: local {:x}, remote {:x}{why}",
                self.cluster_id, hello.cluster_id
            ));
        }
        let Ok((urls, rest)) = postcard::take_from_bytes(rest) else {
            return refused("malformed URLs in handshake request");
        };
        let fork_digest = postcard::from_bytes::<(Announcement, GroupId, u64)>(rest).map_or(0, |it| it.2);
        // Check versions before the store ID is persisted: a rejected member may return upgraded, with an
        // empty directory.
        self.negotiate(hello.from, announcement(rest)?)?;
        if self.ancestry.excludes(hello.from, fork_digest) {
            return refused(&format!(
                "member {:x} is unknown to this cluster, which was forced; if it belongs to the old cluster, stop it for good",
                hello.from
            ));
        }
        if hello.to != self.member_id {
            return refused(&format!("this is member {:x}, not {:x}", self.member_id, hello.to));
        }
        self.check(hello.from, hello.store_id)?;
        if hello.to_store.is_some_and(|store| store != self.store_id) {
            (self.shut_out)(&Refused::Wiped(self.member_id));
            return Err(Refused::Wiped(self.member_id));
        }
        (self.reached_at)(hello.from, urls);
        Ok(hello.from)
    }

    /// Records a peer's versions, and rejects it if it has none in common with this member.
    fn negotiate(&self, member: u64, announced: Option<Announcement>) -> Result<(), Refused> {
        self.versions.record(member, announced);
        self.versions.conflict(self.member_id, member).map_or(Ok(()), |reason| Err(Refused::Version(reason)))
    }

    /// Checks the response to a hello that was sent to member `to`.
    pub(super) fn welcomed(&self, to: u64, bytes: &[u8]) -> io::Result<()> {
        let refused = |reason: Refused| io::Error::new(io::ErrorKind::PermissionDenied, reason);
        let (welcome, rest): (Welcome, _) = postcard::take_from_bytes(bytes)
            .map_err(|_| refused(Refused::For("malformed handshake response".to_owned())))?;
        match &welcome {
            Err(Refused::Removed) => {
                let is_recovery =
                    descent_of(bytes).is_some_and(|it| it.former_clusters.contains(&self.cluster_id));
                (self.shut_out)(&Refused::RemovedBy(Removal { peer: to, is_recovery }));
            }
            // The peer may also report this about itself.
            Err(reason @ Refused::Wiped(id)) if *id == self.member_id => (self.shut_out)(reason),
            _ => {}
        }
        let negotiated = announcement(rest).and_then(|announced| self.negotiate(to, announced));
        let store_id = welcome.map_err(refused)?;
        negotiated.map_err(refused)?;
        self.check(to, store_id).map_err(refused)
    }

    fn check(&self, member: u64, store_id: u64) -> Result<(), Refused> {
        match (self.known)(member, store_id) {
            Known::Removed => Err(Refused::Removed),
            Known::Member(known) if known != store_id => Err(Refused::Wiped(member)),
            Known::Unsure(reason) => Err(Refused::For(reason)),
            Known::Member(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::golden;

    fn us(cluster_id: u64, member_id: u64, store_id: u64) -> Us {
        let known = |id, store| match id {
            1 | 2 => Known::Member(id * 10),
            3 => Known::Member(store),
            5 => Known::Removed,
            _ => Known::Member(store),
        };
        let met = |id| (id == 2).then_some(20);
        Us { known: Arc::new(known), met: Arc::new(met), ..Us::trusting(cluster_id, member_id, store_id) }
    }

    #[test]
    fn only_members_with_their_own_data_are_let_in() {
        let here = us(7, 1, 10);
        for (from, to, want, why) in [
            (us(7, 2, 20), 1, Ok(2), "a member"),
            (us(7, 3, 99), 1, Ok(3), "one that was never met"),
            (us(7 << 32, 2, 20), 1, Err("cluster ID mismatch: local 7, remote 700000000"), "another cluster"),
            (us(8, 2, 20), 1, Err("restore all from the same backup"), "one that began with other data"),
            (us(7, 2, 20), 3, Err("this is member 1"), "an address that is another member's"),
            (us(7, 4, 40), 1, Ok(4), "one that is newer than what is known here"),
            (us(7, 2, 21), 1, Err("lost its data"), "a member on another store"),
            (us(7, 5, 50), 1, Err("permanently removed"), "one that was removed"),
        ] {
            let (judged, answer) = here.judge(&from.hello(to));
            let welcomed = from.welcomed(to, &answer);
            match want {
                Ok(member) => {
                    assert_eq!(judged, Ok(member), "{why}");
                    welcomed.expect(why);
                }
                Err(reason) => {
                    assert!(judged.expect_err(why).to_string().contains(reason), "{why}");
                    assert!(
                        welcomed.expect_err(why).to_string().contains(reason),
                        "{why}: the reason is told"
                    );
                }
            }
        }
    }

    #[test]
    fn who_was_removed_or_wiped_hears_of_it() {
        let told = Arc::new(AtomicBool::new(false));
        let noted = Arc::clone(&told);
        let shut_out = Arc::new(move |_: &Refused| noted.store(true, Ordering::SeqCst));
        for (from, want) in [(us(7, 4, 40), false), (us(7, 5, 50), true), (us(7, 2, 21), true)] {
            let from = Us { shut_out: Arc::clone(&shut_out) as _, ..from };
            let (_, answer) = us(7, 1, 10).judge(&from.hello(1));
            assert_eq!(from.welcomed(1, &answer).is_err(), want, "member {}", from.member_id);
            assert_eq!(told.swap(false, Ordering::SeqCst), want, "member {}", from.member_id);
        }
        // Also if it is dialled: one that founded the cluster alone knows of nobody else.
        let wiped = Us { shut_out, ..us(7, 2, 21) };
        let whole = Us { shut_out: Arc::clone(&wiped.shut_out), ..us(7, 1, 10) };
        let (judged, answer) = wiped.judge(&whole.hello(2));
        assert_eq!((judged, told.swap(false, Ordering::SeqCst)), (Err(Refused::Wiped(2)), true));
        whole.welcomed(2, &answer).expect_err("it is wiped");
        assert!(!told.load(Ordering::SeqCst), "who dials it is not");
    }

    #[test]
    fn a_member_that_lost_its_data_is_not_dialled_either() {
        let (_, answer) = us(7, 2, 21).judge(&us(7, 1, 10).hello(2));
        let refused = us(7, 1, 10).welcomed(2, &answer).expect_err("its store is another");
        assert!(refused.to_string().contains("lost its data"));
    }

    #[test]
    fn who_is_let_in_is_reached_where_it_says() {
        let told = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let book = Arc::clone(&told);
        let here = Us { reached_at: Arc::new(move |id, urls| book.lock().push((id, urls))), ..us(7, 1, 10) };
        let urls = || vec!["http://four:2380".to_owned()];
        let hello_from = |us: Us| Us { urls: Arc::new(urls), ..us }.hello(1);
        here.judge(&hello_from(us(7, 4, 40))).0.expect("it is let in");
        here.judge(&hello_from(us(7, 5, 50))).0.expect_err("it was removed");
        assert_eq!(*told.lock(), [(4, urls())]);
    }

    #[test]
    fn a_release_before_0_2_0_is_rejected_with_the_way_to_upgrade() {
        let (here, way) =
            (us(7, 1, 10), "upgrade all members to 0.2.0 first, or stop all members and start them on");
        // Release 1068678 announces nothing, and reads only the front of the response.
        let told: Welcome = postcard::from_bytes(&here.judge(&golden::bytes_of("HELLO")).1).unwrap();
        assert!(matches!(&told, Err(Refused::For(text)) if text.contains(way)), "{told:?}");
        let dialled = us(7, 2, 20).welcomed(1, &golden::bytes_of("HELLO.response"));
        assert!(dialled.unwrap_err().to_string().contains(way));

        for (release, max, want) in [
            ("0.1.6", 9_u32, Some(way)),
            ("0.1.10", 10, Some(way)),
            ("0.2.0", 9, Some("supports cluster versions up to 9, but this release requires 10")),
            ("0.2.0", 10, None),
            ("0.10.0", 10, None),
        ] {
            // A later release may announce more.
            let announcement = (2_u32, (10_u32, max, release, "commit"), "more");
            let hello = postcard::to_extend(&announcement, golden::bytes_of("HELLO")).unwrap();
            let welcome = postcard::to_extend(&announcement, golden::bytes_of("HELLO.response")).unwrap();
            let accepted = here.judge(&hello).0.err().map(|it| it.to_string());
            let dialled = us(7, 2, 20).welcomed(1, &welcome).err().map(|it| it.to_string());
            for reason in [accepted, dialled] {
                let is_right = reason
                    .as_ref()
                    .zip(want)
                    .map_or(reason.as_deref() == want, |(it, want)| it.contains(want));
                assert!(is_right, "{release}, held at {max}: {reason:?}");
            }
        }
        let cut = here.judge(&[golden::bytes_of("HELLO"), vec![3]].concat()).0;
        assert!(cut.unwrap_err().to_string().contains("malformed announcement"));
    }

    #[test]
    fn a_response_ends_with_the_election_timeout() {
        let (here, from, timeout) = (us(7, 1, 10), us(7, 2, 20), Duration::from_millis(300));
        let (judged, earlier) = here.judge(&from.hello(1));
        let (_, welcome) = with_election_timeout((judged, earlier.clone()), timeout);
        assert_eq!(welcome, [&earlier[..], &[0xac, 0x02]].concat());
        from.welcomed(1, &welcome).unwrap();
        assert_eq!(election_timeout_of(&welcome), Some(timeout));
    }

    #[test]
    fn a_hello_names_a_group_other_than_home_at_its_end() {
        let (here, from) = (us(7, 1, 10), us(7, 2, 20));
        for (hello, want, why) in
            [(from.hello_for(1, HOME), HOME, "the home group"), (from.hello_for(1, 3), 3, "another group")]
        {
            assert_eq!((here.judge(&hello).0, group_of(&hello)), (Ok(2), want), "{why}");
        }
        assert_eq!(from.hello_for(1, HOME), from.hello(1));
        assert_eq!(from.hello_for(1, 3), [from.hello(1), vec![3]].concat());
    }

    #[test]
    fn members_of_an_abandoned_history_are_rejected() {
        let forked = |us: Us, digest: u64| {
            let (fork_digest, is_listed) = (Arc::new(move || digest), Arc::new(|id: u64| id == 2));
            Us { ancestry: Ancestry { fork_digest, is_listed, former_clusters: [6].into() }, ..us }
        };
        let here = forked(us(7, 1, 10), 9);
        for (from, digest, is_admitted, why) in [
            (4, 9, true, "it was added to the forced cluster while this member was down"),
            (4, 0, false, "it was added to the old cluster"),
            (4, 8, false, "the old cluster was forced too"),
            (2, 0, true, "a listed member that has yet to apply the force"),
        ] {
            for group in [HOME, 3] {
                let hello = forked(us(7, from, from * 10), digest).hello_for(1, group);
                assert_eq!((here.judge(&hello).0.is_ok(), group_of(&hello)), (is_admitted, group), "{why}");
            }
        }
        assert_eq!(here.judge(&us(6, 4, 40).hello(1)).0, Err(Refused::Removed), "from before a recovery");
    }

    #[test]
    fn a_recovered_member_tells_an_old_member_from_a_removed_one() {
        let ancestry = Ancestry { former_clusters: [6].into(), ..Ancestry::default() };
        let here = Us { ancestry, ..us(7, 1, 10) };
        for (cluster_id, is_recovery) in [(6, true), (7, false)] {
            let told = Arc::new(parking_lot::Mutex::new(None));
            let noted = Arc::clone(&told);
            let shut_out = Arc::new(move |reason: &Refused| *noted.lock() = Some(reason.clone()));
            let from = Us { shut_out, ..us(cluster_id, 5, 50) };
            let (_, response) = with_election_timeout(here.judge(&from.hello(1)), Duration::from_secs(1));
            from.welcomed(1, &response).unwrap_err();
            assert_eq!(*told.lock(), Some(Refused::RemovedBy(Removal { peer: 1, is_recovery })));
            let earlier = us(7, 1, 10).judge(&us(7, 5, 50).hello(1)).1;
            let descent = [0xc3, 0x8a, 0xc9, 0xda, 0x04, 7, 1, 6];
            assert_eq!(
                response,
                [&earlier[..], &descent, &[0xe8, 0x07]].concat(),
                "the descent precedes the election timeout"
            );
        }
        assert!(descent_of(&here.judge(&us(7, 2, 20).hello(1)).1).is_none(), "only a rejection has one");
        let timeout = Duration::from_millis(u64::MAX);
        assert!(descent_of(&with_election_timeout(us(7, 1, 10).judge(&[]), timeout).1).is_none());
    }

    #[test]
    fn nonsense_is_refused() {
        let here = us(7, 1, 10);
        let mut other = Hello::new(&us(7, 2, 20), 1);
        other.format = 9;
        let whole = Hello::new(&us(7, 2, 20), 1).encode(&[]);
        for (bytes, reason) in [
            (Vec::new(), "not a Keelson member"),
            (b"GET / HTTP/1.1".to_vec(), "not a Keelson member"),
            (other.encode(&[]), "protocol version 9"),
            (whole[..whole.len() - 2].to_vec(), "malformed"),
            ([&whole[..whole.len() - 1], &[9]].concat(), "malformed URLs"),
        ] {
            assert!(here.judge(&bytes).0.expect_err(reason).to_string().contains(reason), "{reason}");
        }
    }
}
