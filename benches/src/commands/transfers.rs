//! `transfers`: runs the comparison, and prints its table.

use std::fs;

use super::compare::{binary, etcd_default};
use crate::cli::TransfersArgs;
use crate::client::Failure;
use crate::compare::conditions::certificates;
use crate::compare::runner::{Options, Program};
use crate::compare::transfers;

pub(super) async fn transfers(args: &TransfersArgs) -> Result<bool, Failure> {
    let beside = || std::env::current_exe().unwrap_or_default().with_file_name("keelson");
    fs::create_dir_all(&args.directory)?;
    let options = Options {
        etcd: Program { binary: binary(args.etcd.as_ref(), etcd_default)?, flags: Vec::new() },
        keelson: Program { binary: binary(args.keelson.as_ref(), beside)?, flags: Vec::new() },
        rounds: args.rounds,
        seconds: args.seconds,
        sizes: Vec::new(),
        directory: fs::canonicalize(&args.directory)?,
        port: args.port,
        members: args.members,
        without_etcd: false,
        quota_bytes: None,
        conditions: args.conditions,
    };
    if args.conditions.tls {
        certificates::install(&options.directory)?;
    }
    let (table, is_clean) = transfers::run(&options).await?;
    println!("{table}");
    Ok(is_clean)
}
