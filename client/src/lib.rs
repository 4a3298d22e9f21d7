//! Re-exports [`keelson_client`] for projects that depend on the package `client`.

pub use keelson_client::*;
