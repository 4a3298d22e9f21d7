//! Which files of a directory belong to the engine.

use crate::manifest::{self, CURRENT, CURRENT_NEW};
use crate::mvcc::sort;

/// Whether the engine gives this name to one of its files, permanent or temporary.
#[must_use]
pub fn is_store_file(name: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    [CURRENT, CURRENT_NEW, crate::log::LOG_END, crate::log::RESERVE].contains(&name)
        || manifest::is_file_name(name)
        || [".seg", ".tab", ".run", sort::FILE_END]
            .iter()
            .any(|suffix| name.strip_suffix(suffix).is_some_and(is_number))
}
