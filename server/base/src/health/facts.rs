//! What is known about a cluster. A member's view and the merger of several views have the same type.
//!
//! The JSON form is what members send each other and `keelson doctor`. Every field has a default, so that
//! releases can add fields.

use raft::activity;
use serde::{Deserialize, Serialize};
use sorted::DynSort as _;

use super::Metrics;
use crate::logging::recent::Warning;
use crate::protocol::pb::keelsonpb::{SpaceUsageResponse, SpaceUsageRow, SpaceUsageTable};
use crate::protocol::space::{printable, readable};
use crate::tls::PeerCertificates;

/// What replaces a key name in a bundle.
const HIDDEN: &str = "(hidden)";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    /// The cluster ID; 0 if only metrics were read.
    pub id: u64,
    /// The Unix time of whoever made the view.
    pub time_ms: u64,
    /// How far the log that `members` and `alarms` come from is applied.
    pub applied_index: u64,
    pub members: Vec<Member>,
    pub alarms: Vec<raft::request::Alarm>,
    /// The report of `keelson top`.
    pub activity: Option<activity::Report>,
    /// Measured only if [`super::needs_space`].
    pub space: Option<Space>,
    pub gaps: Vec<Gap>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    pub id: u64,
    /// As the member gave it: show [`Member::label`] instead.
    pub name: String,
    pub role: Role,
    /// Its replica set, if that is known.
    pub set: Option<u32>,
    /// Empty until the member has started.
    pub client_urls: Vec<String>,
    pub peer_urls: Vec<String>,
    pub release: Option<String>,
    /// The highest cluster version that it allows, and the highest that it supports.
    pub cluster_versions: Option<(u32, u32)>,
    pub contact: Contact,
    pub report: Option<Report>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    #[default]
    Voter,
    Learner,
    Standby,
}

/// Whether a member responded, or why not. In a merger, the greatest holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Contact {
    #[default]
    NotAsked,
    /// It accepts no connection.
    Down(String),
    /// It accepts connections, but does not respond.
    Hung(String),
    Responded,
}

/// What one member says about itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub metrics: Metrics,
    pub readiness: Readiness,
    /// The members that it cannot reach.
    pub unreachable: Vec<u64>,
    /// Its clock, relative to the member that made the view.
    pub clock_offset_ms: Option<i64>,
    /// Set by [`Cluster::measure_lags`].
    pub lag_revisions: u64,
    /// `None` if only its metrics were read.
    pub details: Option<Details>,
}

/// Whether a member can serve and vote, given a leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    #[default]
    Unknown,
    Ready,
    Unready(String),
}

/// What a member's metrics do not say, or only over several scrapes. The windows are in [`super::thresholds`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    pub time_ms: u64,
    /// Its revision at least `LAG` ago; 0 right after its start.
    pub earlier_revision: i64,
    /// The age of the log write in progress.
    pub disk_wait_ms: u64,
    /// The free bytes and the size of its file system.
    pub disk_bytes: Option<(u64, u64)>,
    /// The log syncs within `RECENT`, and those of them that were slow.
    pub syncs: u64,
    pub slow_syncs: u64,
    /// The requests that admission control rejected within `RECENT`, and those of them in class `system`.
    pub rejected: u64,
    pub rejected_system: u64,
    /// Whether it found corrupt data within `CORRUPTION_WINDOW`, or as leader a member with other data.
    pub found_corruption: bool,
    pub found_divergence: bool,
    /// The group and term of each election within `ELECTION_WINDOW` that replaced a leader without a transfer.
    pub elections: Vec<(u32, u64)>,
    /// For how long a move between replica sets has been due without progress.
    pub move_idle_ms: u64,
    pub has_auto_compaction: bool,
    /// The flags that all members should agree on, with their effective values.
    pub shared_flags: Vec<(String, String)>,
    pub peer_certificates: Option<PeerCertificates>,
    /// Only for a bundle: the flags that were set, without secrets, and the recent warnings.
    pub flags: Vec<(String, String)>,
    pub warnings: Vec<Warning>,
}

/// What takes the space.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Space {
    pub live_bytes: u64,
    pub history_bytes: u64,
    /// The largest top-level prefix and the largest Kubernetes resource, with their bytes.
    pub prefix: Option<(String, u64)>,
    pub resource: Option<(String, u64)>,
}

/// Something that could not be examined.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Gap {
    pub kind: GapKind,
    /// The member that it concerns, if that is known.
    pub member: Option<u64>,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapKind {
    /// An endpoint failed, or none reached a member.
    #[default]
    Endpoint,
    /// No endpoint gave more than its metrics.
    Login,
    Space,
}

impl Cluster {
    /// Merges views of one cluster. The membership is that of the most recent view. Clock offsets are relative
    /// to the member that made a view, so only those of the view with the most reports are kept.
    #[must_use]
    pub fn merge(mut views: Vec<Cluster>) -> Option<Cluster> {
        let offsets = |view: &Cluster| view.reports().filter(|(_, it)| it.clock_offset_ms.is_some()).count();
        views.dyn_sort_by_key(|view| std::cmp::Reverse(offsets(view)));
        for view in views.iter_mut().skip(1) {
            let reports = view.members.iter_mut().filter_map(|member| member.report.as_mut());
            reports.for_each(|report| report.clock_offset_ms = None);
        }
        let mut merged = views.iter().max_by_key(|view| (view.id != 0, view.applied_index))?.clone();
        let present =
            |report: &&activity::Report| report.members.iter().filter(|it| it.missing.is_none()).count();
        merged.activity = views.iter().filter_map(|view| view.activity.as_ref()).max_by_key(present).cloned();
        for member in &mut merged.members {
            let id = member.id;
            let all = || views.iter().filter_map(|view| view.member(id));
            member.set = member.set.or_else(|| all().find_map(|it| it.set));
            member.contact = all().map(|it| it.contact.clone()).max().unwrap_or_default();
            // The first of the most complete.
            let gaps = |it: &&Report| (it.details.is_none(), it.readiness == Readiness::Unknown);
            member.report = all().filter_map(|it| it.report.as_ref()).min_by_key(gaps).cloned();
            // A view may remember the build that a member ran before its last restart.
            let mut builds = Vec::from_iter(all());
            builds.dyn_sort_by_key(|it| (it.report.is_none(), it.contact != Contact::Responded));
            member.release = builds.iter().find_map(|it| it.release.clone());
            member.cluster_versions = builds.iter().find_map(|it| it.cluster_versions);
        }
        merged.members.dyn_sort_by_key(Member::label);
        Some(merged)
    }

    /// Sets each report's lag. Only the reports of one view are close enough in time to be compared.
    pub fn measure_lags(&mut self) {
        let due = self.details().map(|(_, details)| details.earlier_revision).max().unwrap_or(0);
        let newest = self.reports().map(|(_, report)| report.revision()).max().unwrap_or(0);
        for report in self.members.iter_mut().filter_map(|member| member.report.as_mut()) {
            if report.revision() < due {
                report.lag_revisions = newest.abs_diff(report.revision());
            }
        }
    }

    /// A copy without the names of keys and prefixes, other than those of Kubernetes resources.
    #[must_use]
    pub fn without_key_names(&self) -> Cluster {
        let mut cluster = self.clone();
        for report in cluster.members.iter_mut().filter_map(|member| member.report.as_mut()) {
            report.metrics = report.metrics.without_key_names();
        }
        if let Some((prefix, _)) = cluster.space.as_mut().and_then(|space| space.prefix.as_mut()) {
            *prefix = HIDDEN.to_owned();
        }
        // Built from the fields that are needed, so that a new one is left out.
        cluster.activity =
            cluster.activity.map(|activity::Report { rejections, watchers, events, .. }| {
                let rejection = |it| activity::Rejections { prefix: HIDDEN.to_owned(), ..it };
                let watcher =
                    |it| activity::WatcherLag { key: HIDDEN.to_owned(), range_end: String::new(), ..it };
                let event = |it: activity::ClusterEvent| match (it.text.find('"'), it.text.rfind('"')) {
                    // Events quote their keys.
                    (Some(start), Some(end)) => {
                        let text = format!("{}{HIDDEN}{}", &it.text[..start], &it.text[end + 1..]);
                        activity::ClusterEvent { text, ..it }
                    }
                    _ => it,
                };
                activity::Report {
                    rejections: rejections.into_iter().map(rejection).collect(),
                    watchers: watchers.into_iter().map(watcher).collect(),
                    events: events.into_iter().map(event).collect(),
                    ..Default::default()
                }
            });
        cluster
    }

    #[must_use]
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    pub fn reports(&self) -> impl Iterator<Item = (&Member, &Report)> {
        self.members.iter().filter_map(|member| Some((member, member.report.as_ref()?)))
    }

    pub(super) fn details(&self) -> impl Iterator<Item = (&Member, &Details)> {
        self.reports().filter_map(|(member, report)| Some((member, report.details.as_ref()?)))
    }

    /// The IDs of the replica sets, ascending.
    #[must_use]
    pub fn sets(&self) -> Vec<u32> {
        let mut sets = Vec::from_iter(self.members.iter().filter_map(|member| member.set));
        sets.dyn_sort_by_key(|set| *set);
        sets.dedup();
        sets
    }

    pub(super) fn voters(&self, set: u32) -> Vec<&Member> {
        self.members.iter().filter(|member| member.role == Role::Voter && member.set == Some(set)).collect()
    }

    /// What to call a replica set: a cluster that has only one does not name it.
    pub(super) fn set_label(&self, set: u32) -> String {
        if self.has_several_sets() { format!("replica set {set}") } else { "the cluster".to_owned() }
    }

    /// A member's set can be unknown only if there are several.
    pub(super) fn has_several_sets(&self) -> bool {
        self.members.iter().any(|member| member.set != Some(raft::sets::FIRST_SET))
    }

    /// The seconds since a Unix time in `report`, by that member's clock if it is known. Negative for the future.
    #[must_use]
    pub fn seconds_since(&self, report: &Report, unix_seconds: f64) -> f64 {
        report.details.as_ref().map_or(self.time_ms, |details| details.time_ms) as f64 / 1000.0 - unix_seconds
    }

    pub(super) fn uptime_seconds(&self, report: &Report) -> f64 {
        report
            .metrics
            .max("process_start_time_seconds")
            .map_or(0.0, |start| self.seconds_since(report, start))
    }

    /// The member with the newest backup, and the age of that in seconds.
    #[must_use]
    pub fn last_backup(&self) -> Option<(&Member, f64)> {
        let ages = self.reports().filter_map(|(member, report)| {
            let time =
                report.metrics.max("keelson_last_backup_timestamp_seconds").filter(|time| *time > 0.0)?;
            Some((member, self.seconds_since(report, time)))
        });
        ages.min_by(|a, b| a.1.total_cmp(&b.1))
    }

    /// Each certificate file: its member, its flag, and the seconds until it expires.
    #[must_use]
    pub fn expiries(&self) -> Vec<(&Member, String, f64)> {
        let mut expiries = Vec::new();
        for (member, report) in self.reports() {
            for sample in report.metrics.series("keelson_certificate_expiry_timestamp_seconds") {
                let file = match &*sample.label("certificate") {
                    "ca" => "trusted-ca-file",
                    "dialing" => "client-cert-file",
                    _ => "cert-file",
                };
                let what = format!("--{}{file}", if sample.label("port") == "peer" { "peer-" } else { "" });
                expiries.push((member, what, -self.seconds_since(report, sample.value)));
            }
        }
        expiries
    }
}

impl Member {
    /// A member of which only the member list's entry is known.
    #[must_use]
    pub fn listed(member: raft::request::Member) -> Member {
        let role = match (member.is_standby(), member.is_learner) {
            (true, _) => Role::Standby,
            (false, true) => Role::Learner,
            (false, false) => Role::Voter,
        };
        let raft::request::Member { id, name, peer_urls, client_urls, .. } = member;
        Member { id, name, role, client_urls, peer_urls, ..Member::default() }
    }

    /// Its name as printable text, or its ID if no name is known.
    #[must_use]
    pub fn label(&self) -> String {
        if self.name.is_empty() {
            format!("{:x}", self.id)
        } else {
            readable(printable(self.name.as_bytes()))
        }
    }
}

impl Report {
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "it is an integer")]
    pub fn revision(&self) -> i64 {
        self.metrics.value("etcd_debugging_mvcc_current_revision") as i64
    }

    /// The database's size and its quota, in bytes.
    #[must_use]
    pub fn size_and_quota(&self) -> (f64, Option<f64>) {
        let quota = self.metrics.max("etcd_server_quota_backend_bytes").filter(|quota| *quota > 0.0);
        (self.metrics.value("etcd_mvcc_db_total_size_in_bytes"), quota)
    }

    pub(super) fn has_leader(&self) -> bool {
        self.metrics.value("etcd_server_has_leader") > 0.0
    }

    pub(super) fn set_has_leaders(&self) -> bool {
        self.metrics.value("keelson_set_has_leaders") > 0.0
    }
}

impl Gap {
    /// The space usage is needed, but could not be measured.
    #[must_use]
    pub fn of_space(cause: &str) -> Gap {
        Gap {
            kind: GapKind::Space,
            member: None,
            reason: format!("what takes the space could not be measured: {cause}"),
        }
    }
}

impl From<&SpaceUsageResponse> for Space {
    fn from(usage: &SpaceUsageResponse) -> Space {
        let largest = |table: &Option<SpaceUsageTable>| {
            let SpaceUsageRow { name, live_bytes, history_bytes, .. } = table.as_ref()?.rows.first()?;
            Some((readable(printable(name)), live_bytes + history_bytes))
        };
        let SpaceUsageRow { live_bytes, history_bytes, .. } = usage.total.clone().unwrap_or_default();
        Space {
            live_bytes,
            history_bytes,
            prefix: largest(&usage.prefixes),
            resource: largest(&usage.resources),
        }
    }
}
