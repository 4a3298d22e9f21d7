//! Seeded histories. Each seed enables its own subset of the faults, so that some histories get far with few.

use fastrand::Rng;

use super::Bug;
use super::checker::Violation;
use super::world::{Role, Step, World};

const STEPS_PER_MEMBER: usize = 120;
/// An extra bit in the fault mask, which lets members request promises.
const PROMISES: u8 = 1 << 7;

/// Returns the final state, or the first violation with the steps up to it.
pub(super) fn run(seed: u64, members: usize, bug: Option<Bug>) -> Result<World, (Violation, Vec<Step>)> {
    let (mut rng, mut world, mut steps) = (Rng::with_seed(seed), World::new(members, bug), Vec::new());
    let (faults, fault_one_in) = (rng.u8(..), rng.u8(5..40));
    for _ in 0..STEPS_PER_MEMBER * members {
        let n = rng.usize(..members);
        let step = if rng.u8(..fault_one_in) == 0 {
            fault(&world, n, faults, &mut rng)
        } else {
            action(&world, n, faults & PROMISES != 0, &mut rng)
        };
        let Some(step) = step else { continue };
        steps.push(step);
        if let Err(violation) = world.step(step) {
            return Err((violation, steps));
        }
    }
    Ok(world)
}

/// Draws a fault for member `n`. `enabled` has a bit for each kind.
fn fault(world: &World, n: usize, enabled: u8, rng: &mut Rng) -> Option<Step> {
    let index = world.members[n].log.len().saturating_sub(rng.usize(..3));
    let faults = [
        Step::Campaign(n),
        Step::Restart(n),
        Step::Rot(n, index),
        Step::ForgetTail(n, index),
        Step::ForgetVote(n),
        Step::Tear(n),
        Step::Stop(n),
    ];
    let drawn = rng.usize(..faults.len());
    (enabled & (1 << drawn) != 0).then_some(faults[drawn])
}

fn action(world: &World, n: usize, has_promises: bool, rng: &mut Rng) -> Option<Step> {
    let count = world.members.len();
    let peer = (n + rng.usize(1..count)) % count;
    let has_leader = world.members.iter().any(|member| matches!(member.role, Role::Leader(_)));
    Some(match (&world.members[n].role, rng.u8(..12)) {
        (Role::Follower | Role::Candidate(_), 0) if !has_leader => Step::Campaign(n),
        (Role::Follower, 1) | (Role::Stopped, 0..6) => Step::Survey(n, peer),
        (Role::Follower, 2) => Step::ReleasePromise(n, peer),
        (Role::Follower, _) => return None,
        (Role::Candidate(_), _) => Step::RequestVote(n, peer),
        (Role::Leader(_), 0..2) => Step::Propose(n),
        (Role::Leader(_), _) => Step::Append(n, peer),
        (Role::Stopped, 6) if has_promises => Step::RequestPromise(n, peer),
        (Role::Stopped, 6..8) => Step::RequestConsent(n, peer),
        (Role::Stopped, 8) => Step::Discard(n),
        (Role::Stopped, _) => Step::Rebuild {
            member: n,
            image: rng.usize(..count),
            older: rng.usize(..5).saturating_sub(2),
            tail: rng.usize(..count),
            omitted: rng.usize(..4).saturating_sub(1),
        },
    })
}
