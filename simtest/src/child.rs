//! Runs a world in a child process, so that no state carries over from one world to the next.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::process::{Command, Stdio};

use serde::Deserialize;
use simtest::world::Coverage;

/// The fields of a child's report that the parent needs.
#[derive(Debug, Deserialize)]
pub(crate) struct Told {
    pub(crate) simulated_ms: u64,
    pub(crate) coverage: Coverage,
    pub(crate) judged: BTreeMap<String, u64>,
    violations: Vec<Broken>,
    failure: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Broken {
    guarantee: String,
    message: String,
}

impl Told {
    /// A one-line description of the failure or the first violation, if any.
    pub(crate) fn wrong(&self) -> Option<String> {
        let broken =
            self.violations.first().map(|broken| format!("{}: {}", broken.guarantee, broken.message));
        self.failure.clone().or(broken)
    }

    /// Classifies the failure by the start of its message, or by the violated guarantee.
    pub(crate) fn kind(&self) -> Option<String> {
        let broken = self.violations.first().map(|broken| broken.guarantee.clone());
        let failure = self.failure.as_ref();
        failure
            .map(|failure| failure.chars().take_while(|letter| !letter.is_ascii_digit()).take(40).collect())
            .or(broken)
    }
}

/// Runs this binary with `arguments`, and parses the report that it prints.
///
/// # Errors
/// If the child cannot start, or prints no report. The latter error has its exit status and the start of its
/// stderr.
pub(crate) fn run<A: AsRef<OsStr>>(arguments: &[A]) -> Result<Told, String> {
    let program = std::env::current_exe().map_err(|error| format!("this program is not found: {error}"))?;
    let ran = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("a process can't be started: {error}"))?;
    serde_json::from_slice(&ran.stdout).map_err(|_| {
        let errors = String::from_utf8_lossy(&ran.stderr);
        format!("{}: {}", ran.status, errors.lines().take(6).collect::<Vec<_>>().join(" / "))
    })
}
