//! Records the git commit at build time, so that the binary can report it with its version.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("commit"), commit())?;
    Ok(())
}

/// `KEELSON_BUILD_COMMIT` if set. Otherwise only release builds ask git: following it rebuilds the crate
/// after every commit.
fn commit() -> String {
    println!("cargo::rerun-if-env-changed=KEELSON_BUILD_COMMIT");
    if let Some(commit) = std::env::var("KEELSON_BUILD_COMMIT").ok().filter(|commit| !commit.is_empty()) {
        return commit;
    }
    if std::env::var("OPT_LEVEL").as_deref() != Ok("3") {
        return "dev".to_owned();
    }
    git_commit().unwrap_or_else(|| "unknown".to_owned())
}

fn git_commit() -> Option<String> {
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    // An unpacked archive may lie inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo would take a missing file for a change at every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}
