//! Parses and validates an admission policy file. It has the fields of [`Policy`], but sizes may have units.

use raft::policy::{Policy, RateLimit, Rule, Weights};
use serde::{Deserialize, Serialize};

use crate::commands::document::{self, Size};

/// Reads and validates a policy.
pub(super) fn parse(text: &str) -> Result<Policy, String> {
    let policy: Policy = serde_json::from_value(fields(text)?.into()).expect("the same fields");
    policy.check()?;
    Ok(policy)
}

fn fields(text: &str) -> Result<serde_json::Map<String, serde_json::Value>, String> {
    document::fields::<PolicyFile>(
        text,
        &["rules", "weights", "rate_limits", "quotas"],
        "keelson policy reset",
    )
}

/// The form of a [`Policy`] in a policy file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a mapping with fields such as `rules` and `quotas`")]
struct PolicyFile {
    rules: Option<Vec<Rule>>,
    weights: Option<Weights>,
    rate_limits: Option<Vec<RateLimit>>,
    quotas: Option<Vec<QuotaEntry>>,
    write_window_bytes: Option<Size>,
    queue_bytes: Option<Size>,
    reserve_percent: Option<u32>,
}

/// The form of a [`raft::policy::Quota`] in a policy file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a mapping with `prefix` and limits such as `hard_bytes`")]
struct QuotaEntry {
    prefix: String,
    soft_bytes: Option<Size>,
    hard_bytes: Option<Size>,
    soft_keys: Option<u64>,
    hard_keys: Option<u64>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::document::text::yaml;

    #[test]
    fn a_policy_is_read_however_it_is_written() {
        let want: Policy =
            serde_json::from_str(r#"{"quotas":[{"prefix":"/😀","hard_bytes":1024}]}"#).unwrap();
        for (text, why) in [
            ("quotas:\n- prefix: /😀\n  hard_bytes: 1KiB\n", "a unit"),
            (
                "---\r\nquotas: [{prefix: /😀, hard_bytes: 1024}]\r\n---\r\n",
                "CRLF, and an empty second document",
            ),
            (
                "rate_limits:\n# - {user: a}\nquotas: [{prefix: /😀, hard_bytes: 1 Ki}]",
                "a list that is commented out",
            ),
            ("{\n\t\"quotas\": [{\"prefix\": \"/\\ud83d\\ude00\", \"hard_bytes\": \"1Ki\"}]\n}", "JSON"),
        ] {
            assert_eq!(parse(text).as_ref(), Ok(&want), "{why}");
        }
    }

    #[test]
    fn errors_name_the_field_and_the_line() {
        for (text, parts) in [
            ("", &["keelson policy reset"][..]),
            ("# nothing\n---\n", &["keelson policy reset"]),
            ("- a", &["expected a mapping"]),
            ("quotas: []\n---\nrules: []", &["several YAML documents"]),
            ("quotas: []\nquotas: []", &["duplicate field `quotas`"]),
            ("quotas:\n- prefix: a\n  hard_byte: 1", &["quotas[0]", "`hard_byte`", "line 3"]),
            ("quotas:\n- prefix: a\n  hard_bytes: 1,5GiB", &["quotas[0].hard_bytes", "1,5GiB", "line 3"]),
            ("quotas:\n- prefix: a\n  hard_bytes: -1", &["quotas[0].hard_bytes", "line 3"]),
            ("quotas:\n- prefix:\n  hard_keys: 1", &["quotas[0].prefix", "no value", "line 2"]),
            ("quotas:\n- prefix: a\n  hard_keys:", &["quotas[0].hard_keys", "no value", "line 3"]),
            ("{\"rules\": [\n{\"class\": \"first\"}]}", &["rules[0].class", "`system`", "line 2"]),
            ("weights: {lists: 0}", &["the weight of class lists is 0"]),
        ] {
            let error = parse(text).expect_err(text);
            assert!(parts.iter().all(|part| error.contains(part)), "{text}: {error}");
        }
    }

    #[test]
    fn a_printed_policy_is_read_back_unchanged() {
        let odd = "a\"\\ #,]}\n\t\0\u{1b}[2J\u{7f}\u{85}\u{a0}\u{202e}\u{2028}\u{feff}\u{e0001}é😀";
        let full = json!({
            "rules": [{"class": "bulk", "methods": ["get"], "prefixes": [odd, ""], "users": ["null", "1"]}],
            "weights": {"lists": 7},
            "rate_limits": [{"user": odd, "prefix": "~", "requests_per_second": 1, "burst": 2}],
            "quotas": [{"prefix": odd, "soft_bytes": 0, "hard_bytes": u64::MAX, "soft_keys": 1024, "hard_keys": 2048}],
            "write_window_bytes": 65_537, "queue_bytes": 1 << 30, "reserve_percent": 0,
        });
        for fields in [json!({}), json!({"rules": []}), full] {
            let policy: Policy = serde_json::from_value(fields).unwrap();
            let text = yaml(&policy);
            assert!(text.chars().all(|letter| matches!(letter, ' '..='~' | '\n' | 'é' | '😀')), "{text:?}");
            assert_eq!(parse(&text), Ok(policy), "{text}");
        }
    }
}
