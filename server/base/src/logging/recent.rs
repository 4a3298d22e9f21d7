//! Keeps the process's recent warnings and errors in memory, for `keelson doctor`.
//!
//! INVARIANT: no key, value or credential is kept. Messages do not quote them, but fields can. So of a field
//! that is not a number or a boolean, only the name is kept, unless it is in `PLAIN_FIELDS`.

use std::collections::VecDeque;
use std::fmt;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::Event;
use tracing::field::{Field, Visit};

use crate::util::{clock, redact};

/// Maximum number of log statements that are kept. The one that has been silent longest is dropped.
const STATEMENTS_MAX: usize = 200;
/// Maximum number of characters of a message or a field.
const CHARACTERS_MAX: usize = 300;
const PLAIN_FIELDS: [&str; 7] = ["peer", "member", "leader", "previous", "port", "took", "issuer"];
/// The warnings about the configuration, whose messages can quote the values of flags.
const NOTICES: &str = "config::notice";

static WARNINGS: Mutex<VecDeque<Warning>> = Mutex::new(VecDeque::new());

/// The last line that one log statement wrote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Warning {
    pub time_ms: u64,
    /// How many lines the statement has written.
    pub count: u64,
    pub is_error: bool,
    pub caller: String,
    pub message: String,
    pub fields: Vec<(String, String)>,
}

/// The recent warnings and errors, oldest first.
pub fn warnings() -> Vec<Warning> {
    WARNINGS.lock().iter().cloned().collect()
}

pub(super) fn record(event: &Event<'_>) {
    if event.metadata().target().ends_with(NOTICES) {
        return;
    }
    let caller = super::line::caller(event.metadata());
    let is_error = *event.metadata().level() == tracing::Level::ERROR;
    let mut warning =
        Warning { time_ms: clock::wall_time_ms(), count: 1, is_error, caller, ..Warning::default() };
    event.record(&mut warning);
    let mut warnings = WARNINGS.lock();
    let earlier = warnings.iter().position(|earlier| earlier.caller == warning.caller);
    warning.count += earlier.and_then(|at| warnings.remove(at)).map_or(0, |earlier| earlier.count);
    if warnings.len() == STATEMENTS_MAX {
        warnings.pop_front();
    }
    warnings.push_back(warning);
}

impl Warning {
    fn push(&mut self, field: &Field, value: impl fmt::Display) {
        let text = redact::credentials(&value.to_string()).chars().take(CHARACTERS_MAX).collect();
        match field.name() {
            "message" => self.message = text,
            name => self.fields.push((name.to_owned(), text)),
        }
    }
}

impl Visit for Warning {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" || PLAIN_FIELDS.contains(&field.name()) {
            self.push(field, format_args!("{value:?}"));
        } else {
            self.push(field, redact::MASK);
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.push(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.push(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push(field, value);
    }
}
