//! Re-exports [`keelson_engine`] for projects that depend on the package `engine`.

pub use keelson_engine::*;
