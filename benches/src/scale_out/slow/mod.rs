//! Slow motion: each member gets 1/F of a core and a clock that runs F times slower, so it behaves as on a
//! core of its own.
//!
//! `method.md`, which is part of the generated page, describes the method and its limits. In addition:
//! * A cluster starts and is filled in real time.
//! * The proxies that add the peers' round trip run in the load generator, outside the members' limits.
//!   Clients have no round trip, and reads never wait for a disk.
//! * The wall clock and the kernel's timers, such as TCP's, run in real time.
//! * `kubemix` uses a small store: every node's lease, and of each other resource one object for 25 nodes.
//!   Its load is too short for most of an API server's lists.
//!
//! Reading order: [`shape`], [`samples`], [`plan`]; [`preload`], [`cgroup`], [`meter`] and [`emulation`]; the
//! loads [`closed_loop`] and [`kubemix`]; then [`archive`], [`page`] and [`plot`].

pub(crate) mod archive;
mod cgroup;
mod closed_loop;
mod emulation;
mod kubemix;
mod meter;
mod page;
mod plan;
mod plot;
mod preload;
mod samples;
pub(crate) mod shape;
#[cfg(test)]
mod tests;

use std::hash::{DefaultHasher, Hasher as _};
use std::path::Path;

use archive::{Archive, Setup};
use emulation::{Emulation, Host};
use plan::Trial;
use samples::{Cpu, Figures, Load, SPARE_MIN, Sample};
use shape::Variant;
use tokio::task::JoinSet;

use super::cluster::{KEY_BYTES, PREFIX, VALUE_BYTES, boundaries};
use super::updates::create_keys;
use super::{record, version};
use crate::cli::{ScaleOutArgs, ScaleOutCase};
use crate::client::Failure;
use crate::compare::machine::Machine;
use crate::load::payload::{Keys, Values};

/// Runs the slow-motion cases of `args`, and saves each sample at once. Returns the failed clusters, samples
/// and validations.
///
/// # Errors
/// [`Failure::Usage`] if the options do not fit this machine.
pub(crate) async fn run(
    args: &ScaleOutArgs,
    keelson: &Path,
    baseline: Option<&Path>,
    archive: &mut Archive,
) -> Result<Vec<String>, Failure> {
    use ScaleOutCase::{Capacity, Capped, Cost, Validate};
    let host = match Host::prepare(args) {
        Err(Failure::Usage(reason))
            if args.cases.iter().all(|case| matches!(case, Cost | Capacity | Capped)) =>
        {
            eprintln!("capped: skipped: {reason}");
            return Ok(Vec::new());
        }
        host => host?,
    };
    let mut run =
        Run { args, host, setup: setup(args, keelson)?, archive, samples: Vec::new(), failures: Vec::new() };
    let (trials, mut proxies) = (plan::trials(args), JoinSet::new());
    for round in 0..args.rounds as usize {
        eprintln!("slow motion, round {}", round + 1);
        for trial in trials.iter().cycle().skip(round).take(trials.len()) {
            let binary =
                baseline.filter(|_| matches!(trial.subject.variant, Variant::Baseline(_))).unwrap_or(keelson);
            let outcome = run.trial(binary, trial, &mut proxies).await;
            proxies.shutdown().await;
            record(outcome, "slow motion", &trial.subject, &mut run.failures)?;
        }
    }
    if run.samples.iter().any(|sample| sample.cpu.is_busy()) {
        println!("These tables include samples from a busy machine. The page does not.");
    }
    println!("{}", page::tables(&run.samples));
    if args.cases.contains(&Validate) {
        let missed = samples::validations(run.archive.samples(&run.setup)).filter(|(.., is_close)| !is_close);
        run.failures.extend(
            missed.map(|(subject, ratio, _)| {
                format!("validation failed: {ratio:.2} times the puts of {subject}")
            }),
        );
    }
    Ok(run.failures)
}

struct Run<'a> {
    args: &'a ScaleOutArgs,
    host: Host,
    setup: Setup,
    archive: &'a mut Archive,
    /// Of this run alone.
    samples: Vec<Sample>,
    failures: Vec<String>,
}

impl Run<'_> {
    async fn trial(
        &mut self,
        binary: &Path,
        trial: &Trial,
        proxies: &mut JoinSet<()>,
    ) -> Result<(), Failure> {
        let (args, Trial { subject, loads }) = (self.args, trial);
        let keys = Keys::new(PREFIX, KEY_BYTES, args.keys)?;
        if let [load @ Load::Kubemix(nodes)] = loads[..] {
            let boundaries = kubemix::boundaries(subject.shape.groups);
            let emulation = self.host.start(args, binary, subject, keys, &boundaries, proxies).await?;
            return self.save(
                &emulation,
                load,
                args.seconds,
                kubemix::run(&emulation, nodes, args.seconds).await?,
            );
        }
        let boundaries = boundaries(&keys, subject.shape.groups);
        let emulation = self.host.start(args, binary, subject, keys, &boundaries, proxies).await?;
        let (mut connections, values) = (emulation.cluster.connect().await?, Values::new(VALUE_BYTES, 1));
        create_keys(&mut connections[0], &emulation.cluster.keys, &values).await?;
        closed_loop::connect_peers(&emulation, &connections, &values).await?;
        emulation.slow_down().await?;
        let mut pending = Vec::from_iter(loads.iter().copied().rev());
        while let Some(load) = pending.pop() {
            let seconds = if load == Load::Lag { args.lag_seconds } else { args.seconds };
            let seed = self.samples.len() as u64 + 1;
            let (figures, cpu) =
                closed_loop::run(&emulation, &connections, &values, load, seconds, seed).await?;
            if load == Load::Watched && !figures.counts() {
                pending.push(Load::Paced);
            }
            self.save(&emulation, load, seconds, (figures, cpu))?;
        }
        Ok(())
    }

    fn save(
        &mut self,
        emulation: &Emulation,
        load: Load,
        seconds: f64,
        (figures, cpu): (Figures, Cpu),
    ) -> Result<(), Failure> {
        let Emulation { subject, factor, .. } = emulation;
        if cpu.is_busy() && !self.args.allow_busy {
            self.failures.push(format!(
                "{subject}, {load:?}: less than {:.0} % of the CPU to spare; stop other processes, or raise --factor from {factor}",
                100.0 * SPARE_MIN
            ));
        }
        let sample = Sample { subject: subject.clone(), load, factor: *factor, seconds, figures, cpu };
        eprintln!("  {sample}");
        self.samples.push(sample.clone());
        self.archive.add(&self.setup, sample);
        self.archive.save()
    }
}

fn setup(args: &ScaleOutArgs, keelson: &Path) -> Result<Setup, Failure> {
    let label = match &args.label {
        Some(label) => label.clone(),
        None => {
            let mut hasher = DefaultHasher::new();
            hasher.write(&std::fs::read(keelson)?);
            format!("{}, checksum {:08x}", version(keelson)?, hasher.finish() as u32)
        }
    };
    let machine = Machine::this();
    Ok(Setup {
        factor: plan::factor(args, machine.cores),
        // A whole number is still equal after a reboot, and after a round trip through JSON.
        machine: Machine { memory_gib: machine.memory_gib.round(), ..machine },
        label,
        flags: args.keelson_flag.clone(),
        keys: args.keys,
        tls: !args.no_tls,
        peer_round_trip_us: args.peer_round_trip_us,
        sync_us: args.sync_us,
    })
}
