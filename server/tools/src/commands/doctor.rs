//! `keelson doctor`: prints what is wrong with a cluster, and what to do. Its exit codes are those of a
//! monitoring plugin, so a usage error is 3 and not 2.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use serde_json::json;
use sorted::DynSort as _;

use super::flags::{StoreFlags, parse};
use super::{Failure, bytes, output};
use crate::doctor::{bundle, examine};
use crate::health::{Cluster, Contact, Finding, Severity, findings, obstacles_to_stopping};
use crate::util::redact;
use crate::util::units::duration;

/// The exit code if the cluster's state is unknown.
const UNKNOWN: u8 = 3;

/// Show what is wrong with the cluster, worst first, and what to do. Exit codes: 0 healthy, 1 warnings,
/// 2 critical, 3 no member reached or another error
#[derive(Debug, Parser)]
#[command(name = "keelson doctor", bin_name = "keelson doctor")]
struct Flags {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Only check whether the member with this name or ID can be stopped now; exit with 0 if so, and 2 if not
    #[arg(long, value_name = "NAME", conflicts_with = "bundle")]
    safe_to_stop: Option<String>,
    /// Also write an archive (.tar.gz) for a bug report to this new file. It has no values, credentials or key
    /// names
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    #[command(flatten)]
    store: StoreFlags,
}

pub(super) fn run(words: &[OsString]) -> ExitCode {
    let unwritten = |error| Failure::failed(&format!("cannot write to stdout: {error}"));
    match parse(words)
        .map_err(Failure::from)
        .map(|flags| outcome(&flags))
        .and_then(|(text, code)| output::print(&text).map(|()| code).map_err(unwritten))
    {
        Ok(code) => ExitCode::from(code),
        Err(help @ Failure { code: 0, .. }) => super::end(Err(help)),
        Err(failure) => super::end(Err(Failure { code: UNKNOWN, ..failure })),
    }
}

/// The output, and the exit code. A monitor reads an error from stdout too.
fn outcome(flags: &Flags) -> (String, u8) {
    diagnose(flags).unwrap_or_else(|Failure { text, .. }| {
        let error = redact::credentials(text.trim_start_matches("keelson: ")).replace(char::is_control, "?");
        let json = json!({ "status": "unknown", "error": error, "findings": [] });
        (if flags.json { format!("{json}\n") } else { format!("UNKNOWN: {error}\n") }, UNKNOWN)
    })
}

fn diagnose(flags: &Flags) -> Result<(String, u8), Failure> {
    let cluster = super::block_on(examine(&flags.store.store(), flags.bundle.is_some()))?
        .map_err(|reasons| Failure::failed(&format!("no member responded: {reasons}")))?;
    if let Some(name) = &flags.safe_to_stop {
        return safe_to_stop(&cluster, name, flags.json);
    }
    if let Some(path) = &flags.bundle {
        write_bundle(&cluster.without_key_names(), path)
            .map_err(|error| Failure::failed(&format!("cannot write {}: {error}", path.display())))?;
    }
    let findings = findings(&cluster);
    let output = if flags.json { as_json(&cluster, &findings) } else { as_text(&cluster, &findings) };
    Ok((output, findings.first().map_or(0, |worst| worst.severity as u8)))
}

fn safe_to_stop(cluster: &Cluster, name: &str, is_json: bool) -> Result<(String, u8), Failure> {
    let named = cluster
        .members
        .iter()
        .filter(|it| (it.name == name && !name.is_empty()) || format!("{:x}", it.id) == name);
    let target = match Vec::from_iter(named)[..] {
        [target] => target,
        [] if cluster.id == 0 => {
            let cause = cluster.gaps.first().map_or("", |gap| &gap.reason);
            return Err(Failure::failed(&format!("the members' names are unknown: {}", cause)));
        }
        [] => {
            let names = Vec::from_iter(cluster.members.iter().map(|member| member.label())).join(", ");
            return Err(Failure::failed(&format!("no member is named {name:?}; the members are {names}")));
        }
        _ => return Err(Failure::failed(&format!("several members are named {name:?}; give an ID"))),
    };
    let (obstacles, name) = (obstacles_to_stopping(cluster, target), target.label());
    let output = match &obstacles[..] {
        _ if is_json => {
            json!({ "member": name, "safe": obstacles.is_empty(), "reasons": obstacles }).to_string()
        }
        [] => format!("OK: it is safe to stop {name}"),
        _ => format!("CRITICAL: do not stop {name} now:\n  {}", obstacles.join("\n  ")),
    };
    Ok((output + "\n", if obstacles.is_empty() { 0 } else { Severity::Critical as u8 }))
}

/// The file appears complete or not at all, and replaces none.
fn write_bundle(cluster: &Cluster, path: &Path) -> std::io::Result<()> {
    let findings = findings(cluster);
    let files = [
        ("findings.txt", as_text(cluster, &findings)),
        ("findings.json", as_json(cluster, &findings)),
        (
            "doctor-version.txt",
            format!("{} {}\n", crate::config::KEELSON_VERSION, crate::config::KEELSON_COMMIT),
        ),
    ];
    let archive = bundle::archive(cluster, files.map(|(name, text)| (name.to_owned(), text)).into())?;
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(&archive)?;
    file.persist_noclobber(path)?;
    Ok(())
}

fn status(findings: &[Finding]) -> &'static str {
    match findings.first().map(|worst| worst.severity) {
        None => "ok",
        Some(Severity::Warning) => "warning",
        Some(Severity::Critical) => "critical",
    }
}

fn as_json(cluster: &Cluster, findings: &[Finding]) -> String {
    let members = cluster.members.iter().map(|member| {
        json!({
            "id": format!("{:x}", member.id),
            "name": member.label(),
            "role": member.role,
            "release": member.release,
            "responded": member.contact == Contact::Responded,
        })
    });
    let id = (cluster.id != 0).then(|| format!("{:x}", cluster.id));
    let members = Vec::from_iter(members);
    format!(
        "{}\n",
        json!({ "status": status(findings), "cluster_id": id, "members": members, "findings": findings })
    )
}

/// One line with the result, the findings, and a summary of four lines.
fn as_text(cluster: &Cluster, findings: &[Finding]) -> String {
    let count = match findings.len() {
        0 => "no findings".to_owned(),
        1 => "1 finding".to_owned(),
        count => format!("{count} findings"),
    };
    let mut text = format!("{}: {count}\n", status(findings).to_uppercase());
    for finding @ Finding { name, members, evidence, advice, manual, .. } in findings {
        let on = if members.is_empty() { String::new() } else { format!(" ({})", members.join(", ")) };
        let severity = status(std::slice::from_ref(finding)).to_uppercase();
        text += &format!("\n{severity} {name}{on}\n  {evidence}\n  Next: {advice}\n  See: {manual}\n");
    }
    if !findings.is_empty() {
        text.push('\n');
    }
    // A member chooses the text of its release.
    summary(cluster).iter().fold(text, |text, line| text + &line.replace(char::is_control, "?") + "\n")
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "sizes are integers")]
fn summary(cluster: &Cluster) -> [String; 4] {
    let responding = cluster.members.iter().filter(|member| member.contact == Contact::Responded).count();
    let sets = match cluster.sets().len() {
        0 | 1 => String::new(),
        sets => format!(", in {sets} replica sets"),
    };
    let leader = cluster.reports().find(|(_, report)| report.metrics.value("etcd_server_is_leader") > 0.0);
    let leader = leader
        .map_or_else(|| "no leader found".to_owned(), |(member, _)| format!("{} leads", member.label()));
    let mut releases = Vec::from_iter(cluster.members.iter().filter_map(|member| member.release.as_deref()));
    releases.dyn_sort();
    releases.dedup();
    let revision = cluster.reports().map(|(_, report)| report.revision()).max().unwrap_or(0);
    let sizes = cluster.reports().map(|(_, report)| report.size_and_quota());
    let (size, quota) = sizes.max_by(|a, b| a.0.total_cmp(&b.0)).unwrap_or_default();
    let quota = quota.map_or_else(|| "no quota".to_owned(), |quota| format!("quota {}", bytes(quota as u64)));
    let expiry = match cluster.expiries().into_iter().map(|(.., left)| left).reduce(f64::min) {
        Some(left) if left > 0.0 => format!("the first expires in {}", duration(left)),
        Some(_) => "expired".to_owned(),
        None => "none; TLS is off".to_owned(),
    };
    let backup = match cluster.last_backup() {
        Some((member, age)) => format!("{} ago, of {}", duration(age), member.label()),
        None if responding < cluster.members.len() => "none on the members that respond".to_owned(),
        None => "none reported".to_owned(),
    };
    [
        format!(
            "Members: {responding} of {} respond{sets}; {leader}; release {}",
            cluster.members.len(),
            releases.join(", ")
        ),
        format!("Data: revision {revision}; database {}, {quota}", bytes(size as u64)),
        format!("Certificates: {expiry}"),
        format!("Last backup: {backup}"),
    ]
}
