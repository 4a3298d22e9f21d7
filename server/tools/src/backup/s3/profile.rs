//! Selects the AWS profile as the AWS CLI does, and fills in the `AWS_*` variables that are not set from it.
//! The `object_store` crate does not read profiles itself.
//!
//! INVARIANT: a profile never selects another server than it does for the AWS CLI without a warning or an
//! error. A setting in a place that the CLI ignores is used only if the proper place lacks it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use sorted::DynSort as _;

use super::profile_file::{self, Section};
use super::variables::{ENDPOINTS, Variables, is_true, read_text};

const KEY_ID: &str = "aws_access_key_id";
const SECRET_KEY: &str = "aws_secret_access_key";
const IGNORE_ENDPOINTS: &str = "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS";
const STS_ENDPOINT: &str = "AWS_ENDPOINT_URL_STS";
/// The profile's keys, and the variables that override them; the first key that is set fills the first
/// variable.
const SETTINGS: [(&[&str], &[&str]); 9] = [
    (&["region"], &["AWS_REGION", "AWS_DEFAULT_REGION"]),
    (&["ca_bundle"], &["AWS_CA_BUNDLE"]),
    (&["s3.addressing_style", "addressing_style"], &["AWS_S3_ADDRESSING_STYLE"]),
    (&["use_fips_endpoint"], &["AWS_USE_FIPS_ENDPOINT"]),
    (&["s3.use_dualstack_endpoint", "use_dualstack_endpoint"], &["AWS_USE_DUALSTACK_ENDPOINT"]),
    (&["ignore_configured_endpoint_urls"], &[IGNORE_ENDPOINTS]),
    (&["ec2_metadata_service_endpoint"], &["AWS_EC2_METADATA_SERVICE_ENDPOINT"]),
    (&["ec2_metadata_service_endpoint_mode"], &["AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"]),
    (
        &["request_checksum_calculation", "s3.request_checksum_calculation"],
        &["AWS_REQUEST_CHECKSUM_CALCULATION"],
    ),
];

/// Trims `variables`, drops the empty ones, and fills in missing settings from the AWS profile. Also returns
/// warnings for the user.
pub(super) fn resolve(variables: &Variables) -> io::Result<(Variables, Vec<String>)> {
    // A Kubernetes Secret made from a file ends with a newline, which no header may have.
    let trimmed = variables.iter().map(|(name, value)| (name.clone(), value.trim().to_owned()));
    let mut variables: Variables = trimmed.filter(|(_, value)| !value.is_empty()).collect();
    let mut profile = Profile::load(&variables)?;
    for (keys, names) in SETTINGS {
        profile.fill(&mut variables, keys, names)?;
    }
    profile.fill_endpoints(&mut variables)?;
    profile.fill_credentials(&mut variables)?;
    // These go into headers. The secret key does not, and some servers allow any password for it.
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"] {
        if variables.get(name).is_some_and(|value| !value.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(io::Error::other(format!(
                "{name} has a space, or a character that is not printable ASCII; a comment needs a line of its own"
            )));
        }
    }
    Ok((variables, profile.warnings))
}

/// The settings of the selected profile.
#[derive(Default)]
struct Profile {
    name: String,
    /// By key. Those of the profile's `services` section begin with `services.`.
    values: BTreeMap<String, Value>,
    /// The error for a `services` section that cannot be used, in case it is needed.
    services_error: Option<String>,
    warnings: Vec<String>,
}

#[derive(Clone)]
struct Value {
    text: String,
    /// The file and the line.
    place: String,
    is_in_credentials: bool,
    /// If the AWS CLI ignores the value's section, what to do about it.
    remedy: Option<String>,
    /// The place of a different value of the same key, under the same header.
    conflict: Option<String>,
}

/// One of the two files; without sections if it is missing.
#[derive(Default)]
struct File {
    path: String,
    is_credentials: bool,
    sections: Vec<Section>,
}

impl Profile {
    fn load(variables: &Variables) -> io::Result<Profile> {
        let (named, legacy) = (variables.get("AWS_PROFILE"), variables.get("AWS_DEFAULT_PROFILE"));
        let name = named.or(legacy).map_or("default", String::as_str);
        let mut profile = Profile { name: name.to_owned(), ..Profile::default() };
        if legacy.is_some_and(|legacy| legacy != name) {
            profile.warnings.push(format!(
                "AWS_PROFILE and AWS_DEFAULT_PROFILE differ, and AWS tools disagree on which wins; using {name:?}. Unset one"
            ));
        }
        let config = File::read(variables, "AWS_CONFIG_FILE", "config", &mut profile.warnings)?;
        let credentials =
            File::read(variables, "AWS_SHARED_CREDENTIALS_FILE", "credentials", &mut profile.warnings)?;
        let files = [&config, &credentials];
        let mut found: Vec<_> = files.iter().flat_map(|file| file.profile_sections(name)).collect();
        if found.is_empty() && named.or(legacy).is_some() {
            let text = format!(
                "the AWS profile {name:?} is missing: expected [profile {name}] in {} or [{name}] in {}; correct or unset {}",
                config.path,
                credentials.path,
                if named.is_some() { "AWS_PROFILE" } else { "AWS_DEFAULT_PROFILE" }
            );
            // Without the profile, the credentials or the server could be other than intended.
            if !has(variables, &["AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE"])
                || name != "default" && !has(variables, &ENDPOINTS)
            {
                return Err(io::Error::other(text));
            }
            profile.warnings.push(text);
        }
        // Later sections override earlier ones.
        found.dyn_sort_by_key(|(_, _, remedy)| remedy.is_none());
        for (file, header, remedy) in found {
            // Every section of a file inherits from its `[DEFAULT]`.
            profile.add(file, "DEFAULT", "", remedy.as_ref());
            profile.add(file, header, "", remedy.as_ref());
        }
        if let Some(services) = profile.get(&["services"])? {
            let found = files.iter().find_map(|file| {
                Some((file, file.sections.iter().rfind(|section| section.is("services", &services))?))
            });
            match found {
                Some((file, section)) => profile.add(file, &section.header, "services.", None),
                None => {
                    let text = format!("{}: the section [services {services}] is missing", config.path);
                    profile.services_error = Some(text);
                }
            }
        }
        if let Some(Value { place, .. }) = profile.values.get("services.endpoint_url") {
            profile.services_error = Some(format!("{place}: endpoint_url must be indented below `s3 =`"));
        }
        Ok(profile)
    }

    /// Adds the settings of the sections with this `header`, with `prefix` before their keys.
    fn add(&mut self, file: &File, header: &str, prefix: &str, remedy: Option<&String>) {
        let mut values = BTreeMap::<String, Value>::new();
        let sections = file.sections.iter().filter(|section| section.header == header);
        for setting in sections.flat_map(|section| &section.settings) {
            let place = format!("{}, line {}", file.path, setting.line);
            let value = values.entry(format!("{prefix}{}", setting.key)).or_insert_with(|| Value {
                text: setting.value.clone(),
                place: place.clone(),
                is_in_credentials: file.is_credentials,
                remedy: remedy.cloned(),
                conflict: None,
            });
            if value.text != setting.value {
                value.conflict = Some(place);
            }
        }
        self.values.extend(values);
    }

    /// The value of the first of `keys` that is set.
    fn get(&mut self, keys: &[&str]) -> io::Result<Option<String>> {
        let Some((key, value)) = keys.iter().find_map(|key| self.values.get_key_value(*key)) else {
            return Ok(None);
        };
        let Value { text, place, remedy, conflict, .. } = value;
        if let Some(other) = conflict {
            return Err(io::Error::other(format!(
                "{key} has two values, in {place} and {other}; remove one"
            )));
        }
        self.warnings.extend(remedy.clone().filter(|remedy| !self.warnings.contains(remedy)));
        Ok(Some(text.clone()))
    }

    fn has(&self, keys: &[&str]) -> bool {
        keys.iter().any(|key| self.values.contains_key(*key))
    }

    /// Sets the first of the variables `names` from `keys`, unless one of them is set.
    fn fill(&mut self, variables: &mut Variables, keys: &[&str], names: &[&str]) -> io::Result<()> {
        if !has(variables, names) {
            variables.extend(self.get(keys)?.map(|value| (names[0].to_owned(), value)));
        }
        Ok(())
    }

    fn fill_endpoints(&mut self, variables: &mut Variables) -> io::Result<()> {
        if is_true(variables, IGNORE_ENDPOINTS) {
            variables.retain(|name, _| !name.starts_with("AWS_ENDPOINT"));
            return Ok(());
        }
        self.fill(variables, &["services.sts.endpoint_url"], &[STS_ENDPOINT])?;
        if has(variables, &ENDPOINTS) {
            return Ok(());
        }
        if let Some(error) = self.services_error.take() {
            return Err(io::Error::other(error));
        }
        let mut url = self.get(&["services.s3.endpoint_url", "endpoint_url"])?;
        if url.is_none() {
            url = self.get(&["s3.endpoint_url", "s3api.endpoint_url"])?;
            self.warnings.extend(url.is_some().then(|| {
                format!(
                    "the AWS profile {:?} has endpoint_url in a block, which the AWS CLI reads only with a plugin; set it in the \
                     profile itself",
                    self.name
                )
            }));
        }
        variables.extend(url.map(|url| ("AWS_ENDPOINT_URL".to_owned(), url)));
        Ok(())
    }

    /// Takes the profile's credentials, unless the environment has some. A profile without any leaves them to
    /// the container or the instance.
    fn fill_credentials(&mut self, variables: &mut Variables) -> io::Result<()> {
        if has(variables, &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]) {
            if let Some(token) = variables.get("AWS_SECURITY_TOKEN").cloned() {
                variables.entry("AWS_SESSION_TOKEN".to_owned()).or_insert(token);
            }
            return Ok(());
        }
        self.fill(variables, &["web_identity_token_file"], &["AWS_WEB_IDENTITY_TOKEN_FILE"])?;
        if has(variables, &["AWS_WEB_IDENTITY_TOKEN_FILE"]) {
            self.fill(variables, &["role_arn"], &["AWS_ROLE_ARN"])?;
            return self.fill(variables, &["role_session_name"], &["AWS_ROLE_SESSION_NAME"]);
        }
        // A role and SSO come before any access key; the other sources only before one in the config file.
        let is_in_credentials = self.values.get(KEY_ID).is_some_and(|value| value.is_in_credentials);
        let others = ["credential_process", "login_session", "sso_session", "sso_start_url"];
        let mut sources = ["role_arn", "sso_role_name", "sso_account_id"]
            .iter()
            .chain(others.iter().filter(|_| !is_in_credentials));
        if let Some(source) = sources.find(|key| self.has(&[key])) {
            return Err(io::Error::other(format!(
                "the AWS profile {:?} uses {source}, which is not supported; run `eval \"$(aws configure export-credentials \
                 --format env)\"` first",
                self.name
            )));
        }
        if self.has(&[KEY_ID]) != self.has(&[SECRET_KEY]) {
            return Err(io::Error::other(format!(
                "the AWS profile {:?} needs both {KEY_ID} and {SECRET_KEY}",
                self.name
            )));
        }
        // A token is valid only with the key that it came with.
        variables.remove("AWS_SESSION_TOKEN");
        self.values
            .retain(|key, value| !key.ends_with("_token") || value.is_in_credentials == is_in_credentials);
        self.fill(variables, &[KEY_ID], &["AWS_ACCESS_KEY_ID"])?;
        self.fill(variables, &[SECRET_KEY], &["AWS_SECRET_ACCESS_KEY"])?;
        self.fill(variables, &["aws_session_token", "aws_security_token"], &["AWS_SESSION_TOKEN"])
    }
}

impl File {
    /// Reads the file that `variable` names, or else `~/.aws/NAME`.
    fn read(
        variables: &Variables,
        variable: &str,
        name: &str,
        warnings: &mut Vec<String>,
    ) -> io::Result<File> {
        let given = variables.get(variable);
        let path = expand(given.unwrap_or(&format!("~/.aws/{name}")), variables);
        let mut file = File { path, is_credentials: name == "credentials", sections: Vec::new() };
        let path = PathBuf::from(&file.path);
        let failed = |error: &dyn std::fmt::Display| io::Error::other(format!("{}: {error}", path.display()));
        match path.try_exists() {
            Ok(true) => {
                let text = read_text(&path).map_err(|error| failed(&error))?;
                file.sections = profile_file::parse(&text).map_err(|error| failed(&error))?;
            }
            // A service may have no access to its home directory.
            _ if given.is_none() => {}
            Ok(false) => warnings.push(format!("{variable} names {:?}, which does not exist", file.path)),
            Err(error) => {
                warnings.push(format!("{variable} names {:?}, which is ignored: {error}", file.path))
            }
        }
        Ok(file)
    }

    /// The headers of the profile `name`, each with a warning if the AWS CLI ignores its section.
    fn profile_sections(&self, name: &str) -> Vec<(&File, &str, Option<String>)> {
        let is_proper = |section: &Section| match self.is_credentials {
            true => section.header == name,
            false => section.is("profile", name) || section.header == name && name == "default",
        };
        // Of `[default]` and `[profile default]`, the CLI reads only the last.
        let proper = self.sections.iter().rfind(|section| is_proper(section)).map(|section| &section.header);
        let wanted = match proper {
            Some(header) => format!("move its settings to [{header}]"),
            None if self.is_credentials => format!("rename it to [{name}]"),
            None => format!("rename it to [profile {name}]"),
        };
        let sections =
            self.sections.iter().filter(|section| section.header == name || section.is("profile", name));
        sections
            .map(|Section { header, .. }| {
                let remedy = format!("{}: using [{header}], which the AWS CLI ignores; {wanted}", self.path);
                (self, header.as_str(), (Some(header) != proper).then_some(remedy))
            })
            .collect()
    }
}

fn has(variables: &Variables, names: &[&str]) -> bool {
    names.iter().any(|name| variables.contains_key(*name))
}

/// Replaces a leading `~`, `$NAME` and `${NAME}` in a path. A variable that is not set stays as it is.
fn expand(path: &str, variables: &Variables) -> String {
    let path = path.strip_prefix("~/").map_or(path.to_owned(), |rest| format!("$HOME/{rest}"));
    let mut parts = path.split('$');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |done, part| {
        let end = part.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(part.len());
        let braced = part.strip_prefix('{').and_then(|part| part.split_once('}'));
        let (name, rest) = braced.unwrap_or(part.split_at(end));
        match variables.get(name) {
            Some(value) => done + value + rest,
            None => done + "$" + part,
        }
    })
}
