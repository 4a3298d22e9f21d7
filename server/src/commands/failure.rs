//! Defines the error of a subcommand: a message and an exit code.

use server::client::ClientError;
use server::config::ConfigError;

/// What to say, and the code that the program ends with. Help that was asked for is one with code 0.
#[derive(Debug)]
pub(super) struct Failure {
    /// For people.
    pub(super) text: String,
    /// 1: it did not work; 2: the words are no command line.
    pub(super) code: u8,
}

impl Failure {
    /// The flags are invalid.
    pub(super) fn usage(reason: &str) -> Failure {
        Failure { code: 2, ..Failure::failed(&reason) }
    }

    /// It did not work.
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

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Failure { text: error.to_string(), code: error.exit_code() }
    }
}
