//! Parses a file of certificate revocation lists: any number of them, in DER or in PEM.
//!
//! INVARIANT: no list is skipped. A file with one that cannot be read is rejected as a whole.

use std::collections::BTreeSet;
use std::path::Path;

use tokio_rustls::rustls::pki_types::CertificateRevocationListDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::errors::FileError;

/// The serial numbers on all lists of a file.
#[derive(Debug, Default)]
pub(super) struct Revoked {
    /// The revoked serial numbers, without leading zeros.
    serials: BTreeSet<Vec<u8>>,
    lists: usize,
}

impl Revoked {
    /// Parses a file of certificate revocation lists, in PEM or DER.
    ///
    /// # Errors
    /// [`FileError`] if the file has no list, or one that is malformed.
    pub(super) fn parse(path: &Path, bytes: &[u8]) -> Result<Revoked, FileError> {
        let mut revoked = Revoked::default();
        let rest = revoked.add_der(bytes);
        let reason = match revoked.add_pem(rest) {
            Ok(()) if revoked.lists > 0 => return Ok(revoked),
            Ok(()) => "no list found",
            Err(reason) => reason,
        };
        let remedy = "the file must hold complete lists, all in PEM or all in DER";
        Err(FileError::new(path, format!("invalid certificate revocation list: {reason}; {remedy}")))
    }

    pub(super) fn contains(&self, serial: &[u8]) -> bool {
        self.serials.contains(unpadded(serial))
    }

    /// Adds the DER revocation lists at the start of `bytes`, and returns the bytes that remain unparsed.
    fn add_der<'a>(&mut self, mut bytes: &'a [u8]) -> &'a [u8] {
        while let Ok((rest, list)) = CertificateRevocationList::from_der(bytes) {
            let entries = list.iter_revoked_certificates();
            self.serials.extend(entries.map(|entry| unpadded(entry.raw_serial()).to_vec()));
            self.lists += 1;
            bytes = rest.trim_ascii_start();
        }
        bytes
    }

    /// Adds the lists in PEM text. The PEM parser skips unrecognized text as comments, so this also checks
    /// that no list was skipped.
    fn add_pem(&mut self, bytes: &[u8]) -> Result<(), &'static str> {
        if bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()) {
            return Err("binary data is malformed, truncated or follows text");
        }
        let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
        let text = text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
        let blocks: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
        let blocks = blocks.map_err(|_| "a PEM block is malformed or truncated")?;
        let count = |marker| text.matches(marker).count();
        if count("CRL--") != 2 * blocks.len() || count("--BEGIN") != count("--END") {
            return Err("a BEGIN or END line is malformed or missing");
        }
        if blocks.iter().any(|block| block.is_empty() || !self.add_der(block).is_empty()) {
            return Err("a PEM block holds a malformed list");
        }
        Ok(())
    }
}

fn unpadded(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}
