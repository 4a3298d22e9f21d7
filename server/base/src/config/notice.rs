//! Collects the log messages that arise while the configuration is parsed, with etcd's wording where it has
//! any.
//!
//! Logging depends on the configuration, so it is not available yet. Notices are collected in order, without
//! their origin, and the caller logs them once logging is set up.

use std::fmt;
use std::path::PathBuf;

/// A message about the configuration, to be logged once logging is set up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// `ETCD_VERSION` is set. It is ignored, since monitoring scripts often set it for their own use.
    SpecialVariable {
        /// The variable's name.
        name: String,
        /// The variable's value.
        value: String,
    },
    /// An environment variable sets a flag.
    UsedVariable {
        /// The variable's name.
        name: String,
        /// The variable's value, unless that is a secret.
        value: String,
    },
    /// A command-line flag overrides its environment variable.
    ShadowedVariable {
        /// The variable's name.
        name: String,
    },
    /// An unrecognized environment variable, most likely misspelled.
    UnknownVariable {
        /// `NAME=VALUE`.
        text: String,
    },
    /// The configuration comes from this file alone.
    LoadedFile(PathBuf),
    /// No data directory was configured, so this default is used.
    DefaultDataDir(String),
    /// Any other warning.
    Warning(String),
}

impl Notice {
    /// Logs the notice.
    pub fn log(&self) {
        let message = self.message();
        match self {
            Notice::SpecialVariable { name, value } => tracing::warn!(key = name, value, "{message}"),
            Notice::UsedVariable { name, value } => {
                tracing::info!("variable-name" = name, "variable-value" = value, "{message}");
            }
            Notice::ShadowedVariable { name } => tracing::warn!("environment-variable" = name, "{message}"),
            Notice::UnknownVariable { text } => tracing::warn!("environment-variable" = text, "{message}"),
            Notice::LoadedFile(path) => tracing::info!(path = %path.display(), "{message}"),
            Notice::DefaultDataDir(dir) => tracing::warn!("data-dir" = dir, "{message}"),
            Notice::Warning(_) => tracing::warn!("{message}"),
        }
    }

    fn message(&self) -> &str {
        match self {
            Notice::SpecialVariable { .. } => "cannot set special environment variable",
            Notice::UsedVariable { .. } => "recognized and used environment variable",
            Notice::ShadowedVariable { .. } => {
                "conflicting environment variable is shadowed by corresponding command-line flag (either unset \
                 environment variable or disable flag))"
            }
            Notice::UnknownVariable { .. } => "unrecognized environment variable",
            Notice::LoadedFile(_) => {
                "loaded server configuration, other configuration command line flags and environment variables will \
                 be ignored if provided"
            }
            Notice::DefaultDataDir(_) => "'data-dir' was empty; using default",
            Notice::Warning(text) => text,
        }
    }
}

impl fmt::Display for Notice {
    /// Formats the message, followed by the variable or path that it refers to.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.message())?;
        match self {
            Notice::SpecialVariable { name, value } | Notice::UsedVariable { name, value } => {
                write!(out, ": {name}={value}")
            }
            Notice::ShadowedVariable { name: about }
            | Notice::UnknownVariable { text: about }
            | Notice::DefaultDataDir(about) => write!(out, ": {about}"),
            Notice::LoadedFile(path) => write!(out, ": {}", path.display()),
            Notice::Warning(_) => Ok(()),
        }
    }
}
