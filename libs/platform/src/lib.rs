//! The Linux-only calls of the server and the operator, with fallbacks for other Unix systems. The storage
//! engine keeps its OS-specific file operations in its own crate.
//!
//! `linux` implements the calls, and `portable` has fallbacks with the same signatures. `cgroup` reads the
//! memory limit, `nss` restricts glibc's name lookups, and `private_tmp` recognizes systemd's `PrivateTmp`.

mod cgroup;
#[cfg(target_os = "linux")]
mod linux;
mod nss;
#[cfg_attr(
    target_os = "linux",
    allow(dead_code, unreachable_pub, reason = "compiled so that it stays valid")
)]
mod portable;
mod private_tmp;

pub use cgroup::memory_limit_bytes;
#[cfg(target_os = "linux")]
use linux as os;
pub use nss::disable_nss_modules;
pub use os::{
    POWER_SIGNAL, abstract_socket, disable_huge_pages, lock_memory, set_thread_nice, set_thread_slice,
};
#[cfg(not(target_os = "linux"))]
use portable as os;
pub use private_tmp::is_in_private_tmp;
