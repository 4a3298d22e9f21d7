//! Builds the settings of a server under test with the server's own flag parser, so that they match
//! production.

use std::ffi::OsString;

use server_base::config::{self, Invocation};
use server_base::settings::Settings;

/// The settings of a server that is given `flags`, written as on its command line.
///
/// # Errors
/// If the flags are invalid, or do not start a server.
pub fn of_flags(flags: &[&str]) -> Result<Settings, String> {
    match config::load(flags.iter().map(OsString::from), std::iter::empty()) {
        Ok(Invocation::Serve(config)) => Settings::from_config(&config).map_err(|error| error.to_string()),
        Ok(Invocation::Version(_) | Invocation::Help(_)) => Err(format!("{flags:?} start no server")),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::of_flags;

    #[test]
    fn flags_mean_what_they_mean_to_the_program() {
        let settings = of_flags(&["--quota-backend-bytes=77"]).expect("a known flag");
        assert_eq!((settings.quota_bytes, settings.name.as_str()), (77, "default"));
        for (flags, reason) in [(["--quote"], "not defined"), (["--version"], "start no server")] {
            let refused = of_flags(&flags).expect_err("no server starts");
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
