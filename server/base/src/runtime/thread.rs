//! Starts the threads of the process.

use std::thread::JoinHandle;

use crate::errors::ServeError;

/// Stack of each thread, bytes; only the used part takes memory. The deepest transaction needs nearly all of
/// Rust's default of 2 MiB in a build without optimization.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// Starts a named thread.
///
/// # Errors
/// [`ServeError::Thread`].
#[allow(clippy::disallowed_methods, reason = "all threads of the server are started here")]
pub fn start<T: Send + 'static>(
    name: &str,
    body: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, ServeError> {
    let builder = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
    builder.spawn(body).map_err(|source| ServeError::Thread { what: name.to_owned(), source })
}
