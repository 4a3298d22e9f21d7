//! Provides TLS for one port: its certificate, its trusted CAs and incoming handshakes. For the peer port it
//! also covers outgoing connections.
//!
//! READING ORDER
//! 1. `settings`: the configuration; `protocol`: versions and cipher suites.
//! 2. `files`: reads the files; `own`: self-signed certificates; `pem`, `revocation`: parsers.
//! 3. `names`: a certificate's CN and SANs; `verify`: accepts or rejects the
//!    remote certificate; `origin`: checks a peer's address against its SANs; `members`: the peers that
//!    need no CA file; `acceptance`: whether the peers will accept this member.
//! 4. `material`: the parsed certificates and keys that handshakes share; `words`: etcd's error messages for
//!    failed handshakes; `client`: TLS for the subcommands.
//! 5. This file: [`Tls`], one for each kind of port; `revocable`: applies revocations to open connections.
//!
//! The crate `keelson-tls` verifies chains and loads keys. Sockets, HTTP and authorization are left to the
//! callers.
//!
//! INVARIANTS
//! * The last valid version of each key pair, CA file and revocation file stays in use. An invalid one does
//!   not delay reloading the others.
//! * Once a file is replaced, no new connection is accepted on the basis of its old content: session
//!   resumption is disabled, so each handshake is fully verified.
//! * Private keys never leave this module, and are never logged.

mod acceptance;
mod client;
mod files;
mod material;
mod members;
mod names;
mod origin;
mod own;
mod pem;
mod protocol;
mod revocable;
mod revocation;
mod settings;
#[cfg(test)]
mod tests;
mod verify;
mod words;

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use keelson_tls::x509::Rejection;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

pub use crate::errors::FileError;
pub use acceptance::PeerCertificates;
pub use client::{ServerTrust, client_config};
use files::{Files, Part};
use material::Material;
use members::Members;
pub(crate) use members::Roster;
pub use names::Names;
pub use protocol::Protocol;
pub use revocable::Revocable;
pub use settings::{AllowedNames, Audience, Certificate, PemFiles, TlsSettings};
use verify::{Check, Presented};

use crate::util::clock;

/// How long a handshake may take, as in etcd.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that are read from a peer's socket at once.
const PEER_BUFFER_BYTES: usize = 64 * 1024;
/// Minimum time between two checks for changed TLS files. Handshakes trigger a check, and so do
/// [`Tls::reload`] and traffic on a port with a revocation file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The TLS state of one port. Its files are reloaded at most once a second. Only a revocation affects open
/// connections.
pub struct Tls {
    settings: TlsSettings,
    reload_state: Mutex<ReloadState>,
    /// Set if the port [trusts members](TlsSettings::trusts_members).
    members: Option<Members>,
}

/// The TLS files as of the last check for changes, and the certificates and keys in use.
struct ReloadState {
    at: Instant,
    /// The result of the last read of each file, valid or not; empty before the first reload.
    found: Vec<Result<Part, FileError>>,
    /// The last valid contents, from which `in_use` was built.
    valid: Files,
    in_use: Arc<Material>,
    /// Whether the port's own trust settings have ever accepted its certificate.
    has_accepted_itself: bool,
}

/// The remote side's identity on a TLS connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// The names in the client's verified certificate; `None` if none was requested, or if names do not
    /// identify users.
    pub client: Option<Arc<Names>>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the files that `settings` names, or generates a certificate. Writes nothing.
    ///
    /// # Errors
    /// [`FileError`] for the first file that is invalid or unreadable.
    pub fn open(settings: TlsSettings) -> Result<Tls, FileError> {
        let files = Files::read(&settings)?;
        let material = Material::new(&settings, &files)?;
        Ok(Tls {
            reload_state: Mutex::new(ReloadState {
                at: clock::now(),
                found: Vec::new(),
                valid: files,
                has_accepted_itself: material.certificates.own_rejection.is_none(),
                in_use: Arc::new(material),
            }),
            members: settings.trusts_members().then(Members::default),
            settings,
        })
    }

    /// Saves a certificate that was generated at startup, so that clients can be configured to trust it and
    /// the next start reuses it. Call this once the data directory exists.
    ///
    /// # Errors
    /// [`FileError`] if it cannot be written.
    pub fn keep(&self) -> Result<(), FileError> {
        match &self.settings.certificate {
            Certificate::Own { dir, .. } => own::keep(dir, &self.reload_state.lock().valid.own),
            _ => Ok(()),
        }
    }

    /// The settings that it was opened with.
    #[must_use]
    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// Sets the source of the other members' hosts, which a peer port without a CA file needs.
    pub(crate) fn set_roster(&self, roster: Weak<dyn Roster>) {
        if let Some(members) = &self.members {
            members.set_roster(roster);
        }
    }

    /// The earliest expiry in each certificate file in use (`serving`, `dialing`, `ca`), in Unix seconds.
    pub fn expiries(&self) -> Vec<(&'static str, i64)> {
        self.material().expiries.clone()
    }

    /// Reloads the files that have changed, unless they were checked within the last second.
    pub fn reload(&self) {
        self.material();
    }

    /// The certificates in use, for a peer port.
    #[must_use]
    pub fn peer_certificates(&self) -> PeerCertificates {
        let mut certificates = self.material().certificates.clone();
        certificates.own_rejection.take_if(|_| !self.reload_state.lock().has_accepted_itself);
        certificates
    }

    /// Adds a read buffer to a peer's socket before the handshake. rustls reads 4 KiB at a time, and tokio
    /// allows a task 128 reads per poll, so without a buffer a busy member could not keep up with the events
    /// of other sets. Client sockets are too numerous to buffer.
    pub fn buffered<S: AsyncRead>(&self, socket: S) -> BufReader<S> {
        let is_peer = matches!(self.settings.audience, Audience::Peers);
        // Every read bypasses the smallest buffer.
        BufReader::with_capacity(if is_peer { PEER_BUFFER_BYTES } else { 1 }, socket)
    }

    /// Performs the server handshake with a client at `address`, if it has one. A failure is logged with
    /// `remote`, and returns `None`.
    pub async fn accept<S>(
        &self,
        stream: S,
        remote: impl Display,
        address: Option<IpAddr>,
    ) -> Option<(TlsStream<S>, Session)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut told = Told::default();
        let handshake = async {
            let stream = self.shake_hands(stream, &mut told).await?;
            let Presented { names: client, member_hosts, .. } =
                told.check.as_ref().map(|check| check.presented()).unwrap_or_default();
            let address = address.filter(|_| self.settings.checks_origin);
            if let (Some(hosts), Some(address)) = (&member_hosts, address) {
                members::check_address(hosts, address).await.map_err(io::Error::other)?;
            } else if let (Some(names), Some(address)) = (&client, address) {
                let remedy = "add the address to the certificate's subject alternative names, or set \
                              --peer-skip-client-san-verification";
                let checked = origin::check(names, address).await;
                checked.map_err(|reason| io::Error::other(Rejection::new(reason, remedy)))?;
            }
            Ok((stream, Session { client: client.filter(|_| self.settings.names_users) }))
        };
        let done = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        match done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(accepted) => Some(accepted),
            Err(error) => {
                self.reject(&error, &told, remote);
                None
            }
        }
    }

    /// Performs the client handshake with the server at `host`.
    ///
    /// # Errors
    /// If the handshake fails or times out, or either side rejects the other's certificate.
    pub(crate) async fn connect<S>(
        &self,
        stream: S,
        host: &str,
    ) -> io::Result<tokio_rustls::client::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        self.members.iter().for_each(|members| members.note_dialed(host));
        let material = self.material();
        let check = material.server_check();
        let connector = TlsConnector::from(Arc::new(material.client_config(check.clone())));
        let done = tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await;
        done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let explanation = check.and_then(|check| check.presented().explanation());
            io::Error::new(error.kind(), explanation.unwrap_or_else(|| words::explanation(&error)))
        })
    }

    async fn shake_hands<S>(&self, stream: S, told: &mut Told) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        told.server_name = begun.client_hello().server_name().map(str::to_owned).unwrap_or_default();
        let material = self.material();
        told.check = material.client_check(self.members.as_ref().map(Members::hosts));
        begun.into_stream(Arc::new(material.server_config(told.check.clone()))).await
    }

    fn reject(&self, error: &io::Error, told: &Told, remote: impl Display) {
        let presented = told.check.as_ref().map(|check| check.presented()).unwrap_or_default();
        if let Some(members) = self.members.as_ref().filter(|_| presented.member_hosts.is_some()) {
            members.note_unknown();
        }
        let (reason, remedy) = match presented.rejection {
            Some(rejection) => (rejection.reason, Some(rejection.remedy)),
            None => words::failure(error),
        };
        let names = presented.names.as_deref();
        let audience = self.settings.audience;
        // Probes of load balancers connect, and then close or reset.
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        if matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe) {
            tracing::debug!("remote-addr" = %remote, "server-name" = told.server_name, error = reason, "{}", audience.rejected());
            return;
        }
        tracing::warn!(
            "remote-addr" = %remote,
            "server-name" = told.server_name,
            "ip-addresses" = names.map(|names| tracing::field::debug(&names.ip_addresses)),
            "dns-names" = names.map(|names| tracing::field::debug(&names.dns_names)),
            subject = presented.subject,
            issuer = presented.issuer,
            error = reason,
            remedy,
            "{}", audience.rejected()
        );
    }

    /// The current certificates and keys, after a reload if one is due.
    fn material(&self) -> Arc<Material> {
        // Waits for a reload in progress: after an idle period, the loaded files can be arbitrarily old.
        let mut reload_state = self.reload_state.lock();
        let now = clock::now();
        if now.duration_since(reload_state.at) >= RELOAD_INTERVAL {
            self.reload_changed(&mut reload_state);
            reload_state.at = clock::now();
        }
        Arc::clone(&reload_state.in_use)
    }

    /// Reloads the files that have changed and are valid. They are a few KiB, so reading them takes
    /// microseconds.
    fn reload_changed(&self, reload_state: &mut ReloadState) {
        let port = self.settings.audience.name();
        let parts = Part::read_all(&self.settings);
        let mut reloaded = None;
        for part in parts.iter().filter(|part| !reload_state.found.contains(part)) {
            let files = part.as_ref().map(|part| reload_state.valid.with(part)).map_err(Clone::clone);
            if files.as_ref() == Ok(&reload_state.valid) {
                continue;
            }
            match files.and_then(|files| Ok((Material::new(&self.settings, &files)?, files))) {
                Ok((material, files)) => (reloaded, reload_state.valid) = (Some(material), files),
                Err(error) => {
                    tracing::warn!(port, %error, "failed to reload TLS files; keeping the previous ones")
                }
            }
        }
        reload_state.found = parts;
        if let Some(material) = reloaded {
            tracing::info!(port, "reloaded TLS files; new connections use them");
            match &material.certificates.own_rejection {
                None => reload_state.has_accepted_itself = true,
                Some(error) if reload_state.has_accepted_itself => tracing::warn!(
                    port,
                    error,
                    "this member no longer trusts its own certificate; peers with the same settings will reject new connections"
                ),
                Some(_) => {}
            }
            reload_state.in_use = Arc::new(material);
        }
    }
}

/// What is known about a client during its handshake, for logging a failure.
#[derive(Default)]
struct Told {
    server_name: String,
    check: Option<Arc<Check>>,
}
