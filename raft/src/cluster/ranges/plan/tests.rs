//! The planner against a plain model of a cluster, which takes each plan and is planned for again.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

/// Longer than any period of these tests.
const LONG: Duration = Duration::from_secs(1_000_000);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Model {
    /// Bytes, and writes a second, of each key.
    keys: VecMap<Bytes, (u64, u64)>,
    /// The owner of each range, and whether its start is automatic.
    starts: VecMap<Bytes, (GroupId, bool)>,
    /// Of each group.
    leaders: Vec<u64>,
}

fn key(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn policy(changes: &Value) -> RangePolicy {
    let mut fields = json!({
        "split_bytes": 100, "merge_bytes": 25, "split_writes_per_second": 1000, "merge_writes_per_second": 20,
        "move_writes_per_second": 50, "split_after_seconds": 5, "merge_after_seconds": 6, "move_after_seconds": 7, "rest_seconds": 30,
    });
    fields.as_object_mut().expect("an object").extend(changes.as_object().expect("an object").clone());
    let policy: RangePolicy = serde_json::from_value(fields).expect("a policy");
    assert_eq!(policy.check(), Ok(()));
    policy
}

impl Model {
    /// `keys` are words `KEY:BYTES:WRITES`. `starts` are words `KEY:GROUP`, with `!` at the end if made by
    /// hand; the first has no key.
    fn new(keys: &str, starts: &str) -> Model {
        let number = |text: &str| text.trim_end_matches('!').parse::<u32>().expect("a number");
        let words = |text: &'_ str| -> Vec<Vec<String>> {
            text.split_whitespace().map(|word| word.split(':').map(str::to_owned).collect()).collect()
        };
        Model {
            keys: words(keys)
                .iter()
                .map(|w| (key(&w[0]), (number(&w[1]).into(), number(&w[2]).into())))
                .collect(),
            starts: words(starts)
                .iter()
                .map(|w| (key(&w[0]), (number(&w[1]), !w[1].ends_with('!'))))
                .collect(),
            leaders: vec![1, 2, 3],
        }
    }

    fn layout(&self, age: Duration) -> Layout {
        let ends = self.starts.keys().skip(1).cloned().map(Some).chain([None]);
        let ranges = self.starts.iter().zip(ends).map(|((start, &(group, is_automatic)), end)| {
            let keys = KeyRange { start: start.clone(), end };
            let points = |weight: fn(&(u64, u64)) -> u64| -> Vec<Point> {
                let inside = self.keys.iter().filter(|(key, of)| keys.contains(key) && weight(of) > 0);
                inside
                    .map(|(key, of)| Point { key: key.clone(), weight: weight(of), is_recent: false })
                    .collect()
            };
            let (size_points, load_points) = (points(|of| of.0), points(|of| of.1));
            RangeView {
                bytes: size_points.iter().map(|point| point.weight).sum(),
                load: load_points.iter().map(|point| point.weight * LOAD_UNIT).sum(),
                keys,
                group,
                is_fixed: false,
                size_points,
                load_points,
                is_automatic,
                boundary_age: age,
                owner_age: age,
            }
        });
        let group = |leader: &u64| GroupView {
            leader: *leader,
            preferred: 0,
            is_set_by_hand: false,
            leader_age: age,
        };
        Layout {
            ranges: ranges.collect(),
            groups: (0..).zip(self.leaders.iter().map(group)).collect(),
            members: [1, 2, 3].into(),
            tiebreakers: [].into(),
            is_divided: false,
            load_resolution: LOAD_UNIT / 10,
        }
    }

    /// Takes an action, which must be current.
    fn take(&mut self, planned: &Planned) {
        let span = &planned.span;
        let inside: Vec<_> =
            self.starts.clone().into_iter().filter(|(start, _)| span.contains(start)).collect();
        if let RangeAction::Lead { group, member } = planned.action {
            self.leaders[group as usize] = member;
            return;
        }
        assert!(
            inside[0].0 == span.start && span.end.iter().all(|end| self.starts.contains_key(end)),
            "{planned:?}"
        );
        match (&planned.action, &inside[..]) {
            (RangeAction::Split { at }, [(start, (group, _))]) if at > start && span.contains(at) => {
                self.starts.insert(at.clone(), (*group, true));
            }
            (RangeAction::Merge { at }, [(_, (left, _)), (start, (right, true))])
                if at == start && left == right =>
            {
                self.starts.remove(at);
            }
            (RangeAction::Move { from, to, .. }, [(start, (group, is_automatic))])
                if from == group && from != to =>
            {
                self.starts.insert(start.clone(), (*to, *is_automatic));
            }
            _ => panic!("{planned:?} does not fit {inside:?}"),
        }
    }

    /// Plans and acts, with all periods over, until nothing is left to do. No state may come twice.
    fn settle(&mut self, policy: &RangePolicy) {
        let (mut seen, mut held) = (Vec::new(), VecMap::new());
        for _ in 0..400 {
            let plan = plan(policy, &self.layout(LONG), &held);
            if plan.actions.is_empty() && plan.conditions.iter().eq(held.keys()) {
                return;
            }
            for planned in &plan.actions {
                seen.push((self.starts.clone(), self.leaders.clone()));
                self.take(planned);
                assert!(
                    !seen.contains(&(self.starts.clone(), self.leaders.clone())),
                    "flaps with {planned:?}"
                );
            }
            held = plan.conditions.into_iter().map(|condition| (condition, LONG)).collect();
        }
        panic!("does not converge: {self:?}");
    }

    fn loads(&self) -> Vec<u64> {
        let mut loads = vec![0; self.leaders.len()];
        self.layout(LONG)
            .ranges
            .iter()
            .for_each(|range| loads[range.group as usize] += range.load / LOAD_UNIT);
        loads
    }
}

/// The plan once every condition has held for `time`: its actions, and its notes.
fn planned(policy: &RangePolicy, layout: &Layout, time: Duration) -> (String, String) {
    let held = plan(policy, layout, &VecMap::new()).conditions.into_iter().map(|condition| (condition, time));
    let plan = plan(policy, layout, &held.collect());
    let actions: Vec<String> =
        plan.actions.iter().map(|planned| planned.action.to_string().replace('"', "")).collect();
    (actions.join("; "), plan.notes.join("; "))
}

#[test]
fn each_rule_gives_its_action_or_says_why_not() {
    let never = json!({"boundaries": [{"never_inside": "b"}]});
    let pin = |prefix: &str, group: u32| json!({"pins": [{"prefix": prefix, "group": group}]});
    let (none, pods) = (json!({}), "/registry/pods/a/1:40:0 /registry/pods/a/2:40:0 /registry/pods/b/1:30:0");
    #[rustfmt::skip]
    let cases = [
        (&none, "a:50:0 b:50:0", ":0", "", "", "at the threshold"),
        (&none, "a:30:0 b1:30:0 b2x:30:0 c:30:0", ":0", "split at b2", "", "the shortest key at the middle"),
        (&none, pods, ":0", "split at /registry/pods/b/", "", "a namespace before the middle"),
        (&none, &format!("{pods} /registry/roles/a/1:1:0"), ":0", "split at /registry/roles/", "", "a resource before a namespace"),
        (&none, &format!("{pods} z:1:0"), ":0", "split at /registry/pods0", "", "the end of a resource"),
        (&none, "a:200:0", ":0", "", "no boundary", "one key"),
        (&json!({"split_anywhere": false}), "a:60:0 b:60:0", ":0", "", "no boundary", "no rule applies"),
        (&json!({"ranges_max": 1}), "a:60:0 b:60:0", ":0", "", "ranges_max (1)", "the limit"),
        (&never, "b1:60:0 b2:60:0 d:1:0", ":0", "split at d", "", "not inside the prefix"),
        (&never, "b1:60:0 b2:60:0", ":0", "", "no boundary", "all inside the prefix"),
        (&never, "b1:60:0 b2:60:0", ":0 b2:0", "merge at b2", "", "the rule came later"),
        (&never, "a:1:100 b2:1:100", ":0 b2:0", "merge at b2", "", "the rule comes before the load"),
        (&never, "", ":0 b2:0!", "", "merge it by hand", "an operator's boundary"),
        (&json!({"boundaries": [{"at": "b"}], "ranges_max": 1}), "", ":0", "split at c; split at b", "", "both ends"),
        (&json!({"boundaries": [{"at": "b"}]}), "", ":0 b:0 c:0", "", "", "required boundaries stay"),
        (&none, "a:1:600 b:1:600 m:1:900 x:1:1000", ":0 m:1! x:2!", "split at b", "", "hot"),
        (&none, "a:1:1100 b:1:50 m:1:1000 x:1:1000", ":0 m:1! x:2!", "", "no boundary", "one hot key"),
        (&none, "a:10:5 b:10:5", ":0 b:0", "merge at b", "", "small and cold"),
        (&none, "a:10:0 b:15:0", ":0 b:0", "", "", "not small"),
        (&none, "a:1:15 b:1:15", ":0 b:0", "", "", "not cold"),
        (&none, "", ":0 b:0!", "", "", "made by hand"),
        (&none, "a:10:5 b:1:0", ":0 b:1", "move range b from group 1 to group 0; merge at b", "", "the colder one moves"),
        (&json!({"move_above_mean_percent": 10}), "a:1:10 b:1:10 m:1:90 n:1:90 x:1:100", ":0 b:1 m:0! n:1! x:2!", "", "would overload", "a move would harm"),
        (&pin("b", 2), "", ":0 b:1 c:0", "move range b from group 1 to group 2", "", "pinned"),
        (&pin("b", 7), "", ":0 b:1 c:0", "", "group 7 is not active", "the pin's group has gone"),
        (&none, "a:1:100 b:1:100 c:1:100", ":0 b:0! c:0!", "move range  from group 0 to group 1; move range b from group 0 to group 2", "", "skewed"),
        (&none, "a:1:10 b:1:10 c:1:10", ":0 b:0! c:0!", "", "", "skewed, but idle"),
        (&none, "a:1:120 b:1:90 c:1:90", ":0 b:1! c:2!", "", "", "within the margin"),
        (&none, "a:1:100 b:1:100", ":0", "split at b", "", "too hot to move whole"),
        (&none, "a:1:300 b:1:300", ":0 b:0!", "move range  from group 0 to group 1", "", "two hot keys"),
        (&none, "a:1:900 b:1:2", ":0 b:0!", "", "no move would help", "stray writes beside a hot key"),
        (&pin("", 0), "a:1:100 b:1:100", ":0 b:0!", "", "pinned", "all is pinned"),
    ];
    for (changes, keys, starts, actions, note, why) in cases {
        let got = planned(&policy(changes), &Model::new(keys, starts).layout(LONG), LONG);
        assert!(got.0 == actions && got.1.contains(note), "{why}: {got:?}");
    }
}

#[test]
fn nothing_happens_before_its_condition_has_held_and_its_range_has_rested() {
    let policy = policy(&json!({}));
    for (keys, starts, held, age, note) in [
        ("a:1:600 b:1:600 m:1:900 x:1:1000", ":0 m:1! x:2!", 4, 99, "split if that holds for 1 s more"),
        ("", ":0 b:0", 4, 99, "merge if that holds for 2 s more"),
        ("", ":0 b:0", 99, 10, "merge if that holds for 20 s more"),
        ("a:1:100 b:1:100 c:1:100", ":0 b:0! c:0!", 4, 99, "move if that holds for 3 s more"),
        ("a:1:100 b:1:100 c:1:100", ":0 b:0! c:0!", 99, 10, "rest for 20 s more"),
    ] {
        let layout = Model::new(keys, starts).layout(Duration::from_secs(age));
        let got = planned(&policy, &layout, Duration::from_secs(held));
        assert!(got.0.is_empty() && got.1.contains(note), "{note}: {got:?}");
    }
}

#[test]
fn ranges_move_only_for_a_measured_load_and_only_to_active_groups_with_a_leader() {
    let (policy, model) = (policy(&json!({})), Model::new("a:1:100 b:1:100", ":0 b:0!"));
    let with = |change: fn(&mut Layout)| {
        let mut layout = model.layout(LONG);
        change(&mut layout);
        planned(&policy, &layout, LONG).0
    };
    let to_2 = "move range  from group 0 to group 2";
    assert_eq!(with(|layout| _ = layout.groups.remove(&1)), to_2);
    assert_eq!(with(|layout| layout.groups.get_mut(&1).expect("it exists").leader = 0), to_2);
    assert_eq!(with(|layout| layout.load_resolution = 20 * LOAD_UNIT), "", "ten samples prove nothing");
}

#[test]
fn leaders_spread_and_the_home_leader_gets_the_fewest() {
    for (leaders, by_hand, want, why) in [
        (&[1, 2, 3][..], false, "", "even"),
        (&[2, 2, 3], false, "lead group 1 from member 1", "the home leader has changed"),
        (&[2, 2, 3], true, "", "an operator's choice"),
        (&[1, 2, 3, 1], false, "lead group 3 from member 2", "the extra group is beside the home leader"),
        (&[1, 2, 3, 2], false, "", "it is elsewhere"),
        (&[1, 1, 0], false, "", "an election runs"),
    ] {
        let mut layout = Model { leaders: leaders.to_vec(), ..Model::new("", ":0") }.layout(LONG);
        layout.groups.values_mut().for_each(|group| group.is_set_by_hand = by_hand);
        assert_eq!(planned(&policy(&json!({})), &layout, LONG).0, want, "{why}");
    }
}

#[test]
fn a_tiebreaker_is_given_no_group() {
    for (leaders, want, why) in [
        (&[1, 2, 2][..], "", "the others are even"),
        (&[1, 1, 1], "lead group 1 from member 2", "they are not"),
    ] {
        let mut layout = Model { leaders: leaders.to_vec(), ..Model::new("", ":0") }.layout(LONG);
        layout.tiebreakers = [3].into();
        assert_eq!(planned(&policy(&json!({})), &layout, LONG).0, want, "{why}");
    }
}

#[test]
fn a_skewed_load_evens_out_and_noise_then_moves_nothing() {
    let keys: Vec<String> = (1..=60).map(|rank| format!("k{rank:02}:1:{}", 10 + 200 / rank)).collect();
    let (policy, mut model) = (policy(&json!({})), Model::new(&keys.join(" "), ":0"));
    model.settle(&policy);
    let loads = model.loads();
    assert!(loads.iter().all(|load| load * 3 * 1000 <= loads.iter().sum::<u64>() * 1125), "{loads:?}");
    for signs in 0..8 {
        let mut layout = model.layout(LONG);
        for range in &mut layout.ranges {
            range.load = range.load * if signs >> range.group & 1 == 1 { 106 } else { 94 } / 100;
        }
        let (actions, _) = planned(&policy, &layout, LONG);
        assert!(!actions.contains("move"), "{actions}");
    }
}

fn any_key() -> impl Strategy<Value = String> {
    "[a-d]/[a-d]/[a-c]"
}

proptest! {
    #![proptest_config(tiers::proptest(256))]
    #[test]
    fn repeated_planning_converges_without_flapping(
        keys in prop::collection::btree_map(any_key(), (1u64..60, prop_oneof![Just(0u64), 0u64..12, 0u64..700]), 0..30),
        starts in prop::collection::btree_map(any_key(), (0u32..2, any::<bool>()), 0..12),
        leaders in prop::collection::vec(1u64..=3, 2..6),
        pins in prop::collection::btree_map("[ab]/([ab]/)?", 0u32..2, 0..3),
        has_rules in any::<bool>(),
        (percent, merge_writes) in (10u32..60, 0u64..=500),
    ) {
        let rules = json!([{"at": "c/a/"}, {"never_inside": "d/"}, {"segments": {"prefix": "", "count": 2}}]);
        let pins: Vec<Value> = pins.iter().map(|(prefix, group)| json!({"prefix": prefix, "group": group})).collect();
        let policy = policy(&json!({
            "boundaries": if has_rules { rules } else { json!([]) }, "pins": pins, "merge_bytes": 50,
            "move_above_mean_percent": percent, "merge_writes_per_second": merge_writes,
        }));
        let first = (Bytes::new(), (0, false));
        let mut model = Model {
            keys: keys.iter().map(|(text, of)| (key(text), *of)).collect(),
            starts: starts.iter().map(|(text, of)| (key(text), *of)).chain([first]).collect(),
            leaders,
        };
        model.settle(&policy);
        prop_assert!(policy.required_boundaries().keys().all(|key| model.starts.contains_key(key)));
        for range in model.layout(LONG).ranges {
            let is_undivided = has_rules && range.size_points.iter().all(|point| point.key.starts_with(b"d/"));
            prop_assert!(range.bytes <= policy.split_bytes || is_undivided, "{range:?}");
            prop_assert!(policy.pinned_to(&range.keys).is_none_or(|group| group == range.group), "{range:?}");
            prop_assert!(!range.is_automatic || policy.divided_by(&range.keys.start).is_none(), "{range:?}");
        }
        let led = [1, 2, 3].map(|member| model.leaders.iter().filter(|leader| **leader == member).count());
        prop_assert!(led.iter().all(|a| led.iter().all(|b| a.abs_diff(*b) <= 1)), "{:?}", model.leaders);
    }
}
