//! Logs slow unary calls with etcd's messages, `apply request took too long` and `request stats`.
//!
//! A call is timed from the complete arrival of its request until its response is ready. That includes
//! waiting for the disk and for other requests, but not the client's sending and receiving. The request
//! message is retained by reference meanwhile. A fast call costs only three clock reads and one small
//! allocation.
//!
//! Streams are not timed, since a long duration is normal for them.

use std::fmt::{self, Display};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body::Body as _;
use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use super::describe::{Answered, DecodedRequest, Stats, is_applied};
use super::rows::Rows;
use super::tap::{Kept, Watched, Watcher};
use crate::config::GoDuration;
use crate::logging::time_text;
use crate::settings::SlowLimits;
use crate::util::clock;

/// The thresholds for slow calls, and the metric for slow applies.
#[derive(Debug)]
pub(crate) struct Slow {
    pub(crate) limits: SlowLimits,
    pub(crate) applies: IntCounter,
}

/// The remote address of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Remote {
    Tcp(SocketAddr),
    Unix,
    /// The address is not known.
    Unknown,
}

impl Remote {
    /// The IP address, if there is one.
    pub(crate) fn ip(self) -> Option<IpAddr> {
        match self {
            Remote::Tcp(address) => Some(address.ip()),
            Remote::Unix | Remote::Unknown => None,
        }
    }
}

impl Display for Remote {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Remote::Tcp(address) => address.fmt(out),
            Remote::Unix => out.write_str("@"),
            Remote::Unknown => out.write_str("No remote client info."),
        }
    }
}

/// A unary call in progress.
#[derive(Debug)]
pub(super) struct Call {
    slow: Arc<Slow>,
    path: &'static str,
    remote: Remote,
    began: Instant,
    request: Arc<Mutex<Kept>>,
}

impl Call {
    /// Starts timing a call of the method at `path`. Its request message is collected in `request`.
    pub(super) fn begin(
        slow: Arc<Slow>,
        path: &'static str,
        remote: Remote,
        request: Arc<Mutex<Kept>>,
    ) -> Call {
        Call { slow, path, remote, began: Instant::now(), request }
    }

    /// Stops timing, and wraps the response body if the call is to be logged or counted.
    pub(super) fn answered(mut self, response: Response<Body>) -> Response<Body> {
        if let Some(whole) = self.request.lock().whole() {
            self.began = whole;
        }
        let took = self.began.elapsed();
        let limits = self.slow.limits;
        let is_slow = took > limits.apply && is_applied(self.path) || took > limits.unary;
        if !is_slow && !tracing::enabled!(tracing::Level::DEBUG) {
            return response;
        }
        let error =
            Status::from_header_map(response.headers()).filter(|status| status.code() != tonic::Code::Ok);
        let error = error.map(|status| status.message().to_owned());
        let rows = (self.path == RANGE).then(Rows::new);
        let report = Report { call: self, took, error, answer: Kept::default(), rows };
        if response.body().is_end_stream() {
            // An empty body is never polled, so report now.
            drop(report);
            return response;
        }
        response.map(|body| Body::new(Watched::new(body, report)))
    }
}

const RANGE: &str = "/etcdserverpb.KV/Range";

/// Logs a call once its response has been sent.
struct Report {
    call: Call,
    took: Duration,
    error: Option<String>,
    answer: Kept,
    /// Counts the rows of a Range response, which may be too long to keep.
    rows: Option<Rows>,
}

impl Watcher for Report {
    fn pass(&mut self, data: &Bytes) {
        self.answer.push(data);
        if let Some(rows) = &mut self.rows {
            rows.pass(data);
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        let answered = Answered {
            message: self.answer.message(),
            bytes: self.answer.len(),
            rows: self.rows.as_ref().and_then(Rows::counted),
        };
        let limits = self.call.slow.limits;
        let is_slow_apply = self.took > limits.apply && is_applied(self.call.path);
        let is_slow_call = self.took > limits.unary;
        if is_slow_apply {
            self.call.slow.applies.inc();
        }
        let is_curious = tracing::enabled!(tracing::Level::DEBUG);
        if !is_slow_apply && !is_slow_call && !is_curious {
            return;
        }
        let request = self.call.request.lock();
        let decoded = request.message().and_then(|message| DecodedRequest::read(self.call.path, message));
        if is_slow_apply {
            self.tell_of_apply(decoded.as_ref(), &answered);
        }
        if !is_slow_call && !is_curious {
            return;
        }
        let stats = match &decoded {
            Some(decoded) => decoded.stats(request.len().unwrap_or(0), &answered),
            None => Stats::NONE,
        };
        let content = lazy(|| decoded.as_ref().map(DecodedRequest::content).unwrap_or_default());
        // As in etcd, at debug level a slow call is logged like any other.
        if is_curious {
            self.tell_of_any(stats, &content);
        } else {
            self.tell_of_call(stats, &content);
        }
    }
}

impl Report {
    fn tell_of_apply(&self, decoded: Option<&DecodedRequest>, answered: &Answered) {
        let request = lazy(|| {
            decoded
                .map_or_else(|| format!("{} (too large to be shown)", self.call.path), DecodedRequest::text)
        });
        let response = lazy(|| match (decoded, answered.bytes) {
            (Some(decoded), _) => decoded.answer(answered),
            (None, Some(bytes)) => format!("size:{bytes}"),
            (None, None) => String::new(),
        });
        tracing::warn!(
            took = %GoDuration::from(self.took),
            "expected-duration" = %GoDuration::from(self.call.slow.limits.apply),
            prefix = decoded.map_or("", DecodedRequest::prefix),
            %request,
            %response,
            error = self.error,
            "apply request took too long"
        );
    }

    fn tell_of_call(&self, stats: Stats, content: &impl Display) {
        tracing::warn!(
            "start time" = %self.start(),
            "time spent" = %GoDuration::from(self.took),
            remote = %self.call.remote,
            "response type" = self.call.path,
            "request count" = stats.request_count,
            "request size" = stats.request_bytes,
            "response count" = stats.response_count,
            "response size" = stats.response_bytes,
            "request content" = %content,
            "request stats"
        );
    }

    fn tell_of_any(&self, stats: Stats, content: &impl Display) {
        tracing::debug!(
            "start time" = %self.start(),
            "time spent" = %GoDuration::from(self.took),
            remote = %self.call.remote,
            "response type" = self.call.path,
            "request count" = stats.request_count,
            "request size" = stats.request_bytes,
            "response count" = stats.response_count,
            "response size" = stats.response_bytes,
            "request content" = %content,
            "request stats"
        );
    }

    fn start(&self) -> impl Display {
        lazy(|| time_text(clock::since_epoch().saturating_sub(self.call.began.elapsed())))
    }
}

/// A field that is formatted only if its line is written. Under overload every request is slow, and the rate
/// limit drops nearly all lines.
fn lazy(text: impl Fn() -> String) -> impl Display {
    fmt::from_fn(move |out| out.write_str(&text()))
}
