//! Configuration: etcd's flags, `ETCD_*` variables and configuration file, turned into one typed [`Config`].
//!
//! READING ORDER: `flags` (all names), `given` (values with where they were
//! written), `argv`, `environment` and `file` with `yaml` (the three sources), `support` (what has no effect), `guards` (what protects
//! something), `addresses`, `default_dir`, `discovery`, `sets`, `tls` and
//! `validate` (rules between values), `settings` (the result), `notice` (what is told of it), `bootstrap` and `ids` (a
//! first start), `resolver` (comparing URLs), `shown` (flags without secrets), `help`.
//!
//! A flag wins over its variable, a variable over the default. With a configuration file, flags and variables are
//! ignored, and the file must have the restrictions among them.
//!
//! INVARIANTS
//! * Loading reads at most one file, the configuration file, and creates nothing.
//! * It never panics, whatever the words.
//! * What would be unsafe to ignore is refused by name; the rest that has no effect is warned about.

mod addresses;
mod allowed;
mod argv;
mod auth_token;
mod bootstrap;
mod compression;
mod default_dir;
mod discovery;
mod environment;
mod file;
mod flags;
mod gates;
mod given;
mod guards;
mod help;
mod host;
pub mod ids;
pub mod memory;
mod notice;
mod resolver;
mod sets;
mod settings;
mod shown;
mod support;
mod tls;
mod validate;
mod yaml;

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;

pub use crate::errors::ConfigError;
use crate::values;
pub use crate::values::members::InitialMember;
use addresses::Source;
pub use allowed::Allowed;
pub use flags::ClusterState;
pub use gates::FeatureGates;
pub use help::{COMMANDS, KEELSON_COMMIT, KEELSON_VERSION};
pub use notice::Notice;
pub use resolver::Resolver;
pub use settings::{AutoCompaction, Config, MetricsDetail};
pub use shown::ShownFlags;
pub use values::GoDuration;
pub use values::size::parse_size;
pub use values::url::{Encryption, ListenUrl, Place, Url};
pub use values::{ValueError, parse_duration};

/// What the program was asked to do.
#[derive(Debug)]
pub enum Invocation {
    /// Serve with this configuration.
    Serve(Box<Config>),
    /// Print this text to stdout and end with code 0.
    Version(String),
    /// Print this text to stdout and end with code 0.
    Help(String),
}

/// What a configuration is read for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Serve,
    /// Nothing listens or connects, so the TLS flags have no effect.
    Offline,
}

/// Reads the command line and the environment, and the configuration file if one of them names it.
///
/// `args` are the words after the program's name.
///
/// # Errors
/// [`ConfigError`] for what cannot be read, does not fit together, or is not supported. Nothing has been created then.
pub fn load(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Invocation, ConfigError> {
    load_on(args, env, Purpose::Serve, platform::memory_limit_bytes(), host::default_host)
}

/// Like [`load`], for a command that only writes a member's data directory: `https` URLs need no certificates, as with `etcdutl`.
///
/// # Errors
/// As [`load`].
pub fn load_offline(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Invocation, ConfigError> {
    load_on(args, env, Purpose::Offline, None, host::default_host)
}

/// `load`, on a machine with this memory limit and the address that `default_host` finds.
fn load_on(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
    purpose: Purpose,
    memory_limit_bytes: Option<u64>,
    default_host: impl FnOnce() -> Option<IpAddr>,
) -> Result<Invocation, ConfigError> {
    let args: Vec<OsString> = args.collect();
    if let Some(command @ ("gateway" | "grpc-proxy")) = args.first().and_then(|word| word.to_str()) {
        return Err(ConfigError::Unsupported {
            setting: command.to_owned(),
            reason: "Keelson has no such command; run it with the etcd binary, in front of Keelson"
                .to_owned(),
        });
    }
    let args_are_help = args == ["help"];
    let line = argv::split(args.into_iter())?;
    let flags = given::parse(&line.given)?;
    if line.is_help_brief {
        return Ok(Invocation::Help(help::brief()));
    }
    if line.help || args_are_help {
        return Ok(Invocation::Help(help::help()));
    }
    if let Some(word) = line.stray {
        return Err(stray(&word, &line.given));
    }
    if flags.program.version.0 {
        return Ok(Invocation::Version(help::version()));
    }
    let ignored = |name| Notice::Warning(format!("flag is no longer supported - ignoring: --{name}"));
    let mut notices: Vec<Notice> = line.ignored.iter().map(ignored).collect();
    let variables = environment::pick(env);
    let path = config_file(&line.given, &variables);
    let file = path.clone().filter(|path| !path.as_os_str().is_empty());
    let mut written = environment::written(&variables);
    written.extend(line.given.iter().cloned().chain(guards::swallowed(&line.given)));
    let (ignored, given, remedy) = match &file {
        Some(path) => {
            notices.push(Notice::LoadedFile(path.clone()));
            // A variable that cannot be read is ignored like the others.
            let ignored = environment::settings(&variables, &line.given, &mut Vec::new()).unwrap_or_default();
            let text = yaml::read(path).map_err(|source| ConfigError::File { path: path.clone(), source })?;
            let given = file::settings(&text, &mut notices)?;
            if given.iter().all(|one| one.value.is_empty()) {
                return Err(ConfigError::invalid(format!(
                    "the configuration file {} sets nothing",
                    path.display()
                )));
            }
            written.extend(file::written(&text));
            let remedy = "put it in the configuration file, which replaces all flags and variables";
            ([ignored, line.given].concat(), given, remedy)
        }
        None => {
            let mut given = environment::settings(&variables, &line.given, &mut notices)?;
            given.extend(line.given);
            let chooses_dir =
                |one: &given::Given| matches!(&*one.flag, "data-dir" | "name") && !one.value.is_empty();
            if path.is_some() && !given.iter().any(chooses_dir) {
                let message =
                    "--config-file or ETCD_CONFIG_FILE is empty, and nothing else names the data directory";
                return Err(ConfigError::invalid_with_hint(message, "give it a path, or remove it"));
            }
            (Vec::new(), given, "spell it correctly, set it once, and give the preceding flag a value")
        }
    };
    let flags = given::parse(&given)?;
    guards::check_in_effect(&written, &given, remedy)?;
    guards::check(&[&ignored[..], &given].concat(), &mut notices)?;
    let source = if file.is_some() { Source::File } else { Source::Words };
    let mut config = validate::validate(flags, &given, source, purpose, default_host, notices)?;
    if let Some(limit_bytes) = memory_limit_bytes {
        memory::fit_caches(&mut config, &given, limit_bytes);
    }
    Ok(Invocation::Serve(Box::new(config)))
}

/// The configuration file that the flag, or else the variable, names; an empty path if they name none but are set.
fn config_file(line: &[given::Given], variables: &environment::Variables) -> Option<PathBuf> {
    let flag = line.iter().rfind(|one| one.flag == "config-file").map(|one| PathBuf::from(&one.value));
    let variable = variables.get("ETCD_CONFIG_FILE").map(PathBuf::from);
    flag.clone().filter(|path| !path.as_os_str().is_empty()).or(variable).or(flag)
}

/// The commands of etcdctl that Keelson's binary lacks.
const ETCDCTL_COMMANDS: &str = "alarm auth compaction defrag del downgrade elect endpoint get lease lock \
     make-mirror member move-leader put role snapshot txn user watch";

/// The refusal of a word that belongs to no flag.
fn stray(word: &str, before: &[given::Given]) -> ConfigError {
    let message = format!("{word:?} is not a valid flag");
    match before.last() {
        Some(_) if COMMANDS.iter().any(|(name, _)| *name == word) => ConfigError::invalid_with_hint(
            message,
            format!("the command must come first: keelson {word} [flags]"),
        ),
        Some(one) if one.value == "true" && word.parse::<values::Switch>().is_ok() => {
            ConfigError::invalid_with_hint(message, format!("use --{}={word}", one.flag))
        }
        Some(_) => ConfigError::invalid(message),
        None => {
            let commands = COMMANDS.iter().map(|(name, _)| *name).chain(["help", "--version"]);
            let hint = match argv::closest(commands, &word.to_lowercase()) {
                _ if word == "version" => {
                    "did you mean `keelson --version`? `keelson versions` lists the members' versions"
                        .to_owned()
                }
                _ if ETCDCTL_COMMANDS.split(' ').any(|command| command == word) => format!(
                    "use `etcdctl {word}`; etcdctl is in the archives at https://github.com/etcd-io/etcd/releases, \
                     and in the package etcd-client of Debian and Ubuntu. `keelson help` lists the commands of Keelson"
                ),
                Some(command) => format!("did you mean `keelson {command}`?"),
                None => "`keelson help` lists the commands".to_owned(),
            };
            ConfigError::invalid_with_hint(format!("{message} or command"), hint)
        }
    }
}

#[cfg(test)]
mod tests;
