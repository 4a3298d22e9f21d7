//! Common adverse conditions for a member's process: a slow network, a low limit on open files, a slow
//! disk, and system calls that fail.
//!
//! They can be combined, and need neither root nor a switch in the binary.

use std::process::{Command, Stdio};

#[allow(unused_imports, reason = "only the process tests use them")]
pub use testbed::{Proxy, SlowSyncs};

/// A command made by [`super::program::keelson`], with its arguments and variables, that can have at most
/// `limit` files open. It is the hard limit, so the member cannot raise it. Apply [`SlowSyncs`] afterwards.
pub fn with_open_files(command: &Command, limit: u32) -> Command {
    with_limits(command, &format!("ulimit -n {limit}"))
}

/// Such a command, which runs after the shell commands in `limits`.
pub fn with_limits(command: &Command, limits: &str) -> Command {
    let mut limited = Command::new("sh");
    limited.arg("-c").arg(format!(r#"{limits} && exec "$0" "$@""#));
    limited.arg(command.get_program()).args(command.get_args());
    limited.env_clear().envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    limited.stdin(Stdio::null()).stderr(Stdio::piped());
    limited
}

/// Makes a system call fail with `errno`, by a seccomp filter, in this thread and in the threads and processes
/// that it starts. Neither allocates nor locks.
pub fn deny_here(call: libc::c_long, errno: i32) -> std::io::Result<()> {
    let step =
        |code: u32, jf, k| libc::sock_filter { code: code.try_into().expect("an opcode"), jt: 0, jf, k };
    let mut filter = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, 1, call.try_into().expect("a system call")),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | errno.cast_unsigned()),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: 4, filter: filter.as_mut_ptr() };
    // SAFETY: `program` and its filter outlive the calls.
    let is_installed = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64) == 0
            && libc::prctl(libc::PR_SET_SECCOMP, u64::from(libc::SECCOMP_MODE_FILTER), &raw const program)
                == 0
    };
    if is_installed { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}
