//! Trims a request's gRPC metadata, and selects the compression of the response.
//!
//! Clients may send hundreds of KiB of metadata, such as tokens and traces. Unused fields are dropped before
//! the call starts, so that many long-lived calls do not hold that memory.
//!
//! As in grpc-go, a response is compressed only if its request was, regardless of `grpc-accept-encoding`.
//! Some clients always send that header, and compression costs more than all the rest of a small call.

use http::{HeaderMap, HeaderName, HeaderValue};

/// The names of the request headers that the server uses.
const KNOWN: [&str; 8] = [
    "content-type",
    "authorization",
    "token",
    "grpcgateway-accept",
    "hasleader",
    "client-api-version",
    ENCODING,
    ACCEPT_ENCODING,
];
const ENCODING: &str = "grpc-encoding";
const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
/// Unused headers are kept if a request has at most this many fields, each of up to `SHORT_BYTES`: that is
/// cheaper than removing them.
const FEW: usize = 16;
const SHORT_BYTES: usize = 256;

/// Selects the response's compression, and drops unused fields if `headers` is large.
pub(super) fn reduce(headers: &mut HeaderMap) {
    headers.remove(ACCEPT_ENCODING);
    if let Some(encoding) = headers.get(ENCODING).cloned() {
        headers.insert(ACCEPT_ENCODING, encoding);
    }
    if headers.len() > FEW || headers.values().any(|value| value.len() > SHORT_BYTES) {
        let known = KNOWN.into_iter().filter_map(|name| {
            let value = copied(headers.get(name)?);
            Some((HeaderName::from_static(name), value))
        });
        *headers = known.collect();
    }
}

/// Copies a value, so that it does not keep its shared buffer alive.
fn copied(value: &HeaderValue) -> HeaderValue {
    HeaderValue::from_bytes(value.as_bytes()).expect("it was one")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reduced(fields: &[(&str, &str)]) -> Vec<String> {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            let name = HeaderName::from_bytes(name.as_bytes()).expect("a name");
            headers.append(name, HeaderValue::from_str(value).expect("a value"));
        }
        reduce(&mut headers);
        let mut left: Vec<String> = headers.keys().map(ToString::to_string).collect();
        left.sort();
        left
    }

    #[test]
    fn what_is_long_is_dropped_unless_it_is_known() {
        let long = "x".repeat(100_000);
        for (fields, want, why) in [
            (&[("hasleader", "true"), ("trace", "1")][..], &["hasleader", "trace"][..], "all is short"),
            (&[("hasleader", "true"), ("trace", &long)], &["hasleader"], "one is long"),
            (&[("token", &long), ("trace", "1")], &["token"], "one that is known is long"),
            (&[("grpc-accept-encoding", "gzip")], &[], "it could be compressed"),
            (&[("grpc-encoding", "gzip")], &["grpc-accept-encoding", "grpc-encoding"], "it is compressed"),
        ] {
            assert_eq!(reduced(fields), want, "{why}");
        }
    }
}
