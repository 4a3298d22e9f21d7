//! `keelson ranges move`: moves a key range to another raft group. A move within a replica set is complete
//! when the request returns. A move to another set continues in the background.

use crate::client::{Client, ClientOptions};
use crate::commands::groups::received;
use crate::commands::sets::follow;
use crate::commands::{Failure, output};
use crate::protocol::pb::keelsonpb::{
    OwnedRange, RangeListRequest, RangeMove, RangeMoveRequest, SetListResponse,
};

/// Moves the range of `key` to `group`; returns all ranges.
pub(super) async fn run(
    options: &ClientOptions,
    key: &str,
    group: u32,
    waits: bool,
) -> Result<Vec<OwnedRange>, Failure> {
    let mut client = Client::connect(options).await?;
    let request = RangeMoveRequest { key: key.to_owned().into(), group };
    received(&client, client.groups().range_move(request).await)?;
    let started = follow::find(&client, key.as_bytes(), group).await?;
    match &started {
        Some(started) if waits => {
            let is_same = |moving: &RangeMove| (&moving.key, moving.to_group) == (&started.key, group);
            follow::until(options, |status: &SetListResponse| Ok(!status.moves.iter().any(is_same))).await?;
            client = Client::connect(options).await?;
        }
        Some(RangeMove { to_set, .. }) => {
            output::report(&format!(
                "the move to set {to_set} is queued; follow it with: keelson sets moves --wait"
            ));
        }
        None => {}
    }
    let ranges = received(&client, client.groups().range_list(RangeListRequest {}).await)?.ranges;
    follow::check_completed(started.filter(|_| waits).as_slice(), &ranges)?;
    Ok(ranges)
}
