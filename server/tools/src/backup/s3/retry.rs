//! Decides by an S3 error's code whether its request is repeated, as the AWS SDKs do. The `object_store`
//! crate goes by the HTTP status, and these errors may come with 400, 403 or even 200.

use http::StatusCode;

/// The codes of timeouts, throttling and other failures that pass.
const TRANSIENT: [&str; 18] = [
    "RequestTimeout",
    "RequestTimeoutException",
    "PriorRequestNotComplete",
    "InternalError",
    "ServiceUnavailable",
    "IDPCommunicationError",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    "ThrottledException",
    "EC2ThrottledException",
    "RequestThrottled",
    "RequestThrottledException",
    "TooManyRequestsException",
    "RequestLimitExceeded",
    "LimitExceededException",
    "BandwidthLimitExceeded",
    "ProvisionedThroughputExceededException",
];

/// The number of attempts for [`Retry::Briefly`].
pub(super) const BRIEF_ATTEMPTS: usize = 3;

/// How an error response is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// As the library decides.
    ByStatus,
    /// A few times at once, since the cause may as well be permanent.
    Briefly,
    /// Like a network error.
    LikeOutage,
}

impl Retry {
    /// Classifies an error response.
    pub(super) fn of(status: StatusCode, body: &str) -> Retry {
        let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next()).map(str::trim);
        match code {
            _ if status.is_server_error() => Retry::ByStatus,
            Some(code) if TRANSIENT.contains(&code) => Retry::LikeOutage,
            // The upload was corrupted on its way, or the server computes checksums wrongly.
            Some("BadDigest") => Retry::Briefly,
            _ if status.is_success() => Retry::Briefly,
            _ => Retry::ByStatus,
        }
    }
}
