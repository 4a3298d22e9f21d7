//! Section Logging: where lines go, how they look, when they warn.

use crate::values::{GoDuration, Switch, Words};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Logging")]
pub(crate) struct LoggingFlags {
    /// Logger. Only 'zap' is supported; Keelson writes logs in zap's format.
    #[arg(long, default_value = "zap")]
    pub(crate) logger: String,
    /// Comma-separated log targets: 'default' or 'stderr', 'stdout', 'systemd/journal', or paths of files to append to.
    #[arg(long, default_value = "default")]
    pub(crate) log_outputs: Words,
    /// Minimum log level: debug, info, warn, error, panic or fatal.
    #[arg(long, default_value = "info")]
    pub(crate) log_level: crate::logging::Level,
    /// Log format: 'json' or 'console'.
    #[arg(long, default_value = "json")]
    pub(crate) log_format: String,
    /// Rotate the log file by size. --log-outputs must contain exactly one file.
    #[arg(long, default_value = "false")]
    pub(crate) enable_log_rotation: Switch,
    /// Log rotation settings: maxsize (megabytes per file; 0 means 100), maxage (days to keep rotated files), maxbackups (number
    /// of rotated files to keep) and compress. A maxage or maxbackups of 0 means no limit. Timestamps in file names are always
    /// UTC.
    #[arg(
        long,
        default_value = r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#
    )]
    pub(crate) log_rotation_config_json: String,
    /// Log a warning for unary requests that take longer than this.
    #[arg(long, default_value = "300ms")]
    pub(crate) warning_unary_request_duration: GoDuration,
    /// Log a warning for requests that take longer than this to apply.
    #[arg(long, default_value = "100ms")]
    pub(crate) warning_apply_duration: GoDuration,
}
