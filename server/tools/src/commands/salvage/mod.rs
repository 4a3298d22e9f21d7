//! `keelson salvage --from DIR FLAGS`: creates a data directory from the intact parts of a corrupt one.

mod report;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use super::bump::BumpFlags;
use super::flags::parse_own;
use super::progress::{Progress, Unit};
use super::{Failure, output};
use crate::salvage::SalvageOptions;

/// The exit code if the new directory was written, but lacks data.
const INCOMPLETE: u8 = 3;

const HOW: &str = "\
All other flags are server flags; start the member with the same ones afterwards. DIR is not modified.

  keelson salvage --from /var/lib/keelson --data-dir /var/lib/keelson-new
  keelson --data-dir /var/lib/keelson-new

The result is a new cluster without history. It starts above all earlier revisions, so clients list again, and their sessions end.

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
    /// Accept a cluster without authentication, although the lost data may have enabled it
    #[arg(long)]
    allow_no_auth: bool,
    #[command(flatten)]
    bump: BumpFlags,
}

/// Runs the subcommand, and prints its report.
pub(super) fn run(words: &[OsString]) -> Result<ExitCode, Failure> {
    let (Flags { from, diverged, json, allow_no_auth, bump }, others) = parse_own(words)?;
    let (_, settings) = super::target::member(super::target::load(&others)?)?;
    let options = SalvageOptions { diverged, bump: bump.bump()?, allows_no_auth: allow_no_auth };
    let mut progress = Progress::new();
    let mut written = |keys| progress.tell("writing keys", keys, Unit::Count(0));
    let salvaged = crate::salvage::run(&from, &settings, options, &mut written);
    drop(progress);
    let salvaged = salvaged.map_err(|error| Failure::failed(&error))?;
    let text = if json {
        report::json(&salvaged)
    } else {
        report::text(&salvaged, &settings.data_dir) + super::bump::announcement(options.bump)
    };
    Ok(output::finish(&text, if salvaged.is_complete() { ExitCode::SUCCESS } else { INCOMPLETE.into() }))
}
