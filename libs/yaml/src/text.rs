//! Reads a user's text file of bounded size: UTF-8, or UTF-16 with a byte order mark, as PowerShell writes it.

use std::io::{self, Read};

/// Reads at most `mib_max` MiB of text.
///
/// # Errors
/// If it cannot be read, is too large, or has another encoding.
pub fn read_text(source: impl Read, mib_max: u64) -> io::Result<String> {
    match read_lossy(source, mib_max)? {
        (text, false) => Ok(text),
        (_, true) => Err(invalid("it is neither UTF-8 nor UTF-16; save it as UTF-8")),
    }
}

/// Reads at most `mib_max` MiB of text whose comments may have any encoding. Also returns whether bytes were
/// replaced.
///
/// # Errors
/// If it cannot be read, or is too large.
pub fn read_lossy(source: impl Read, mib_max: u64) -> io::Result<(String, bool)> {
    let (bytes_max, mut bytes) = (mib_max.saturating_mul(1 << 20), Vec::new());
    source.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(invalid(&format!("it is larger than {mib_max} MiB")));
    }
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    Ok((text.into_owned(), is_malformed))
}

/// A hint about the first copy-and-paste artifact in `text`: a code fence, a no-break space or a tab indent.
/// A parser's errors do not reveal these.
#[must_use]
pub fn pasted_text_hint(text: &str) -> Option<String> {
    text.lines().zip(1..).find_map(|(line, number)| {
        let line = line.split('#').next().unwrap_or_default();
        let remedy = if line.starts_with("```") {
            "is a Markdown code fence; remove it"
        } else if line.contains('\u{a0}') {
            "has a no-break space; replace it with a plain space"
        } else if line.trim_start_matches(' ').starts_with('\t') && !text.starts_with('{') {
            "is indented with a tab; use spaces"
        } else {
            return None;
        };
        Some(format!("line {number} {remedy}"))
    })
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}
