//! Writes the archive for a bug report, as a `.tar.gz`.
//!
//! LAYOUT, under `keelson-doctor/`: the files that the caller gives, and for each member `members/ID/` with
//! `member.json`, `events.json`, and `metrics.txt`, `flags.json` and `warnings.json` if it reported them.
//!
//! INVARIANT: the caller has removed key names from the facts. Members mask their own flags and warnings.

use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::json;

use crate::health::{Cluster, Member};
use crate::protocol::space::readable;
use crate::util::redact;

/// The archive's bytes, with `files` and the facts of each member.
pub(crate) fn archive(cluster: &Cluster, mut files: Vec<(String, String)>) -> io::Result<Vec<u8>> {
    for member in &cluster.members {
        let path = |(name, text)| (format!("members/{:x}/{name}", member.id), text);
        files.extend(member_files(cluster, member).into_iter().map(path));
    }
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (path, text) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(cluster.time_ms / 1000);
        archive.append_data(&mut header, format!("keelson-doctor/{path}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

fn member_files(cluster: &Cluster, member: &Member) -> Vec<(&'static str, String)> {
    let (report, name) = (member.report.as_ref(), member.label());
    let details = report.and_then(|report| report.details.as_ref());
    let urls = |urls: &[String]| Vec::from_iter(urls.iter().map(|url| redact::address(url)));
    let summary = json!({
        "name": name,
        "role": member.role,
        "set": member.set,
        "client_urls": urls(&member.client_urls),
        "peer_urls": urls(&member.peer_urls),
        "release": member.release,
        "max_cluster_version": member.cluster_versions.map(|(max, _)| max),
        "contact": member.contact,
        "readiness": report.map(|report| &report.readiness),
        "clock_offset_ms": report.and_then(|report| report.clock_offset_ms),
    });
    let events = cluster.activity.iter().flat_map(|activity| &activity.events);
    let events = Vec::from_iter(events.filter(|event| event.members.iter().any(|it| readable(it) == name)));
    let mut files = vec![("member.json", pretty(&summary)), ("events.json", pretty(&events))];
    files.extend(report.map(|report| ("metrics.txt", report.metrics.0.clone())));
    files.extend(details.map(|details| ("flags.json", pretty(&details.flags))));
    files.extend(details.map(|details| ("warnings.json", pretty(&details.warnings))));
    files
}

fn pretty(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("plain data") + "\n"
}
