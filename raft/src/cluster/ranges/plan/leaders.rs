//! Spreads the groups' leaders over the available voters, moving at most one per plan.
//!
//! The home leader also orders the writes of all other groups, so it counts as more load than another leader,
//! and its member is the last to be given a further group to lead. The home leader itself is never moved, nor
//! a leader that an operator has chosen. A tiebreaker is given no group.

use std::cmp::Reverse;

use engine::KeyRange;
use sorted::VecMap;

use super::{Condition, GroupView, Layout, Planner};
use crate::types::HOME;
use crate::types::ranges::RangeAction;

/// The relative load of leading the home group, used to spread leaders evenly over the members.
const HOME_WEIGHT: u64 = 3;
/// The relative load of leading a group other than home, used to spread leaders evenly over the members.
const WEIGHT: u64 = 2;

impl Planner<'_> {
    pub(super) fn spread_leaders(&mut self) {
        let Layout { groups, members, tiebreakers, .. } = self.layout;
        // A preferred leader that is available is about to take over.
        let leader = |group: &GroupView| {
            let may_lead = group.is_set_by_hand || !tiebreakers.contains(&group.preferred);
            if may_lead && members.contains(&group.preferred) { group.preferred } else { group.leader }
        };
        if !self.policy.spread_leaders || !groups.values().all(|group| members.contains(&leader(group))) {
            return;
        }
        let mut weights: VecMap<u64, u64> = members.iter().map(|member| (*member, 0)).collect();
        for (id, group) in groups {
            *weights.entry(leader(group)).or_default() += if *id == HOME { HOME_WEIGHT } else { WEIGHT };
        }
        let targets = weights.iter().filter(|(member, _)| !tiebreakers.contains(member));
        let Some((&to, &least)) = targets.min_by_key(|(_, weight)| **weight) else { return };
        let crowded =
            groups.iter().filter(|(id, group)| **id != HOME && weights[&leader(group)] > least + WEIGHT);
        let best = crowded.min_by_key(|(_, group)| {
            (group.is_set_by_hand, self.must_rest(group.leader_age), Reverse(weights[&leader(group)]))
        });
        let Some((&id, group)) = best else { return };
        let led_by = |member: u64| groups.values().filter(|group| leader(group) == member).count();
        let from = leader(group);
        let home =
            if groups.get(&HOME).map(leader) == Some(from) { ", the home group among them," } else { "" };
        let reason = format!(
            "member {from:x} leads {} groups{home} and member {to:x} leads {}",
            led_by(from),
            led_by(to)
        );
        if group.is_set_by_hand {
            return self.note(format!("{reason}, but the leader of group {id} was set by hand"));
        }
        let hold = self.must_hold(Condition::UnevenLeaders, self.policy.move_after_seconds);
        match hold.max(self.must_rest(group.leader_age)) {
            Some(left) => self.note(format!("{reason}; a leader moves if that holds for {left} s more")),
            None => self.act(RangeAction::Lead { group: id, member: to }, KeyRange::all(), reason),
        }
    }
}
