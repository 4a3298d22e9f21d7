//! A cluster that starts in real time, and is then switched to slow motion: clocks, CPU limits and the round
//! trip together.

use std::cell::OnceCell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::cgroup::{Cgroup, Cgroups};
use super::meter::Reading;
use super::plan;
use super::preload::{Control, Preload};
use super::samples::Cpu;
use super::shape::{Subject, Variant};
use crate::cli::ScaleOutArgs;
use crate::client::Failure;
use crate::clock::{self, SlowMotion};
use crate::compare::conditions::{certificates, proxy};
use crate::compare::machine::Machine;
use crate::load::affinity::ReservedCores;
use crate::load::payload::Keys;
use crate::scale_out::cluster::{Cluster, Launch, client_port};
use crate::scale_out::cost::QUOTA_MIB;

/// A member's CPU time in each period: the least that the kernel accepts.
const BURST_US: u32 = 1000;
/// A new cluster stays in real time at least this long, for its work after the first election.
const REAL_TIME_MIN: Duration = Duration::from_secs(2);
/// Beyond this, the handshakes of a start in real time outlast the default election timeout, and are retried
/// again and again.
const CROWDED_MEMBERS_PER_CORE: usize = 9;
/// The election timeout of such a cluster.
const CROWDED_ELECTION_MS: u32 = 5000;

/// The resources that all clusters of a run share.
pub(super) struct Host {
    cgroups: Cgroups,
    preload: Preload,
    cores: usize,
}

/// Dropping it ends the cluster and this thread's slow motion.
pub(super) struct Emulation {
    /// Dropped before `cgroups`.
    pub(super) cluster: Cluster,
    pub(super) subject: Subject,
    pub(super) factor: u32,
    cgroups: Vec<Cgroup>,
    control: Control,
    cores: usize,
    reserved_core: Option<ReservedCores>,
    ready_at: Instant,
    /// The factor by which the proxies multiply the round trip.
    proxy_factor: Arc<AtomicU32>,
    slow_motion: OnceCell<SlowMotion>,
}

impl Host {
    /// # Errors
    /// [`Failure::Usage`] without a writable cgroup or a C compiler.
    pub(super) fn prepare(args: &ScaleOutArgs) -> Result<Host, Failure> {
        let (cgroups, preload) = (Cgroups::enter(args.cgroup.as_deref())?, Preload::build(&args.directory)?);
        certificates::install(&preload.directory)?;
        raise_descriptor_limit()?;
        Ok(Host { cgroups, preload, cores: Machine::this().cores })
    }

    /// Starts an empty cluster in real time. `proxies` must be shut down before the next start, to free their
    /// ports.
    pub(super) async fn start(
        &self,
        args: &ScaleOutArgs,
        keelson: &Path,
        subject: &Subject,
        keys: Keys,
        boundaries: &[String],
        proxies: &mut JoinSet<()>,
    ) -> Result<Emulation, Failure> {
        let (members, factor) = (subject.shape.members, self.factor(args, subject));
        let control = self.preload.control(factor, args.sync_us)?;
        let cgroups =
            (0..members).map(|member| self.cgroups.for_member(member)).collect::<Result<Vec<_>, _>>()?;
        let (mut command, mut reserved_core) = (control.wrapper.to_vec(), None);
        if subject.variant == Variant::Pinned {
            command.extend(reserved_core.insert(ReservedCores::reserve(1)?).wrapper());
        }
        command.push(keelson.display().to_string());
        let mut flags = subject.shape.flags(boundaries);
        if members > CROWDED_MEMBERS_PER_CORE * self.cores {
            flags.push(format!("--election-timeout={CROWDED_ELECTION_MS}"));
        }
        if !args.no_tls {
            flags.extend(certificates::flags(&self.preload.directory));
        }
        let proxy_factor = Arc::new(AtomicU32::new(1));
        let launch = Launch {
            parent: &args.memory_directory,
            port: args.port,
            commands: cgroups.iter().map(|cgroup| [&cgroup.wrapper()[..], &command].concat()).collect(),
            proxy_ports: start_proxies(args, members, &proxy_factor, proxies).await?,
            flags,
            user_flags: &args.keelson_flag,
            quota_mib: QUOTA_MIB,
            is_secure: !args.no_tls,
        };
        Ok(Emulation {
            cluster: Cluster::launch(keys, launch).await?,
            subject: subject.clone(),
            factor,
            cgroups,
            control,
            cores: self.cores,
            reserved_core,
            ready_at: clock::now(),
            proxy_factor,
            slow_motion: OnceCell::new(),
        })
    }

    fn factor(&self, args: &ScaleOutArgs, subject: &Subject) -> u32 {
        let standard = plan::factor(args, self.cores);
        match subject.variant {
            Variant::Pinned => 1,
            Variant::DoubleFactor => 2 * standard,
            _ => standard,
        }
    }
}

impl Emulation {
    /// Switches the members, the proxies and this thread to slow motion. To be called once.
    pub(super) async fn slow_down(&self) -> Result<(), Failure> {
        clock::sleep_until(self.ready_at + REAL_TIME_MIN).await;
        self.control.slow_down(&self.cluster.processes().0).await?;
        self.proxy_factor.store(self.factor, Ordering::Relaxed);
        self.slow_motion.get_or_init(|| SlowMotion::start(self.factor));
        let quota_us = match self.subject.variant {
            Variant::Pinned => return Ok(()),
            Variant::DoubleBurst => 2 * BURST_US,
            _ => BURST_US,
        };
        self.cgroups.iter().try_for_each(|cgroup| cgroup.limit(quota_us, quota_us * self.factor))
    }

    pub(super) fn reading(&self) -> Result<Reading, Failure> {
        Reading::take(&self.cluster.processes())
    }

    pub(super) fn cpu_since(&self, before: &Reading) -> Result<Cpu, Failure> {
        Ok(self.reading()?.since(before, self.cores, usize::from(self.reserved_core.is_some())))
    }
}

impl Drop for Emulation {
    /// A throttled process is slow to exit.
    fn drop(&mut self) {
        if let Err(failure) = self.cgroups.iter().try_for_each(Cgroup::allow_one_core) {
            eprintln!("keelson-load: {failure}");
        }
    }
}

/// Returns their ports; none without a round trip. They are threads of this process, so no member pays for
/// them.
async fn start_proxies(
    args: &ScaleOutArgs,
    members: usize,
    factor: &Arc<AtomicU32>,
    proxies: &mut JoinSet<()>,
) -> Result<Vec<u16>, Failure> {
    let round_trip = Duration::from_micros(args.peer_round_trip_us.into());
    let ports = Vec::from_iter((client_port(args.port, members)..).take(if round_trip.is_zero() {
        0
    } else {
        members
    }));
    for (member, &port) in ports.iter().enumerate() {
        let taken = |error| Failure::Usage(format!("port {port}: {error}; choose others with --port"));
        let (listener, factor) =
            (TcpListener::bind(("127.0.0.1", port)).await.map_err(taken)?, Arc::clone(factor));
        let round_trip = move || round_trip * factor.load(Ordering::Relaxed);
        proxies.spawn(proxy::serve(listener, client_port(args.port, member) + 1, round_trip));
    }
    Ok(ports)
}

/// The proxies' descriptors grow with the square of the members.
fn raise_descriptor_limit() -> std::io::Result<()> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the calls write and read one `rlimit`.
    let is_raised = unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) == 0
            && libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur: limit.rlim_max, ..limit }) == 0
    };
    if is_raised { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}
