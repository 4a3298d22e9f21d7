//! A disk whose syncs are slow.
//!
//! The engine's durability comes from the C library's `fdatasync` and `fsync` alone, so a preloaded library
//! can delay it. That needs a dynamically linked binary, as Cargo builds it for glibc, and the C compiler
//! that the build needs anyway.

use std::process::Command;
use std::time::Duration;

use tempfile::{NamedTempFile, TempDir};

const LIBRARY: &str = "libslow_syncs.so";

/// One delay for all members that it is applied to. Dropping it ends the delay.
pub struct SlowSyncs {
    /// A file whose size is the delay in milliseconds.
    delay: NamedTempFile,
    library_dir: TempDir,
}

impl SlowSyncs {
    /// Adds `delay` to every sync.
    pub fn new(delay: Duration) -> SlowSyncs {
        // The library is not built in /tmp, which may be mounted `noexec`.
        let library_dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        let source = library_dir.path().join("slow_syncs.c");
        std::fs::write(&source, include_str!("slow_syncs.c")).expect("written");
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-o"]).arg(library_dir.path().join(LIBRARY)).arg(source);
        let output = cc.output().expect("`cc` is installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let syncs = SlowSyncs { delay: NamedTempFile::new().expect("a file"), library_dir };
        syncs.set_delay(delay);
        syncs
    }

    /// Puts the member that `command` starts on this disk.
    pub fn apply<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        // LD_PRELOAD cannot hold a path with a space.
        command.env("LD_LIBRARY_PATH", self.library_dir.path()).env("LD_PRELOAD", LIBRARY);
        command.env("SLOW_SYNCS_FILE", self.delay.path())
    }

    /// Sets the delay, including for syncs in progress.
    pub fn set_delay(&self, delay: Duration) {
        let delay_ms = u64::try_from(delay.as_millis()).expect("a finite delay");
        self.delay.as_file().set_len(delay_ms).expect("a sparse file");
    }
}
