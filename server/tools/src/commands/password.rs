//! Reads a password from a file, which keeps it out of the process list and the environment.

use std::io::{self, Read};
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};

/// Maximum size of a password file.
const FILE_MIB_MAX: u64 = 1;

/// The parser of a flag that names a password file. The flag's value is the password.
#[expect(clippy::disallowed_methods, reason = "the file is no part of the store")]
pub(super) fn from_file() -> impl TypedValueParser<Value = String> {
    PathBufValueParser::new().try_map(|path: PathBuf| std::fs::File::open(path).and_then(read))
}

/// Reads the only line of `source`. Spaces are part of the password. Errors never quote the content.
fn read(source: impl Read) -> io::Result<String> {
    let text = yaml::read_text(source, FILE_MIB_MAX)?;
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.is_empty());
    match (lines.next(), lines.next()) {
        (Some(password), None) => Ok(password.to_owned()),
        (None, _) => Err(io::Error::other("it is empty; write the password into it")),
        _ => Err(io::Error::other("it has several lines; it must contain only the password")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_only_line_of_its_file() {
        for (content, want, why) in [
            (&b"a:b"[..], Some("a:b"), "a mounted Secret"),
            (b" a b \n\n", Some(" a b "), "spaces count, and line ends do not"),
            (b"\xef\xbb\xbfa\r\n", Some("a"), "Notepad"),
            (b"\xff\xfea\0\r\0\n\0", Some("a"), "PowerShell"),
            (b"\n", None, "empty"),
            (b"root\na\n", None, "two lines"),
            (b"gr\xf6\xdfe", None, "Latin-1"),
        ] {
            assert_eq!(read(content).ok().as_deref(), want, "{why}");
        }
        read(io::repeat(b'a')).expect_err("an endless file");
    }
}
