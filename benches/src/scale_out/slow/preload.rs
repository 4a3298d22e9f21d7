//! Builds `preload.c`, and switches the members that load it to slow motion through a file that they map.
//!
//! LAYOUT of the control file (host byte order)
//! | factor i64 | sync_ns i64 | start_ns i64 | is_set i64 |
//!
//! INVARIANTS
//! * A cluster is switched once, and `start_ns` is still in the future when `is_set` is written. So no clock
//!   runs backwards.

#![allow(clippy::disallowed_methods, clippy::host_endian_bytes, reason = "memory shared with real programs")]

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::client::Failure;

/// The time from the announcement of slow motion to its start.
const NOTICE: Duration = Duration::from_millis(100);

/// The library, in a temporary directory that is removed on drop.
pub(super) struct Preload {
    pub(super) directory: PathBuf,
}

/// The control file of one cluster.
pub(super) struct Control {
    file: File,
    path: PathBuf,
    /// The words before a command that make it load the library.
    pub(super) wrapper: [String; 3],
}

impl Preload {
    /// Compiles the library in a new directory below `parent`.
    pub(super) fn build(parent: &Path) -> Result<Preload, Failure> {
        let directory = parent.join(format!("preload-{}", std::process::id()));
        let directory = fs::create_dir_all(&directory)
            .and_then(|()| directory.canonicalize())
            .map_err(|error| Failure::Usage(format!("cannot create `{}`: {error}", directory.display())))?;
        let preload = Preload { directory };
        fs::write(preload.directory.join("preload.c"), include_str!("preload.c"))?;
        let output = Command::new("cc")
            .args(["-O2", "-shared", "-fPIC", "-o", "preload.so", "preload.c", "-ldl"])
            .current_dir(&preload.directory)
            .output()
            .map_err(|error| Failure::Usage(format!("slow motion needs the C compiler `cc`: {error}")))?;
        if !output.status.success() {
            return Err(Failure::Usage(format!("cc failed: {}", String::from_utf8_lossy(&output.stderr))));
        }
        Ok(preload)
    }

    /// Resets the control file to real time. The previous cluster must have ended.
    pub(super) fn control(&self, factor: u32, sync_us: u32) -> Result<Control, Failure> {
        let path = self.directory.join("control");
        let file = File::create(&path)?;
        file.write_all_at(
            [factor.into(), i64::from(sync_us) * 1000, 0, 0].map(i64::to_ne_bytes).as_flattened(),
            0,
        )?;
        let wrapper = [
            "env".to_owned(),
            format!("LD_PRELOAD={}/preload.so", self.directory.display()),
            format!("SLOW_MOTION_CONTROL={}", path.display()),
        ];
        Ok(Control { file, path, wrapper })
    }
}

impl Drop for Preload {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            eprintln!("keelson-load: cannot remove `{}`: {error}", self.directory.display());
        }
    }
}

impl Control {
    /// Returns once the clocks of the processes `pids` run slowly.
    ///
    /// # Errors
    /// [`Failure::Usage`] if one has not loaded the library.
    pub(super) async fn slow_down(&self, pids: &[u32]) -> Result<(), Failure> {
        for pid in pids {
            if !fs::read_to_string(format!("/proc/{pid}/maps"))?.contains(&*self.path.to_string_lossy()) {
                return Err(Failure::Usage(
                    "a member has not loaded the slow clock; use a dynamically linked keelson, and a --directory without spaces or colons".to_owned(),
                ));
            }
        }
        let start = monotonic() + NOTICE;
        self.file.write_all_at(&(start.as_nanos() as i64).to_ne_bytes(), 16)?;
        self.file.write_all_at(&1_i64.to_ne_bytes(), 24)?;
        let left = start.checked_sub(monotonic());
        tokio::time::sleep(left.ok_or(Failure::Transport("stalled while switching the clocks".to_owned()))?)
            .await;
        Ok(())
    }
}

fn monotonic() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one `timespec`.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };
    assert_eq!(result, 0, "Linux has a monotonic clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const FACTOR: u32 = 10;
    const WAIT: Duration = Duration::from_millis(10);

    /// Runs itself in a child process that loads the library.
    #[tokio::test]
    async fn every_kind_of_wait_follows_the_slow_clock() {
        if let Some(path) = std::env::var_os("SLOW_MOTION_CONTROL") {
            return check_waits(&File::open(path).unwrap()).await;
        }
        let parent = tempfile::tempdir().unwrap();
        let preload = Preload::build(parent.path()).unwrap();
        let control = preload.control(FACTOR, WAIT.as_micros() as u32).unwrap();
        assert!(
            matches!(control.slow_down(&[std::process::id()]).await, Err(Failure::Usage(_))),
            "not preloaded"
        );
        control.slow_down(&[]).await.unwrap();
        let mut child = Command::new(&control.wrapper[0]);
        child.args(&control.wrapper[1..]).arg(std::env::current_exe().unwrap());
        let output = child.arg("every_kind_of_wait_follows_the_slow_clock").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    }

    async fn check_waits(file: &File) {
        let (mutex, condvar) = (std::sync::Mutex::new(()), std::sync::Condvar::new());
        for kind in ["sleep", "futex", "sync", "epoll"] {
            let (real, slow) = (std::time::SystemTime::now(), clock::now());
            match kind {
                "sleep" => std::thread::sleep(WAIT),
                "futex" => drop(condvar.wait_timeout(mutex.lock().unwrap(), WAIT)),
                "sync" => file.sync_data().unwrap(),
                _ => tokio::time::sleep(WAIT).await,
            }
            let (slow, real) = (slow.elapsed(), real.elapsed().unwrap());
            assert!(slow >= WAIT && real > slow * (FACTOR - 1), "{kind}: {slow:?} in {real:?}");
        }
    }
}
