//! Reads the server flags of a command that writes a new data directory.

use std::ffi::OsString;

use crate::config::{self, ConfigError, Invocation, Notice};

/// Reads the flags as the member will, which is started with the same ones. So a configuration file overrides
/// them all, which causes a warning.
pub(super) fn load(words: &[OsString]) -> Result<Invocation, ConfigError> {
    let invocation = config::load_offline(words.iter().cloned(), std::env::vars_os())?;
    let names = words.iter().filter_map(|word| Some(word.to_string_lossy().split('=').next()?.to_owned()));
    let ignored: Vec<_> =
        names.filter(|name| name.starts_with('-') && !name.ends_with("-config-file")).collect();
    if let Invocation::Serve(config) = &invocation
        && config.notices.iter().any(|notice| matches!(notice, Notice::LoadedFile(_)))
        && !ignored.is_empty()
    {
        super::output::warn(&format!(
            "ignoring {}, because a configuration file replaces all server flags; the data directory is {}. To \
             change a setting, pass an edited copy of the file as --config-file",
            ignored.join(", "),
            config.data_dir.display()
        ));
    }
    Ok(invocation)
}
