//! Prints the report of `keelson backup --from-data-dir`, which names the data that the backup lacks.

use raft::Recovered;

use crate::protocol::space::readable;

/// The report of an offline backup, one line for each finding.
pub(super) fn report(recovered: &Recovered) -> String {
    let Recovered { revision, highest, sets, unapplied, lost, revoked_keys, .. } = recovered;
    let mut lines = Vec::new();
    for (set, end) in sets.iter().filter(|_| sets.len() > 1) {
        lines.push(match end {
            Some(end) => format!("replica set {set}: its directory has every write up to revision {end}"),
            None => format!("replica set {set}: no directory"),
        });
    }
    let common = sets.values().flatten().fold(*revision, |common, end| common.min(*end));
    if common < *revision {
        lines.push(format!(
            "may be partial: revisions {} to {revision}; a set lacks its writes, deletions and parts of transactions after its own revision",
            common + 1
        ));
    } else if lost.is_empty() {
        lines.push(format!("consistent up to revision {revision}"));
    }
    for keys in lost {
        let end = keys
            .end
            .as_ref()
            .map_or("the end".to_owned(), |end| format!("\"{}\"", readable(end.escape_ascii())));
        lines.push(format!(
            "lost: all keys from \"{}\" up to {end}; transactions that included them are partial",
            readable(keys.start.escape_ascii())
        ));
    }
    if revision < highest {
        let has_more = sets.values().flatten().any(|end| end > revision);
        let remedy =
            if has_more { "; --newest-keys keeps the writes of the sets that got further" } else { "" };
        lines.push(format!("left out: revisions {} to {highest}{remedy}", revision + 1));
    }
    if *unapplied > 0 {
        lines.push(format!(
            "left out: {unapplied} logged transactions that have no revision, or follow a missing write"
        ));
    }
    if *revoked_keys > 0 {
        lines.push(format!("left out: {revoked_keys} keys whose leases had ended"));
    }
    lines.join("\n") + "\n"
}
