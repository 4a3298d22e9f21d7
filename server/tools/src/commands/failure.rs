//! Defines the error of a subcommand: a message and an exit code.

use crate::backup::BackupError;
use crate::client::ClientError;
use crate::config::ConfigError;

/// An error message and the exit code. Requested help is a `Failure` with code 0.
#[derive(Debug)]
pub(super) struct Failure {
    /// The message to print.
    pub(super) text: String,
    /// 1 if the command failed, 2 for a usage error.
    pub(super) code: u8,
}

impl Failure {
    /// The flags are invalid.
    pub(super) fn usage(reason: &str) -> Failure {
        Failure { code: 2, ..Failure::failed(&reason) }
    }

    /// The command failed.
    pub(super) fn failed(reason: &dyn std::fmt::Display) -> Failure {
        let reason = reason.to_string();
        // The server's own errors begin with the name too.
        Failure { text: format!("keelson: {}", reason.strip_prefix("keelson: ").unwrap_or(&reason)), code: 1 }
    }
}

impl From<clap::Error> for Failure {
    fn from(error: clap::Error) -> Self {
        Failure { text: error.to_string(), code: if error.use_stderr() { 2 } else { 0 } }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Failure::failed(&error)
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        Failure::failed(&error)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Failure { text: error.to_string(), code: error.exit_code() }
    }
}
