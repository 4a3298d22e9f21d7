//! `cores`: finds the binaries, runs the rounds, and prints the page.

use std::fs;
use std::path::PathBuf;

use clap::{Args, value_parser};

use crate::client::{Failure, tls};
use crate::compare::cores::loads::{CALLS, Load};
use crate::compare::cores::{self, Contender, page};
use crate::compare::machine::Machine;
use crate::compare::runner::Program;
use crate::compare::samples::Side;
use crate::files;

/// Options of `cores`.
#[derive(Debug, Args)]
pub(crate) struct CoresArgs {
    /// A Keelson binary and its name in the tables. May be repeated; the first is the baseline [default:
    /// keelson in this binary's directory].
    #[arg(long, value_name = "NAME=FILE", value_parser = named_binary)]
    pub(crate) keelson: Vec<(String, PathBuf)>,
    /// An extra flag for every Keelson member. May be repeated.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) keelson_flag: Vec<String>,
    /// Also measure this etcd binary. Needs gzip.
    #[arg(long, value_name = "FILE")]
    pub(crate) etcd: Option<PathBuf>,
    /// The loads of the three-member clusters.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "pods,apiservers,puts,gets")]
    pub(crate) loads: Vec<Load>,
    /// Numbers of raft groups, from 1 to 3.
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = value_parser!(u8).range(1..=3))]
    pub(crate) groups: Vec<u8>,
    /// Shards per member, each on its own thread.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=1024))]
    pub(crate) shards: u16,
    /// Number of rounds.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Duration of each load in seconds, after one second of warm-up. etcd runs three times as long.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..=600))]
    pub(crate) seconds: u64,
    /// Keys under each of the three prefixes. With fewer, more dictionaries are trained during the loads.
    #[arg(long, default_value_t = 6000, value_parser = value_parser!(u64).range(CALLS as u64..=10_000_000))]
    pub(crate) keys: u64,
    /// Skip the check of the estimate, which runs a single member on one core and on two.
    #[arg(long)]
    pub(crate) no_check: bool,
    /// Run only that check.
    #[arg(long, conflicts_with_all = ["no_check", "loads", "groups", "etcd"])]
    pub(crate) only_check: bool,
    /// Print each member's busiest threads after each load.
    #[arg(long)]
    pub(crate) threads: bool,
    /// Directory for the servers' data.
    #[arg(long, default_value = "target/compare")]
    pub(crate) directory: PathBuf,
    /// First of 24 ports.
    #[arg(long, default_value_t = 24890, value_parser = value_parser!(u16).range(1..=65_500))]
    pub(crate) port: u16,
    /// Also write the page to this file, after each round.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

fn named_binary(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((name, file)) if !name.is_empty() && !file.is_empty() => Ok((name.to_owned(), file.into())),
        _ => Err("must be NAME=FILE".to_owned()),
    }
}

pub(super) async fn cores(args: &CoresArgs) -> Result<bool, Failure> {
    let (contenders, machine) = (contenders(args)?, Machine::this());
    fs::create_dir_all(&args.directory)?;
    tls::install(&args.directory)?;
    let (mut samples, mut text) = (Vec::new(), String::new());
    for round in 1..=args.rounds {
        samples.extend(cores::round(args, &contenders, round).await?);
        text = page::head(args, &machine, &contenders, round) + &page::tables(&samples, machine.cores);
        if let Some(out) = &args.out {
            fs::write(out, &text)
                .map_err(|error| Failure::Usage(format!("cannot write `{}`: {error}", out.display())))?;
        }
    }
    print!("{text}");
    Ok(true)
}

fn contenders(args: &CoresArgs) -> Result<Vec<Contender>, Failure> {
    let mut named =
        Vec::from_iter(args.keelson.iter().map(|(name, file)| (name.as_str(), Side::Keelson, file.clone())));
    if named.is_empty() {
        named.push(("Keelson", Side::Keelson, std::env::current_exe()?.with_file_name("keelson")));
    }
    named.extend(args.etcd.clone().map(|file| ("etcd", Side::Etcd, file)));
    let mut contenders: Vec<Contender> = Vec::new();
    for (name, side, file) in named {
        if contenders.iter().any(|other| other.name == name) {
            return Err(Failure::Usage(format!("two binaries are named `{name}`")));
        }
        let flags = if side == Side::Keelson { args.keelson_flag.clone() } else { Vec::new() };
        contenders.push(Contender::new(name, side, Program { binary: files::binary(&file)?, flags })?);
    }
    Ok(contenders)
}
