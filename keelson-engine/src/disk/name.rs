//! Validates file names. [`DirDisk`](super::DirDisk) builds every path from a name that passed
//! [`check_name`], so a name from the network, a backup or a peer cannot address anything outside the
//! directory.

use std::io;

/// Longest file name, bytes (Linux's `NAME_MAX`).
const NAME_BYTES_MAX: usize = 255;

/// Checks that `name` is exactly one path component.
///
/// # Errors
/// `InvalidInput`, with the escaped name and the reason.
pub fn check_name(name: &str) -> io::Result<()> {
    let reason = if name.is_empty() {
        "it is empty"
    } else if name.len() > NAME_BYTES_MAX {
        "it is longer than 255 bytes"
    } else if name == "." || name == ".." {
        "it names a directory"
    } else if name.contains(['/', '\0']) {
        "it contains a slash or a NUL byte"
    } else {
        return Ok(());
    };
    let shown = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    Err(io::Error::new(io::ErrorKind::InvalidInput, format!("invalid file name {shown:?}: {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{DirDisk, Disk as _};

    #[test]
    fn no_operation_leaves_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let outside = root.path().join("outside");
        std::fs::write(&outside, "precious").unwrap();
        let disk = DirDisk::open_or_create(&root.path().join("data")).unwrap();
        disk.create("a").unwrap();
        let long = "é".repeat(128);
        for name in
            ["../outside", outside.to_str().unwrap(), "../new", "a/", "./a", "..", ".", "", "a\0", &long]
        {
            for (operation, result) in [
                ("create", disk.create(name).map(drop)),
                ("open", disk.open(name).map(drop)),
                ("open_uncached", disk.open_uncached(name).map(drop)),
                ("rename from", disk.rename(name, "b")),
                ("rename to", disk.rename("a", name)),
                ("link", disk.link(name, root.path())),
                ("remove", disk.remove(name)),
            ] {
                let error = result.expect_err(operation).to_string();
                assert!(error.starts_with("invalid file name"), "{operation} {name:?}: {error}");
            }
        }
        assert_eq!(std::fs::read_to_string(&outside).unwrap(), "precious");
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 2);
        for name in ["..a", "my snapshot (1).db", "größe", &"x".repeat(NAME_BYTES_MAX)] {
            check_name(name).expect(name);
        }
    }
}
