//! Accepts or rejects the remote side's certificate: it must pass `x509`, not be revoked, and have an allowed
//! name.
//!
//! As in etcd, revocation is by serial number alone, regardless of the issuer and of whether the list has
//! expired. That errs on the side of rejection.

use std::sync::Arc;

use keelson_tls::verifier::{parse, verify_chain};
use keelson_tls::x509::{Parsed, Rejection, Roots};
use parking_lot::Mutex;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

use super::members;
use super::names::Names;
use super::revocation::Revoked;
use super::settings::AllowedNames;

/// The trust roots, revocation lists and allowed names that certificates are checked against.
#[derive(Debug)]
pub(super) struct Trust {
    roots: Roots,
    hints: Vec<DistinguishedName>,
    pub(super) revoked: Revoked,
    pub(super) allowed: AllowedNames,
}

impl Trust {
    /// Accepts every certificate that `roots` verify.
    pub(super) fn of(roots: Roots) -> Trust {
        Trust { hints: roots.hints(), roots, revoked: Revoked::default(), allowed: AllowedNames::All }
    }

    /// Verifies a presented certificate chain: as a server's if `host` is given, otherwise as a client's.
    pub(super) fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Presented {
        match parse(leaf) {
            Ok(leaf) => Presented {
                rejection: self.verify(&leaf, others, host, now).err(),
                names: Some(Arc::new(Names::of(&leaf))),
                subject: Some(leaf.subject.text),
                issuer: Some(leaf.issuer.text),
                member_hosts: None,
            },
            Err(rejection) => Presented { rejection: Some(rejection), ..Presented::default() },
        }
    }

    fn verify(
        &self,
        leaf: &Parsed,
        others: &[CertificateDer<'_>],
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), Rejection> {
        let others = verify_chain(&self.roots, leaf, others, host, now)?;
        if let Some(revoked) =
            std::iter::once(leaf).chain(&others).find(|one| self.revoked.contains(&one.serial))
        {
            let serial: String = revoked.serial.iter().map(|byte| format!("{byte:02x}")).collect();
            let reason = format!("transport: certificate serial {serial} revoked");
            return Err(
                Rejection::new(reason, "issue a new certificate").with_error(CertificateError::Revoked)
            );
        }
        let (is_allowed, remedy) = match &self.allowed {
            AllowedNames::All => return Ok(()),
            AllowedNames::CommonNames(names) => (
                names.contains(&leaf.subject.common_name),
                "add its common name to --client-cert-allowed-cn or --peer-cert-allowed-cn",
            ),
            AllowedNames::Hosts(hosts) => (
                hosts.iter().any(|host| leaf.is_valid_for(host)),
                "add one of its hosts to --client-cert-allowed-hostname or --peer-cert-allowed-hostname",
            ),
        };
        if is_allowed {
            Ok(())
        } else {
            Err(Rejection::new("client certificate authentication failed", remedy))
        }
    }
}

/// The certificate that the remote side of a connection presented, and the result of verifying it.
#[derive(Debug, Clone, Default)]
pub(super) struct Presented {
    /// The certificate's names. Like `subject` and `issuer`, `None` if no parsable certificate was presented.
    pub(super) names: Option<Arc<Names>>,
    pub(super) subject: Option<String>,
    pub(super) issuer: Option<String>,
    pub(super) rejection: Option<Rejection>,
    /// The other members' hosts that a valid certificate is for; `None` if that was not checked.
    pub(super) member_hosts: Option<Vec<String>>,
}

impl Presented {
    /// Explains in one line why the certificate was rejected, with its subject and issuer if known. `None` if
    /// it was not rejected.
    pub(super) fn explanation(&self) -> Option<String> {
        let rejection = self.rejection.as_ref()?;
        Some(match (&self.subject, &self.issuer) {
            (Some(subject), Some(issuer)) => rejection.explain(subject, issuer),
            _ => rejection.to_string(),
        })
    }
}

/// Checks the certificate of one connection, and remembers it.
#[derive(Debug)]
pub(super) struct Check {
    trust: Arc<Trust>,
    /// The hosts for one of which a client's certificate must be, if any are required.
    member_hosts: Option<Vec<String>>,
    presented: Mutex<Presented>,
}

impl Check {
    pub(super) fn new(trust: Arc<Trust>, member_hosts: Option<Vec<String>>) -> Check {
        Check { trust, member_hosts, presented: Mutex::default() }
    }

    pub(super) fn presented(&self) -> Presented {
        self.presented.lock().clone()
    }

    fn remember(&self, presented: Presented) -> Result<(), Error> {
        let error = presented.rejection.as_ref().map(|rejection| rejection.error.clone());
        *self.presented.lock() = presented;
        error.map_or(Ok(()), |error| Err(error.into()))
    }
}

impl ClientCertVerifier for Check {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let mut presented = self.trust.check(end_entity, intermediates, None, now);
        if let Some(hosts) = self.member_hosts.as_ref().filter(|_| presented.rejection.is_none()) {
            let leaf = parse(end_entity).expect("it was verified");
            let is_covered =
                |host: &&String| ServerName::try_from(host.as_str()).is_ok_and(|it| leaf.is_valid_for(&it));
            let covered = Vec::from_iter(hosts.iter().filter(is_covered).cloned());
            presented.rejection = covered.is_empty().then(members::not_a_member);
            presented.member_hosts = Some(covered);
        }
        self.remember(presented)?;
        Ok(ClientCertVerified::assertion())
    }

    keelson_tls::verifies_signatures!();
}

impl ServerCertVerifier for Check {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.remember(self.trust.check(end_entity, intermediates, Some(server_name), now))?;
        Ok(ServerCertVerified::assertion())
    }

    keelson_tls::verifies_signatures!();
}
