//! Opens the backup location that `--to` or `--from` names: a directory, or `s3://BUCKET/PREFIX`.

use std::path::Path;

use engine::disk::{DirDisk, Disk as _};
use object_store::path::Path as Key;

use super::catalogue::Catalogue;
use super::names::{ENDING, is_data_directory, is_ours};
use super::s3::{Bucket, RUNNING};
use super::storage::{IN_USE, Storage as _};
use super::{BackupError, Result};

impl Catalogue {
    /// Opens and locks a directory or `s3://BUCKET/PREFIX`, creating it if it is missing. Restricts it and
    /// the backups in it to their owner.
    ///
    /// # Errors
    /// [`BackupError::Folder`], [`BackupError::Damaged`].
    pub fn open(path: &Path) -> Result<Catalogue> {
        Catalogue::open_at(path, true)
    }

    /// Opens a location read-only. Another process may be writing to it: the backups listed now are complete.
    ///
    /// # Errors
    /// As [`Catalogue::open`].
    pub fn open_read_only(path: &Path) -> Result<Catalogue> {
        Catalogue::open_at(path, false)
    }

    fn open_at(path: &Path, is_writable: bool) -> Result<Catalogue> {
        match Location::parse(path)? {
            Location::Directory(path) if path.is_file() => Err(BackupError::Folder(format!(
                "{} is a file, not a directory of backups; for a snapshot, use `keelson import --from`",
                path.display()
            ))),
            Location::Directory(path) => Catalogue::open_directory(path, is_writable),
            Location::S3 { bucket, prefix } => {
                let url = path.display().to_string();
                let failed = |error| BackupError::Folder(format!("{url}: {error}"));
                let open = |is_writable| Bucket::open(bucket, prefix.clone(), is_writable).map_err(failed);
                if let Some(reason) = stray_text(prefix.as_ref())
                    && !open(false)?.list().map_err(failed)?.iter().any(|name| name.ends_with(ENDING))
                {
                    return Err(BackupError::Folder(format!("{url:?} holds no backups, and {reason}")));
                }
                let bucket = open(is_writable)?;
                let catalogue = Catalogue::read(Box::new(bucket), url.clone())?;
                // A mistyped prefix is empty, where a mistyped directory does not exist.
                if !is_writable && catalogue.backups().is_empty() && catalogue.unreadable().next().is_none() {
                    return Err(BackupError::NotThere(format!("no backup found in {url}")));
                }
                Ok(catalogue)
            }
        }
    }
}

impl BackupError {
    /// Whether [`Catalogue::open`] has failed because another process has the lock.
    pub(super) fn is_locked(&self) -> bool {
        matches!(self, BackupError::Folder(text) if text.contains(IN_USE) || text.contains(RUNNING))
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Location<'a> {
    Directory(&'a Path),
    S3 { bucket: &'a str, prefix: Key },
}

impl Location<'_> {
    /// Parses a backup location. Anything that looks like a URL must be a valid `s3://` one: a mistyped URL
    /// never becomes a local directory.
    fn parse(path: &Path) -> Result<Location<'_>> {
        let Some((scheme, rest)) = path.to_str().and_then(split_scheme) else {
            return match path.to_str().and_then(mistake).filter(|_| !path.exists()) {
                None => check_new_directories(path).map(|()| Location::Directory(path)),
                Some(reason) => Err(BackupError::Folder(format!(
                    "{:?} {reason}: use s3://BUCKET/PREFIX or a directory (begin with ./ if this is its name)",
                    crate::util::redact::address(&path.to_string_lossy())
                ))),
            };
        };
        let invalid = |reason: &str| {
            BackupError::Folder(format!(
                "{reason}: use s3://BUCKET/PREFIX or a directory (begin with ./ if the directory's name has a colon)"
            ))
        };
        // The rest of the URL is not repeated: it may have a password.
        if !scheme.eq_ignore_ascii_case("s3") {
            return Err(invalid(&format!("unsupported URL scheme {scheme:?}")));
        }
        let rest = rest.strip_prefix("//").ok_or_else(|| invalid("the URL lacks // after s3:"))?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if let Some(reason) = stray_text(bucket).filter(|_| !rest.contains('@')) {
            return Err(BackupError::Folder(format!("the bucket name {reason}")));
        }
        if bucket.is_empty()
            || !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        {
            return Err(invalid(
                "invalid bucket name (the server goes into AWS_ENDPOINT_URL, credentials into AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY)",
            ));
        }
        let prefix = Key::parse(prefix).map_err(|_| invalid(&format!("invalid prefix {prefix:?}")))?;
        Ok(Location::S3 { bucket, prefix })
    }
}

/// Whether `path` is a backup location rather than a data directory: a URL, or a directory with backup files.
#[must_use]
pub(crate) fn holds_backups(path: &Path) -> bool {
    if path.to_str().and_then(split_scheme).is_some() {
        return true;
    }
    let names = DirDisk::open_unlocked(path).ok().and_then(|disk| disk.list().ok()).unwrap_or_default();
    !is_data_directory(&names) && names.iter().any(|name| name.ends_with(ENDING) || is_ours(name))
}

/// If `path` looks like a mistake rather than the name of a new local directory, such as an unexpanded `~`,
/// returns the reason.
fn mistake(path: &str) -> Option<&'static str> {
    let first = path.split('/').next()?;
    if first.starts_with([' ', '\t', '"', '\'']) {
        Some("begins with a space or a quote")
    } else if first.starts_with(['~', '$']) {
        Some("was not expanded by the shell")
    } else if first.ends_with(':') || first.contains('@') && first.contains(':') || path.starts_with("s3//") {
        Some("looks like a remote location")
    } else {
        None
    }
}

/// Checks the part of `path` that does not exist yet for [`stray_text`].
fn check_new_directories(path: &Path) -> Result<()> {
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new(""));
    let new = path.strip_prefix(existing).unwrap_or(path).to_string_lossy();
    // `./` is the way to a name that `mistake` rejects for its first character.
    let new = if path.starts_with(".") { new.trim_start_matches(['$', '"', '\'']) } else { &new };
    stray_text(new).map_or(Ok(()), |reason| {
        Err(BackupError::Folder(format!(
            "{:?} does not exist, and {reason}. If this is its name, create the directory first",
            crate::util::redact::address(&path.to_string_lossy())
        )))
    })
}

/// If `name` seems to include text that a shell would have removed or replaced, returns the cause and the
/// remedy. systemd's `EnvironmentFile` and Docker's `--env-file` leave such text in a value.
fn stray_text(name: &str) -> Option<&'static str> {
    let has_pair = |first: char, is_second: fn(char) -> bool| {
        name.split(first).skip(1).any(|rest| rest.starts_with(is_second))
    };
    if name.contains('#') || name.contains(" ;") || name.contains("; ") {
        Some("seems to include a comment: move that to a line of its own")
    } else if name.contains(" --") {
        Some("seems to include a flag: pass that as a separate argument")
    } else if name.contains('`')
        || has_pair('$', |next| next.is_ascii_alphabetic() || matches!(next, '{' | '(' | '_'))
        || has_pair('%', |next| next.is_ascii_alphabetic())
    {
        Some("has a variable that was not expanded: write its value instead")
    } else if name.contains(['"', '“', '”', '‘']) || name.ends_with('\'') {
        Some("has a quotation mark: remove it")
    } else if name.contains(char::is_control) || name.ends_with(char::is_whitespace) {
        Some("has a control character or ends with a space: remove it")
    } else {
        None
    }
}

/// Splits `SCHEME:REST` if it is meant as a URL.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = text.split_once(':')?;
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+.-".contains(&byte));
    (is_scheme && (rest.starts_with('/') || scheme.eq_ignore_ascii_case("s3"))).then_some((scheme, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_never_becomes_a_directory() {
        let s3 = |bucket, prefix| Ok(Location::S3 { bucket, prefix: Key::parse(prefix).unwrap() });
        let directory = |path| Ok(Location::Directory(Path::new(path)));
        for (text, want) in [
            ("s3://bucket/x", s3("bucket", "x")),
            ("S3://bucket/a b/c/", s3("bucket", "a b/c")),
            ("s3://bucket", s3("bucket", "")),
            ("/backups/s3://x", directory("/backups/s3://x")),
            ("./s3:/bucket/x", directory("./s3:/bucket/x")),
            ("backup-21:35:03", directory("backup-21:35:03")),
            ("s3:/bucket/x", Err("lacks //")),
            ("s3:bucket", Err("lacks //")),
            ("s3:///x", Err("invalid bucket")),
            ("s3://id:secret@host/x", Err("invalid bucket")),
            ("s3://bucket/../x", Err("invalid prefix")),
            (" s3://bucket/x", Err("a space")),
            ("s3//bucket/x", Err("remote")),
            ("user@host:/backups", Err("remote")),
            ("~/backups", Err("not expanded")),
            ("/backups/b # on the second disk", Err("comment")),
            ("/backups/b#see /etc/fstab", Err("comment")),
            ("/backups/b ; old", Err("comment")),
            ("s3://bucket # offsite", Err("comment")),
            ("/backups/b --keep 7", Err("a flag")),
            ("/backups/${HOSTNAME}", Err("not expanded")),
            ("/backups/%H", Err("not expanded")),
            ("“/backups/b”", Err("quotation mark")),
            ("/backups/b\r", Err("control character")),
            ("/backups/b ", Err("ends with a space")),
            ("/backups/c$/Ann's 100% copy", directory("/backups/c$/Ann's 100% copy")),
            ("./$x", directory("./$x")),
            ("gs://bucket/x", Err("scheme \"gs\"")),
            ("https://id:secret@host/x", Err("scheme \"https\"")),
            ("host:/backups", Err("scheme \"host\"")),
        ] {
            match (Location::parse(Path::new(text)), want) {
                (Ok(got), Ok(want)) => assert_eq!(got, want, "{text}"),
                (Err(error), Err(want)) => {
                    let error = error.to_string();
                    assert!(error.contains(want) && !error.contains("secret"), "{text}: {error}");
                }
                (got, want) => panic!("{text}: {got:?}, not {want:?}"),
            }
        }
    }

    #[test]
    fn an_existing_directory_may_have_any_name() {
        let dir = tempfile::tempdir().unwrap();
        let odd = dir.path().join("disk #2");
        Catalogue::open(&odd).unwrap_err();
        assert!(!odd.exists());
        std::fs::create_dir(&odd).unwrap();
        Catalogue::open(&odd).unwrap();
        Catalogue::open(&odd.join("new")).unwrap();
    }
}
