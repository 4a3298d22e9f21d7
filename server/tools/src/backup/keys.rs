//! Parses the public and private keys for backup encryption, in the text formats of `age`: X25519 (`age1…`)
//! and post-quantum (`age1pq1…`).
//!
//! INVARIANTS: a set of keys is never empty. No error message quotes a key or a line of a key file, since
//! that text may be a private key that was passed by mistake.

use std::path::{Path, PathBuf};

use sorted::VecMap;

use super::{BackupError, Result};

/// Maximum size of a key file.
const FILE_MIB_MAX: u64 = 1;
/// Maximum number of recipients, and of identities. Each identity is tried on each recipient of each file.
const KEYS_MAX: usize = 100;

type Recipient = Box<dyn age::Recipient + Send + Sync>;
type Identity = Box<dyn age::Identity + Send + Sync>;

/// The public keys that a backup is encrypted to.
pub struct Recipients {
    /// The recipients' public keys, by their canonical text.
    pub(super) keys: VecMap<String, Recipient>,
}

impl Recipients {
    /// Parses `keys`, and `files` with one key on each line.
    ///
    /// # Errors
    /// [`BackupError::Folder`] if a key is invalid, a file is unreadable or has none, or there are none or
    /// more than 100.
    pub fn load(keys: &[String], files: &[PathBuf]) -> Result<Recipients> {
        let mut all = VecMap::new();
        for (number, key) in (1..).zip(keys) {
            let invalid = |reason| BackupError::Folder(format!("--recipient number {number} {reason}"));
            all.extend([recipient(key.trim()).map_err(invalid)?]);
        }
        for path in files {
            all.extend(read("recipients", path, recipient)?);
        }
        check_count("recipients", all.len())?;
        let recipients = Recipients { keys: all };
        recipients.encryptor()?;
        Ok(recipients)
    }

    /// Creates an encryptor with a random key for one file.
    pub(super) fn encryptor(&self) -> Result<age::Encryptor> {
        age::Encryptor::with_recipients(self.keys.values().map(|key| &**key as _)).map_err(|error| {
            BackupError::Folder(format!("cannot encrypt to these recipients together: {error}"))
        })
    }
}

/// The private keys that are tried on an encrypted backup.
pub struct Identities {
    pub(super) keys: Vec<Identity>,
}

impl Identities {
    /// Reads files as `age-keygen` writes them.
    ///
    /// # Errors
    /// As [`Recipients::load`].
    pub fn load(files: &[PathBuf]) -> Result<Identities> {
        let mut keys = Vec::new();
        for path in files {
            keys.extend(read("identity", path, identity)?);
        }
        check_count("identities", keys.len())?;
        Ok(Identities { keys })
    }
}

impl std::fmt::Debug for Recipients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.keys.keys()).finish()
    }
}

impl std::fmt::Debug for Identities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identities").finish_non_exhaustive()
    }
}

#[expect(deprecated, reason = "X25519 is not post-quantum, but it is all that Debian's age has")]
fn recipient(text: &str) -> std::result::Result<(String, Recipient), &'static str> {
    if let Ok(key) = text.parse::<age::x25519::Recipient>() {
        Ok((key.to_string(), Box::new(key)))
    } else if let Ok(key) = text.parse::<age::pq::Recipient>() {
        Ok((key.to_string(), Box::new(key)))
    } else if text.contains("AGE-SECRET-KEY-") {
        Err("is a private key; use its public key, which `age-keygen -y FILE` prints")
    } else {
        Err("is not one public key as age-keygen prints it (age1...); SSH keys and plugins are not supported")
    }
}

fn identity(text: &str) -> std::result::Result<Identity, &'static str> {
    if let Ok(key) = text.parse::<age::x25519::Identity>() {
        Ok(Box::new(key))
    } else if let Ok(key) = text.parse::<age::pq::Identity>() {
        Ok(Box::new(key))
    } else if text.starts_with("age1") {
        Err("is a public key; use the file that age-keygen wrote")
    } else if text.starts_with("age-encryption.org/") || text.starts_with("-----BEGIN AGE") {
        Err("begins an encrypted file; decrypt it with --identity <(age -d FILE)")
    } else {
        Err("is not a private key as age-keygen writes it; SSH keys and plugins are not supported")
    }
}

/// Parses each line that is neither empty nor a comment.
fn read<T>(
    kind: &str,
    path: &Path,
    parse: fn(&str) -> std::result::Result<T, &'static str>,
) -> Result<Vec<T>> {
    let failed = |reason: &dyn std::fmt::Display| {
        BackupError::Folder(format!(
            "{kind} file {}: {reason}",
            crate::util::redact::credentials(&path.to_string_lossy())
        ))
    };
    #[expect(clippy::disallowed_methods, reason = "a user's file, which may be a pipe")]
    let file = std::fs::File::open(path).map_err(|error| failed(&error))?;
    let text = yaml::read_lossy(file, FILE_MIB_MAX).map_err(|error| failed(&error))?.0.replace("\r\n", "\n");
    let lines = (1..)
        .zip(text.split(['\n', '\r']).map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys =
        lines.map(|(number, line)| parse(line).map_err(|reason| failed(&format!("line {number} {reason}"))));
    let keys: Vec<T> = keys.collect::<Result<_>>()?;
    if keys.is_empty() { Err(failed(&"it has no key")) } else { Ok(keys) }
}

fn check_count(what: &str, count: usize) -> Result<()> {
    if (1..=KEYS_MAX).contains(&count) {
        return Ok(());
    }
    Err(BackupError::Folder(format!("{count} {what} were given; specify 1 to {KEYS_MAX}")))
}
