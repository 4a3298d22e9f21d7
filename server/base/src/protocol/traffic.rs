//! Defines the process-wide counters of gRPC message bytes sent to and received from clients.

use std::sync::OnceLock;

use prometheus::IntCounter;

/// Bytes of messages to and from clients of all servers of this process.
#[derive(Debug)]
pub struct WireBytes {
    /// Bytes sent to clients.
    pub sent: IntCounter,
    /// Bytes received from clients.
    pub received: IntCounter,
}

/// The process's [`WireBytes`]. They are global because tonic constructs codecs without arguments.
#[inline]
pub fn wire_bytes() -> &'static WireBytes {
    static BYTES: OnceLock<WireBytes> = OnceLock::new();
    let counter = |name, help| IntCounter::new(name, help).expect("a valid name");
    BYTES.get_or_init(|| WireBytes {
        sent: counter(
            "etcd_network_client_grpc_sent_bytes_total",
            "The total number of bytes sent to grpc clients.",
        ),
        received: counter(
            "etcd_network_client_grpc_received_bytes_total",
            "The total number of bytes received from grpc clients.",
        ),
    })
}
