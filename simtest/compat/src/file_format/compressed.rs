//! Reads the engine's golden store with a dictionary: the manifest's list, the dictionary, and each value
//! through the log and through a table.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::decode::{Cursor, Value, crc, decode};
use super::pages::Pages;

pub(super) fn check(pages: &Pages) {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../keelson-engine/tests/golden/compressed");
    let read = |file: std::io::Result<std::fs::DirEntry>| {
        let file = file.unwrap();
        (file.file_name().into_string().unwrap(), Bytes::from(std::fs::read(file.path()).unwrap()))
    };
    let files: BTreeMap<String, Bytes> = std::fs::read_dir(directory).unwrap().map(read).collect();
    let named = |part: &'static str| {
        files.iter().filter(move |(name, _)| name.contains(part)).map(|(_, bytes)| bytes)
    };

    let content = dictionary(pages, named("MANIFEST").next().unwrap(), &files);
    let original = |stored: &Bytes, compression: &Value| {
        let content = if compression["dictionary"].int() == 0 { &[][..] } else { &content[..] };
        let len = compression["original_len"].size();
        let value =
            zstd::bulk::Decompressor::with_dictionary(content).unwrap().decompress(stored, len).unwrap();
        assert_eq!(value.len(), len);
    };
    // By the checksum of the stored bytes.
    let mut logged = BTreeMap::new();
    for operation in named(".seg").flat_map(|segment| operations(pages, segment)) {
        assert_eq!(operation["value_crc"].int(), crc(operation["value"].bytes()));
        original(operation["value"].bytes(), &operation["compression"]);
        logged.insert(operation["value_crc"].int(), operation["compression"].clone());
    }
    assert_eq!(logged.len(), 60);

    let mut with_dictionary = 0;
    for table in named(".tab") {
        assert_eq!(Cursor::new(pages, table, 0).read("Table header")["format"].int(), 4);
        let section =
            |place: &Value| table.slice(place["offset"].size()..place["offset"].size() + place["len"].size());
        let trailer = decode(pages, "Trailer", &table.slice(table.len() - pages.size("Trailer")..));
        let footer = decode(pages, "Table footer", &section(&trailer));
        let block = section(
            &decode(pages, "Block index", &section(&footer["block_index"]))["blocks"].list()[0]["block"],
        );
        let mut cursor = Cursor::new(pages, &block, 0);
        for _ in 0..footer["versions"].int() {
            let entry = cursor.read("Block entry");
            assert_eq!(entry["compression"], logged[&entry["pointer"]["crc"].int()]);
            let id = entry["compression"]["dictionary"].int();
            assert!(footer["dictionaries"].bytes()[1..].contains(&u8::try_from(id).unwrap()));
            with_dictionary += id;
        }
    }
    assert!(with_dictionary > 0);
}

/// The zstd dictionary of the only one that the manifest lists.
fn dictionary(pages: &Pages, manifest: &Bytes, files: &BTreeMap<String, Bytes>) -> Bytes {
    let (mut cursor, mut listed) = (Cursor::new(pages, manifest, 0), None);
    cursor.read("Manifest header");
    while !cursor.is_at_end() {
        let body = decode(pages, "Edit body", cursor.read("Edit")["body"].bytes());
        listed = body.get("dictionaries").map(|all| all.list()[0].clone()).or(listed);
        cursor.read("Edit seal");
    }
    let (listed, start) = (listed.unwrap(), pages.size("Run header"));
    let stored = files[&format!("{:08}.run", listed["run"].int())].slice(start..start + listed["len"].size());
    assert_eq!((listed["id"].int(), listed["crc"].int(), listed["retired"].int()), (1, crc(&stored), 0));
    let dictionary = decode(pages, "Dictionary", &stored);
    assert_eq!((dictionary["id"].int(), dictionary["exclusions"].int()), (1, 0));
    assert_eq!(dictionary["prefix"].bytes(), "jobs/ready/");
    dictionary["content"].bytes().clone()
}

/// Those of all transactions in a segment that was used once.
fn operations(pages: &Pages, segment: &Bytes) -> Vec<Value> {
    let (mut operations, mut at) = (Vec::new(), pages.constants("first_frame_offset")[0]);
    while segment.get(at..at + 4) == Some(b"KFRM") {
        let mut cursor = Cursor::new(pages, segment, at);
        let frame = cursor.read("Frame");
        if frame["flags"].int() == 0 {
            let record = Cursor::new(pages, frame["payload"].bytes(), 0).read("Record");
            let batch = decode(pages, "Batch", record["body"].bytes());
            operations.extend(batch["items"].list()[0]["operations"].list().iter().cloned());
        }
        at = cursor.at.next_multiple_of(pages.constants("frame_alignment")[0]);
    }
    operations
}
