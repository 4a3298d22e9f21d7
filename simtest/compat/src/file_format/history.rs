//! Recovers a store as the pages describe it, from the tables and the log after them, and compares it with
//! what the release served.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::decode::{Cursor, Value, crc, decode};
use super::fixture::Fixture;
use super::log::Log;
use super::manifest::number;
use super::pages::Pages;
use super::{log, manifest, table};

/// One change of one key.
pub(super) struct Version {
    pub(super) key: Bytes,
    pub(super) revision: i128,
    pub(super) sub: i128,
    /// `None` for a delete.
    pub(super) put: Option<Put>,
}

#[derive(Clone, Default)]
pub(super) struct Put {
    pub(super) create_revision: i128,
    pub(super) version: i128,
    pub(super) lease: i128,
    pub(super) value: Bytes,
}

/// Fence term, fence generation and seq of a group's last applied batch.
type Order = [i128; 3];

pub(super) struct History {
    versions: Vec<Version>,
    revision: i128,
    compacted: i128,
    /// TTL in seconds, by ID.
    leases: BTreeMap<i128, i128>,
}

impl History {
    pub(super) fn recover(pages: &Pages, fixture: &Fixture) -> History {
        let manifest = manifest::read(pages, fixture);
        let log = log::read(pages, fixture, &manifest.checkpoint);
        let home = &manifest.state["home"];
        let read =
            |(uid, listed): (&i128, &Value)| table::read(pages, listed, fixture.numbered(*uid, "tab"), &log);
        let leases = home["leases"].as_object().unwrap().iter();
        let mut history = History {
            versions: manifest.tables.iter().flat_map(read).collect(),
            revision: number(&home["revision"]),
            compacted: number(&home["compacted"]),
            leases: leases.map(|(id, lease)| (id.parse().unwrap(), number(&lease["ttl_seconds"]))).collect(),
        };
        let flushed = history.revision;
        let mut order = ["term", "generation", "seq"].map(|name| number(&home["order"][name]));
        for (_, record) in log.entries[&0].range(number(&home["index"]) + 1..) {
            history.apply(pages, &log, record, &mut order);
        }
        assert!(
            flushed > history.compacted && history.revision > flushed,
            "both tables and log must have history"
        );
        history.versions.sort_by_key(|version| (version.revision, version.sub));
        history
    }

    /// Compares revisions, leases, every event, and all keys at every readable revision.
    pub(super) fn check(&self, fixture: &Fixture) {
        assert_eq!(fixture.recorded("revision"), [format!("{} compacted={}", self.revision, self.compacted)]);
        let leases: Vec<_> = self.leases.iter().map(|(id, ttl)| format!("{id} granted={ttl}")).collect();
        let recorded = fixture.recorded("lease").into_iter().map(|line| line.split_once(" keys=").unwrap().0);
        assert_eq!(recorded.collect::<Vec<_>>(), leases);

        let (mut keys, mut events, mut ranges) = (BTreeMap::new(), Vec::new(), Vec::new());
        for changes in self.versions.chunk_by(|a, b| a.revision == b.revision) {
            let is_readable = changes[0].revision >= self.compacted;
            for version in changes {
                let row = version.row();
                if is_readable {
                    events.push(format!("{} {row}", if version.put.is_some() { "put" } else { "delete" }));
                }
                match version.put {
                    Some(_) => keys.insert(&version.key, row),
                    None => keys.remove(&version.key),
                };
            }
            if is_readable {
                let rows: String = keys.values().map(String::as_str).collect();
                ranges.push(format!(
                    "{} keys={} crc={:08x}",
                    changes[0].revision,
                    keys.len(),
                    crc(rows.as_bytes())
                ));
            }
        }
        for (word, found) in [("event", events), ("key", keys.into_values().collect()), ("range", ranges)] {
            let recorded = fixture.recorded(word);
            assert_eq!(
                recorded.iter().zip(&found).find(|(recorded, found)| recorded != found),
                None,
                "{word}"
            );
            assert_eq!(recorded.len(), found.len(), "lines of {word}");
        }
    }

    fn apply(&mut self, pages: &Pages, log: &Log, record: &Value, order: &mut Order) {
        let body = record["body"].bytes();
        if Cursor::new(pages, body, 0).read("Entry").name() != "Batch" {
            return;
        }
        let batch = decode(pages, "Batch", body);
        let next = order_of(&batch);
        let follows =
            if next[2] == 0 { next[..2] > order[..2] } else { next == [order[0], order[1], order[2] + 1] };
        if batch["fence_term"] != record["term"] || !follows {
            return;
        }
        *order = next;
        for item in batch["items"].list() {
            match item.get("note") {
                Some(note) => self.apply_note(pages, log, &decode(pages, "Note", note.bytes())),
                None => self.apply_transaction(item["operations"].list()),
            }
        }
    }

    fn apply_note(&mut self, pages: &Pages, log: &Log, note: &Value) {
        match note.name() {
            "Compact" => self.compacted = note["revision"].int(),
            "LeaseGrant" => _ = self.leases.insert(note["id"].int(), note["ttl_seconds"].int()),
            "LeaseRevoke" => _ = self.leases.remove(&note["id"].int()),
            "Cuts" => {
                for cut in note["cuts"].list() {
                    let (from, to, before) = (&cut["from"], &cut["to"], self.revision);
                    let mut order = order_of(from);
                    for index in from["index"].int() + 1..=to["index"].int() {
                        self.apply(pages, log, &log.entries[&cut["group"].int()][&index], &mut order);
                    }
                    assert_eq!(order, order_of(to));
                    assert_eq!(self.revision - before, to["transactions"].int() - from["transactions"].int());
                }
            }
            _ => {}
        }
    }

    fn apply_transaction(&mut self, operations: &[Value]) {
        self.revision += 1;
        let revision = self.revision;
        for (sub, operation) in (0..).zip(operations) {
            let put = operation.get("value").map(|value| {
                assert_eq!(operation["value_crc"].int(), crc(value.bytes()));
                let creates = operation["flags"].int() == 2;
                Put {
                    create_revision: if creates { revision } else { operation["create_revision"].int() },
                    version: operation["version"].int(),
                    lease: operation["lease"].int(),
                    value: value.bytes().clone(),
                }
            });
            self.versions.push(Version { key: operation["key"].bytes().clone(), revision, sub, put });
        }
    }
}

impl Version {
    /// As in `record.txt`.
    fn row(&self) -> String {
        let escape = |byte: &u8| match byte.is_ascii_graphic() {
            true => char::from(*byte).to_string(),
            false => format!("%{byte:02x}"),
        };
        let key: String = self.key.iter().map(escape).collect();
        let Put { create_revision, version, lease, value } = self.put.clone().unwrap_or_default();
        format!(
            "{key} create_revision={create_revision} mod_revision={} version={version} lease={lease} value={}:{:08x}",
            self.revision,
            value.len(),
            crc(&value)
        )
    }
}

fn order_of(value: &Value) -> Order {
    ["fence_term", "fence_generation", "seq"].map(|name| value[name].int())
}
