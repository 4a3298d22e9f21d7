//! Checks lease timing: leases expire neither early nor late, renewals extend them, and the reported
//! remaining TTL is correct.

pub(crate) mod book;
pub(crate) mod early;
pub(crate) mod forever;
pub(crate) mod kept;
pub(crate) mod left;
pub(crate) mod listed;

use crate::checkers::replay::Replayed;
use crate::checkers::{Case, Violation, describe};
use crate::history::Stamp;
use book::{Life, Sighting};

/// The leases that were observed to have ended too early, each with the moment of the observation. `renewed`
/// selects either the renewed leases or the others.
fn ended_too_soon<'a>(
    renewed: bool,
    guarantee: &'static str,
    case: &'a Case<'_>,
    replayed: &'a Replayed,
    sightings: &'a [Sighting],
) -> impl Iterator<Item = (i64, &'a Life, Stamp)> {
    let by_events = replayed.ended.iter().map(|(lease, _, stamp)| (*lease, *stamp));
    let absent = sightings.iter().filter(|sighting| !sighting.present);
    let by_answers = absent.map(|sighting| (sighting.lease, sighting.completed));
    by_events.chain(by_answers).filter_map(move |(lease, at)| {
        let life = case.book.lives.get(&lease).filter(|life| life.renewed == renewed)?;
        case.judged(guarantee, 1);
        (life.was_granted_before(at) && !life.may_have_ended(at)).then_some((lease, life, at))
    })
}

fn violation(case: &Case<'_>, guarantee: &'static str, message: String, lease: i64, at: Stamp) -> Violation {
    use crate::op::Request;
    let about = case.history.operations.iter().filter(|operation| match &operation.request {
        Request::Grant { id, .. } | Request::Revoke { id } | Request::KeepAlive { id } => *id == lease,
        _ => false,
    });
    let mut window: Vec<String> = about.map(describe::operation).collect();
    window.extend(describe::window(case.history, at.order, at.order));
    Violation::new(guarantee, message, None, window)
}
