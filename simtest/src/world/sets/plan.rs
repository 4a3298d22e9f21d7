//! What a world with replica sets adds to its plan.

use super::SET_SIZE;
use crate::world::dice::Dice;
use crate::world::plan::{Fault, MoveRole, Outage, Plan, Timed};

impl Plan {
    /// Gives the plan `sets` replica sets, with ranges that move between them. With one set it is unchanged.
    ///
    /// One world in three starts with one set and adds the others. One in three drains and removes the last
    /// set.
    ///
    /// # Panics
    /// If several sets do not have three members each.
    #[must_use]
    pub fn with_sets(self, sets: u32) -> Plan {
        if sets == 1 {
            return self;
        }
        assert_eq!(self.members, sets as usize * SET_SIZE, "members of {sets} sets");
        let mut dice = Dice::new(self.seed).apart(7);
        let mut plan = Plan { sets, moves_ranges: true, joiners: 0, ..self };
        let (grows, grows_at_ms) = (dice.one_in(3), dice.between(500, 10_000));
        if grows {
            (plan.joiners, plan.grows_at_ms) = (plan.members - SET_SIZE, Some(grows_at_ms));
            plan.groups = plan.groups.max(dice.pick(&[1, 1, 3]));
        } else {
            plan.groups = plan.groups.max(1 + sets * dice.pick(&[1, 1, 2]));
        }
        plan.shrinks_at_ms = Some(dice.between(15_000, 30_000)).filter(|_| dice.one_in(3));
        if plan.faults.is_empty() {
            return plan;
        }
        for _ in 0..dice.between(2, 6) {
            let (at_ms, member) =
                (dice.between(1_000, plan.calm_ms - 5_000), dice.draw() as usize % plan.members);
            plan.faults.push(Timed { at_ms, member, fault: fault(&mut dice) });
        }
        plan.faults.sort_by_key(|timed| timed.at_ms);
        plan
    }
}

fn fault(dice: &mut Dice) -> Fault {
    if dice.one_in(4) {
        let (deaf, mute) = dice.pick(&[(true, true), (true, false), (false, true)]);
        return Fault::SetApart { deaf, mute, ms: dice.between(500, 8_000) };
    }
    Fault::CrashInMove {
        role: dice.pick(&[MoveRole::HomeLeader, MoveRole::Source, MoveRole::Target, MoveRole::WholeTarget]),
        outage: dice.pick(&[Outage::Kill, Outage::Power]),
        down_ms: dice.between(10, 2_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_founded_added_and_removed() {
        let plans = Vec::from_iter((0..30).map(|seed| Plan::new(seed, 6).with_sets(2)));
        let kinds: std::collections::BTreeSet<_> =
            plans.iter().map(|plan| (plan.founders(), plan.shrinks_at_ms.is_some())).collect();
        assert_eq!(Vec::from_iter(kinds), [(3, false), (3, true), (6, false), (6, true)]);
    }

    #[test]
    fn a_plan_with_one_set_says_nothing_of_sets() {
        let text = serde_json::to_string(&Plan::new(1, 3).with_sets(1)).expect("plain data");
        assert!(["\"sets\"", "grows", "shrinks"].iter().all(|field| !text.contains(field)));
    }
}
