//! The conditions of a production cluster, on one machine and alike for both servers.

use serde::{Deserialize, Serialize};

/// The conditions of a comparison; by default, plain loopback.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
pub(crate) struct Conditions {
    /// Use mutual TLS for clients and between members, with generated ECDSA P-256 certificates.
    #[arg(long)]
    pub(crate) tls: bool,
    /// Spread the connections of each load over all members, starting at the leader.
    #[arg(long)]
    pub(crate) all_members: bool,
    /// Milliseconds to add to each round trip between members. The `distance-` cases set their own.
    ///
    /// A TCP proxy in front of each peer port delays both directions by half of it. Clients are not delayed.
    #[arg(long, default_value_t = 0, value_name = "MS")]
    pub(crate) peer_round_trip_ms: u16,
    /// Milliseconds to add to each fsync and fdatasync; needs Linux 5.19. The `distance-` cases set their
    /// own.
    ///
    /// A seccomp filter suspends the calls, which also covers Go's raw system calls. It needs no privilege.
    #[arg(long, default_value_t = 0, value_name = "MS")]
    pub(crate) sync_delay_ms: u16,
}

impl Conditions {
    /// A paragraph on TLS and the delays; empty without them.
    pub(super) fn paragraph(self) -> String {
        let added = |ms, to| {
            (ms > 0).then(|| format!("{ms} ms are added to each {to}, unless a case states its own delay."))
        };
        let sentences = [
            self.tls.then(|| "Clients and members use mutual TLS.".to_owned()),
            added(self.peer_round_trip_ms, "round trip between members"),
            added(self.sync_delay_ms, "sync"),
        ];
        let text = Vec::from_iter(sentences.into_iter().flatten()).join(" ");
        if text.is_empty() { text } else { text + "\n\n" }
    }
}
