//! Identifies the client of each connection, so that the store can share its queues fairly among hosts and
//! their connections.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use raft::policy::Client;

use super::slow::Remote;

/// Numbers the connections of one member, from 1: connection 0 is the member itself.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    connections: AtomicU64,
}

impl Clients {
    /// Assigns the connection and host IDs for a new connection. All connections without an IP address count
    /// as one host.
    pub(crate) fn next(&self, remote: Remote) -> Client {
        let connection = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        Client { host: remote.ip().map_or(0, host), connection }
    }
}

/// Folds an address into 64 bits. IPv4 addresses never collide with each other, nor do the addresses of one
/// IPv6 subnet.
fn host(address: IpAddr) -> u64 {
    let bits = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    };
    // The multiplier spreads the subnet's bits, so that small subnet and host numbers do not cancel out.
    ((bits >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ bits as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_differ_and_hosts_follow_the_address() {
        let clients = Clients::default();
        let client = |address: &str| clients.next(Remote::Tcp(address.parse().expect("an address")));
        for (first, second, is_same_host, why) in [
            ("192.0.2.1:1", "192.0.2.1:2", true, "another port"),
            ("192.0.2.1:1", "[::ffff:192.0.2.1]:1", true, "through a dual-stack listener"),
            ("192.0.2.1:1", "192.0.2.2:1", false, "another address"),
            ("[2001:db8:0:1::2]:1", "[2001:db8:0:2::1]:1", false, "subnet and host swapped"),
        ] {
            let (first, second) = (client(first), client(second));
            assert_eq!(first.host == second.host, is_same_host, "{why}");
            assert_eq!(first.connection + 1, second.connection, "{why}");
        }
    }
}
