//! Decides which peers a member accepts if it has a peer certificate, but no CA file.
//!
//! The system's CAs issue certificates to anyone, so a valid one proves only a host name. A peer is therefore
//! accepted if its certificate is for the host of another member, and it connects from an address of that host. A
//! lone member accepts no peer.
//!
//! A [`Roster`] supplies the other members' hosts. Until the store is open, they also include each host that this
//! member has dialed, since it may know those only from etcd's files, from a corrupt store or from its peers.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use keelson_tls::x509::Rejection;
use parking_lot::Mutex;
use sorted::VecSet;

use crate::net::{dial, dns};

/// The source of the other members' hosts.
pub(crate) trait Roster: Send + Sync {
    /// The hosts in the other members' peer URLs.
    fn hosts(&self) -> Vec<String>;

    /// Whether the hosts come from the store.
    fn has_store(&self) -> bool;

    /// Reports a valid certificate for none of the hosts. It may be that of a member that this one has yet to
    /// learn of.
    fn note_unknown(self: Arc<Self>);
}

/// The hosts from which a port accepts peers.
#[derive(Default)]
pub(super) struct Members {
    /// The roster refers to the store, which must not outlive its start.
    roster: Mutex<Option<Weak<dyn Roster>>>,
    dialed: Mutex<VecSet<String>>,
}

impl Members {
    pub(super) fn set_roster(&self, roster: Weak<dyn Roster>) {
        (*self.roster.lock(), *self.dialed.lock()) = (Some(roster), VecSet::default());
    }

    pub(super) fn note_dialed(&self, host: &str) {
        if self.roster().is_some_and(|roster| !roster.has_store()) {
            self.dialed.lock().insert(host.to_owned());
        }
    }

    pub(super) fn note_unknown(&self) {
        self.roster().into_iter().for_each(Roster::note_unknown);
    }

    pub(super) fn hosts(&self) -> Vec<String> {
        let Some(roster) = self.roster() else { return Vec::new() };
        let mut hosts = roster.hosts();
        if !roster.has_store() {
            hosts.extend(self.dialed.lock().iter().cloned());
        }
        hosts
    }

    fn roster(&self) -> Option<Arc<dyn Roster>> {
        self.roster.lock().as_ref()?.upgrade()
    }
}

/// The rejection of a valid certificate that is for no other member's host.
pub(super) fn not_a_member() -> Rejection {
    Rejection::new(
        "tls: the certificate is for no other member's host",
        "add the member first, with a peer URL that its certificate covers; if this member has missed that change, restart it with the URL in --initial-cluster; or set --peer-trusted-ca-file to the cluster's CA",
    )
}

/// Checks that `address` belongs to one of `hosts`. Reverse lookups do not count, since the owner of an address
/// controls them.
pub(super) async fn check_address(hosts: &[String], address: IpAddr) -> Result<(), Rejection> {
    let address = address.to_canonical();
    let lookups = Vec::from_iter(hosts.iter().map(|host| async move {
        let found = match host.parse::<IpAddr>() {
            Ok(literal) => vec![literal],
            Err(_) => dns::addresses(host, 0).await?.into_iter().map(|found| found.ip()).collect(),
        };
        found
            .iter()
            .any(|it| it.to_canonical() == address)
            .then_some(())
            .ok_or(io::ErrorKind::NotFound.into())
    }));
    dial::first(lookups.into_iter()).await.map_err(|_| {
        Rejection::new(
            format!("tls: {address} is no address of the members' hosts that the certificate is for, {hosts:?}"),
            "let the member connect from the address of its peer URL, or set --peer-trusted-ca-file to the cluster's CA",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_connects_from_its_host() {
        let hosts = ["10.9.8.7", "127.0.0.1"].map(str::to_owned);
        for (hosts, address, is_accepted) in [
            (&hosts[..], "::ffff:127.0.0.1", true),
            (&hosts[..1], "127.0.0.1", false),
            (&hosts[..0], "127.0.0.1", false),
        ] {
            assert_eq!(
                check_address(hosts, address.parse().unwrap()).await.is_ok(),
                is_accepted,
                "{hosts:?}"
            );
        }
    }
}
