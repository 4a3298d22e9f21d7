//! Serves CPU profiles at `/debug/pprof/`, in the format of Go's `pprof`.
//!
//! etcd's other profiles describe the Go runtime (heap, goroutines, garbage collector), and have no
//! counterpart here. Memory usage is in the metrics.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;

#[cfg(feature = "pprof")]
use super::cpu_profile::profile;
use super::{PLAIN, error};

const INDEX: &str = "/debug/pprof/

profile?seconds=30    CPU time by function: go tool pprof http://HOST:PORT/debug/pprof/profile
cmdline               the program's arguments
";

pub(super) fn router() -> Router {
    Router::new()
        .route("/debug/pprof/", any(async || (PLAIN, INDEX)))
        .route("/debug/pprof/profile", any(profile))
        .route("/debug/pprof/{name}", any(named))
}

#[cfg(not(feature = "pprof"))]
async fn profile() -> Response {
    error(StatusCode::NOT_IMPLEMENTED, "this binary has no CPU profiler: build it with --features pprof")
}

async fn named(Path(name): Path<String>) -> Response {
    match name.as_str() {
        "cmdline" => {
            let words: Vec<String> =
                std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
            (PLAIN, words.join("\0")).into_response()
        }
        // `pprof` calls this to symbolize addresses, but these profiles already have symbols.
        "symbol" => (PLAIN, "num_symbols: 0\n").into_response(),
        _ => error(StatusCode::NOT_FOUND, &format!("Unknown profile: {name} is specific to the Go runtime")),
    }
}
