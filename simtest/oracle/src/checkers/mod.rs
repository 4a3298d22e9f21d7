//! The checkers of a history, one file for each guarantee.
//!
//! No search for a linearization is needed: responses to writes carry revisions, and the witness, a watch on
//! all keys, shows what each revision changed. [`replay`](self) first applies the writes to the model in that
//! order, and the other checkers then query the model.
//!
//! READING ORDER
//! 1. `facts`: bounds on revisions. `leases::book`: bounds on lease lifetimes. `views`: the states that a
//!    request may have seen.
//! 2. `replay`, `answers`.
//! 3. Everything else, in any order.
//!
//! A [`Judge`] checks a run in windows. Between them it keeps only the model above the compaction revision,
//! the leases that may still exist, and the writes with an unknown outcome.

mod answers;
mod compaction;
mod counts;
mod describe;
mod durable;
mod facts;
mod hash;
mod heartbeats;
mod leases;
mod liveness;
mod modest;
pub mod noise;
mod quota;
mod real_time;
mod replay;
mod revisions;
mod size;
mod space;
mod status;
#[cfg(test)]
mod testing;
mod views;
mod watch;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::history::{History, Operation};
use crate::model::Model;
use crate::op::KeyValue;
pub use facts::written;
use facts::{Bounds, Compactions};
use leases::book::Book;
pub(crate) use quota::HardQuota;

/// Maximum number of violations reported for each guarantee.
const VIOLATIONS_MAX: usize = 5;

/// The conditions of a run, which determine what the checkers tolerate.
#[derive(Debug, Clone)]
pub struct Options {
    /// When faults ended, on the history's clock; zero if there were none. Deadlines are not enforced before
    /// then.
    pub faults_end: Duration,
    /// How long after the faults' end a request may still fail.
    pub recovery: Duration,
    /// Whether clients used several members. A lagging member may serve non-linearizable requests from stale
    /// state, and starts a watch without a start revision at its own current revision.
    pub several_members: bool,
    /// The periods in which the disk was full, in the history's time.
    pub full: Vec<Range<Duration>>,
    /// Whether there is a quota that the clients can use up.
    pub has_quota: bool,
    /// Whether members are added or removed during the run.
    pub members_change: bool,
    /// The server's request size limit in bytes; `None` if unknown.
    pub request_bytes_max: Option<usize>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            faults_end: Duration::ZERO,
            recovery: Duration::from_secs(10),
            several_members: false,
            full: Vec::new(),
            has_quota: false,
            members_change: false,
            request_bytes_max: None,
        }
    }
}

/// What the checkers know of a noisy world.
#[derive(Debug, Clone)]
pub struct Noise {
    /// The period in which the flood was continuous and nothing else went on, in the history's time.
    pub(crate) storm: Range<Duration>,
    /// The latency bound for a heartbeat during the storm.
    pub(crate) heartbeat_max: Duration,
    pub(crate) quota: HardQuota,
}

impl Noise {
    /// The limits are those on [`noise::QUOTA_PREFIX`], with their allowed error. During `recounts`, a
    /// member's usage may be too low.
    pub fn new(
        storm: Range<Duration>,
        heartbeat_max: Duration,
        (bytes_max, keys_max): (u64, u64),
        recounts: Vec<Range<Duration>>,
    ) -> Noise {
        let quota = HardQuota { prefix: noise::QUOTA_PREFIX, bytes_max, keys_max, recounts };
        Noise { storm, heartbeat_max, quota }
    }
}

/// A guarantee that did not hold.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Violation {
    /// The name of the violated guarantee.
    pub guarantee: &'static str,
    /// Describes the observed and the expected behaviour.
    pub message: String,
    /// The affected revision, if any.
    pub revision: Option<i64>,
    /// The surrounding operations and messages, formatted for the report.
    pub window: Vec<String>,
}

impl Violation {
    fn new(
        guarantee: &'static str,
        message: String,
        revision: Option<i64>,
        window: Vec<String>,
    ) -> Violation {
        Violation { guarantee, message, revision, window }
    }
}

/// Runs all checkers on `history` and returns the violations.
#[must_use]
pub fn check_all(history: &History, options: &Options) -> Vec<Violation> {
    Judge::new(options.clone()).window(history)
}

/// Checks only that the KV requests of `history` are linearizable, in a store that had the pairs `before` at
/// its first revision. Also returns how many writes with an unknown outcome took effect.
#[must_use]
pub fn check_linearizable(history: &History, before: Vec<KeyValue>) -> (Vec<Violation>, usize) {
    let mut model = Model::with_pairs(history.first_revision, before);
    let mut case = Case {
        history,
        options: &Options::default(),
        noise: None,
        bounds: Bounds::new(history),
        compactions: Compactions::new(history.first_compacted),
        book: Book::default(),
        judged: RefCell::default(),
    };
    let (mut replayed, mut violations) = replay::replay(&case, &mut model, &mut Vec::new());
    case.bounds.note_writes(model.revision(), std::mem::take(&mut replayed.asked));
    violations.extend(revisions::unique(&case));
    violations.extend(real_time::real_time(&case, &replayed));
    violations.extend(answers::answers(&case, &model, &replayed));
    violations.extend(revisions::dense(&case));
    (few_of_each(violations), replayed.found.len())
}

/// The input of the checkers: one window's history and the facts derived from it.
pub(crate) struct Case<'a> {
    pub(crate) history: &'a History,
    pub(crate) options: &'a Options,
    pub(crate) noise: Option<&'a Noise>,
    pub(crate) bounds: Bounds,
    pub(crate) compactions: Compactions,
    pub(crate) book: Book,
    judged: RefCell<Judged>,
}

/// The number of checks performed, by guarantee name.
pub type Judged = BTreeMap<&'static str, u64>;

/// Guarantees that are checked only with a single member, because a lagging member may not meet them.
pub const OF_ONE_MEMBER: [&str; 1] = ["lease_left"];

/// Guarantees that only recovery worlds check. These worlds need several members.
pub const OF_RECOVERY: [&str; 3] = ["member_backups", "member_denials", "member_reads"];

/// Guarantees that only noisy worlds check.
pub const OF_NOISE: [&str; 2] = ["heartbeats", "quota"];

/// The guarantee that noisy worlds check beside [`OF_NOISE`]: admission control does not harm a modest
/// client.
pub const MODEST_CLIENT: &str = "modest_client";

/// Guarantees that the availability phase checks.
pub const OF_AVAILABILITY: [&str; 2] = ["availability", "watch_availability"];

/// The guarantees that are checked on an ordinary history.
pub const GUARANTEES: [&str; 29] = [
    "answers",
    "compaction",
    "counts",
    "durable",
    "hash",
    "lease_early",
    "lease_forever",
    "lease_kept",
    "lease_left",
    "lease_listed",
    "liveness",
    "order",
    "real_time",
    "reason",
    "revisions_dense",
    "revisions_never_back",
    "revisions_unique",
    "size",
    "space",
    "status",
    "watch_atomic",
    "watch_bookmarkable",
    "watch_complete",
    "watch_created",
    "watch_ordered",
    "watch_prev_kv",
    "watch_progress",
    "watch_resumable",
    "watch_unique",
];

impl Case<'_> {
    /// Adds `things` to the number of checks performed for `guarantee`.
    pub(crate) fn judged(&self, guarantee: &'static str, things: usize) {
        *self.judged.borrow_mut().entry(guarantee).or_default() += things as u64;
    }
}

/// Checks a run one window at a time.
#[derive(Debug)]
pub struct Judge {
    options: Options,
    noise: Option<Noise>,
    checks_headers: bool,
    /// What carries over from the last window; `None` before the first.
    carried: Option<Carried>,
    judged: Judged,
}

#[derive(Debug)]
struct Carried {
    model: Model,
    compactions: Compactions,
    book: Book,
    /// Writes with an unknown outcome that have not been matched to a revision.
    pending: Vec<Operation>,
    /// When the window ended. Older state is pruned when the next window is checked.
    end: u64,
}

impl Judge {
    /// Creates a checker that has seen no window yet.
    #[must_use]
    pub fn new(options: Options) -> Judge {
        Judge { options, noise: None, checks_headers: false, carried: None, judged: Judged::new() }
    }

    /// Enables the checks for a noisy world, which has a single window.
    pub fn with_noise(self, noise: Option<Noise>) -> Judge {
        Judge { noise, ..self }
    }

    /// Also checks that a watch can resume after the header revision of any complete event response.
    #[must_use]
    pub fn with_watch_headers(self) -> Judge {
        Judge { checks_headers: true, ..self }
    }

    /// Checks the next window and returns its violations.
    pub fn window(&mut self, history: &History) -> Vec<Violation> {
        let Carried { mut model, mut compactions, mut book, mut pending, end } =
            self.carried.take().unwrap_or_else(|| Carried {
                model: Model::new(history.first_revision),
                compactions: Compactions::new(history.first_compacted),
                book: Book::default(),
                pending: Vec::new(),
                end: 0,
            });
        model.forget(compactions.low(end));
        compactions.forget(end);
        book.forget(end);
        compactions.note(history);
        let sightings = book.note(history);
        let mut case = Case {
            history,
            options: &self.options,
            noise: self.noise.as_ref(),
            bounds: Bounds::new(history),
            compactions,
            book,
            judged: RefCell::new(std::mem::take(&mut self.judged)),
        };
        let (mut replayed, mut violations) = replay::replay(&case, &mut model, &mut pending);
        case.bounds.note_writes(model.revision(), std::mem::take(&mut replayed.asked));
        violations.extend(revisions::unique(&case));
        violations.extend(revisions::dense(&case));
        violations.extend(revisions::never_back(&case));
        violations.extend(real_time::real_time(&case, &replayed));
        violations.extend(answers::answers(&case, &model, &replayed));
        violations.extend(counts::counts(&case));
        violations.extend(compaction::requests(&case));
        violations.extend(watch::check(&case, &model, self.checks_headers));
        violations.extend(leases::early::early(&case, &replayed, &sightings));
        violations.extend(leases::kept::kept(&case, &replayed, &sightings));
        violations.extend(leases::forever::forever(&case, &sightings));
        violations.extend(leases::listed::listed(&case));
        violations.extend(leases::left::left(&case));
        violations.extend(hash::hashes(&case, &model));
        violations.extend(status::status(&case));
        violations.extend(size::sizes(&case));
        violations.extend(durable::durable(&case, &model));
        violations.extend(liveness::liveness(&case));
        violations.extend(space::space(&case));
        violations.extend(heartbeats::heartbeats(&case));
        violations.extend(modest::modest_client(&case));
        violations.extend(quota::quota(&case, &model, &replayed));
        let Case { compactions, book, judged, .. } = case;
        self.judged = judged.into_inner();
        self.carried = Some(Carried { model, compactions, book, pending, end: history.ended.order });
        few_of_each(violations)
    }

    /// The number of checks so far for each guarantee. A guarantee with none was not exercised.
    #[must_use]
    pub fn judged(&self) -> &Judged {
        &self.judged
    }

    /// The model's key-value pairs at `revision`, in key order; `None` if the model has not reached it.
    #[must_use]
    pub fn pairs(&self, revision: i64) -> Option<Vec<KeyValue>> {
        let model = &self.carried.as_ref()?.model;
        (revision <= model.revision()).then(|| model.all(revision))
    }

    /// Whether the model failed to reach the final revision of `history`, the last window. If so, no further
    /// window can be checked.
    #[must_use]
    pub fn has_lost_track(&self, history: &History) -> bool {
        let known = self.carried.as_ref().map(|carried| carried.model.revision());
        history.final_revision.is_none() || known < history.final_revision
    }
}

/// Keeps at most [`VIOLATIONS_MAX`] violations of each guarantee.
fn few_of_each(mut violations: Vec<Violation>) -> Vec<Violation> {
    let mut counts: BTreeMap<&'static str, usize> = BTreeMap::new();
    violations.retain(|violation| {
        let count = counts.entry(violation.guarantee).or_default();
        *count += 1;
        *count <= VIOLATIONS_MAX
    });
    violations
}
