//! The entry point of `keelson`: runs a subcommand, or reads the configuration, sets up logging and serves
//! until shutdown.
//!
//! The work is done by three crates: `server-member` is the running member, `server-tools` has the
//! subcommands, and `server-base` has what both need. The member and the tools do not depend on each other.

#[cfg(test)]
mod layers;

use std::ffi::OsString;
use std::process::ExitCode;

use server_base::config::{self, Invocation};
use server_tools::commands;

/// mimalloc replaces glibc's allocator, which grows the heaps of all threads but the first page by page,
/// which costs a system call per put. Set only in the binary, so that users of the library choose
/// their own.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        // SAFETY: no other thread exists yet.
        unsafe { platform::disable_nss_modules() };
    }
    // mimalloc's `no_thp` only refrains from requesting huge pages.
    let huge_pages = platform::disable_huge_pages();
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    if let Some(code) = commands::run(&args) {
        return code;
    }
    let config = match config::load(args.into_iter(), std::env::vars_os()) {
        Ok(Invocation::Serve(config)) => config,
        Ok(Invocation::Version(text) | Invocation::Help(text)) => {
            return commands::output::finish(&text, ExitCode::SUCCESS);
        }
        Err(error) => return refuse(&error),
    };
    let log = match server_base::logging::init(&config.log) {
        Ok(guard) => guard,
        Err(error) => return refuse(&error),
    };
    log.report_panics();
    tracing::info!(
        version = config::KEELSON_VERSION,
        commit = config::KEELSON_COMMIT,
        max_cluster_version = config.max_cluster_version.number(),
        "starting keelson"
    );
    if let Err(error) = huge_pages {
        tracing::warn!(%error, "failed to disable transparent huge pages; memory usage may be higher");
    }
    for notice in &config.notices {
        notice.log();
    }
    match server_member::serve::run(&config, release_memory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "exiting after a fatal error");
            log.finish_with(&format!("keelson: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Returns this thread's free memory to the OS. mimalloc otherwise does so only on the next allocation, which
/// an idle thread never makes.
fn release_memory() {
    // SAFETY: it may be called by any thread at any time.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

fn refuse(error: &config::ConfigError) -> ExitCode {
    commands::output::report(&error.to_string());
    ExitCode::from(error.exit_code())
}
