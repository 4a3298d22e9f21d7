//! Writes the audit log line for one gRPC call or status page request.

use tonic::Code;

/// The address of a request's client, as an extension of the request.
#[derive(Debug, Clone)]
pub struct RemoteAddress(pub String);

/// Logs a request that ended with `code`. A denial is a warning, so that `--log-level=warn` keeps it.
pub fn log(user: &str, remote: &str, method: &str, request: &str, code: Code) {
    macro_rules! line {
        ($level:ident) => {
            tracing::$level!(
                target: crate::logging::AUDIT,
                { "user-name" = user, "remote-addr" = remote, method, request, ?code },
                "administrative request"
            )
        };
    }
    match code {
        // The last one is etcd's code for a request without credentials.
        Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument => line!(warn),
        _ => line!(info),
    }
}
