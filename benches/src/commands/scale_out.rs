//! `scale-out`: runs the cases, and writes the page, the plot and the samples.

use std::fs;

use super::compare::binary;
use super::json;
use crate::cli::ScaleOutArgs;
use crate::client::Failure;
use crate::scale_out::results::Results;
use crate::scale_out::{self, page, plot};

pub(super) async fn scale_out(args: &ScaleOutArgs) -> Result<bool, Failure> {
    let [samples, markdown, svg] =
        ["json", "md", "svg"].map(|kind| args.out.join(format!("scale-out.{kind}")));
    let unusable = |reason: String| Failure::Usage(format!("`{}`: {reason}", samples.display()));
    let results: Results = if args.render {
        let text = fs::read_to_string(&samples).map_err(|error| unusable(error.to_string()))?;
        serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?
    } else {
        let beside = || std::env::current_exe().unwrap_or_default().with_file_name("keelson");
        let keelson = binary(args.keelson.as_ref(), beside)?;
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
    println!("{page}");
    let missed = results.checks().into_iter().filter_map(|check| {
        Some(format!("{}: {:.2}, but must be {}", check.name, check.ratio, check.missed_bound()?))
    });
    let failures: Vec<String> = results.failures.iter().cloned().chain(missed).collect();
    failures.iter().for_each(|failure| eprintln!("keelson-load: {failure}"));
    Ok(failures.is_empty())
}
