//! Exposes the store's blocking disk work, such as maintenance steps and cold reads, which the server runs on
//! dedicated threads.

use std::sync::Arc;

use engine::check::Damage;
use engine::compression::CompressorStats;
use engine::{Engine, Work};

use super::{Parts, Store};
use crate::replica::DiskReader;
use crate::types::HOME;

impl Store {
    /// The storage engine, for running its background steps and reading its statistics.
    #[must_use]
    pub fn engine(&self) -> &Arc<Engine> {
        &self.parts.engine
    }

    /// Takes the queue of reads that missed the page cache; `None` after the first call. The caller must then
    /// run the queue's jobs, preferably on several threads: gets, writes and lease expiry wait for them too.
    /// Without this call, such reads block the thread that serves them.
    #[must_use]
    pub fn disk_reader(&self) -> Option<DiskReader> {
        self.parts.remote.disk.reader()
    }

    /// One bounded step of the engine's maintenance, of about `budget_bytes` of I/O. One thread calls it
    /// repeatedly.
    ///
    /// # Errors
    /// [`engine::Error::Full`] if a table could not be written; a later step retries. After any other error
    /// the process should exit.
    pub fn maintain_step(&self, budget_bytes: u64) -> engine::Result<Work> {
        let Parts { engine, flushes, .. } = &*self.parts;
        for damage in engine.take_damages() {
            self.parts.corrupt.report(&damage.into());
        }
        self.save_commit_position();
        // Under a CPU limit this thread spends the shards' quota, whatever its priority.
        let is_training_due = !self.parts.gate.are_heartbeats_late() && self.parts.compression.train();
        let was_full = engine.is_short_of_space();
        let costs = &self.parts.peer_service.images.costs;
        self.parts.holds.let_go(was_full, |index| costs.local(HOME, index).is_out_of_room);
        self.parts.log_holds.expire(engine);
        let work = engine.maintain_step(budget_bytes);
        if engine.is_short_of_space() != was_full {
            self.parts.availability.space_changed.notify_one();
        }
        let work = work?;
        match &work {
            Work::Flushed(applied) => {
                let index = |group| applied.groups.get(&group).copied().unwrap_or(0);
                flushes.flushed.send_replace(index(HOME));
                for (id, progress) in self.parts.other_groups.progress.all() {
                    progress.flushed.send_replace(index(id));
                }
            }
            Work::Idle => flushes.idle_steps.send_modify(|steps| *steps += 1),
            Work::Damaged(error) => self.parts.corrupt.report(&error.clone().into()),
            Work::More => {}
        }
        Ok(if is_training_due && matches!(work, Work::Idle) { Work::More } else { work })
    }

    /// The fraction of a core that [`Store::maintain_step`] should use: 1 if no client is waiting or if
    /// maintenance is behind, otherwise less.
    #[must_use]
    pub fn upkeep_share(&self) -> f64 {
        if self.parts.router.waiting() == 0 { 1.0 } else { self.parts.engine.upkeep_share() }
    }

    /// Statistics on the values that this member has compressed since it started.
    #[must_use]
    pub fn compression_stats(&self) -> CompressorStats {
        self.parts.compression.compressor.stats()
    }

    /// Reports corruption or a bad sector. It is repaired in the background, if other members have the data.
    pub fn heal(&self, damage: &Damage) {
        if damage.is_process_error() {
            tracing::warn!(%damage, "failed to read a file; check the process's limits and permissions");
        } else {
            self.parts.corrupt.report(damage);
        }
    }

    /// Adds a file of the data directory, if it exists, to those that the scrub verifies and repairs. The
    /// file must have the format of [`crate::sealed_json`], and never change.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if it is unreadable or corrupt already.
    pub fn add_member_file(&self, name: &str) -> crate::types::Result<()> {
        self.parts.files.adopt(name)
    }

    /// Verifies the non-engine files that startup needs. Returns any corruption found, for [`Store::heal`].
    #[must_use]
    pub fn scrub_member_files(&self) -> Vec<Damage> {
        self.parts.files.verify().into_iter().filter(engine::Error::is_corruption).map(Damage::from).collect()
    }
}
