//! A `keelson backup --follow` that runs beside all steps, and its own faults.
//!
//! After each step its location must reach the cluster's revision and pass `keelson check`, and a restore takes
//! its data from there. The follower stays on one location until that restore, also across recoveries.

use std::path::PathBuf;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use testbed::{Process, Signal, path_flag};
use tokio::time::Instant;

use super::Result;
use super::history::record::Finding;
use super::plan::pick;
use super::run::Life;

/// The location reaches a revision within this time. It allows for a new backup after several that failed.
const FOLLOWER_BOUND: Duration = Duration::from_secs(90);
const POLL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// It is killed, and started again.
    Kill,
    /// It is killed while a second one waits.
    Takeover,
    /// It is paused while the cluster compacts.
    Pause,
}

/// The follower of a life.
pub(super) struct Follower {
    random: StdRng,
    /// The process, and the members that it was given.
    running: Option<(Process, Vec<u16>)>,
}

impl Follower {
    pub(super) fn new(random: StdRng) -> Follower {
        Follower { random, running: None }
    }
}

impl Life {
    /// Starts the follower if the life has one, injects a fault, and checks its location.
    pub(super) async fn check_follower(&mut self) -> Result {
        let Some(Follower { random, running }) = &mut self.follower else {
            return Ok(());
        };
        let fault = pick(random, &[None, None, Some(Fault::Kill), Some(Fault::Takeover), Some(Fault::Pause)]);
        let delay = Duration::from_millis(random.random_range(0..2000));
        let (members, given) = (self.cluster.numbers(), running.as_ref().map_or(&[][..], |(_, given)| given));
        // One whose members have changed first shows that it has outlived that, if one of them is left.
        let (is_served, is_outdated) =
            (given.iter().any(|number| members.contains(number)), given != members);
        if is_served {
            self.follower_catches_up().await?;
        }
        if is_outdated {
            self.replace_follower()?;
        }
        if let Some(fault) = fault {
            self.report("follower", format!("{fault:?}"));
            self.cluster.sleep(delay).await?;
            self.inject_into_follower(fault).await?;
        }
        let location = self.follower_catches_up().await?;
        self.offline(&["check".to_owned(), location.display().to_string()]).await.map(drop)
    }

    /// Kills the follower once it has every acknowledged write. Returns its location, if it was following this
    /// cluster.
    pub(super) async fn end_follower(&mut self) -> Result<Option<PathBuf>> {
        if self.follower.as_ref().is_none_or(|it| it.running.is_none()) {
            return Ok(None);
        }
        let location = self.follower_catches_up().await?;
        self.kill_follower();
        self.report("follower", "Restored");
        Ok(Some(location))
    }

    pub(super) fn kill_follower(&mut self) {
        self.follower.iter_mut().for_each(|it| it.running = None);
    }

    async fn inject_into_follower(&mut self, fault: Fault) -> Result {
        match fault {
            Fault::Kill => {
                self.kill_follower();
                self.replace_follower()
            }
            Fault::Takeover => {
                let second = self.start_follower()?;
                self.cluster.sleep(POLL_PAUSE).await?;
                *self.follower_process() = second;
                Ok(())
            }
            Fault::Pause => {
                self.follower_process().signal(Signal::STOP);
                self.compact().await?;
                self.cluster.sleep(POLL_PAUSE * 4).await?;
                self.follower_process().signal(Signal::CONT);
                Ok(())
            }
        }
    }

    /// Waits until the newest data in the location is of the running cluster, and has every acknowledged write.
    async fn follower_catches_up(&mut self) -> Result<PathBuf> {
        let (location, begun) = (self.followed_location(), jiff::Timestamp::now());
        let (revision, deadline) =
            (self.workload.recorder.newest_revision(), Instant::now() + FOLLOWER_BOUND);
        let list =
            ["backup".to_owned(), path_flag("to", &location), "--list".to_owned(), "--json".to_owned()];
        loop {
            let process = self.start_offline(&list)?;
            let (_, output) = self.finish("`keelson backup --list`", process).await?;
            let summary: serde_json::Value = serde_json::from_str(&output).unwrap_or_default();
            // A forced cluster may be at a lower revision than the one before. Without writers, no time passes.
            let time =
                summary["newest"]["time"].as_str().and_then(|time| time.parse::<jiff::Timestamp>().ok());
            let is_recent = time >= Some(begun) || self.workload.recorder.stop.get();
            if is_recent && summary["newest"]["revision"].as_i64() >= Some(revision) {
                return Ok(location);
            }
            if let Some(reason) = self.follower_process().ended() {
                return Err(Finding::new("follower", format!("it has exited with {reason}")));
            }
            if Instant::now() > deadline {
                let (newest, log) = (&summary["newest"], self.follower_process().log_end());
                return Err(Finding::new("follower", format!("it is at {newest}, not {revision}: {log}")));
            }
            self.cluster.sleep(POLL_PAUSE).await?;
        }
    }

    fn replace_follower(&mut self) -> Result {
        let running = Some((self.start_follower()?, self.cluster.numbers()));
        self.follower.as_mut().expect("the life has a follower").running = running;
        Ok(())
    }

    fn start_follower(&self) -> Result<Process> {
        let to = path_flag("to", &self.followed_location());
        let arguments = ["backup", &to, "--follow", "--keep=3", "--backup-interval=15s"];
        self.start_logging(&self.cluster.software.binary, &arguments, &self.cluster.numbers(), "follower.log")
    }

    fn followed_location(&self) -> PathBuf {
        self.cluster.directory.join(format!("followed-{}", self.histories))
    }

    fn follower_process(&mut self) -> &mut Process {
        &mut self.follower.as_mut().and_then(|it| it.running.as_mut()).expect("it was started").0
    }
}
