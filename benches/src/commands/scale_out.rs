//! `scale-out`: runs the cases, and writes the page, the plot and the samples.

use std::fs;
use std::path::PathBuf;

use super::compare::binary;
use super::json;
use crate::cli::{ScaleOutArgs, ScaleOutCase};
use crate::client::Failure;
use crate::scale_out::results::Results;
use crate::scale_out::slow::archive::Archive;
use crate::scale_out::{self, page, plot, slow};

pub(super) async fn scale_out(args: &ScaleOutArgs) -> Result<bool, Failure> {
    let is_real_time = |case: &ScaleOutCase| matches!(case, ScaleOutCase::Cost | ScaleOutCase::Capacity);
    let (has_real_time, has_slow_motion) = if args.render {
        let has_rates = Archive::exists(&args.out);
        (!has_rates || args.out.join("scale-out.json").exists(), has_rates)
    } else {
        (args.cases.iter().any(is_real_time), !args.cases.iter().all(is_real_time))
    };
    let mut failures = Vec::new();
    if has_real_time {
        failures.extend(real_time(args).await?);
    }
    if has_slow_motion {
        let mut archive = Archive::open(&args.out)?;
        if args.render {
            archive.save()?;
        } else {
            let baseline = args.baseline.as_ref().map(|path| binary(Some(path), PathBuf::new)).transpose()?;
            failures.extend(slow::run(args, &keelson(args)?, baseline.as_deref(), &mut archive).await?);
        }
    }
    failures.iter().for_each(|failure| eprintln!("keelson-load: {failure}"));
    Ok(failures.is_empty())
}

fn keelson(args: &ScaleOutArgs) -> Result<PathBuf, Failure> {
    binary(args.keelson.as_ref(), || std::env::current_exe().unwrap_or_default().with_file_name("keelson"))
}

/// Runs or renders the cost and capacity cases; returns their failures.
async fn real_time(args: &ScaleOutArgs) -> Result<Vec<String>, Failure> {
    let [samples, markdown, svg] =
        ["json", "md", "svg"].map(|kind| args.out.join(format!("scale-out.{kind}")));
    let unusable = |reason: String| Failure::Usage(format!("`{}`: {reason}", samples.display()));
    let results: Results = if args.render {
        let text = fs::read_to_string(&samples).map_err(|error| unusable(error.to_string()))?;
        serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?
    } else {
        let keelson = keelson(args)?;
        fs::create_dir_all(&args.out).map_err(|error| unusable(error.to_string()))?;
        let results = scale_out::run(args, &keelson).await?;
        fs::write(&samples, json(&results)? + "\n")?;
        results
    };
    let plot = plot::busiest(&results);
    if let Some(plot) = &plot {
        fs::write(svg, plot)?;
    }
    let page = page::page(&results, plot.is_some(), &fs::read_to_string(&markdown).unwrap_or_default());
    fs::write(markdown, &page)?;
    println!("{page}{}", page::costs(&results));
    let missed = results.checks().into_iter().filter_map(|check| {
        Some(format!("{}: {:.2}, but must be {}", check.name, check.ratio, check.missed_bound()?))
    });
    Ok(results.failures.iter().cloned().chain(missed).collect())
}
