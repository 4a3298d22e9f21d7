//! Reads `CURRENT` and the manifest.

use std::collections::BTreeMap;

use super::decode::{Cursor, Value, crc, decode};
use super::fixture::Fixture;
use super::pages::Pages;

/// The state after all edits.
pub(super) struct Manifest {
    /// `Added table` by uid.
    pub(super) tables: BTreeMap<i128, Value>,
    pub(super) checkpoint: Value,
    pub(super) state: serde_json::Value,
}

pub(super) fn read(pages: &Pages, fixture: &Fixture) -> Manifest {
    let current = std::str::from_utf8(&fixture.files["CURRENT"]).unwrap();
    let (text, checksum) = current.rsplit_once(' ').unwrap();
    assert_eq!(checksum, format!("{:08x}\n", crc(text.as_bytes())));
    let name = text.strip_prefix("keelson ").unwrap();
    let mut cursor = Cursor::new(pages, &fixture.files[name], 0);
    assert_eq!(name, format!("MANIFEST-{:08}", cursor.read("Manifest header")["number"].int()));

    let (mut tables, mut checkpoint, mut state, mut seq) = (BTreeMap::new(), None, None, 0);
    while !cursor.is_at_end() {
        seq += 1;
        let (edit, seal) = (cursor.read("Edit"), cursor.read("Edit seal"));
        assert_eq!((edit["seq"].int(), seal["seq"].int()), (seq, seq));
        assert_eq!(edit["body_crc"].int(), crc(edit["body"].bytes()));
        let body = decode(pages, "Edit body", edit["body"].bytes());
        for uid in body["removed_tables"].list() {
            assert!(tables.remove(&uid.int()).is_some(), "table {uid:?} is removed, but was never added");
        }
        for table in body["added_tables"].list() {
            assert!(table["uid"].int() < body["next_uid"].int());
            tables.insert(table["uid"].int(), table.clone());
        }
        if let Some(log) = body.get("log") {
            checkpoint = Some(decode(pages, "Log checkpoint", log.bytes()));
        }
        if let Some(json) = body.get("state") {
            let json: serde_json::Value = serde_json::from_slice(json.bytes()).unwrap();
            let applied = &body["applied"];
            assert_eq!(applied["revision"].int(), number(&json["home"]["revision"]));
            let home = applied["groups"].list().iter().find(|group| group["group"].int() == 0).unwrap();
            assert_eq!(home["index"].int(), number(&json["home"]["index"]));
            state = Some(json);
        }
    }
    Manifest { tables, checkpoint: checkpoint.unwrap(), state: state.unwrap() }
}

/// An integer of the stored state.
pub(super) fn number(json: &serde_json::Value) -> i128 {
    json.as_number()
        .and_then(serde_json::Number::as_i128)
        .unwrap_or_else(|| panic!("{json} is not an integer"))
}
