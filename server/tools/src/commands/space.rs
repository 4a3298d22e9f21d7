//! Provides helpers for `keelson du`, `history` and `top`: common flags, the parsing of key arguments, and
//! error messages.

use std::ffi::OsStr;

use bytes::Bytes;
use raft::space::{ROWS_DEFAULT, ROWS_MAX};
use tonic::{Code, Status};

use super::Failure;
use crate::client::ClientError;
use crate::protocol::space::unescape;

/// The row label for keys that have no further `/` after the prefix.
pub(super) const NO_SLASH: &str = "* (no further /)";

/// Flags for the notation of keys and the listing of rows.
#[derive(Debug, clap::Args)]
pub(super) struct ListFlags {
    /// Rows per table, at most 1000
    #[arg(long, value_name = "N", default_value_t = ROWS_DEFAULT as u32)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=ROWS_MAX as i64))]
    pub(super) limit: u32,
    /// Decode \xNN and \\ in the argument, as they are printed in keys
    #[arg(long)]
    escaped: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(super) json: bool,
}

impl ListFlags {
    /// The key or prefix that an argument stands for.
    pub(super) fn key(&self, argument: &OsStr) -> Result<Bytes, Failure> {
        key(argument, self.escaped)
    }
}

/// The key or prefix that an argument stands for, with or without `--escaped`.
pub(super) fn key(argument: &OsStr, is_escaped: bool) -> Result<Bytes, Failure> {
    let text = argument.as_encoded_bytes();
    let key = if is_escaped { unescape(text) } else { Some(text.to_vec()) };
    key.map(Bytes::from).ok_or_else(|| Failure::usage(r"with --escaped, a backslash must begin \xNN or \\"))
}

/// Converts an error from the `keelsonpb.Space` service to a message for the user.
pub(super) fn failure(status: &Status) -> Failure {
    match status.code() {
        Code::Unimplemented => Failure::failed(
            &"the endpoint does not support this command: it is an etcd, or a Keelson before 0.1.6",
        ),
        Code::PermissionDenied => {
            Failure::failed(&format!("{}; this command needs the root role", status.message()))
        }
        _ => ClientError::from(status.clone()).into(),
    }
}
