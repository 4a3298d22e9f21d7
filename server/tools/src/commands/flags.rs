//! The etcdctl-style connection flags of the subcommands, and the parsing of command lines that also contain
//! server flags.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::OnceLock;

use clap::ArgAction;
use clap::builder::BoolishValueParser;

use crate::client::ClientOptions;
use crate::tls::PemFiles;

/// Client credentials and verification of the server's certificate: etcdctl's flags and variables.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct AccessFlags {
    /// CA bundle used to verify the server's certificate; defaults to the system's trusted CAs
    #[arg(long, global = true, value_name = "FILE", env = "ETCDCTL_CACERT")]
    cacert: Option<PathBuf>,
    /// Client certificate file
    #[arg(long, global = true, value_name = "FILE", env = "ETCDCTL_CERT", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key file for --cert
    #[arg(long, global = true, value_name = "FILE", env = "ETCDCTL_KEY", requires = "cert")]
    key: Option<PathBuf>,
    /// If false, endpoints without a scheme use TLS even without --cacert or --cert
    #[arg(
        long,
        global = true,
        value_name = "BOOL",
        env = "ETCDCTL_INSECURE_TRANSPORT",
        default_value = "true"
    )]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    insecure_transport: bool,
    /// Use TLS without verifying the server's certificate
    #[arg(
        long,
        global = true,
        value_name = "BOOL",
        env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
        default_value = "false"
    )]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    insecure_skip_tls_verify: bool,
    /// User to authenticate as
    #[arg(long, global = true, value_name = "NAME[:PASSWORD]", env = "ETCDCTL_USER", hide_env_values = true)]
    user: Option<String>,
    /// Password, if --user does not include one; prompted for on a terminal if neither does
    #[arg(long, global = true, env = "ETCDCTL_PASSWORD", hide_env_values = true)]
    password: Option<String>,
    /// File that contains the password of --user on one line; overrides --password
    #[arg(long = "password-file", global = true, value_name = "FILE", requires = "user")]
    #[arg(value_parser = super::password::from_file())]
    password_from_file: Option<String>,
    /// Caches the password from the prompt, so that a command that connects to two clusters prompts only
    /// once.
    #[arg(skip)]
    prompted: OnceLock<String>,
}

impl AccessFlags {
    /// The client options for `endpoints`, with these credentials and TLS settings.
    pub(super) fn store(&self, endpoints: &[String]) -> ClientOptions {
        let password = self.password_from_file.as_ref().or(self.password.as_ref());
        let user = self.user.as_ref().map(|user| match (password, user.split_once(':')) {
            (Some(password), _) => (user.clone(), password.clone()),
            (None, Some((name, password))) => (name.to_owned(), password.to_owned()),
            (None, None) => (user.clone(), self.prompted.get_or_init(prompt_password).clone()),
        });
        let paths = self.cert.clone().zip(self.key.clone());
        let endpoints =
            endpoints.iter().map(|endpoint| endpoint.trim()).filter(|endpoint| !endpoint.is_empty());
        let endpoints = endpoints.map(|endpoint| match endpoint.strip_prefix("unix:") {
            _ if self.insecure_transport => endpoint.to_owned(),
            Some(path) => format!("unixs:{path}"),
            None if endpoint.contains("://") || endpoint.starts_with("unixs:") => endpoint.to_owned(),
            None => format!("https://{endpoint}"),
        });
        ClientOptions {
            endpoints: endpoints.collect(),
            trusted_ca: self.cacert.clone(),
            certificate: paths.map(|(certificate, key)| PemFiles { certificate, key }),
            user,
            trusts_anybody: self.insecure_skip_tls_verify,
        }
    }
}

/// Reads a password without echo. It is empty if there is no terminal, and the server then rejects the login.
fn prompt_password() -> String {
    let terminal = console::Term::stderr();
    if !terminal.is_term() || !std::io::stdin().is_terminal() {
        eprintln!("keelson: --user has no password; set --password-file, --password or ETCDCTL_PASSWORD");
        return String::new();
    }
    terminal.write_str("Password: ").and_then(|()| terminal.read_secure_line()).unwrap_or_else(|error| {
        eprintln!("keelson: cannot read the password: {error}");
        String::new()
    })
}

/// The store that a command is about.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct StoreFlags {
    /// Comma-separated client URLs of the cluster; the first voter that has a leader is preferred
    #[arg(
        long,
        global = true,
        value_name = "URLS",
        env = "ETCDCTL_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:2379"
    )]
    endpoints: Vec<String>,
    #[command(flatten)]
    access: AccessFlags,
}

impl StoreFlags {
    /// The client options for `--endpoints`.
    pub(super) fn store(&self) -> ClientOptions {
        // These change which cluster etcdctl talks to, or as whom.
        for (variable, remedy) in
            [("ETCDCTL_DISCOVERY_SRV", "--endpoints"), ("ETCDCTL_AUTH_JWT_TOKEN", "--user or --cert")]
        {
            if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
                eprintln!("keelson: {variable} is not supported and is ignored; use {remedy}");
            }
        }
        self.access.store(&self.endpoints)
    }

    /// The client options for another cluster, with the same credentials and TLS settings.
    pub(super) fn same_access(&self, endpoints: &[String]) -> ClientOptions {
        self.access.store(endpoints)
    }
}

/// Parses a transfer rate into bytes per second. Accepts a size with a unit, or a bare number of megabytes.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    let bytes = match text.parse::<u64>() {
        Ok(megabytes) => megabytes.saturating_mul(1_000_000),
        Err(_) => crate::config::parse_size(text.strip_suffix("/s").unwrap_or(text))
            .map_err(|error| error.to_string())?,
    };
    if bytes == 0 { Err("the rate must be greater than 0".to_owned()) } else { Ok(bytes) }
}

/// Parses a subcommand's arguments.
///
/// # Errors
/// clap's error, which may be the requested help.
pub(super) fn parse<T: clap::Parser>(words: &[OsString]) -> clap::error::Result<T> {
    // As in etcdctl, an empty variable sets nothing.
    let is_empty = |variable| std::env::var_os(variable).is_some_and(|value| value.is_empty());
    let mut command = T::command().mut_args(|argument| {
        if argument.get_env().map(ToOwned::to_owned).is_some_and(is_empty) {
            argument.env(None)
        } else {
            argument
        }
    });
    let words = std::iter::once(OsString::from("keelson")).chain(words.iter().cloned());
    let matches = command.try_get_matches_from_mut(words)?;
    T::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

/// Parses the arguments of a subcommand that also takes server flags, and returns those separately.
///
/// # Errors
/// As [`parse`].
pub(super) fn parse_own<T: clap::Parser>(words: &[OsString]) -> clap::error::Result<(T, Vec<OsString>)> {
    let command = T::command();
    let (mut own, mut others) = (Vec::new(), Vec::new());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        // Go's flags have one dash or two.
        let body = text.strip_prefix("--").or_else(|| text.strip_prefix('-')).unwrap_or_default();
        let name = body.split('=').next().unwrap_or_default();
        let argument = command.get_arguments().find(|argument| argument.get_long() == Some(name));
        let is_help = matches!(body, "h" | "help");
        if argument.is_none() && !is_help {
            others.push(word.clone());
            continue;
        }
        // The value after `=` may be any bytes.
        let mut flag = OsString::from(if text.starts_with("--") { "" } else { "-" });
        flag.push(word);
        own.push(if is_help { "--help".into() } else { flag });
        let takes_value = argument.is_some_and(|argument| {
            argument.get_action().takes_values() && !argument.is_require_equals_set()
        });
        if takes_value && !body.contains('=') {
            own.extend(words.next().cloned());
        }
    }
    Ok((parse(&own)?, others))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Example {
        #[arg(long, required = true, value_delimiter = ',')]
        from: Vec<String>,
        #[arg(long)]
        now: bool,
        #[command(flatten)]
        access: AccessFlags,
    }

    fn words(words: &[&str]) -> Vec<OsString> {
        words.iter().map(OsString::from).collect()
    }

    #[test]
    fn a_commands_flags_are_told_from_the_servers() {
        for given in [
            &["--from", "f,g", "--name", "a", "--now"][..],
            &["-now", "--name", "a", "-from=f,g"],
            &["--name", "a", "--from=f,g", "--now"],
        ] {
            let (own, others) = parse_own::<Example>(&words(given)).expect("read");
            assert_eq!((own.now, others), (true, words(&["--name", "a"])), "{given:?}");
            assert_eq!(own.from, ["f", "g"], "{given:?}");
        }
        for (given, kind) in [
            (&["--name", "a"][..], clap::error::ErrorKind::MissingRequiredArgument),
            (&["--from"], clap::error::ErrorKind::InvalidValue),
            (&["--name", "a", "-h"], clap::error::ErrorKind::DisplayHelp),
        ] {
            assert_eq!(parse_own::<Example>(&words(given)).expect_err("refused").kind(), kind, "{given:?}");
        }
    }

    #[test]
    fn transport_switches_are_etcdctls() {
        let endpoints = [" a:1", "", "http://b:1", "unix://s"].map(str::to_owned);
        let store = |given: &[&str]| {
            let (own, others) =
                parse_own::<Example>(&words(&[given, &["--name", "a", "--from", "f"]].concat()))
                    .expect("read");
            assert_eq!(others, words(&["--name", "a"]), "{given:?}");
            own.access.store(&endpoints)
        };
        assert_eq!(store(&[]).endpoints, ["a:1", "http://b:1", "unix://s"]);
        assert_eq!(
            store(&["--insecure-transport=false"]).endpoints,
            ["https://a:1", "http://b:1", "unixs://s"]
        );
        assert!(store(&["--insecure-skip-tls-verify"]).trusts_anybody);
        assert!(!store(&["--insecure-skip-tls-verify=false"]).trusts_anybody);
    }

    #[test]
    fn a_rate_is_megabytes_or_a_size() {
        for (text, want) in [
            ("50", Some(50_000_000)),
            ("16Mi", Some(16 << 20)),
            ("1GB/s", Some(1_000_000_000)),
            ("0", None),
            ("fast", None),
        ] {
            assert_eq!(rate(text).ok(), want, "{text}");
        }
    }

    #[test]
    fn a_password_may_stand_beside_the_name_or_behind_it() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "y\n").expect("written");
        let file = file.path().to_str().expect("UTF-8");
        parse::<Example>(&words(&["--from", "f", "--password-file", file])).expect_err("no user");
        for (given, name, password) in [
            (&["--user", "root:a:b"][..], "root", "a:b"),
            (&["--user", "root", "--password", "x"], "root", "x"),
            (&["--user", "ro:ot", "--password", "x"], "ro:ot", "x"),
            (&["--user", "root", "--password-file", file], "root", "y"),
            (&["--user", "root", "--password-file", file, "--password", "x"], "root", "y"),
        ] {
            let given = [&["--from", "f"], given].concat();
            let store = parse::<Example>(&words(&given)).expect("read").access.store(&[]);
            assert_eq!(store.user, Some((name.to_owned(), password.to_owned())), "{given:?}");
        }
    }
}
