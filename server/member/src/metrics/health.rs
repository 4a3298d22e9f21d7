//! Builds this member's report for `keelson doctor` and the status page: its metrics, and the details that one
//! scrape cannot give. For those it reads a few counters every second, and keeps the readings of a minute.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use raft::policy::Class;
use raft::{HealthDetail, Store};
use tokio::time::Instant;

use super::Metrics;
use crate::config::{AutoCompaction, GoDuration};
use crate::health::thresholds::{CORRUPTION_WINDOW, ELECTION_WINDOW, LAG, RECENT};
use crate::health::{self, Details, Readiness, Report};
use crate::logging::recent;
use crate::protocol::error::{answer, left_behind};
use crate::settings::Settings;
use crate::tls::Tls;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of elections that are kept.
const ELECTIONS_MAX: usize = 1024;

/// The source of this member's reports.
pub(crate) struct Reporter {
    store: Store,
    metrics: Arc<Metrics>,
    client_tls: Option<Arc<Tls>>,
    peer_tls: Option<Arc<Tls>>,
    /// The details that come from the configuration.
    configured: Details,
    /// Oldest first. The first is the newest that is older than [`RECENT`], if there is one.
    readings: Mutex<VecDeque<Reading>>,
    /// The time, group and term of each election, oldest first.
    elections: Mutex<VecDeque<(Instant, u32, u64)>>,
}

#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    revision: i64,
    syncs: u64,
    slow_syncs: u64,
    rejected: u64,
    rejected_system: u64,
    corruptions: Counted,
    divergences: Counted,
    /// The number of slices that have moved, and since when the next one has been due.
    moved: (u64, Instant),
}

/// A counter, and when it last rose.
#[derive(Clone, Copy, Default)]
struct Counted(u64, Option<Instant>);

impl Reporter {
    pub(crate) fn new(store: Store, metrics: Arc<Metrics>, settings: &Settings) -> Arc<Reporter> {
        let configured = Details {
            has_auto_compaction: settings.auto_compaction != AutoCompaction::Off,
            shared_flags: shared_flags(settings),
            flags: settings.flags.0.clone(),
            ..Details::default()
        };
        Arc::new(Reporter {
            store,
            metrics,
            client_tls: settings.listen.tls.clone(),
            peer_tls: settings.listen.peer_tls.clone(),
            configured,
            readings: Mutex::default(),
            elections: Mutex::default(),
        })
    }

    /// Takes the readings, and never returns. Also reloads the TLS files, so that a bad one is reported at once
    /// and not at the next handshake.
    pub(crate) async fn run(&self) {
        loop {
            self.client_tls.iter().chain(&self.peer_tls).for_each(|tls| tls.reload());
            self.record();
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub(super) fn note_election(&self, group: u32, term: u64) {
        let mut elections = self.elections.lock();
        if elections.len() == ELECTIONS_MAX {
            elections.pop_front();
        }
        elections.push_back((Instant::now(), group, term));
    }

    pub(super) fn report(&self, detail: HealthDetail) -> Report {
        let is_for_bundle = detail == HealthDetail::Bundle;
        let readings = self.readings.lock().clone();
        let now = self.read(readings.back());
        let oldest = readings.front().unwrap_or(&now);
        let (warnings, time_ms, disk) =
            (recent::warnings(), self.store.wall_time_ms(), self.store.engine().disk());
        // No counter has the corruption that was not repaired, or that needed a new store.
        let has_logged_corruption = warnings.iter().any(|line| {
            let is_recent = u128::from(time_ms.saturating_sub(line.time_ms)) < CORRUPTION_WINDOW.as_millis();
            is_recent
                && line.is_error
                && ["corrupt", "rebuilding it"].iter().any(|it| line.message.contains(it))
        });
        let elections = self.elections.lock().clone().into_iter();
        let details = Details {
            time_ms,
            earlier_revision: readings.iter().rfind(|it| it.at.elapsed() >= LAG).map_or(0, |it| it.revision),
            disk_wait_ms: milliseconds(self.metrics.disk.waits_for()),
            disk_bytes: disk
                .free_bytes()
                .ok()
                .zip(disk.total_bytes().ok().filter(|total| *total != u64::MAX)),
            syncs: now.syncs.saturating_sub(oldest.syncs),
            slow_syncs: now.slow_syncs.saturating_sub(oldest.slow_syncs),
            rejected: now.rejected.saturating_sub(oldest.rejected),
            rejected_system: now.rejected_system.saturating_sub(oldest.rejected_system),
            found_corruption: now.corruptions.has_risen() || has_logged_corruption,
            found_divergence: now.divergences.has_risen(),
            elections: elections
                .filter(|it| it.0.elapsed() < ELECTION_WINDOW)
                .map(|it| (it.1, it.2))
                .collect(),
            move_idle_ms: milliseconds(now.at - now.moved.1),
            peer_certificates: self.peer_tls.as_ref().map(|tls| tls.peer_certificates()),
            flags: if is_for_bundle { self.configured.flags.clone() } else { Vec::new() },
            warnings: if is_for_bundle { warnings } else { Vec::new() },
            ..self.configured.clone()
        };
        Report {
            metrics: health::Metrics(self.metrics.report(is_for_bundle)),
            readiness: self.readiness(),
            details: Some(details),
            ..Report::default()
        }
    }

    fn readiness(&self) -> Readiness {
        let store = &self.store;
        Readiness::Unready(match store.check_available() {
            Err(error) => answer(&error).1.into_owned(),
            Ok(()) if store.is_left_behind() => left_behind().message().to_owned(),
            Ok(()) if !store.is_learner() && !store.votes() => {
                "it does not vote until it has caught up".to_owned()
            }
            Ok(()) => return Readiness::Ready,
        })
    }

    fn record(&self) {
        let last = self.readings.lock().back().copied();
        let reading = self.read(last.as_ref());
        let mut readings = self.readings.lock();
        readings.push_back(reading);
        while readings.get(1).is_some_and(|second| second.at.elapsed() > RECENT) {
            readings.pop_front();
        }
    }

    fn read(&self, last: Option<&Reading>) -> Reading {
        let (at, disk, classes) = (Instant::now(), &self.metrics.disk, self.store.class_stats());
        let rejected = |is_counted: fn(Class) -> bool| {
            let classes = classes.iter().filter(|stats| is_counted(stats.class));
            classes.map(|stats| stats.shed + stats.rate_limited + stats.memory_limited).sum()
        };
        let ((repairs, divergences), sets) = (self.store.damages(), self.store.sets_without_figures().answer);
        let is_move_due = !sets.moves.is_empty() && !sets.pace.paused;
        let waiting =
            last.map(|last| last.moved).filter(|(slices, _)| is_move_due && *slices == sets.slices_moved);
        Reading {
            at,
            revision: self.store.revision(),
            syncs: disk.sync_durations().get_sample_count(),
            slow_syncs: disk.slow_syncs.load(Ordering::Relaxed),
            rejected: rejected(|_| true),
            rejected_system: rejected(|class| class == Class::System),
            corruptions: last.map(|it| it.corruptions).unwrap_or_default().next(repairs + disk.damages.get()),
            divergences: last.map(|it| it.divergences).unwrap_or_default().next(divergences),
            moved: waiting.unwrap_or((sets.slices_moved, at)),
        }
    }
}

impl Counted {
    fn next(self, count: u64) -> Counted {
        Counted(count, if count > self.0 { Some(Instant::now()) } else { self.1 })
    }

    fn has_risen(self) -> bool {
        self.1.is_some_and(|at| at.elapsed() < CORRUPTION_WINDOW)
    }
}

/// The flags whose effect would otherwise depend on which member leads, or receives a request.
fn shared_flags(settings: &Settings) -> Vec<(String, String)> {
    let retention = match settings.auto_compaction {
        AutoCompaction::Off => "off".to_owned(),
        AutoCompaction::Periodic(period) => GoDuration::from(period).to_string(),
        AutoCompaction::Revisions(kept) => format!("{kept} revisions"),
    };
    let flags = [
        ("auth-token", if settings.auth.jwt.is_some() { "jwt" } else { "simple" }.to_owned()),
        ("auto-compaction-retention", retention),
        ("election-timeout", settings.election_ms.to_string()),
        ("heartbeat-interval", settings.heartbeat_ms.to_string()),
        ("max-learners", settings.member_rules.learners_max.to_string()),
        ("max-request-bytes", settings.max_request_bytes.to_string()),
        ("max-txn-ops", settings.max_txn_ops.to_string()),
        ("nospace-alarm-stays", (!settings.clears_alarms).to_string()),
        ("strict-reconfig-check", settings.member_rules.strict.to_string()),
        ("value-compression", settings.compression.is_enabled.to_string()),
    ];
    flags.map(|(flag, value)| (flag.to_owned(), value)).into()
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
