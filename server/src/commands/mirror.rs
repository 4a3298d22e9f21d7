//! `keelson mirror --to ENDPOINTS`: continuously replicates a running cluster to an etcd.

use std::ffi::OsString;

use clap::Parser;
use server::mirror::{self, Mirrored};

use super::Failure;
use super::flags::{StoreFlags, parse};
use super::progress::{Progress, Unit};
use super::waiting::{asked, interrupted};

/// What the flags do not say.
const HOW: &str = "\
Start the target etcd from a snapshot of the source:

  etcdctl --endpoints http://10.0.0.1:2379 snapshot save copy.db
  etcdutl snapshot restore copy.db --data-dir /var/lib/etcd
  etcd --data-dir /var/lib/etcd --listen-client-urls http://10.0.0.9:2379 --advertise-client-urls http://10.0.0.9:2379
  keelson mirror --endpoints http://10.0.0.1:2379 --to http://10.0.0.9:2379

Revisions, versions and leases are identical in both, so you can cut over to etcd at any time: stop all writes, press Enter (or send
SIGUSR1), wait until the histories are verified, and point the clients to etcd. Until then, no other client may write to etcd.

While the mirror is not running, leases expire on the target, which consumes revisions. Start the mirror as soon as etcd serves.
After an interruption, restart it before the shortest lease expires (15 s with Kubernetes).";

/// Replicate a running cluster to an etcd, revision by revision, to migrate back
#[derive(Debug, Parser)]
#[command(name = "keelson mirror", bin_name = "keelson mirror", after_help = HOW)]
struct Flags {
    /// Comma-separated client URLs of the target etcd
    #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
    to: Vec<String>,
    /// Value of --max-txn-ops on the target
    #[arg(long, value_name = "N", default_value_t = 128)]
    max_txn_ops: usize,
    /// Exit as soon as the target has caught up, without waiting for confirmation
    #[arg(long)]
    at_once: bool,
    #[command(flatten)]
    store: StoreFlags,
}

/// Runs the command with the words after it.
pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let (source, target) = (flags.store.store(), flags.store.same_access(&flags.to));
    let mut progress = Progress::new();
    let mut told = |step| match step {
        mirror::Progress::Begun(revision) => {
            progress.say(&format!("the target matches the source at revision {revision}"));
        }
        mirror::Progress::Following(here, there) => {
            progress.tell("replicating", here.cast_unsigned(), Unit::Count(there.cast_unsigned()));
        }
        mirror::Progress::InStep(revision) => progress.say(&format!("caught up at revision {revision}")),
    };
    let asked = async {
        if !flags.at_once {
            asked().await;
        }
    };
    let run = async {
        tokio::select! {
            mirrored = mirror::run(&source, &target, flags.max_txn_ops, asked, &mut told) => {
                mirrored.map_err(|error| Failure::failed(&error))
            }
            () = interrupted() => Err(Failure::failed(&"interrupted; to resume, run the same command before a lease expires on the target")),
        }
    };
    let Mirrored { revision, hash } = super::block_on(run)??;
    drop(progress);
    Ok(format!("source and target have the same history up to revision {revision}, hash {hash:08x}\n"))
}
