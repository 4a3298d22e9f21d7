//! Serves `/health`, and the checks behind `/livez` and `/readyz`.
//!
//! `/health` responds with JSON that names the first failure. The other two run named checks, each of which
//! can be excluded or requested alone. Failed checks are always listed, and passed ones only with `verbose`.

use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use raft::request::{AlarmKind, Range};

use super::{PLAIN, View, error, not_found_page, refuse_method};
use crate::health::thresholds::DISK_WAIT;

/// A named health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    /// The serializable read for liveness. It also passes while the member waits for its first leader, or for
    /// a leader to confirm its log, since a restart would not help.
    Alive,
    LinearizableRead,
    NonLearner,
}

const LIVEZ: &[Check] = &[Check::Alive];
const READYZ: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead | Check::Alive => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }

    async fn run(self, view: &View) -> Result<(), String> {
        match self {
            Check::DataCorruption => {
                let corrupt = view.store.alarms().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
                if corrupt { Err("alarm activated: CORRUPT".to_owned()) } else { Ok(()) }
            }
            Check::Alive if view.store.check_recovered().is_err() || view.store.applied_index() == 0 => {
                Ok(())
            }
            Check::SerializableRead | Check::Alive => read(view, true).await,
            Check::LinearizableRead => {
                let waits_for = view.metrics.disk.waits_for();
                if waits_for > DISK_WAIT {
                    return Err(format!("the disk has not responded for {} s", waits_for.as_secs()));
                }
                read(view, false).await
            }
            Check::NonLearner => {
                if view.store.status().is_learner {
                    Err("not supported for learner".to_owned())
                } else if !view.store.votes() {
                    // A rolling replacement must not proceed to the next member yet.
                    Err("not a voter until it has caught up with the log".to_owned())
                } else {
                    Ok(())
                }
            }
        }
    }
}

/// Fails with the reason if the member currently rejects all reads of this kind, serializable or
/// linearizable.
fn available(view: &View, serializable: bool) -> Result<(), String> {
    let checked = if serializable { view.store.check_recovered() } else { view.store.check_available() };
    checked.map_err(|error| crate::protocol::error::answer(&error).1.into_owned())?;
    if !serializable && view.store.is_left_behind() {
        return Err(crate::protocol::error::left_behind().message().to_owned());
    }
    Ok(())
}

/// Reads the first key of this member's replica set. Returns the error text on failure.
async fn read(view: &View, serializable: bool) -> Result<(), String> {
    available(view, serializable)?;
    if !serializable {
        view.store.check_own_set().map_err(|error| crate::protocol::error::answer(&error).1.into_owned())?;
    }
    let (key, range_end) = view.store.own_interval();
    let range = Range { key, range_end, limit: 1, keys_only: true, serializable, ..Range::default() };
    match tokio::time::timeout(view.request_timeout, view.store.range(range)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(crate::protocol::error::answer(&error).1.into_owned()),
        Err(_) => Err("context deadline exceeded".to_owned()),
    }
}

/// The parameters of a query.
struct Query(Vec<(String, String)>);

impl Query {
    fn new(query: Option<String>) -> Self {
        let pairs = query.unwrap_or_default();
        let split = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decoded(name), decoded(value))
        };
        Query(pairs.split('&').filter(|pair| !pair.is_empty()).map(split).collect())
    }

    fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    fn has(&self, name: &str, value: &str) -> bool {
        self.all(name).any(|given| given == value)
    }
}

/// Percent-decodes a query component; `+` is a space. Invalid escapes are kept.
fn decoded(word: &str) -> String {
    let mut bytes = Vec::with_capacity(word.len());
    let mut rest = word.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let escaped = || u8::from_str_radix(std::str::from_utf8(after.get(..2)?).ok()?, 16).ok();
        match (first, escaped()) {
            (b'%', Some(byte)) => {
                bytes.push(byte);
                rest = &after[2..];
            }
            (b'+', _) => {
                bytes.push(b' ');
                rest = after;
            }
            _ => {
                bytes.push(first);
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(super) async fn health(State(view): State<View>, RawQuery(query): RawQuery, method: Method) -> Response {
    if let Some(refused) = refuse_method(&method) {
        tracing::warn!("status-code" = METHOD_NOT_ALLOWED, "/health error");
        return refused;
    }
    let query = Query::new(query);
    let serializable = query.all("serializable").next() == Some("true");
    match unhealthy(&view, &query, serializable).await {
        None => {
            view.metrics.health_success.inc();
            // etcd serves this as plain text, since Go guesses the content type from the body.
            let kind = HeaderValue::from_static("text/plain; charset=utf-8");
            ([(header::CONTENT_TYPE, kind)], r#"{"health":"true","reason":""}"#).into_response()
        }
        Some(reason) => {
            view.metrics.health_failures.inc();
            let reason = serde_json::to_string(&reason).expect("a string");
            let text = format!(r#"{{"health":"false","reason":{reason}}}"#);
            tracing::warn!(output = text, "status-code" = UNAVAILABLE, "/health error");
            error(StatusCode::SERVICE_UNAVAILABLE, &text)
        }
    }
}

async fn unhealthy(view: &View, query: &Query, serializable: bool) -> Option<String> {
    if let Err(reason) = available(view, serializable) {
        return Some(reason);
    }
    for alarm in view.store.alarms() {
        let name = alarm.kind.name();
        if !query.has("exclude", name) {
            tracing::warn!(alarm = name, "serving /health false due to an alarm");
            return Some(format!("ALARM {name}"));
        }
    }
    if !serializable && view.store.reported_leader().is_none() {
        tracing::warn!("serving /health false; no leader");
        return Some("RAFT NO LEADER".to_owned());
    }
    let error = read(view, serializable).await.err()?;
    tracing::warn!(error, "serving /health false; Range fails");
    Some(format!("RANGE ERROR:{error}"))
}

const METHOD_NOT_ALLOWED: u16 = 405;
const UNAVAILABLE: u16 = 503;

/// The check that the path names, if it names one.
type Named = Option<Path<String>>;

pub(super) async fn livez(
    State(view): State<View>,
    name: Named,
    query: RawQuery,
    method: Method,
) -> Response {
    checks(&view, "livez", LIVEZ, name, Query::new(query.0), &method).await
}

pub(super) async fn readyz(
    State(view): State<View>,
    name: Named,
    query: RawQuery,
    method: Method,
) -> Response {
    checks(&view, "readyz", READYZ, name, Query::new(query.0), &method).await
}

/// The checks that `query` does not exclude. Warns of excluded names that are no checks.
fn not_excluded(all: &[Check], query: &Query) -> Vec<Check> {
    let is_missing = |name: &&str| !name.is_empty() && all.iter().all(|check| check.name() != *name);
    let missing: Vec<String> =
        query.all("exclude").filter(is_missing).map(|name| format!("{name:?}")).collect();
    if !missing.is_empty() {
        tracing::warn!("missing-health-checks" = missing.join(","), "some health checks cannot be excluded");
    }
    all.iter().copied().filter(|check| !query.has("exclude", check.name())).collect()
}

/// Runs `all` checks of a `kind`, or the one with this `name`.
async fn checks(
    view: &View,
    kind: &str,
    all: &[Check],
    name: Named,
    query: Query,
    method: &Method,
) -> Response {
    let (path, wanted) = match name {
        None => (format!("/{kind}"), not_excluded(all, &query)),
        // A request for a single check cannot exclude it.
        Some(Path(name)) => match all.iter().find(|check| check.name() == name) {
            Some(check) => (format!("/{kind}/{name}"), vec![*check]),
            None => return not_found_page(),
        },
    };
    if let Some(refused) = refuse_method(method) {
        tracing::warn!(path, "status-code" = METHOD_NOT_ALLOWED, "Health request error");
        return refused;
    }
    let mut report = String::new();
    let mut well = true;
    for check in wanted {
        let name = check.name();
        let status = match check.run(view).await {
            Ok(()) => {
                report.push_str(&format!("[+]{name} ok\n"));
                "success"
            }
            Err(reason) => {
                report.push_str(&format!("[-]{name} failed: {reason}\n"));
                well = false;
                "error"
            }
        };
        view.metrics.health_checks.with_label_values(&[kind, name, status]).inc();
        view.metrics.health_check.with_label_values(&[kind, name]).set(i64::from(status == "success"));
    }
    if !well {
        tracing::error!(path, reason = report, "status-code" = UNAVAILABLE, "Health check error");
        return error(StatusCode::SERVICE_UNAVAILABLE, &report);
    }
    if query.all("verbose").next().is_none() {
        report.clear();
    }
    report.push_str("ok\n");
    (StatusCode::OK, PLAIN, report).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_split() {
        let query = Query::new(Some("verbose&exclude=a&exclude=b&serializable=true".to_owned()));
        assert!(query.all("verbose").next().is_some(), "a name without a value is there");
        assert!(query.has("exclude", "b"), "a name may come twice");
        assert!(!query.has("exclude", "c"));
        assert!(Query::new(None).0.is_empty());
    }

    #[test]
    fn words_are_decoded_as_go_decodes_them() {
        for (word, want, why) in [
            ("ver%62ose", "verbose", "an escape"),
            ("NO%53PACE", "NOSPACE", "in capitals"),
            ("a+b", "a b", "a blank"),
            ("%2", "%2", "cut off"),
            ("%zz%", "%zz%", "no digits"),
            ("%2fé", "/é", "beside what needs none"),
        ] {
            assert_eq!(decoded(word), want, "{word}: {why}");
        }
    }
}
