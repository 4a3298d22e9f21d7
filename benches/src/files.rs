//! The files that the benchmarks are given: server binaries, and the samples of earlier runs.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::Failure;

/// The absolute path of the etcd binary: the given one, or that in `$PEERS`.
pub(crate) fn etcd(given: &Option<PathBuf>) -> Result<PathBuf, Failure> {
    let peers = std::env::var_os("PEERS").map(PathBuf::from);
    let home = std::env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
    let default = peers.unwrap_or_else(|| home.join(".cache/keelson-peers")).join("bin/etcd");
    binary(given.as_ref().unwrap_or(&default))
}

/// The absolute path of the keelson binary: the given one, or that in this binary's directory.
pub(crate) fn keelson(given: &Option<PathBuf>) -> Result<PathBuf, Failure> {
    let default = std::env::current_exe().unwrap_or_default().with_file_name("keelson");
    binary(given.as_ref().unwrap_or(&default))
}

pub(crate) fn binary(path: &Path) -> Result<PathBuf, Failure> {
    fs::canonicalize(path)
        .map_err(|error| Failure::Usage(format!("cannot find `{}`: {error}", path.display())))
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let text = fs::read_to_string(path).map_err(|error| unusable(path, error))?;
    serde_json::from_str(&text).map_err(|error| unusable(path, error))
}

pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    Ok(fs::write(path, json(value)? + "\n")?)
}

pub(crate) fn json(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(value)
        .map_err(|error| Failure::Transport(format!("a report does not encode: {error}")))
}

pub(crate) fn unusable(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::Usage(format!("`{}`: {error}", path.display()))
}
