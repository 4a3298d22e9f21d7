//! Launches servers, and the commands that run beside them, on this machine.
//!
//! [`flags`] builds a member's command line, and [`process`] runs it. The callers choose the ports, the
//! directories and the time limits.

mod flags;
mod process;

pub(crate) use flags::{MemberFlags, check_ports_free, initial_cluster, path_flag, quoted, shell_line};
pub(crate) use process::Process;
