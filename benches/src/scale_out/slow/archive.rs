//! scale-out-rates.json, in which the samples of separate runs accumulate, and the page and the plot that are
//! written with it.
//!
//! INVARIANTS
//! * The page and the plot show samples of one [`Setup`] only, and none from a busy machine.
//! * They show no load that a cluster has run fewer than [`ROUNDS_MIN`] times.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::samples::Sample;
use super::{page, plot};
use crate::client::Failure;
use crate::compare::machine::Machine;
use crate::files;

const FILE: &str = "scale-out-rates.json";
const ROUNDS_MIN: usize = 3;

/// The conditions that samples must share to be compared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) machine: Machine,
    pub(super) label: String,
    pub(super) flags: Vec<String>,
    pub(super) keys: u64,
    pub(super) tls: bool,
    pub(super) peer_round_trip_us: u32,
    pub(super) sync_us: u32,
    /// The slow-motion factor, or 0 if each cluster had its own.
    #[serde(default)]
    pub(super) factor: u32,
}

#[derive(Serialize, Deserialize)]
struct Series {
    setup: Setup,
    samples: Vec<Sample>,
    /// Samples during which the machine had no CPU to spare.
    busy_samples: Vec<Sample>,
}

impl Series {
    fn published(&self) -> Vec<Sample> {
        let rounds = |of: &Sample| {
            self.samples.iter().filter(|it| it.subject == of.subject && it.load == of.load).count()
        };
        self.samples.iter().filter(|sample| rounds(sample) >= ROUNDS_MIN).cloned().collect()
    }
}

pub(crate) struct Archive {
    directory: PathBuf,
    /// The series, in the order of their latest valid samples.
    series: Vec<Series>,
}

impl Archive {
    pub(crate) fn exists(directory: &Path) -> bool {
        directory.join(FILE).exists()
    }

    /// Reads the file in `directory`, if there is one.
    pub(crate) fn open(directory: &Path) -> Result<Archive, Failure> {
        let path = directory.join(FILE);
        fs::create_dir_all(directory).map_err(|error| files::unusable(&path, error))?;
        let series = if path.exists() { files::read_json(&path)? } else { Vec::new() };
        Ok(Archive { directory: directory.to_owned(), series })
    }

    pub(super) fn add(&mut self, setup: &Setup, sample: Sample) {
        let index = self.series.iter().position(|series| series.setup == *setup).unwrap_or_else(|| {
            self.series
                .insert(0, Series { setup: setup.clone(), samples: Vec::new(), busy_samples: Vec::new() });
            0
        });
        if sample.cpu.is_busy() {
            self.series[index].busy_samples.push(sample);
        } else {
            self.series[index].samples.push(sample);
            self.series[index..].rotate_left(1);
        }
    }

    /// The valid samples of a setup.
    pub(super) fn samples(&self, setup: &Setup) -> &[Sample] {
        self.series.iter().find(|series| series.setup == *setup).map_or(&[], |series| &series.samples)
    }

    /// The page and the plot of the latest setup.
    pub(super) fn render(&self) -> (String, Option<String>) {
        let latest = self.series.last().map(|series| (&series.setup, series.published()));
        let latest =
            latest.as_ref().map(|(setup, samples)| (*setup, &samples[..])).filter(|(_, all)| !all.is_empty());
        let plot = latest.and_then(|(_, samples)| plot::by_members(samples));
        (page::page(latest, plot.is_some()), plot)
    }

    /// Writes the samples, the page and the plot.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let (path, (page, plot)) = (self.directory.join(FILE), self.render());
        files::write_json(&path, &self.series)?;
        fs::write(path.with_extension("md"), page)?;
        if let Some(plot) = plot {
            fs::write(path.with_extension("svg"), plot)?;
        }
        Ok(())
    }
}
