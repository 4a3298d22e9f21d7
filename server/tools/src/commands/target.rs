//! Reads the server flags of a command that writes a data directory.

use std::ffi::OsString;

use super::Failure;
use crate::config::{self, Config, ConfigError, Invocation, Notice};
use crate::settings::Settings;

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

/// The member's configuration and settings. Requested help, or the version, ends the command with code 0.
pub(super) fn member(invocation: Invocation) -> Result<(Box<Config>, Settings), Failure> {
    let config = match invocation {
        Invocation::Serve(config) => config,
        Invocation::Version(text) | Invocation::Help(text) => return Err(Failure { text, code: 0 }),
    };
    let settings = Settings::from_config(&config).map_err(|error| Failure::failed(&error))?;
    Ok((config, settings))
}
