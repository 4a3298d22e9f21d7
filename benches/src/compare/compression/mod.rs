//! What value compression saves and costs: etcd, Keelson without it and Keelson with it, under realistic and
//! random values.
//!
//! Unlike the other comparisons, this one counts bytes that reach the disk, so each server runs alone on a
//! fresh directory. Only [`overhead`] has two at once. The method is in `method.md`, which becomes the end of
//! the page.
//!
//! FIGURES that `method.md` does not define. Counters are read when the servers are idle, after a `sync`, and
//! CPU time is summed over the members.
//! * Device bytes: what the kernel counts for the machine's disks, per member, minus the growth of Keelson's
//!   segment files. Keelson fills a new segment with zeros, and later reuses it without doing so again. These
//!   short runs never get there, so the subtraction estimates a store of constant size, and "with
//!   preallocation" is a growing one. The estimate is too low by about half a frame per MiB of the first
//!   segment, which grows in steps of that size. Relocations count only as far as the one compaction causes
//!   them. At kubemix's rates nearly every write has its own sync, which writes at least a page of 4 KiB.
//! * Log bytes: `keelson_engine_logged_bytes_total`, per member: the least that device bytes can be.
//! * Peer bytes: `etcd_network_peer_sent_bytes_total` of all members, per follower.
//!
//! Reading order: [`server`] (what is counted), [`pods`], [`cluster`], [`overhead`] (the three cases),
//! [`page`].

mod cluster;
mod overhead;
pub(crate) mod page;
mod pods;
mod server;

use super::runner;
use super::samples::Spread;
use crate::client::Failure;
use crate::values::Content;

/// With realistic values, stored bytes per user byte must not exceed this.
const STORED_MAX: f64 = 0.5;
/// With random values, CPU per put with compression divided by that without must not exceed this.
const OVERHEAD_MAX: f64 = 1.05;
const STORED: &str = "stored bytes per user byte";

/// A case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Case {
    /// Fill a store with pods, read them in pages and lists, and overwrite them with 64 callers.
    Pods,
    /// The load of a Kubernetes cluster.
    Kubemix,
    /// CPU per put of random values, with compression on and off in alternation.
    Overhead,
}

/// A server configuration under comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contender {
    Etcd,
    /// Keelson with [`Options::off_flag`].
    Off,
    /// Keelson with compression.
    On,
}

/// The parameters of the compression benchmark.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// The binaries, their directory and ports, the number of members and of rounds, and kubemix's seconds.
    pub(crate) servers: runner::Options,
    /// The flag that turns Keelson's compression off.
    pub(crate) off_flag: String,
    /// The number of pods in the case `pods`.
    pub(crate) pods: u64,
    /// The number of nodes in the case `kubemix`.
    pub(crate) nodes: usize,
    /// The number of server pairs in the case `overhead`.
    pub(crate) pairs: u32,
}

/// Figures of one run: what was done, the figure's name, its value.
type Figures = Vec<(&'static str, &'static str, f64)>;

/// One figure of all contenders.
#[derive(Debug)]
struct Row {
    members: u8,
    content: Content,
    load: &'static str,
    figure: &'static str,
    /// The measured values, by contender, then by round.
    samples: [Vec<f64>; 3],
}

impl Row {
    fn of(&self, contender: Contender) -> Option<Spread> {
        Spread::of(self.samples[contender as usize].iter().copied())
    }
}

/// All that was measured, in order.
#[derive(Debug, Default)]
pub(crate) struct Results {
    rows: Vec<Row>,
}

impl Results {
    fn add(&mut self, members: u8, content: Content, contender: Contender, figures: Figures) {
        for (load, figure, value) in figures {
            let is_it = |row: &Row| {
                (row.members, row.content, row.load, row.figure) == (members, content, load, figure)
            };
            let at = self.rows.iter().position(is_it).unwrap_or_else(|| {
                self.rows.push(Row { members, content, load, figure, samples: Default::default() });
                self.rows.len() - 1
            });
            self.rows[at].samples[contender as usize].push(value);
        }
    }

    /// The figures that are beyond their bounds, a line each.
    pub(crate) fn beyond_bounds(&self) -> Vec<String> {
        let beyond = |row: &Row| {
            let bound = match (row.content, row.figure) {
                (Content::Realistic, STORED) => STORED_MAX,
                (Content::Random, overhead::PAIRED | overhead::TOTAL) => OVERHEAD_MAX,
                _ => return None,
            };
            let median = row.of(Contender::On).filter(|spread| spread.median > bound)?.median;
            Some(format!(
                "--members {}, {}: {} is {median:.3}, above {bound}",
                row.members, row.load, row.figure
            ))
        };
        self.rows.iter().filter_map(beyond).collect()
    }
}

/// Runs a case and adds its figures to `results`.
///
/// # Errors
/// [`Failure`] if a server does not start or any request fails.
pub(crate) async fn run(options: &Options, case: Case, results: &mut Results) -> Result<(), Failure> {
    let members = options.servers.members;
    if case == Case::Overhead {
        for pair in 0..options.pairs {
            eprintln!("--members {members}: overhead, pair {} of {}", pair + 1, options.pairs);
            for (contender, figures) in overhead::run(options, pair).await? {
                results.add(members, Content::Random, contender, figures);
            }
        }
        return Ok(());
    }
    for content in [Content::Realistic, Content::Random] {
        let mut contenders = vec![Contender::On];
        contenders.extend((content == Content::Realistic).then_some(Contender::Off));
        contenders.extend((!options.servers.without_etcd).then_some(Contender::Etcd));
        for _ in 0..options.servers.rounds {
            for &contender in &contenders {
                eprintln!("--members {members}: {case:?}, {content:?}, {contender:?}");
                let server = server::Server::start(options, contender, 0).await?;
                let figures = if case == Case::Pods {
                    pods::run(&server, content, options.pods).await?
                } else {
                    cluster::run(&server, content, options).await?
                };
                server.remove()?;
                results.add(members, content, contender, figures);
            }
            contenders.reverse();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keelsons_medians_are_held_to_the_bounds() {
        for (content, contender, figure, samples, is_beyond, why) in [
            (Content::Realistic, Contender::On, STORED, [0.2, 0.5, 0.9], false, "at the bound"),
            (Content::Realistic, Contender::On, STORED, [0.2, 0.6, 0.9], true, "above it"),
            (Content::Realistic, Contender::Off, STORED, [1.1; 3], false, "without compression"),
            (Content::Random, Contender::On, STORED, [1.1; 3], false, "random values do not shrink"),
            (Content::Random, Contender::On, overhead::PAIRED, [1.0, 1.04, 1.2], false, "4 % more CPU"),
            (Content::Random, Contender::On, overhead::TOTAL, [1.06; 3], true, "6 % with background work"),
        ] {
            let mut results = Results::default();
            results.add(1, content, contender, samples.map(|sample| ("load", figure, sample)).to_vec());
            assert_eq!(results.beyond_bounds().len(), usize::from(is_beyond), "{why}");
        }
    }
}
