//! Looks up the rules of a [`RangePolicy`] that apply to a key, and validates that the rules do not
//! contradict each other.

use bytes::Bytes;
use engine::KeyRange;
use sorted::{VecMap, VecSet};

use super::ranges::{
    BoundaryRule, PREFIX_BYTES_MAX, Quoted, RANGES_MAX, RULES_MAX, RangePolicy, SECONDS_MAX, SEGMENTS_MAX,
    WINDOW_SECONDS_MAX,
};

impl RangePolicy {
    /// Validates the policy, except for the pins' groups, which depend on the cluster.
    ///
    /// # Errors
    /// The first contradiction or exceeded limit, as a sentence.
    pub fn check(&self) -> Result<(), String> {
        self.check_numbers()?;
        self.check_rules()
    }

    /// The prefixes that get ranges of their own.
    fn separate_prefixes(&self) -> impl Iterator<Item = &str> {
        let at = self.boundaries.iter().filter_map(|rule| match rule {
            BoundaryRule::At(prefix) => Some(prefix.as_str()),
            _ => None,
        });
        at.chain(self.pins.iter().map(|pin| pin.prefix.as_str()))
    }

    fn undivided_prefixes(&self) -> impl Iterator<Item = &str> {
        self.boundaries.iter().filter_map(|rule| match rule {
            BoundaryRule::NeverInside(prefix) => Some(prefix.as_str()),
            _ => None,
        })
    }

    fn check_numbers(&self) -> Result<(), String> {
        for (name, value, min, max) in [
            ("split_bytes", self.split_bytes, 1, 1 << 50),
            ("split_writes_per_second", self.split_writes_per_second, 1, 1_000_000_000),
            ("move_writes_per_second", self.move_writes_per_second, 0, 1_000_000_000),
            ("move_above_mean_percent", self.move_above_mean_percent.into(), 10, 1000),
            ("split_after_seconds", self.split_after_seconds, 0, SECONDS_MAX),
            ("merge_after_seconds", self.merge_after_seconds, 0, SECONDS_MAX),
            ("move_after_seconds", self.move_after_seconds, 0, SECONDS_MAX),
            ("rest_seconds", self.rest_seconds, 0, SECONDS_MAX),
            ("load_window_seconds", self.load_window_seconds, 1, WINDOW_SECONDS_MAX),
            ("ranges_max", self.ranges_max.into(), 1, RANGES_MAX.into()),
        ] {
            if !(min..=max).contains(&value) {
                return Err(format!("{name} is {value}, but must be from {min} to {max}"));
            }
        }
        for (unit, merge, split) in [
            ("bytes", self.merge_bytes, self.split_bytes),
            ("writes_per_second", self.merge_writes_per_second, self.split_writes_per_second),
        ] {
            if merge > split / 2 {
                return Err(format!(
                    "merge_{unit} is {merge}, but must be at most half of split_{unit} ({split}), or ranges would split and merge \
                     in turn; set it to {} or less",
                    split / 2
                ));
            }
        }
        Ok(())
    }

    fn check_rules(&self) -> Result<(), String> {
        for (name, count) in [("boundaries", self.boundaries.len()), ("pins", self.pins.len())] {
            if count > RULES_MAX {
                return Err(format!("{name} has {count} entries; the limit is {RULES_MAX}"));
            }
        }
        let prefixes = self.separate_prefixes().chain(self.undivided_prefixes());
        let longest = prefixes.chain(self.segment_rules().map(|(_, prefix)| prefix)).map(str::len).max();
        if let Some(bytes) = longest.filter(|bytes| *bytes > PREFIX_BYTES_MAX) {
            return Err(format!("a prefix has {bytes} bytes; the limit is {PREFIX_BYTES_MAX}"));
        }
        if self.boundaries.contains(&BoundaryRule::At(String::new())) {
            return Err("an `at` rule needs a prefix that is not empty".to_owned());
        }
        let mut pinned = VecSet::new();
        if let Some(pin) = self.pins.iter().find(|pin| !pinned.insert(&pin.prefix)) {
            return Err(format!("prefix {} is pinned twice; remove one pin", Quoted(pin.prefix.as_bytes())));
        }
        let contradiction = |prefix: &str, whole: &str| {
            Err(format!(
                "the rule or pin for {} needs boundaries inside {}, which `never_inside` forbids; remove one of them",
                Quoted(prefix.as_bytes()),
                Quoted(whole.as_bytes())
            ))
        };
        for prefix in self.separate_prefixes() {
            if let Some(whole) = self.divided_by(prefix.as_bytes()) {
                return contradiction(prefix, whole);
            }
        }
        for (count, prefix) in self.segment_rules() {
            let quoted = Quoted(prefix.as_bytes());
            if !(1..=SEGMENTS_MAX).contains(&count) {
                return Err(format!(
                    "the count of segments for {quoted} is {count}, but must be from 1 to {SEGMENTS_MAX}"
                ));
            }
            if path_of(prefix.as_bytes(), count).is_some_and(|path| path.len() < prefix.len()) {
                return Err(format!(
                    "prefix {quoted} is longer than {count} segments; segments are counted from the start of the key"
                ));
            }
            if let Some(whole) = self.undivided_prefixes().find(|whole| prefix.starts_with(whole)) {
                return contradiction(prefix, whole);
            }
        }
        Ok(())
    }

    /// Count and prefix of each `segments` rule.
    pub fn segment_rules(&self) -> impl Iterator<Item = (u32, &str)> {
        self.boundaries.iter().filter_map(|rule| match rule {
            BoundaryRule::Segments { prefix, count } => Some((*count, prefix.as_str())),
            _ => None,
        })
    }

    /// The group that `keys` are pinned to, by the longest pinned prefix that covers the whole range.
    pub fn pinned_to(&self, keys: &KeyRange) -> Option<u32> {
        let covers = |prefix: &str| {
            keys.start.starts_with(prefix.as_bytes())
                && KeyRange::prefix(prefix)
                    .end
                    .is_none_or(|end| keys.end.as_ref().is_some_and(|own| *own <= end))
        };
        self.pins
            .iter()
            .filter(|pin| covers(&pin.prefix))
            .max_by_key(|pin| pin.prefix.len())
            .map(|pin| pin.group)
    }

    /// The shortest `never_inside` prefix that a boundary at `key` would divide.
    pub fn divided_by<'a>(&'a self, key: &[u8]) -> Option<&'a str> {
        let divided = |prefix: &&str| key.len() > prefix.len() && key.starts_with(prefix.as_bytes());
        self.undivided_prefixes().filter(divided).min_by_key(|prefix| prefix.len())
    }

    /// The range boundaries that `at` rules and pins require, each with the prefix that requires it.
    pub fn required_boundaries(&self) -> VecMap<Bytes, &str> {
        let ends = self.separate_prefixes().flat_map(|prefix| {
            let KeyRange { start, end } = KeyRange::prefix(prefix);
            end.into_iter().chain([start]).map(move |key| (key, prefix))
        });
        ends.filter(|(key, _)| !key.is_empty()).collect()
    }

    /// Checks that every pin names a usable group.
    ///
    /// # Errors
    /// The first pin to a group that cannot be given ranges.
    pub fn check_pins(&self, is_usable: impl Fn(u32) -> bool) -> Result<(), String> {
        self.pins.iter().find(|pin| !is_usable(pin.group)).map_or(Ok(()), |pin| {
            Err(format!(
                "prefix {} is pinned to group {}, which does not exist or is being retired; see `keelson groups` and `keelson ranges plan`",
                Quoted(pin.prefix.as_bytes()),
                pin.group
            ))
        })
    }
}

/// The first `count` segments of a key, with the slash that ends the last; `None` if it has fewer. A leading
/// slash does not end a segment.
pub fn path_of(key: &[u8], count: u32) -> Option<&[u8]> {
    let mut slashes = (1..key.len()).filter(|at| key[*at] == b'/');
    slashes.nth(count.checked_sub(1)? as usize).map(|at| &key[..=at])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_that_contradicts_itself_is_refused_with_the_reason() {
        let segments = |prefix: &str, count: u32| json!({"segments": {"prefix": prefix, "count": count}});
        let pin = |prefix: &str, group: u32| json!({"prefix": prefix, "group": group});
        for (policy, want) in [
            (json!({}), ""),
            (json!({"split_bytes": 8, "merge_bytes": 4}), ""),
            (json!({"split_bytes": 8, "merge_bytes": 9}), "merge_bytes is 9, but must be at most half"),
            (json!({"split_writes_per_second": 100}), "merge_writes_per_second is 200"),
            (json!({"split_bytes": 0}), "split_bytes is 0"),
            (json!({"load_window_seconds": 0}), "load_window_seconds is 0"),
            (json!({"rest_seconds": u64::MAX}), "rest_seconds is"),
            (json!({"ranges_max": 5000}), "from 1 to 4096"),
            (json!({"boundaries": [{"at": ""}]}), "not empty"),
            (json!({"boundaries": [{"at": "/a/"}, {"never_inside": "/a/"}]}), ""),
            (
                json!({"boundaries": [{"at": "/a/\n"}, {"never_inside": "/a/"}]}),
                r#""/a/\n" needs boundaries inside "/a/""#,
            ),
            (
                json!({"boundaries": [{"never_inside": "/a/"}], "pins": [pin("/a/b", 1)]}),
                "needs boundaries inside",
            ),
            (json!({"boundaries": [segments("/a/", 2), {"never_inside": "/a/"}]}), "needs boundaries inside"),
            (json!({"boundaries": [segments("/a/", 2), {"never_inside": "/a/b/"}]}), ""),
            (json!({"boundaries": [segments("/a/b/", 1)]}), "longer than 1 segments"),
            (json!({"boundaries": [segments("/a/", 0)]}), "from 1 to 16"),
            (json!({"boundaries": vec![json!({"at": "a"}); 257]}), "the limit is 256"),
            (json!({"pins": [pin(&"a".repeat(1025), 1)]}), "the limit is 1024"),
            (json!({"pins": [pin("/a/", 1), pin("/a/", 2)]}), "pinned twice"),
            (json!({"pins": [pin("/a/", 1), pin("/a/b/", 2)]}), ""),
        ] {
            let checked = serde_json::from_value::<RangePolicy>(policy.clone()).expect("its fields").check();
            let reason = checked.err().unwrap_or_default();
            assert!(reason.contains(want) && reason.is_empty() == want.is_empty(), "{policy}: {reason}");
        }
    }

    #[test]
    fn a_path_ends_with_its_slash() {
        for (key, count, want) in [
            ("/registry/pods/ns/name", 2, Some("/registry/pods/")),
            ("/registry/pods/ns/name", 4, None),
            ("a/b/", 1, Some("a/")),
            ("/", 1, None),
        ] {
            assert_eq!(path_of(key.as_bytes(), count), want.map(str::as_bytes), "{count} of {key}");
        }
    }
}
