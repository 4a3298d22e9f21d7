//! Common adverse conditions for a member's process: a slow network, a low limit on open files, and a slow
//! disk.
//!
//! They can be combined, and need neither root nor a switch in the binary.

mod proxy;
mod slow_syncs;

use std::process::{Command, Stdio};

#[allow(unused_imports, reason = "only the process tests use them")]
pub use {proxy::Proxy, slow_syncs::SlowSyncs};

/// A command made by [`super::program::keelson`], with its arguments and variables, that can have at most
/// `limit` files open. It is the hard limit, so the member cannot raise it.
pub fn with_open_files(command: &Command, limit: u32) -> Command {
    let mut limited = Command::new("sh");
    limited.arg("-c").arg(format!(r#"ulimit -n {limit} && exec "$0" "$@""#));
    limited.arg(command.get_program()).args(command.get_args());
    limited.env_clear().envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    limited.stdin(Stdio::null()).stderr(Stdio::piped());
    limited
}
