//! Samples the process's stacks, for `/debug/pprof/profile`. Only a build with the feature `pprof` has this module.

use std::io::Write as _;
use std::time::Duration;

use axum::extract::Query;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use pprof::protos::Message as _;
use pprof::{ProfilerGuard, ProfilerGuardBuilder};
use serde::Deserialize;
use tokio::sync::oneshot;

use super::error;
use crate::runtime::thread::start as start_thread;

/// Samples per second of CPU time: Go's rate minus one, to avoid running in lockstep with timers.
const RATE_HZ: i32 = 99;
const SECONDS_DEFAULT: u64 = 30;
/// Longest profile. Its samples are kept in memory until it ends.
const SECONDS_MAX: u64 = 600;

#[derive(Debug, Deserialize)]
pub(super) struct ProfileParams {
    seconds: Option<u64>,
}

/// Profiles the whole process for the requested time. Only one profile can run at a time.
pub(super) async fn profile(Query(params): Query<ProfileParams>) -> Response {
    let seconds = params.seconds.filter(|seconds| *seconds > 0).unwrap_or(SECONDS_DEFAULT);
    if seconds > SECONDS_MAX {
        return error(StatusCode::BAD_REQUEST, &format!("profile duration exceeds {SECONDS_MAX} s"));
    }
    let failed = |reason: &dyn std::fmt::Display| {
        error(StatusCode::INTERNAL_SERVER_ERROR, &format!("Could not enable CPU profiling: {reason}"))
    };
    let profiler = match ProfilerGuardBuilder::default().frequency(RATE_HZ).build() {
        Ok(profiler) => profiler,
        Err(reason) => return failed(&reason),
    };
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    // Symbolization may take seconds, so it runs on its own thread, where it delays no other client.
    let (sender, made) = oneshot::channel();
    let started = start_thread("keelson-profile", move || {
        // The client may have disconnected.
        let _ = sender.send(packed(&profiler));
    });
    if let Err(reason) = started {
        return failed(&reason);
    }
    let profile = match made.await {
        Ok(Ok(profile)) => profile,
        Ok(Err(reason)) => return failed(&reason),
        Err(reason) => return failed(&reason),
    };
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, r#"attachment; filename="profile""#),
    ];
    (headers, profile).into_response()
}

/// Encodes the samples in `pprof`'s gzipped format.
fn packed(profiler: &ProfilerGuard<'_>) -> pprof::Result<Vec<u8>> {
    let profile = profiler.report().build()?.pprof()?;
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    let packed = packed.write_all(&profile.encode_to_vec()).and_then(|()| packed.finish());
    Ok(packed.expect("memory takes all"))
}
