//! Waits until key ranges have finished moving between replica sets, and reports the progress on stderr.
//!
//! A move is recorded in the replicated state, so it continues if this command exits, its endpoint fails or
//! the leader changes. The command therefore reconnects after a lost connection, and keeps waiting.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::report;
use crate::client::{Client, ClientError, ClientOptions};
use crate::commands::{Failure, output};
use crate::protocol::pb::keelsonpb::{OwnedRange, RangeMove, SetListRequest, SetListResponse};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum time between two progress lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long all endpoints may be unresponsive before waiting for a move fails.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(60);

/// Finds the running or queued move between replica sets that transfers `key` to `group`.
pub(in crate::commands) async fn find(
    client: &Client,
    key: &[u8],
    group: u32,
) -> Result<Option<RangeMove>, Failure> {
    let status = client.sets().set_list(SetListRequest::default()).await.map_err(ClientError::from)?;
    let has_key =
        |moving: &RangeMove| moving.key <= key && (moving.range_end.is_empty() || moving.range_end > key);
    Ok(status.into_inner().moves.into_iter().find(|moving| moving.to_group == group && has_key(moving)))
}

/// Polls the status of the replica sets, reporting progress, and returns the first one that satisfies
/// `is_done`.
pub(in crate::commands) async fn until(
    options: &ClientOptions,
    is_done: impl Fn(&SetListResponse) -> Result<bool, Failure>,
) -> Result<SetListResponse, Failure> {
    let (mut options, mut client, mut responded) = (options.clone(), None, Instant::now());
    let (mut last_line, mut reported) = (String::new(), Instant::now());
    loop {
        let line = match list(&mut options, &mut client).await {
            Ok(status) if is_done(&status)? => return Ok(status),
            Ok(status) => {
                responded = Instant::now();
                report::progress(&status)
            }
            Err(error) if error.is_retryable() && responded.elapsed() < UNAVAILABLE_MAX => {
                format!("Retrying: {error}")
            }
            Err(error) => {
                return Err(Failure::failed(&format!(
                    "{error}; the moves go on, and `keelson sets moves` shows them"
                )));
            }
        };
        if line != last_line && reported.elapsed() >= REPORT_INTERVAL {
            output::report(&line);
            (last_line, reported) = (line, Instant::now());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that `moves`, which have left the queue, were not cancelled: each of their ranges must belong to
/// one of its target groups.
pub(in crate::commands) fn check_completed(
    moves: &[RangeMove],
    ranges: &[OwnedRange],
) -> Result<(), Failure> {
    let is_left_behind = |range: &OwnedRange| {
        let mut moves = moves.iter().filter(|moving| overlaps(range, moving)).peekable();
        moves.peek().is_some() && moves.all(|moving| moving.to_group != range.group)
    };
    if ranges.iter().any(is_left_behind) {
        return Err(Failure::failed(
            &"the move was cancelled; `keelson ranges` shows how far it got, and `keelson ranges plan` whether it lacked space",
        ));
    }
    Ok(())
}

fn overlaps(range: &OwnedRange, moving: &RangeMove) -> bool {
    (range.range_end.is_empty() || moving.key < range.range_end)
        && (moving.range_end.is_empty() || range.key < moving.range_end)
}

/// Lists the replica sets. Reuses the connection in `kept`, and prefers another endpoint after an error.
async fn list(
    options: &mut ClientOptions,
    kept: &mut Option<Client>,
) -> Result<SetListResponse, ClientError> {
    let client = match kept.take() {
        Some(client) => client,
        None => Client::connect(options).await?,
    };
    options.demote(client.endpoint());
    let listed = timeout(REQUEST_TIMEOUT, client.sets().set_list(SetListRequest::default())).await;
    let status = listed.map_err(|_| ClientError::Unreachable("timed out".to_owned()))??.into_inner();
    *kept = Some(client);
    Ok(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_left_behind_show_a_cancellation() {
        let ranges = [("", "m", 1), ("m", "p", 2), ("p", "", 1)].map(|(key, end, group)| OwnedRange {
            key: key.into(),
            range_end: end.into(),
            group,
            ..Default::default()
        });
        for (end, want, why) in [("p", true, "complete"), ("", false, "stopped at p")] {
            let moving =
                RangeMove { key: "m".into(), range_end: end.into(), to_group: 2, ..Default::default() };
            assert_eq!(check_completed(&[moving], &ranges).is_ok(), want, "{why}");
        }
    }
}
