//! Parses a range policy file. It has the fields of [`raft::ranges::RangePolicy`], but sizes and durations
//! may have units.

use raft::ranges::{BoundaryRule, Pin};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::commands::document::{self, Seconds, Size};

/// Parses a range policy file, and returns the fields that it sets. They are not checked against each other,
/// since flags may override some.
pub(super) fn parse(text: &str) -> Result<Map<String, Value>, String> {
    document::fields::<PolicyFile>(text, &["boundaries", "pins"], "keelson ranges policy reset")
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a mapping with fields such as `split_bytes` and `boundaries`")]
struct PolicyFile {
    paused: Option<bool>,
    split_bytes: Option<Size>,
    split_writes_per_second: Option<u64>,
    split_after_seconds: Option<Seconds>,
    merge_bytes: Option<Size>,
    merge_writes_per_second: Option<u64>,
    merge_after_seconds: Option<Seconds>,
    move_writes_per_second: Option<u64>,
    move_above_mean_percent: Option<u32>,
    move_after_seconds: Option<Seconds>,
    rest_seconds: Option<Seconds>,
    load_window_seconds: Option<Seconds>,
    spread_leaders: Option<bool>,
    ranges_max: Option<u32>,
    boundaries: Option<Vec<BoundaryRule>>,
    split_anywhere: Option<bool>,
    pins: Option<Vec<Pin>>,
}

#[cfg(test)]
mod tests {
    use raft::ranges::RangePolicy;
    use serde_json::json;

    use super::*;
    use crate::commands::document::text::yaml;

    fn policy(text: &str) -> RangePolicy {
        serde_json::from_value(parse(text).expect(text).into()).expect(text)
    }

    #[test]
    fn a_printed_policy_is_read_back_unchanged() {
        let odd = "a\"\\ #,]}\n\u{7f}\u{2028}é";
        let full = json!({
            "paused": true, "split_bytes": 65_537, "rest_seconds": 90, "merge_after_seconds": 7200, "move_after_seconds": 0,
            "boundaries": [{"at": odd}, {"segments": {"prefix": "", "count": 2}}, {"never_inside": "null"}],
            "pins": [{"prefix": odd, "group": 2}],
        });
        for fields in [json!({}), json!({"boundaries": []}), full] {
            let want: RangePolicy = serde_json::from_value(fields).unwrap();
            assert_eq!(policy(&yaml(&want)), want);
            assert_eq!(policy(&document::to_json(&want)), want);
        }
    }

    #[test]
    fn periods_may_have_units() {
        for text in ["90", "'90'", "90s", "1m30s", "1.5m"] {
            assert_eq!(policy(&format!("rest_seconds: {text}")).rest_seconds, 90, "{text}");
        }
    }

    #[test]
    fn errors_name_the_field_and_the_line() {
        for (text, parts) in [
            ("", &["keelson ranges policy reset"][..]),
            ("paused: false\nsplit_byte: 1", &["`split_byte`", "line 2"]),
            ("rest_seconds: 500ms", &["rest_seconds", "whole number"]),
            ("rest_seconds: -5s", &["rest_seconds", "negative"]),
            ("rest_seconds: 1 5s", &["rest_seconds", "invalid duration"]),
            ("rest_seconds:", &["rest_seconds", "no value"]),
            ("boundaries:\n- before: /a/", &["boundaries[0]", "`never_inside`", "line 2"]),
            ("boundaries:\n- at:", &["boundaries[0].at", "no value", "line 2"]),
            ("boundaries:\n- {at: /a/, never_inside: /b/}", &["boundaries[0]", "single key", "line 2"]),
            ("pins:\n- prefix: /a/", &["pins[0]", "`group`", "line 2"]),
        ] {
            let error = parse(text).expect_err(text);
            assert!(parts.iter().all(|part| error.contains(part)), "{text}: {error}");
        }
    }
}
