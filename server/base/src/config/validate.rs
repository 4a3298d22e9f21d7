//! Rules between values: what makes a set of flags a configuration.
//!
//! Lives here: etcd's rules, in about its words, and the defaults that depend on other values. Does not know: how values
//! are written. Rules about URLs are in `addresses`, those about a first start in `bootstrap`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use raft::{Division, FormatVersion};

use super::Purpose;
use super::addresses::{self, Source};
use super::allowed::Allowed;
use super::auth_token;
use super::discovery;
use super::flags::{ClusteringFlags, Flags, LoggingFlags, MemberFlags, MonitoringFlags};
use super::gates::FeatureGates;
use super::given::{Given, broken_rule, setting_of, spelling_of};
use super::guards;
use super::notice::Notice;
use super::settings::{AutoCompaction, Config, MetricsDetail};
use super::support;
use super::tls;
use crate::data_dir::{IMPORTED_STORE, has_member};
use crate::discovery::Discovery;
use crate::errors::ConfigError;
use crate::logging::traces::TraceSettings;
use crate::logging::{LogConfig, Output, Rotation};
use crate::values::spelling::{Remedies, Spelling};
use crate::values::{GoDuration, Signed, Whole, Words};

/// The longest election timeout, in milliseconds.
const ELECTION_MS_MAX: u64 = 50_000;

/// Applies all rules and completes the defaults.
///
/// # Errors
/// [`ConfigError::Invalid`] or [`ConfigError::Unsupported`], naming the setting.
pub(super) fn validate(
    mut flags: Flags,
    given: &[Given],
    source: Source,
    purpose: Purpose,
    default_host: impl FnOnce() -> Option<IpAddr>,
    mut notices: Vec<Notice>,
) -> Result<Config, ConfigError> {
    let log = log_config(&flags.logging, given, &mut notices)?;
    let discovery = discovery::discovery(&flags.clustering, given)?;
    tls::protocol(&flags, given)?;
    support::warn(given, &mut notices);
    for (flag, effect) in [
        ("host-whitelist", "all HTTP requests without TLS are rejected, as by etcd"),
        ("auth-token", "simple tokens are used, whereas etcd would reject all password logins"),
    ] {
        guards::warn_if_blank(given, flag, effect, &mut notices);
    }
    check_timers(&flags.member, given)?;
    check_gates(flags.features.feature_gates, &mut notices)?;
    if flags.features.compact_hash_check_time.nanoseconds <= 0 {
        return Err(broken_rule(
            given,
            "compact-hash-check-time",
            format!(
                "--compact-hash-check-time must be >0 (set to {})",
                flags.features.compact_hash_check_time
            ),
        ));
    }
    let auto_compaction = auto_compaction(&flags.clustering, given, &mut notices)?;
    let jwt = auth_token::jwt(&flags.auth.auth_token, given, &mut notices)?;
    warn(&flags, given, &mut notices);

    let replication_factor = super::sets::replication_factor(&flags, given)?;
    let spelling =
        |flag| if matches!(source, Source::File) { Spelling::FileKey } else { spelling_of(given, flag) };
    let remedies = Remedies { import: spelling("import-etcd-data"), data_dir: spelling("data-dir") };
    let data_dir = if flags.member.data_dir.is_empty() {
        let imports = flags.own.import_etcd_data.0;
        super::default_dir::choose(&flags.member.name, (purpose, imports), remedies, &mut notices)
    } else {
        PathBuf::from(&flags.member.data_dir)
    };
    // Also if it is malformed: the first start on restored data must fail then, not form a cluster of one.
    let has_initial_cluster =
        !["", super::flags::DEFAULT_INITIAL_CLUSTER].contains(&flags.clustering.initial_cluster.as_str());
    if let Err(error) = crate::values::members::parse_members(&flags.clustering.initial_cluster)
        && (has_member(&data_dir) || has_member(&data_dir.join(IMPORTED_STORE)))
    {
        notices.push(Notice::Warning(format!(
            "malformed --initial-cluster; only a first start needs it: {error}"
        )));
        flags.clustering.initial_cluster.clear();
    }
    let addresses = addresses::resolve(&flags, given, source, default_host)?;
    let clients: Vec<_> = addresses.listen_client.iter().chain(&addresses.listen_client_http).collect();
    let listeners =
        (clients.as_slice(), addresses.listen_metrics.as_slice(), addresses.listen_status.as_slice());
    let others = addresses.initial_cluster.iter().flat_map(|member| &member.peer_urls);
    let (client_tls, peer_tls) = match purpose {
        Purpose::Serve => (
            tls::for_clients(&flags, given, listeners, &data_dir, &mut notices)?,
            tls::for_peers(&flags, given, &addresses.listen_peer, others, &data_dir, &mut notices)?,
        ),
        Purpose::Offline => (None, None),
    };
    let name = flags.member.name;
    let traces = traces(&flags.monitoring, given)?;
    let token = match &discovery {
        Some(Discovery::Registry(registry)) => registry.token.clone(),
        _ => flags.clustering.initial_cluster_token,
    };

    Ok(Config {
        flags: super::ShownFlags::new(given),
        discovery,
        traces,
        has_profiles: flags.monitoring.enable_pprof.0
            || flags.logging.log_level == crate::logging::Level::Debug,
        data_dir,
        memory_mlock: flags.member.memory_mlock.0,
        import_etcd_data: flags.own.import_etcd_data.0,
        imports_restored: flags.own.import_etcd_data.0
            || given.iter().all(|one| one.flag != "import-etcd-data"),
        remedies,
        etcd_wal_dir: (!flags.member.wal_dir.is_empty()).then(|| flags.member.wal_dir.clone().into()),
        auto_join: flags.own.auto_join.0,
        auto_join_recover: Some(flags.own.auto_join_recover).filter(|name| !name.is_empty()),
        listen_client_urls: addresses.listen_client,
        listen_client_http_urls: addresses.listen_client_http,
        listen_metrics_urls: addresses.listen_metrics,
        listen_status_urls: addresses.listen_status,
        listen_peer_urls: addresses.listen_peer,
        client_tls,
        peer_tls,
        advertise_client_urls: addresses.advertise_client,
        initial_advertise_peer_urls: addresses.advertise_peer,
        socket_reuse_port: flags.member.socket_reuse_port.0,
        initial_cluster: addresses.initial_cluster,
        has_initial_cluster,
        initial_cluster_state: flags.clustering.initial_cluster_state,
        initial_cluster_token: token,
        strict_reconfig_check: flags.clustering.strict_reconfig_check.0,
        force_new_cluster: flags.unsafety.force_new_cluster.0,
        max_learners: usize::try_from(flags.clustering.max_learners.0).unwrap_or(0),
        heartbeat_interval_ms: flags.member.heartbeat_interval.0,
        election_timeout_ms: flags.member.election_timeout.0,
        quota_backend_bytes: flags.member.quota_backend_bytes.0,
        max_txn_ops: size(flags.member.max_txn_ops.0),
        max_request_bytes: size(flags.member.max_request_bytes.0),
        max_concurrent_streams: flags.member.max_concurrent_streams.0,
        grpc_keepalive_interval: unless_zero(flags.member.grpc_keepalive_interval),
        grpc_keepalive_timeout: unless_zero(flags.member.grpc_keepalive_timeout),
        grpc_keepalive_min_time: flags.member.grpc_keepalive_min_time.at_least_zero(),
        enable_grpc_gateway: flags.member.enable_grpc_gateway.0,
        cors: flags.security.cors.0,
        host_whitelist: Allowed::from_names(&flags.security.host_whitelist),
        auto_compaction,
        watch_progress_notify_interval: progress_interval(
            flags.features.watch_progress_notify_interval,
            given,
            &mut notices,
        ),
        warning_apply_duration: flags.logging.warning_apply_duration.at_least_zero(),
        warning_unary_request_duration: unless_zero(flags.logging.warning_unary_request_duration)
            .unwrap_or(Duration::from_millis(300)),
        feature_gates: flags.features.feature_gates,
        bcrypt_cost: bcrypt_cost(flags.auth.bcrypt_cost, given, &mut notices),
        auth_token_ttl: Duration::from_secs(match flags.auth.auth_token_ttl.0 {
            // As in etcd.
            0 => 300,
            seconds => seconds,
        }),
        jwt,
        metrics: metrics_detail(&flags.monitoring.metrics, given, &mut notices),
        log,
        block_cache_bytes: flags.own.block_cache_bytes.0,
        memtable_bytes: at_least(flags.own.memtable_bytes.0, 1 << 16, given, "memtable-bytes")?,
        log_tail_bytes: flags.own.log_tail_bytes.0,
        answer_memory_bytes: size(flags.own.answer_memory_bytes.0),
        kept_log_bytes: flags.own.kept_log_bytes.0,
        max_cluster_version: max_cluster_version(flags.own.max_cluster_version.0, given)?,
        raft_groups: raft_groups(flags.own.raft_groups.0, given)?,
        raft_boundaries: raft_boundaries(flags.own.raft_boundaries.0),
        replication_factor,
        compression: super::compression::options(flags.own.value_compression.0, given, &mut notices)?,
        log_segment_bytes: segment_bytes(flags.own.log_segment_bytes.0, given)?,
        scrub_interval: flags.own.scrub_interval.at_least_zero(),
        compare_interval: unless_zero(flags.features.corrupt_check_time)
            .unwrap_or(flags.own.compare_interval.at_least_zero()),
        nospace_alarm_stays: flags.own.nospace_alarm_stays.0,
        name,
        notices,
    })
}

fn warning(text: impl Into<String>) -> Notice {
    Notice::Warning(text.into())
}

fn log_config(
    flags: &LoggingFlags,
    given: &[Given],
    notices: &mut Vec<Notice>,
) -> Result<LogConfig, ConfigError> {
    match flags.logger.as_str() {
        "zap" => {}
        "capnslog" => {
            return Err(broken_rule(given, "logger", "--logger=capnslog is removed in v3.5".to_owned()));
        }
        other => {
            return Err(broken_rule(
                given,
                "logger",
                format!("unknown logger option {other:?} for --logger"),
            ));
        }
    }
    const OUTPUTS: &str = "log-outputs";
    let Words(targets) = &flags.log_outputs;
    if targets.len() > 1 && targets.iter().any(|target| target == "default") {
        return Err(broken_rule(
            given,
            OUTPUTS,
            r#"--log-outputs: multi logoutput for "default" is not supported yet"#.to_owned(),
        ));
    }
    let mut outputs = Vec::new();
    for target in targets {
        let output = match target.as_str() {
            "default" | "stderr" => Output::Stderr,
            "stdout" => Output::Stdout,
            "" => {
                return Err(broken_rule(given, OUTPUTS, "--log-outputs must not be empty".to_owned()));
            }
            url if url.starts_with("file:/") => {
                let path = reqwest::Url::parse(url).ok().and_then(|url| url.to_file_path().ok());
                let invalid =
                    || broken_rule(given, OUTPUTS, format!("--log-outputs: {url} is not file:///PATH"));
                Output::File(path.ok_or_else(invalid)?.display().to_string())
            }
            path => Output::File(path.to_owned()),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    let format = flags
        .log_format
        .parse()
        .map_err(|error| broken_rule(given, "log-format", format!("--log-format: {error}")))?;
    let rotation =
        if flags.enable_log_rotation.0 { rotation(flags, &outputs, given, notices)? } else { None };
    Ok(LogConfig { level: flags.log_level, format, outputs, rotation })
}

/// How the one file among `outputs` is rotated; `None` if there is none beside other outputs.
fn rotation(
    flags: &LoggingFlags,
    outputs: &[Output],
    given: &[Given],
    notices: &mut Vec<Notice>,
) -> Result<Option<Rotation>, ConfigError> {
    const SETTINGS: &str = "log-rotation-config-json";
    let files =
        outputs.iter().filter(|output| matches!(output, Output::File(_)) && !output.is_journal()).count();
    if files > 1 || files == 0 && outputs.len() == 1 {
        return Err(broken_rule(
            given,
            "enable-log-rotation",
            "--log-outputs requires a single file path when --log-rotate-config-json is defined".to_owned(),
        ));
    }
    let settings = Rotation::from_json(&flags.log_rotation_config_json)
        .map_err(|error| broken_rule(given, SETTINGS, format!("--{SETTINGS}: {error}")))?;
    if settings.wants_local_time {
        notices.push(warning(format!(
            "localtime in {} has no effect: names of rotated files are in UTC",
            setting_of(given, SETTINGS)
        )));
    }
    Ok((files == 1).then_some(settings))
}

fn check_timers(flags: &MemberFlags, given: &[Given]) -> Result<(), ConfigError> {
    const HEARTBEAT: &str = "heartbeat-interval";
    const ELECTION: &str = "election-timeout";
    let (Whole(heartbeat_ms), Whole(election_ms)) = (flags.heartbeat_interval, flags.election_timeout);
    let broken = |flag, message| Err(broken_rule(given, flag, message));
    if heartbeat_ms == 0 {
        return broken(HEARTBEAT, format!("--heartbeat-interval must be >0 (set to {heartbeat_ms}ms)"));
    }
    if election_ms == 0 {
        return broken(ELECTION, format!("--election-timeout must be >0 (set to {election_ms}ms)"));
    }
    if heartbeat_ms.saturating_mul(5) > election_ms {
        let culprit = if given.iter().any(|one| one.flag == ELECTION) { ELECTION } else { HEARTBEAT };
        return broken(
            culprit,
            format!(
                "--election-timeout[{election_ms}ms] should be at least as 5 times as \
                 --heartbeat-interval[{heartbeat_ms}ms]"
            ),
        );
    }
    if election_ms > ELECTION_MS_MAX {
        return broken(
            ELECTION,
            format!(
                "--election-timeout[{election_ms}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
            ),
        );
    }
    Ok(())
}

/// Where traces go, if they are wanted.
fn traces(flags: &MonitoringFlags, given: &[Given]) -> Result<Option<TraceSettings>, ConfigError> {
    const RATE: &str = "distributed-tracing-sampling-rate";
    let Signed(rate) = flags.distributed_tracing_sampling_rate;
    if !flags.enable_distributed_tracing.0 {
        return Ok(None);
    }
    let broken = |rule: &str| broken_rule(given, RATE, format!("tracing sampling rate must be {rule}"));
    let sampled_per_million = u32::try_from(rate).map_err(|_| broken("positive"))?;
    if sampled_per_million > 1_000_000 {
        return Err(broken("less than 1000000"));
    }
    Ok(Some(TraceSettings {
        collector: flags.distributed_tracing_address.clone(),
        service_name: flags.distributed_tracing_service_name.clone(),
        instance_id: flags.distributed_tracing_instance_id.clone(),
        sampled_per_million,
    }))
}

fn check_gates(gates: FeatureGates, notices: &mut Vec<Notice>) -> Result<(), ConfigError> {
    if gates.lease_checkpoint_persist && !gates.lease_checkpoint {
        return Err(ConfigError::invalid(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
        ));
    }
    if gates.lease_checkpoint && !gates.lease_checkpoint_persist {
        notices.push(warning(
            "Detected that checkpointing is enabled without persistence. Consider enabling feature gate \
             LeaseCheckpointPersist",
        ));
    }
    Ok(())
}

fn auto_compaction(
    flags: &ClusteringFlags,
    given: &[Given],
    notices: &mut Vec<Notice>,
) -> Result<AutoCompaction, ConfigError> {
    const RETENTION: &str = "auto-compaction-retention";
    const MODE: &str = "auto-compaction-mode";
    let retention = match flags.auto_compaction_retention.as_str() {
        "" => "0",
        retention => retention,
    };
    let malformed = |what: &str| {
        broken_rule(given, RETENTION, format!("error parsing --{RETENTION}: {retention:?} is not {what}"))
    };
    match flags.auto_compaction_mode.as_str() {
        "revision" => match retention.parse::<i64>() {
            Ok(0) => Ok(AutoCompaction::Off),
            Ok(revisions) if revisions > 0 => Ok(AutoCompaction::Revisions(revisions)),
            // etcd takes the nanoseconds of a duration for a number of revisions.
            _ => match retention.parse().map(|duration: GoDuration| duration.nanoseconds) {
                Ok(0) => Ok(AutoCompaction::Off),
                Ok(revisions) if revisions > 0 => {
                    notices.push(warning(format!(
                        "--{RETENTION}={retention} keeps {revisions} revisions with --{MODE}=revision; \
                         set --{MODE}=periodic to retain a duration"
                    )));
                    Ok(AutoCompaction::Revisions(revisions))
                }
                _ => Err(malformed("a number of revisions, which --auto-compaction-mode=revision requires")),
            },
        },
        "periodic" => {
            let time = match retention.parse::<u64>() {
                Ok(hours) => hours.checked_mul(3600).map(Duration::from_secs),
                Err(_) => retention
                    .parse::<GoDuration>()
                    .ok()
                    .filter(|duration| duration.nanoseconds >= 0)
                    .map(GoDuration::at_least_zero),
            };
            match time.filter(|time| time.as_nanos() <= i64::MAX as u128) {
                Some(Duration::ZERO) => Ok(AutoCompaction::Off),
                Some(time) => Ok(AutoCompaction::Periodic(time)),
                None => Err(malformed("a number of hours or a duration like 5m")),
            }
        }
        "" => Err(broken_rule(given, MODE, format!("undefined --{MODE}"))),
        other => Err(broken_rule(
            given,
            MODE,
            format!("unknown --{MODE} {other:?}: expected periodic or revision"),
        )),
    }
}

/// Warnings about values that are allowed, but no good idea.
fn warn(flags: &Flags, given: &[Given], notices: &mut Vec<Notice>) {
    if flags.member.name == "default" {
        notices.push(warning(
            "it isn't recommended to use default name, please set a value for --name. Note that etcd might run into \
             issue when multiple members have the same default name",
        ));
    }
    for (flag, text) in [
        ("max-snapshots", "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."),
        (
            "v2-deprecation",
            "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, \
             ignoring user input.",
        ),
    ] {
        if given.iter().any(|one| one.flag == flag) {
            notices.push(warning(text));
        }
    }
}

fn progress_interval(interval: GoDuration, given: &[Given], notices: &mut Vec<Notice>) -> Duration {
    const LEAST: Duration = Duration::from_millis(100);
    match unless_zero(interval) {
        None => Duration::from_secs(600),
        Some(interval) if interval < LEAST => {
            notices.push(warning(format!(
                "{} is too short; using 100ms",
                setting_of(given, "watch-progress-notify-interval")
            )));
            LEAST
        }
        Some(interval) => interval,
    }
}

fn bcrypt_cost(Whole(cost): Whole, given: &[Given], notices: &mut Vec<Notice>) -> u32 {
    match u32::try_from(cost) {
        Ok(cost @ 4..=31) => cost,
        _ => {
            notices.push(warning(format!(
                "{} must be from 4 to 31; using 10",
                setting_of(given, "bcrypt-cost")
            )));
            10
        }
    }
}

fn metrics_detail(text: &str, given: &[Given], notices: &mut Vec<Notice>) -> MetricsDetail {
    match text {
        "extensive" => MetricsDetail::Extensive,
        "basic" => MetricsDetail::Basic,
        _ => {
            notices.push(warning(format!(
                "{} is neither basic nor extensive; using basic",
                setting_of(given, "metrics")
            )));
            MetricsDetail::Basic
        }
    }
}

fn at_least(value: u64, least: u64, given: &[Given], flag: &str) -> Result<u64, ConfigError> {
    if value < least {
        return Err(broken_rule(given, flag, format!("--{flag} must be at least {least}")));
    }
    Ok(value)
}

fn segment_bytes(value: u32, given: &[Given]) -> Result<u32, ConfigError> {
    const LEAST: u32 = 1 << 20;
    const MOST: u32 = 1 << 30;
    if !(LEAST..=MOST).contains(&value) {
        return Err(broken_rule(
            given,
            "log-segment-bytes",
            format!("--log-segment-bytes must be from {LEAST} to {MOST}"),
        ));
    }
    Ok(value)
}

fn raft_groups(value: u32, given: &[Given]) -> Result<u32, ConfigError> {
    let most = Division::GROUPS_MAX;
    if value > most {
        return Err(broken_rule(given, "raft-groups", format!("--raft-groups must be at most {most}")));
    }
    Ok(value)
}

fn max_cluster_version(value: u32, given: &[Given]) -> Result<FormatVersion, ConfigError> {
    let (oldest, newest) = (FormatVersion::OLDEST, FormatVersion::NEWEST);
    let version = if value == 0 { Some(newest) } else { FormatVersion::supported(value) };
    let rule = || match value < oldest.number() {
        true => format!(
            "--max-cluster-version={value} cannot be held: this release runs at cluster version {oldest} or later, and its first start \
             ends a rollback to a lower one. To keep that rollback, stay on the previous release; to give it up, first restart every \
             member on that release without the flag"
        ),
        false => format!(
            "--max-cluster-version must be at most {newest}, the newest version of this release, or 0"
        ),
    };
    version.ok_or_else(|| broken_rule(given, "max-cluster-version", rule()))
}

/// Where parts begin: as given, or such that with a few groups the resources with most writes lie in different ones.
fn raft_boundaries(given: Vec<String>) -> Vec<String> {
    const KUBERNETES: [&str; 11] = [
        "/registry/",
        "/registry/configmaps/",
        "/registry/events/",
        "/registry/f",
        "/registry/leases/",
        "/registry/m",
        "/registry/pods/",
        "/registry/q",
        "/registry/s",
        "/registry/t",
        "0",
    ];
    let given: Vec<String> = given.into_iter().filter(|key| !key.is_empty()).collect();
    if given.is_empty() { KUBERNETES.map(str::to_owned).into() } else { given }
}

/// A limit as a size in memory: what does not fit an address is no limit.
fn size(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

fn unless_zero(duration: GoDuration) -> Option<Duration> {
    Some(duration.at_least_zero()).filter(|duration| !duration.is_zero())
}
