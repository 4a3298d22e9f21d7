//! The whole life of a backup location, drawn from a seed and compared with a model of what each revision and
//! time held.
//!
//! `cluster` runs the members, `model` is the reference, `events` draws what happens, and `checks` has the
//! properties. A seed fixes the events, but not their timing: members and files are real.
//!
//! `TEST_SEEDS=100..300 cargo test --test api backup_life -- --ignored` runs other seeds.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "real members, files and clocks")]

mod checks;
mod cluster;
mod events;
mod model;

use std::path::PathBuf;
use std::process::Command;

use age::secrecy::ExposeSecret as _;
use server_tools::backup::{Catalogue, Identities};

use crate::common::block_on;
use cluster::Cluster;
use model::Model;

/// The hard limit on open files, for all members and tools of a seed together.
const DESCRIPTORS_MAX: usize = 512;
/// The number of events per seed.
const EVENTS: usize = 30;

/// Each seed runs in a process of its own, which has its own clocks and limit on open files.
#[test]
#[ignore = "slow"]
fn every_backup_restores_to_the_model() {
    if let Ok(seed) = std::env::var("BACKUP_SEED") {
        tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false).init();
        return block_on(Life::new(seed.parse().unwrap()).run());
    }
    let fails = |seed: &u64| {
        let output = Command::new("sh")
            .args([
                "-c",
                &format!(
                    "ulimit -n {DESCRIPTORS_MAX} && exec \"$0\" backup_life:: --ignored --nocapture 2>&1"
                ),
            ])
            .arg(std::env::current_exe().unwrap())
            .env("BACKUP_SEED", seed.to_string())
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let has_failed = !output.status.success() || !text.contains("1 passed");
        println!("seed {seed}: {}", if has_failed { &text } else { "clean" });
        has_failed
    };
    let failed: Vec<_> = tiers::seeds(2..4).filter(fails).collect();
    assert!(failed.is_empty(), "seeds {failed:?} have failed");
}

/// A cluster, its backup location, and the model of both.
struct Life {
    random: fastrand::Rng,
    cluster: Cluster,
    model: Model,
    /// The public key, if the location is encrypted.
    recipient: Option<String>,
    /// Whether clocks are ever set.
    has_clock_steps: bool,
    dir: tempfile::TempDir,
}

impl Life {
    #[expect(deprecated, reason = "the kind of key that age-keygen makes")]
    fn new(seed: u64) -> Life {
        let (mut random, dir) = (fastrand::Rng::with_seed(seed), tempfile::tempdir().unwrap());
        let key = age::x25519::Identity::generate();
        std::fs::write(dir.path().join("identity"), key.to_string().expose_secret()).unwrap();
        let (size, groups) = [(3, 1), (3, 1), (1, 1), (3, 3)][seed as usize % 4];
        Life {
            cluster: Cluster::new(dir.path(), size, groups, if random.bool() { 16 << 10 } else { 1 << 20 }),
            model: Model::new(),
            recipient: (seed % 3 == 2).then(|| key.to_public().to_string()),
            has_clock_steps: random.bool(),
            random,
            dir,
        }
    }

    async fn run(mut self) {
        self.cluster.start_all().await;
        self.write(5).await;
        self.backup_any().await;
        for _ in 0..EVENTS {
            self.next_event().await;
            self.check_descriptors();
        }
        self.check_location();
        self.check_quiet_member().await;
        self.cluster.stop_all().await;
    }

    fn location(&self) -> PathBuf {
        self.dir.path().join("backups")
    }

    fn reader(&self) -> Catalogue {
        let catalogue = Catalogue::open_read_only(&self.location()).unwrap();
        match self.recipient {
            Some(_) => {
                catalogue.with_identities(Identities::load(&[self.dir.path().join("identity")]).unwrap())
            }
            None => catalogue,
        }
    }
}
