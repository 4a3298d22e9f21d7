//! Asks the survivor's peers whether a recovery would start a second cluster beside one that runs.

use std::path::Path;

use futures_util::future::join_all;
use raft::request::Member;
use raft::{PeerSurvey, StoppedMember};

use super::rejected;
use crate::errors::ServeError;
use crate::peers::probe::{Port, probe};
use crate::settings::Settings;

/// Rejects a recovery if the peers that run would have a quorum with the survivor. Otherwise returns the peer
/// URLs that accept connections. Those do not prevent it, since a proxy or a hung host may never close them.
pub(super) async fn check_quorum_is_lost(
    member: StoppedMember,
    settings: &Settings,
    path: &Path,
) -> Result<Vec<String>, ServeError> {
    let tls = settings.listen.peer_tls.as_ref();
    let urls =
        member.peers().into_iter().flat_map(|peer| peer.peer_urls.into_iter().map(move |url| (peer.id, url)));
    let probes = urls.map(|(id, url)| async move { (probe(&url, tls).await, id, url) });
    let (mut listening, mut unasked, mut reasons) = (Vec::new(), Vec::new(), Vec::new());
    for (port, id, url) in join_all(probes).await.into_iter().filter(|it| it.0 != Port::Closed) {
        if let Port::Locked(why) = port {
            unasked.push(id);
            reasons.push(format!("{url}: {why}"));
        }
        listening.push(url);
    }
    // A peer that cannot be asked for lack of a certificate may well be serving.
    if !unasked.is_empty() && member.is_quorum_with(&unasked) {
        let (reasons, verb) = (reasons.join("; "), if tls.is_some() { "correct" } else { "pass" });
        return Err(rejected(
            path,
            &format!(
                "other members accept connections, and may have a quorum ({reasons}). Stop them, or {verb} this member's \
             --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or its --config-file, so that they can be asked"
            ),
        ));
    }
    let listed = settings.bootstrap.as_ref().map_or(&[][..], |origin| &origin.members);
    let reason = match member.survey(settings.dialer.clone(), settings.election_ms, listed).await? {
        PeerSurvey::NoQuorum => return Ok(listening),
        PeerSurvey::Quorum(peers) => format!(
            "enough other members are running to have a quorum once this one is back: {}. If you start it as usual, no write is lost. \
             To recover anyway, as after the loss of a replica set, stop all members first. To rehearse, pass --rehearse-into",
            Vec::from_iter(peers.iter().map(describe)).join(", ")
        ),
        PeerSurvey::Recovered(peer) => format!(
            "member {} was already recovered from this cluster, and is running. Recover only one member, and add the others to it \
             with `etcdctl member add` and empty data directories. If this one has newer data, stop that member for good, and run \
             this command again; the writes since the first recovery are then lost",
            describe(&peer)
        ),
        PeerSurvey::Removed(peer) => format!(
            "member {} is running, and reports that this member was removed, or left behind by a forced start or a recovery. To \
             rejoin, add it again with an empty data directory. To continue from its data instead, stop that cluster for good, and \
             run this command again",
            describe(&peer)
        ),
        _ => "a running peer knows this member with another data directory, which may have newer writes. Check --data-dir. To \
              continue from this one, stop all members for good, and run this command again"
            .to_owned(),
    };
    Err(rejected(path, &reason))
}

fn describe(Member { id, name, peer_urls, .. }: &Member) -> String {
    let name = if name.is_empty() { format!("{id:x}") } else { name.escape_debug().to_string() };
    format!("{name} ({})", peer_urls.join(", "))
}
