//! `keelson salvage --from DIR FLAGS`: creates a data directory from the intact parts of a corrupt one.

mod report;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use server::backup::OFFLINE_BUMP;
use server::config::Invocation;
use server::salvage::SalvageOptions;
use server::serve::Settings;

use super::bump::{BumpFlags, BumpTimeFlag};
use super::flags::parse_own;
use super::progress::{Progress, Unit};
use super::{Failure, output};

/// The exit code if the new directory was written, but lacks data.
const INCOMPLETE: u8 = 3;

const HOW: &str = "\
All other flags are server flags; start the member with the same ones afterwards. DIR is not modified.

  keelson salvage --from /var/lib/keelson --bump-to-time now --data-dir /var/lib/keelson-new
  keelson --data-dir /var/lib/keelson-new

The result is a new cluster without history. Without --bump-to-time, --bump-revision 1000000000 --mark-compacted is implied;
--bump-revision 0 turns the bump off.

Exit codes: 0 nothing is missing, 3 written with the listed losses, 1 not written, 2 usage error.";

/// Create a data directory from the intact keys, leases, users and roles of a corrupt one, and list the
/// losses
#[derive(Debug, Parser)]
#[command(
    name = "keelson salvage",
    bin_name = "keelson salvage",
    override_usage = "keelson salvage --from DIR [--diverged] [--json] --data-dir NEW_DIR [server flags]",
    after_help = HOW
)]
struct Flags {
    /// Data directory of a stopped member
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Read the *.diverged files that the member kept, instead of its current store
    #[arg(long)]
    diverged: bool,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bump: BumpFlags,
    #[command(flatten)]
    bump_time: BumpTimeFlag,
}

/// Runs the subcommand, and prints its report.
pub(super) fn run(words: &[OsString]) -> Result<ExitCode, Failure> {
    let (Flags { from, diverged, json, bump, bump_time }, others) = parse_own(words)?;
    let config = match super::target::load(&others)? {
        Invocation::Serve(config) => config,
        Invocation::Version(text) | Invocation::Help(text) => {
            return Ok(output::finish(&text, ExitCode::SUCCESS));
        }
    };
    let settings = Settings::from_config(&config).map_err(|error| Failure::failed(&error))?;
    let (time_ms, bump) = bump_time.given(&bump, &settings)?;
    let mut options = SalvageOptions::default();
    (options.diverged, options.bump_time_ms, options.revision_bump) = (diverged, time_ms, bump.given()?);
    let mut progress = Progress::new();
    let mut written = |keys| progress.tell("writing keys", keys, Unit::Count(0));
    let salvaged = server::salvage::run(&from, &settings, options, &mut written);
    drop(progress);
    let salvaged = salvaged.map_err(|error| Failure::failed(&error))?;
    // A bump to a time has no known amount, and any revision is above 0.
    let amount = options.revision_bump.unwrap_or(OFFLINE_BUMP).cast_signed();
    let unbumped = if time_ms.is_some() { 0 } else { salvaged.revision - amount };
    let seen = server::recover::highest_revision(&from);
    super::bump::warn_if_below(seen, "a recovery of that directory began at", (unbumped, salvaged.revision));
    let text = if json { report::json(&salvaged) } else { report::text(&salvaged, &settings.data_dir) };
    Ok(output::finish(&text, if salvaged.is_complete() { ExitCode::SUCCESS } else { INCOMPLETE.into() }))
}
