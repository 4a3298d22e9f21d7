//! Recognizes the engine's files by their names. The engine never changes or removes any other file in its
//! directory.

use crate::bulk::FILE_END;
use crate::manifest::{self, CURRENT, CURRENT_NEW};

/// Whether the engine gives this name to one of its files, permanent or temporary.
#[must_use]
pub fn is_store_file(name: &str) -> bool {
    [CURRENT, CURRENT_NEW, crate::log::LOG_END, crate::log::RESERVE].contains(&name)
        || manifest::is_file_name(name)
        || is_data_file(name)
        || number_of(name, FILE_END).is_some()
}

/// Whether this is the name of a log segment, a table or a value run.
pub(crate) fn is_data_file(name: &str) -> bool {
    number_of(name, ".seg").or_else(|| table_or_run_uid(name)).is_some()
}

/// The number in the name of a table or a value run.
pub(crate) fn table_or_run_uid(name: &str) -> Option<u64> {
    number_of(name, ".tab").or_else(|| number_of(name, ".run"))
}

/// The number before `suffix`, if it is written as the engine writes it: padded with zeros to eight digits.
pub(crate) fn number_of(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    digits.parse().ok().filter(|number| format!("{number:08}") == digits)
}
