//! `keelson policy`: shows, changes and explains the admission policy.
//!
//! `file` parses a policy, and `review` describes the effects of a new one.

mod file;
mod review;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Parser, Subcommand};
use raft::policy::{Method, Policy};
use serde_json::json;
use tonic::Status;

use super::document::{from_json, read, text, to_json};
use super::flags::{StoreFlags, parse};
use super::table::table;
use super::{Failure, block_on, bytes, output};
use crate::client::{Client, interval};
use crate::protocol::pb::keelsonpb::{PolicyGetRequest, PolicySetRequest, QuotaUsage};
use review::Usage;

/// Show or change request classes, rate limits and quotas by prefix
#[derive(Debug, Parser)]
#[command(name = "keelson policy", bin_name = "keelson policy", after_help = EXAMPLES)]
struct Flags {
    #[command(subcommand)]
    action: Option<Action>,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

const EXAMPLES: &str = "\
Edit the policy:
  keelson policy > policy.yaml
  $EDITOR policy.yaml
  keelson policy set policy.yaml --dry-run
  keelson policy set policy.yaml";

#[derive(Debug, Subcommand)]
enum Action {
    /// Print the policy as YAML that `set` accepts (the default)
    Show,
    /// Replace the whole policy. A field that the file omits gets its default
    Set {
        /// The policy as YAML or JSON; - reads stdin
        file: PathBuf,
        /// Validate the policy and print what would change, without changing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Restore the default policy, which has no quotas or rate limits
    Reset {
        /// Print what would change, without changing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Show the usage and limits of each quota
    Usage,
    /// Show the class of a request, and the rule that assigns it
    Classify(Classify),
}

// `--key` and `--user` are taken: they are connection options.
#[derive(Debug, clap::Args)]
struct Classify {
    /// Kind of request
    #[arg(long, value_parser = PossibleValuesParser::new(METHODS).try_map(method))]
    method: Method,
    /// Key of a get or write, or prefix of a list
    #[arg(id = "request_key", value_name = "KEY")]
    key: Option<String>,
    /// User who sends the request; --user only authenticates this command
    #[arg(long = "as", value_name = "USER")]
    sender: Option<String>,
    /// Use the policy in this file instead of the cluster's; - reads stdin
    #[arg(long)]
    file: Option<PathBuf>,
}

const METHODS: [&str; 7] = ["get", "list", "write", "lease", "compact", "watch", "snapshot"];

fn method(name: String) -> serde_json::Result<Method> {
    serde_json::from_value(name.into())
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    match flags.action.as_ref().unwrap_or(&Action::Show) {
        Action::Show => {
            let (policy, _) = get(&flags)?;
            Ok(if flags.json { format!("{}\n", to_json(&policy)) } else { text::yaml(&policy) })
        }
        Action::Set { file, dry_run } => set(&flags, &read(file, file::parse)?, *dry_run),
        Action::Reset { dry_run } => set(&flags, &Policy::default(), *dry_run),
        Action::Usage => usage(&flags),
        Action::Classify(request) => classify(&flags, request),
    }
}

fn set(flags: &Flags, policy: &Policy, dry_run: bool) -> Result<String, Failure> {
    let response = block_on(async {
        let client = Client::connect(&flags.store.store()).await?;
        let request = PolicySetRequest { policy: to_json(policy), dry_run };
        received(client.policies().policy_set(request).await)
    })??;
    let changes = text::changes(&from_json(&response.previous_policy)?, policy);
    let warnings = review::warnings(policy, &response.usage);
    if flags.json {
        return Ok(format!("{}\n", json!({"dry_run": dry_run, "changes": changes, "warnings": warnings})));
    }
    warnings.iter().for_each(|warning| output::warn(warning));
    Ok(text::outcome(&changes, dry_run))
}

fn usage(flags: &Flags) -> Result<String, Failure> {
    let (policy, counted) = get(flags)?;
    let all = Usage::of_each(&policy, &counted);
    if flags.json {
        let line = |usage: Usage<'_>| {
            let Usage { quota, counted } = usage;
            let mut line = json!(quota);
            line["bytes"] = counted.bytes.into();
            line["keys"] = counted.keys.into();
            line["exact"] = counted.exact.into();
            line["state"] = usage.state().into();
            format!("{line}\n")
        };
        return Ok(all.map(line).collect());
    }
    let rows = all.map(|usage| {
        let Usage { quota, counted } = usage;
        let size = |limit: Option<u64>| limit.map_or("-".to_owned(), bytes);
        let count = |limit: Option<u64>| limit.map_or("-".to_owned(), |keys| keys.to_string());
        [
            text::quoted(&quota.prefix),
            bytes(counted.bytes),
            size(quota.soft_bytes),
            size(quota.hard_bytes),
            counted.keys.to_string(),
            count(quota.soft_keys),
            count(quota.hard_keys),
            usage.state().to_owned(),
        ]
    });
    Ok(table(
        ["PREFIX", "BYTES", "SOFT BYTES", "HARD BYTES", "KEYS", "SOFT KEYS", "HARD KEYS", "STATE"],
        rows,
    ))
}

fn classify(flags: &Flags, request: &Classify) -> Result<String, Failure> {
    let range = match (request.method, &request.key) {
        (_, None) => None,
        (Method::Get | Method::Write, Some(key)) => Some((key.clone().into(), Default::default())),
        (Method::List, Some(prefix)) => Some(interval(prefix.as_bytes())),
        (_, Some(_)) => {
            return Err(Failure::usage(
                "only the methods get, list and write are classified by key; omit KEY",
            ));
        }
    };
    let policy = match &request.file {
        Some(file) => read(file, file::parse)?,
        None => get(flags)?.0,
    };
    let keys = range.as_ref().map(|(key, end)| (&key[..], &end[..]));
    let (class, index) = policy.classify(request.method, keys.as_slice(), request.sender.as_deref());
    let weight = policy.weights.of(class);
    if flags.json {
        let rule = index.map(|index| index + 1);
        return Ok(format!("{}\n", json!({"class": class, "weight": weight, "rule": rule})));
    }
    let rule = index.map_or("No rule matches.".to_owned(), |index| {
        format!("Rule {}: {}", index + 1, text::inline(&policy.rules[index]))
    });
    Ok(format!("Class: {class} (weight {weight})\n{rule}\n"))
}

fn get(flags: &Flags) -> Result<(Policy, Vec<QuotaUsage>), Failure> {
    let get = async |client: &Client| client.policies().policy_get(PolicyGetRequest {}).await;
    let response = received(block_on(super::endpoints::read(&flags.store.store(), get))??.1)?;
    Ok((from_json(&response.policy)?, response.usage))
}

fn received<T>(response: Result<tonic::Response<T>, Status>) -> Result<T, Failure> {
    super::endpoints::received(response, "has no policy")
}
