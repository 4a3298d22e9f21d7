//! Selects one member of each replica set for a backup, and opens a checkpoint (a consistent copy of the
//! storage files) on it.
//!
//! Backups of the same member share their files, so members are tried in a fixed order: the endpoints as
//! listed, then the advertised client URLs by member ID. A member that has a leader is preferred, since it
//! catches up before it creates the checkpoint. Learners are skipped.

use futures_util::future::{join_all, try_join_all};
use raft::sets::SetId;
use tokio::time::timeout;
use tonic::Status;

use super::source::Source;
use super::{BackupError, Result};
use crate::client::{Client, ClientError, ClientOptions, Rank, STATUS_TIMEOUT};
use crate::protocol::checkpoints::{NeededSets, SETS};
use crate::protocol::pb::etcdserverpb::{ResponseHeader, StatusRequest};

/// Extracts the replica sets that a backup must cover from `error`, if a member refused the checkpoint
/// because it has only one set's keys.
pub(super) fn needed(error: &BackupError) -> Option<NeededSets> {
    let BackupError::Store(ClientError::Refused(status)) = error else { return None };
    let sets: NeededSets = serde_json::from_slice(status.metadata().get(SETS)?.as_bytes()).ok()?;
    (!sets.is_empty()).then_some(sets)
}

/// Opens a checkpoint on one member of each replica set.
pub(super) async fn open(client: &Client, options: &ClientOptions, sets: &NeededSets) -> Result<Vec<Source>> {
    let chosen = choose(client, options, sets, "").await?;
    let open = async |(set, member): &(SetId, Client)| {
        Source::open(member, Some(*set)).await.map_err(|error| match error {
            BackupError::Store(ClientError::Refused(status)) => {
                let text = format!(
                    "replica set {set} at {}: {}",
                    member.endpoint(),
                    status.message().trim_start_matches("keelson: ")
                );
                ClientError::from(Status::new(status.code(), text)).into()
            }
            error => error,
        })
    };
    try_join_all(chosen.iter().map(open)).await
}

/// Connects to one member of each replica set. Among equals, the one at the endpoint `avoided` comes last.
pub(super) async fn choose(
    client: &Client,
    options: &ClientOptions,
    sets: &NeededSets,
    avoided: &str,
) -> std::result::Result<Vec<(SetId, Client)>, ClientError> {
    let cluster_id = Candidate::ask(client.clone()).await?.header.cluster_id;
    let members = client.known_members().await?;
    // If the given endpoint uses TLS, credentials must not be sent to another in plain text.
    let is_safe = |url: &&String| options.is_secure(url) || !options.is_secure(client.endpoint());
    let listed = Candidate::all(options, options.endpoints.iter()).await;
    let choose = async |(set, ids): (&SetId, &Vec<u64>)| {
        let is_in_set =
            |it: &&Candidate| it.header.cluster_id == cluster_id && ids.contains(&it.header.member_id);
        let mut found = listed.clone();
        if !found.iter().flatten().filter(is_in_set).any(|it| it.rank == Rank::Ready) {
            let urls = members
                .iter()
                .filter(|member| ids.contains(&member.id))
                .flat_map(|member| &member.client_ur_ls);
            found.extend(Candidate::all(options, urls.filter(is_safe)).await);
        }
        // Without a leader no member catches up, so the most advanced is best.
        let rank = |it: &&Candidate| {
            let lag = if it.rank == Rank::Ready { i64::MIN } else { it.header.revision.saturating_neg() };
            (lag, it.client.endpoint() == avoided)
        };
        let best = found.iter().flatten().filter(is_in_set).min_by_key(rank);
        best.map(|best| (*set, best.client.clone())).ok_or_else(|| {
            let reasons = found.iter().filter_map(|it| it.as_ref().err()).map(|reason| format!("\n  {reason}"));
            ClientError::Unreachable(format!(
                "no member of replica set {set} responds, and a backup needs one of each set; start one, or add its client URL to \
                 --endpoints. If the set is lost, use --from-data-dir{}",
                reasons.collect::<String>()
            ))
        })
    };
    try_join_all(sets.iter().map(choose)).await
}

/// A reachable member that may be chosen to provide its replica set's checkpoint.
#[derive(Clone)]
struct Candidate {
    client: Client,
    header: ResponseHeader,
    rank: Rank,
}

impl Candidate {
    /// Connects to all endpoints at once. Returns the reason for each one that fails.
    async fn all(
        options: &ClientOptions,
        endpoints: impl Iterator<Item = &String>,
    ) -> Vec<std::result::Result<Candidate, String>> {
        let connect = async |endpoint: &String| {
            let asked = async { Candidate::ask(Client::connect(&options.only(endpoint)).await?).await };
            asked.await.map_err(|error| match error {
                ClientError::Unreachable(reason) => reason,
                error => format!("{}: {error}", endpoint.escape_debug()),
            })
        };
        join_all(endpoints.map(connect)).await
    }

    async fn ask(client: Client) -> std::result::Result<Candidate, ClientError> {
        let silent = |_| {
            ClientError::Unreachable(format!("{}: no status within {STATUS_TIMEOUT:?}", client.endpoint()))
        };
        let status = timeout(STATUS_TIMEOUT, client.maintenance().status(StatusRequest {}))
            .await
            .map_err(silent)??
            .into_inner();
        let rank = Rank::of(client.endpoint(), &status)?;
        Ok(Candidate { client, header: status.header.unwrap_or_default(), rank })
    }
}
