//! Stages the loss of an applied entry: a bare majority acknowledges a put, and all of it but one member, the
//! holder, loses the last frames.
//!
//! The other members are down meanwhile, those of later sets too, so the put's cut is lost with it. The
//! holder returns last. It must never serve the put again, and must keep it in its `*.diverged` files.

use super::ledger::{PREFIXES, key};
use super::plan::Round;
use super::{Driver, copies, files};
use crate::world::member::TELL_MS;
use crate::world::plan::Outage;

/// Time for the holder to record that the put is committed, and for the remaining members' leaders to settle.
const SETTLE_MS: u64 = 1_000;
/// Maximum number of attempts at a put, which may time out during elections.
const TRIES: usize = 10;

impl Driver<'_> {
    pub(super) fn diverge(&mut self, round: &Round) -> Result<(), String> {
        let majority = Vec::from_iter(round.victims.iter().map(|victim| victim.member));
        let absent = Vec::from_iter((0..self.world.plan.members).filter(|at| !majority.contains(at)));
        let (holder, losers) = (majority[0], &majority[1..]);
        let values = self.values_of(holder);
        let neighbour = self.dice.pick(&values);
        self.take_down(&absent, Outage::Stop)?;
        self.put_beside(neighbour, holder, false)?;

        // A rollback across an election would lose votes too, which the frames after them reveal in a real
        // log.
        let terms = |it: &Self| Vec::from_iter(losers.iter().map(|at| it.world.members[*at].told().terms));
        let (snapshots, lost) = loop {
            let before = terms(self);
            self.sleep(SETTLE_MS)?;
            let snapshots = Vec::from_iter(
                losers.iter().map(|at| files::snapshot(&*self.world.members[*at].disk.contents())),
            );
            let lost = self.put_beside(neighbour, holder, true)?;
            self.sleep(2 * TELL_MS)?;
            if terms(self) == before {
                break (snapshots, lost);
            }
        };
        self.take_down(losers, Outage::Power)?;
        for (at, snapshot) in losers.iter().zip(snapshots) {
            files::roll_back(&*self.world.members[*at].disk.contents(), &*snapshot);
        }
        let leader = self.world.members[holder].told().leads_in;
        self.world
            .trace
            .event("fault", format_args!("only member {holder} has {}; it leads in {leader:?}", key(lost)));
        self.sleep(SETTLE_MS)?;
        // Only a stop syncs `COMMITTED`. Without it, the put would be an unconfirmed tail after a power cut,
        // and be dropped like any other.
        let loses_power = round.crashes.iter().any(|crash| crash.member == holder && crash.loses_power);
        self.take_down(&[holder], if loses_power { Outage::Stop } else { Outage::Kill })?;

        self.start(&[losers, &absent].concat());
        self.wait(|it| {
            losers
                .iter()
                .find(|at| !it.world.members[**at].has_served())
                .map(|at| format!("member {at} does not start"))
        })?;
        self.put_beside(neighbour, majority[majority.len() - 1], false)?;
        self.clients.set_focus(Some(lost));
        self.start(&[holder]);
        self.repair(round)?;
        self.audit()?;
        let kept = copies::search(&*self.world.members[holder].disk.contents());
        if !kept.iter().any(|copy| copy.id == lost && copy.file.ends_with(".diverged")) {
            return Err(format!(
                "no *.diverged file has the value that only member {holder} applied: {}",
                key(lost)
            ));
        }
        Ok(())
    }

    /// Puts new keys at `member`, in the raft group of the key `neighbour`, until one is acknowledged.
    /// Returns its id.
    fn put_beside(&mut self, neighbour: usize, member: usize, may_vanish: bool) -> Result<usize, String> {
        for _ in 0..TRIES {
            let mut ids = std::iter::repeat_with(|| self.clients.ledger.lock().add(may_vanish));
            let id =
                ids.find(|id| id % PREFIXES.len() == neighbour % PREFIXES.len()).expect("prefixes repeat");
            let puts = self.clients.ledger.lock().puts;
            self.clients.start_put(member, id);
            self.wait(|it| it.clients.is_writing().then(|| "a put is under way".to_owned()))?;
            if self.clients.ledger.lock().puts > puts {
                return Ok(id);
            }
            self.sleep(SETTLE_MS)?;
        }
        Err(format!("puts fail at member {member}, although a majority is up"))
    }
}
