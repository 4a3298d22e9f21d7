//! The operations on all loaded keys, and the checks of their effects.

use std::time::{Duration, Instant};

use super::fixture::{Fixture, LEASE, PREFIX};
use crate::cli::Operation;
use crate::client::Failure;
use crate::client::wire::{self, path};
use crate::clock;

const EXPIRY_TTL: Duration = Duration::from_secs(8);
const REVOCATION_TTL: Duration = Duration::from_secs(86_400);
/// The interval between checks whether an expiry or a move has ended.
const POLL: Duration = Duration::from_millis(50);

/// The TTL of the lease that the keys need for `operation`, if they need one.
pub(super) fn lease_ttl(operation: Operation) -> Option<Duration> {
    match operation {
        Operation::Revocation => Some(REVOCATION_TTL),
        Operation::Expiry => Some(EXPIRY_TTL),
        _ => None,
    }
}

pub(super) fn keeps_keys(operation: Operation) -> bool {
    matches!(operation, Operation::Comparison | Operation::Guard | Operation::Move)
}

/// Runs `operation` to its end. An expiry advances `start` to the lease's deadline.
pub(super) async fn run(fixture: &Fixture, operation: Operation, start: &mut Instant) -> Result<(), Failure> {
    match operation {
        Operation::Comparison | Operation::Guard => compare(fixture, operation, true).await,
        Operation::Move => {
            for request in moves(fixture) {
                fixture.call::<()>(path::RANGE_MOVE, &request).await?;
            }
            while !fixture.call::<wire::SetListResponse>(path::SET_LIST, &()).await?.moves.is_empty() {
                tokio::time::sleep(POLL).await;
            }
            Ok(())
        }
        Operation::Deletion => {
            let request = wire::delete_prefix(PREFIX);
            let wire::DeleteRangeResponse { deleted, .. } =
                fixture.call(path::DELETE_RANGE, &request).await?;
            ensure(deleted as u64 == fixture.keys.count, format!("the response counts {deleted} keys"))
        }
        Operation::Revocation => {
            fixture.call(path::LEASE_REVOKE, &wire::LeaseRevokeRequest { id: LEASE }).await
        }
        Operation::Expiry => {
            fixture.renew().await?;
            *start = clock::now() + EXPIRY_TTL;
            clock::sleep_until(*start).await;
            until_deleted(fixture).await
        }
    }
}

/// Waits until the keys are gone. They are deleted in one revision, so one key stands for all.
pub(super) async fn until_deleted(fixture: &Fixture) -> Result<(), Failure> {
    let get = wire::RangeRequest { key: fixture.keys.key(0), ..Default::default() };
    while fixture.call::<wire::RangeResponse>(path::RANGE, &get).await?.count > 0 {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Checks the state after `operation`.
pub(super) async fn verify(fixture: &Fixture, operation: Operation) -> Result<(), Failure> {
    match operation {
        Operation::Comparison | Operation::Guard => compare(fixture, operation, false).await,
        Operation::Move => {
            let moves = moves(fixture);
            for range in fixture.ranges().await? {
                let request = moves.iter().rfind(|request| request.key <= range.key);
                ensure(
                    request.is_none_or(|request| request.group == range.group),
                    format!("{range:?} has not moved"),
                )?;
            }
            fixture.expect_keys(fixture.keys.count).await
        }
        Operation::Deletion | Operation::Revocation | Operation::Expiry => fixture.expect_keys(0).await,
    }
}

/// Compares all keys with the closest bound that must give the `expected` result.
async fn compare(fixture: &Fixture, operation: Operation, expected: bool) -> Result<(), Failure> {
    let (target, success) = if operation == Operation::Guard {
        (wire::COMPARE_TARGET_LAST_CHANGE, vec![wire::put_op("/a".into(), "v".into(), 0)])
    } else {
        (wire::CompareTarget::Mod as i32, Vec::new())
    };
    let compare = vec![wire::Compare {
        result: wire::CompareResult::Less as i32,
        target,
        range_end: wire::prefix_end(PREFIX.as_bytes()),
        ..wire::mod_revision_is(PREFIX.into(), fixture.revision + i64::from(expected))
    }];
    let txn = wire::TxnRequest { compare, success, failure: Vec::new() };
    let wire::TxnOutcome { succeeded, .. } = fixture.call(path::TXN, &txn).await?;
    ensure(succeeded == expected, format!("the comparison is {succeeded}, but must be {expected}"))
}

/// Each part goes to the group of the next one, so every key moves, and the keys still span all groups.
fn moves(fixture: &Fixture) -> Vec<wire::RangeMoveRequest> {
    let pairs = fixture.parts.iter().zip(fixture.parts.iter().cycle().skip(1));
    pairs.map(|(part, next)| wire::RangeMoveRequest { key: part.key.clone(), group: next.group }).collect()
}

fn ensure(holds: bool, otherwise: String) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(Failure::Transport(otherwise)) }
}
