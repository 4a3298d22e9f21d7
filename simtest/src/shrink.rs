//! `simtest shrink`: searches for a smaller plan that fails in the same way.

use std::path::Path;
use std::process::ExitCode;

use simtest::cli::ShrinkArguments;
use simtest::world::Plan;

use crate::child;
use crate::simulate::{load, store};

/// Removes from a plan file whatever its failure does not need, and overwrites the file.
pub(crate) fn run(ShrinkArguments { plan: path }: &ShrinkArguments) -> Result<ExitCode, String> {
    let scenario = load(path)?;
    let mut plan = scenario.plan.clone();
    // Only the plan is shrunk; the availability phase stays unchanged.
    let store = |plan: &Plan, path: &Path| {
        let mut scenario = scenario.clone();
        scenario.plan.clone_from(plan);
        store(&scenario, path)
    };
    let kind = failure(path)?.ok_or("the plan does not fail")?;
    let trial = path.with_extension("trial");
    let mut tries = 0;
    let mut fails = |plan: &Plan| -> Result<bool, String> {
        store(plan, &trial)?;
        tries += 1;
        Ok(failure(&trial)?.as_ref() == Some(&kind))
    };
    loop {
        let before = plan.size();
        for change in 0..plan.reductions() {
            // Earlier reductions in this pass may have made this one inapplicable.
            let Some(smaller) = plan.reduced(change) else { continue };
            if smaller.size() < plan.size() && fails(&smaller)? {
                plan = smaller;
                store(&plan, path)?;
                eprintln!("simtest: {}", plan.summary());
            }
        }
        if plan.size() == before {
            break;
        }
    }
    // The file does not exist if no reduction was tried.
    let _ = std::fs::remove_file(&trial);
    println!("{} after {tries} tries: {kind}", plan.summary());
    Ok(ExitCode::SUCCESS)
}

/// Replays the plan in `path`, and returns the kind of its failure, if any.
fn failure(path: &Path) -> Result<Option<String>, String> {
    child::run(&["replay".as_ref(), path.as_os_str()]).map(|told| told.kind())
}
