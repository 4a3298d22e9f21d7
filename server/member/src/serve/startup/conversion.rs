//! Converts a data directory from format 1, the on-disk format of an early Keelson release, to the current
//! format before the store opens. [`raft::format1`] implements the conversion.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::disk::Disk;
use raft::format1::{self, Outcome, Stage};
use raft::request::Member;
use tokio::sync::oneshot;

use crate::errors::ServeError;
use crate::runtime::thread;
use crate::settings::Settings;
use crate::util::clock;
use crate::util::flag::Flag;

/// Converts the data directory if it has format 1. The conversion runs on its own thread, so that probes and
/// signals are served meanwhile.
///
/// # Errors
/// [`ServeError::DataDir`] with the cause and the state that the directory is left in;
/// [`ServeError::Config`]; [`ServeError::Thread`].
pub(crate) async fn run(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    mut stop: Flag,
) -> Result<Outcome, ServeError> {
    let Some(stage) = format1::stage(&**disk) else { return Ok(Outcome::Current) };
    // The store would reject this too, but only after the conversion, which cannot be undone.
    if settings.raft_groups > 1 {
        return Err(ServeError::Config(format!(
            "the data directory has format 1 and one raft group, not --raft-groups={}; remove the flag",
            settings.raft_groups
        )));
    }
    let path = settings.data_dir.display().to_string();
    tracing::info!(
        data_dir = path,
        resumed = stage == Stage::Switching,
        "converting the data directory from format 1"
    );
    let mut options = settings.engine.clone();
    options.log.seed = clock::seed();
    let member = Member {
        name: settings.name.clone(),
        peer_urls: settings.peer_urls.clone(),
        client_urls: settings.client_urls.clone(),
        ..Member::default()
    };
    let (is_stopped, (running, mut ended)) = (Arc::new(AtomicBool::new(false)), oneshot::channel::<()>());
    let converter = thread::start("keelson-convert", {
        let (disk, is_stopped) = (Arc::clone(disk), Arc::clone(&is_stopped));
        move || {
            let _running = running;
            format1::convert(&disk, &options, member, clock::seed(), &|| is_stopped.load(Ordering::Relaxed))
        }
    })?;
    tokio::select! {
        biased;
        _ = &mut ended => {}
        () = stop.raised() => {
            is_stopped.store(true, Ordering::Relaxed);
            _ = ended.await;
        }
    }
    let outcome = converter.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let outcome = outcome
        .map_err(|error| ServeError::DataDir { path, reason: failure(&error, format1::stage(&**disk)) })?;
    match outcome {
        Outcome::Current => tracing::info!("converted the data directory"),
        Outcome::Stopped => tracing::info!("conversion stopped; the data directory is unchanged"),
    }
    Ok(outcome)
}

fn failure(error: &raft::Error, stage: Option<Stage>) -> String {
    let cause = match error {
        raft::Error::NoSpace => "not enough disk space for a second copy of the data".to_owned(),
        raft::Error::Storage(reason) => reason.clone(),
        other => other.to_string(),
    };
    let state = match stage {
        Some(Stage::Unconverted) => {
            "The old files are unchanged. Fix the cause or restore the directory from a copy, and start again"
        }
        _ => "Do not remove any file; fix the cause and start again to finish the conversion",
    };
    format!("cannot convert it from format 1: {cause}. {state}")
}
