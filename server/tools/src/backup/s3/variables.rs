//! Reads the `AWS_*` environment variables that configure the S3 client, and the files that they name.

use std::io;
use std::path::Path;

use reqwest::Url;
use sorted::VecMap;

/// Maximum size of a profile file or a CA bundle.
const FILE_MIB_MAX: u64 = 16;
/// The environment variables that name the endpoint, in order of precedence.
pub(super) const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

pub(super) type Variables = VecMap<String, String>;

/// Whether a switch is on.
pub(super) fn is_true(variables: &Variables, name: &str) -> bool {
    variables.get(name).is_some_and(|value| means_true(value))
}

/// Whether `value` is one of the spellings of true that `object_store` accepts.
pub(super) fn means_true(value: &str) -> bool {
    ["true", "1", "on", "yes", "y"].contains(&&*value.to_ascii_lowercase())
}

/// Reads a text file, and trims its lines.
pub(super) fn read_file(path: &Path) -> io::Result<String> {
    Ok(read_text(path)?.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

/// Reads a text file, and ends its lines with `\n`. Comments may be in any encoding.
#[expect(clippy::disallowed_methods, reason = "a user's file, which may be a pipe")]
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let (text, _) = yaml::read_lossy(std::fs::File::open(path)?, FILE_MIB_MAX)?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// The HTTP URL in a variable, if that is set.
pub(super) fn url(variables: &Variables, name: &str) -> io::Result<Option<Url>> {
    if variables.get(name).is_some_and(|text| text.contains(|it: char| it == '#' || it.is_whitespace())) {
        return Err(io::Error::other(format!(
            "{name}, or its setting in the AWS profile, has a space or a #; a comment needs a line of its own"
        )));
    }
    match variables.get(name).map(|text| Url::parse(text)) {
        None => Ok(None),
        Some(Ok(url)) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
        Some(_) => Err(io::Error::other(format!(
            "{name}, or its setting in the AWS profile, must be a URL that begins with https:// or http://"
        ))),
    }
}
