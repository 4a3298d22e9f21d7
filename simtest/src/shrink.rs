//! `simtest shrink`: a smaller plan that fails in the same way.

use std::path::Path;
use std::process::ExitCode;

use simtest::cli::ShrinkArguments;
use simtest::world::Plan;

use crate::child;
use crate::simulate::{load, refuse, store};

/// Leaves out what is not needed for the failure of the plan in a file, and writes what is left there.
pub(crate) fn run(arguments: &ShrinkArguments) -> ExitCode {
    match shrink(&arguments.plan) {
        Ok(told) => {
            println!("{told}");
            ExitCode::SUCCESS
        }
        Err(error) => refuse(&error),
    }
}

fn shrink(path: &Path) -> Result<String, String> {
    let scenario = load(path)?;
    let mut plan = scenario.plan.clone();
    // The availability phase stays as it is.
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
            // A plan that got smaller has fewer ways to get smaller.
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
    // It may never have been written.
    let _ = std::fs::remove_file(&trial);
    Ok(format!("{} after {tries} tries: {kind}", plan.summary()))
}

/// How the plan in a file fails, if it does.
fn failure(path: &Path) -> Result<Option<String>, String> {
    child::run(&["replay".as_ref(), path.as_os_str()]).map(|told| told.kind())
}
