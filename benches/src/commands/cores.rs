//! `cores`: finds the binaries, runs the rounds, and prints the page.

use std::fs;

use super::compare::binary;
use crate::cli::CoresArgs;
use crate::client::Failure;
use crate::compare::conditions::certificates;
use crate::compare::cores::{self, Contender, page};
use crate::compare::machine::Machine;
use crate::compare::runner::Program;
use crate::compare::samples::Side;

pub(super) async fn cores(args: &CoresArgs) -> Result<bool, Failure> {
    let (contenders, machine) = (contenders(args)?, Machine::this());
    fs::create_dir_all(&args.directory)?;
    certificates::install(&args.directory)?;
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
        contenders.push(Contender::new(name, side, Program { binary: binary(None, || file)?, flags })?);
    }
    Ok(contenders)
}
