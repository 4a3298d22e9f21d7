//! `keelson mirror --to ENDPOINTS`: continuously replicates a running cluster to an etcd or another
//! Keelson.

use std::cell::Cell;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Parser;
use futures_util::FutureExt as _;
use tokio::net::TcpListener;
use tokio::signal::unix::SignalKind;

use super::Failure;
use super::flags::{StoreFlags, parse};
use super::progress::{Progress, Unit, log_to_stderr};
use super::waiting::{asked, stop_signal};
use crate::client::ClientOptions;
use crate::logging::Level;
use crate::mirror::{self, MirrorError, MirrorOptions, Mirrored};
use crate::tls::PemFiles;

/// The help text after the flags.
const HOW: &str = "\
Start the target from a snapshot of the source. For a Keelson target, use `keelson import --bump-revision 0` in place of etcdutl.

  etcdctl --endpoints http://10.0.0.1:2379 snapshot save copy.db
  etcdutl snapshot restore copy.db --data-dir /var/lib/etcd
  etcd --data-dir /var/lib/etcd --listen-client-urls http://10.0.0.9:2379 --advertise-client-urls http://10.0.0.9:2379
  keelson mirror --endpoints http://10.0.0.1:2379 --to http://10.0.0.9:2379

Revisions, versions and leases are identical in both. Users and roles are compared, but not mirrored. Once the target has caught up,
you can cut over: stop all writes, press Enter (or send SIGUSR1), wait until the histories are verified, and point the clients to the
target. Until then, no other client may write to the target.

SIGTERM stops the mirror, with exit code 0 unless a cutover was requested. If the source is lost, the target may lack its last writes:
stop the mirror and the target, and start a new history with `keelson recover` (etcd: restore with --bump-revision).

The mirror retries for as long as either cluster is unavailable. But while it is not running, or cannot reach the target, leases expire
there, which consumes revisions. So run it near the target, start it as soon as that serves, and restart it before the shortest lease
expires (15 s with Kubernetes).";

/// Replicate a running cluster to an etcd or another Keelson, revision by revision
#[derive(Debug, Parser)]
#[command(name = "keelson mirror", bin_name = "keelson mirror", after_help = HOW)]
struct Flags {
    /// Comma-separated client URLs of the target
    #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
    to: Vec<String>,
    /// Value of --max-txn-ops on the target
    #[arg(long, value_name = "N", default_value_t = 128)]
    max_txn_ops: usize,
    /// Exit as soon as the target has caught up, without waiting for confirmation
    #[arg(long)]
    at_once: bool,
    /// Serve Prometheus metrics at http://ADDRESS/metrics, for example 127.0.0.1:2381
    #[arg(long, value_name = "ADDRESS")]
    listen_metrics: Option<SocketAddr>,
    #[command(flatten)]
    target: TargetFlags,
    #[command(flatten)]
    store: StoreFlags,
}

/// The target's credentials, where they differ from the source's.
#[derive(Debug, clap::Args)]
struct TargetFlags {
    /// CA bundle used to verify the target's certificate; defaults to --cacert
    #[arg(long, value_name = "FILE")]
    to_cacert: Option<PathBuf>,
    /// Client certificate file for the target; defaults to --cert
    #[arg(long, value_name = "FILE", requires = "to_key")]
    to_cert: Option<PathBuf>,
    /// Private key file for --to-cert
    #[arg(long, value_name = "FILE", requires = "to_cert")]
    to_key: Option<PathBuf>,
    /// User to authenticate as on the target, or empty for no login; defaults to --user and its password
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    to_user: Option<String>,
    /// File that contains the password of --to-user on one line
    #[arg(long = "to-password-file", value_name = "FILE", requires = "to_user")]
    #[arg(value_parser = super::password::from_file())]
    to_password: Option<String>,
}

impl TargetFlags {
    /// Replaces the source's credentials in `options` with those that are set.
    fn apply(self, mut options: ClientOptions) -> Result<ClientOptions, Failure> {
        if self.to_cacert.is_some() {
            (options.trusted_ca, options.trusts_anybody) = (self.to_cacert, false);
        }
        if let Some((certificate, key)) = self.to_cert.zip(self.to_key) {
            options.certificate = Some(PemFiles { certificate, key });
        }
        if let Some(user) = &self.to_user {
            options.user = match (self.to_password, user.split_once(':')) {
                (Some(password), _) => Some((user.clone(), password)),
                (None, Some((name, password))) => Some((name.to_owned(), password.to_owned())),
                (None, None) if user.is_empty() => None,
                (None, None) => {
                    return Err(Failure::usage("--to-user has no password; set --to-password-file"));
                }
            };
        }
        Ok(options)
    }
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let (source, target) = (flags.store.store(), flags.target.apply(flags.store.same_access(&flags.to))?);
    let mut options =
        MirrorOptions { ops_max: flags.max_txn_ops, waits_for_writers: !flags.at_once, ..Default::default() };
    let _log = log_to_stderr(Level::Info)?;
    let (mut progress, confirmed) = (Progress::new(), Cell::new(None));
    let mut told = |step| match step {
        mirror::Progress::Begun(revision) => {
            progress.say(&format!("the target matches the source at revision {revision}"));
        }
        mirror::Progress::Following(here, there) => {
            confirmed.set(Some(here));
            progress.tell("replicating", here.cast_unsigned(), Unit::Count(there.cast_unsigned()));
        }
        mirror::Progress::InStep(revision) => progress.say(&format!("caught up at revision {revision}")),
    };
    let run = async {
        let asked = asked();
        if let Some(address) = flags.listen_metrics {
            let failed =
                |error| Failure::failed(&format!("--listen-metrics: cannot listen on {address}: {error}"));
            options.metrics_listener = Some(TcpListener::bind(address).await.map_err(failed)?);
        }
        let cutover = async {
            if !flags.at_once {
                asked.await;
            }
        };
        let cutover = cutover.shared();
        tokio::select! {
            mirrored = mirror::run(&source, &target, options, cutover.clone(), &mut told) => {
                let Mirrored { revision, hash } = mirrored.map_err(failure)?;
                Ok(format!("source and target have the same history up to revision {revision}, hash {hash:08x}\n"))
            }
            signal = stop_signal() => {
                let reached = confirmed.get().map(|it| format!(" with the target at revision {it} or later"));
                let text = format!(
                    "interrupted{}; to resume, run the same command before a lease expires on the target",
                    reached.unwrap_or_default()
                );
                // A supervisor restarts a mirror that fails. But after Ctrl-C or a request for a cutover, a
                // script would take success to mean that the target is verified.
                if signal != SignalKind::terminate() || cutover.now_or_never().is_some() {
                    return Err(Failure::failed(&text));
                }
                super::output::report(&text);
                Ok(String::new())
            }
        }
    };
    super::block_on(run)?
}

/// Adds the target's flags to an error about its credentials, since the client's advice names the source's.
fn failure(error: MirrorError) -> Failure {
    let mut text = error.to_string();
    let causes = ["--cacert", "--cert", "--user", "authentication failed"];
    if matches!(error, MirrorError::Target(_)) && causes.iter().any(|cause| text.contains(cause)) {
        text += ". If the target has its own credentials, use --to-cacert, --to-cert, --to-key and --to-user";
    }
    Failure::failed(&text)
}
