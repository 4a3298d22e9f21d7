//! Reads the live segments and `LOG-END`, and verifies every checksum in them.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::decode::{Cursor, Value, crc, decode};
use super::fixture::Fixture;
use super::pages::Pages;

#[derive(Default)]
pub(super) struct Log {
    /// The content of each live segment, by uid.
    pub(super) segments: BTreeMap<i128, Bytes>,
    /// The live entry records of each group, by index.
    pub(super) entries: BTreeMap<i128, BTreeMap<i128, Value>>,
    last_seq: i128,
}

pub(super) fn read(pages: &Pages, fixture: &Fixture, checkpoint: &Value) -> Log {
    let mut headers = BTreeMap::new();
    for (_, file) in fixture.files.iter().filter(|(name, _)| name.ends_with(".seg")) {
        // A preallocated file has no header yet.
        if file[..4] != [0; 4] {
            let header = Cursor::new(pages, file, 0).read("Segment header");
            headers.insert(header["uid"].int(), (header, file));
        }
    }
    let listed = checkpoint["segments"].list();
    for segment in listed {
        let (header, file) = &headers[&segment["uid"].int()];
        assert_eq!(header["incarnation"], segment["incarnation"]);
        assert!(*file == fixture.numbered(segment["slot"].int(), "seg"), "the slot of {segment:?}");
    }
    let mut log = Log::default();
    for (uid, (header, file)) in &headers {
        let listed = listed.iter().find(|segment| segment["uid"].int() == *uid);
        if listed.is_some() || *uid >= checkpoint["next_uid"].int() {
            log.read_segment(pages, header, file);
            assert!(listed.is_none_or(|segment| [0, log.last_seq].contains(&segment["last_seq"].int())));
        }
    }
    assert!(checkpoint["durable_seq"].int() <= log.last_seq);
    checkpoint["groups"].list().iter().filter_map(|group| group.get("vote")).for_each(check_vote);
    log.check_end(pages, fixture);
    log
}

impl Log {
    fn read_segment(&mut self, pages: &Pages, header: &Value, file: &Bytes) {
        self.segments.insert(header["uid"].int(), file.clone());
        self.last_seq = header["first_seq"].int() - 1;
        let (mut at, mut records) = (pages.constant("first_frame_offset"), BTreeMap::new());
        loop {
            let mut cursor = Cursor::new(pages, file, at);
            let frame = match cursor.try_read("Frame") {
                Ok(frame) if frame["incarnation"] == header["incarnation"] => frame,
                // Zeros, or what is left of the file's previous use.
                end => return assert!(!records.is_empty(), "no first frame: {:?}", end.err()),
            };
            assert_eq!((&frame["uid"], frame["offset"].size()), (&header["uid"], at));
            self.last_seq += i128::from(frame["flags"].int() == 0);
            assert_eq!(frame["seq"].int(), self.last_seq);
            assert!(frame["synced_seq"].int() <= self.last_seq);
            match frame["flags"].int() {
                0 => records.extend(self.read_records(pages, &frame, cursor.at - frame["len"].size())),
                1 => return check_footer(pages, file, &frame, &records),
                2 => return,
                flags => panic!("frame flags {flags}"),
            }
            at = cursor.at.next_multiple_of(pages.constant("frame_alignment"));
        }
    }

    /// Returns the frame's records with their positions; the payload starts at `payload_at`.
    fn read_records(&mut self, pages: &Pages, frame: &Value, payload_at: usize) -> Vec<(usize, Value)> {
        let payload = frame["payload"].bytes();
        let incarnation = frame["incarnation"].int();
        let (mut cursor, mut headers, mut records) = (Cursor::new(pages, payload, 0), Vec::new(), Vec::new());
        let fields = &pages.structures["Record"];
        let covered = fields.iter().find(|field| field.name == "header_crc").unwrap().offset.unwrap();
        for left in (0..frame["record_count"].int()).rev() {
            let start = cursor.at;
            let record = cursor.read("Record");
            let header = &payload[start..cursor.at - record["body_len"].size()];
            let mut hasher = crc32fast::Hasher::new_with_initial((incarnation ^ (incarnation >> 32)) as u32);
            hasher.update(&header[..covered]);
            assert_eq!(record["header_crc"].int(), i128::from(hasher.finalize()));
            assert_eq!(record["body_crc"].int(), crc(record["body"].bytes()));
            assert_eq!(record["flags"].int(), i128::from(left == 0));
            headers.extend_from_slice(header);
            cursor.at = cursor.at.next_multiple_of(pages.constant("record_alignment"));
            self.append(&record);
            records.push((payload_at + start, record));
        }
        assert!(cursor.is_at_end(), "the records do not fill their frame");
        assert_eq!(frame["payload_crc"].int(), crc(&headers));
        records
    }

    fn append(&mut self, record: &Value) {
        if record["kind"].name() == "Vote" {
            return check_vote(&record["body"]);
        }
        let entries = self.entries.entry(record["group"].int()).or_default();
        entries.split_off(&record["index"].int());
        if record["kind"].name() != "Truncate" {
            entries.insert(record["index"].int(), record.clone());
        }
    }

    fn check_end(&self, pages: &Pages, fixture: &Fixture) {
        let read = |at: &usize| Cursor::new(pages, &fixture.files["LOG-END"], *at).read("Log end record");
        let records = pages.constants("log_end_offsets").iter().map(read);
        let end = records.max_by_key(|record| record["generation"].int()).unwrap();
        assert!((1..=self.last_seq).contains(&end["durable_seq"].int()));
        assert!(self.segments[&end["uid"].int()] == *fixture.numbered(end["slot"].int(), "seg"));
        for file in end["next"].list().iter().chain([&end]) {
            assert!(fixture.numbered(file["slot"].int(), "seg").len() >= file["min_len"].size());
        }
    }
}

/// The seal must point to the footer, and the footer to the `records` of the segment.
fn check_footer(pages: &Pages, file: &Bytes, frame: &Value, records: &BTreeMap<usize, Value>) {
    let seal = Cursor::new(pages, file, pages.constant("seal_offset")).read("Segment seal");
    assert_eq!(
        [&seal["uid"], &seal["incarnation"], &seal["footer_offset"]],
        [&frame["uid"], &frame["incarnation"], &frame["offset"]]
    );
    assert_eq!(frame["payload_crc"].int(), crc(frame["payload"].bytes()));
    for group in decode(pages, "Segment footer", frame["payload"].bytes())["groups"].list() {
        if group["flags"].int() & 2 != 0 {
            check_vote(&group["vote"]);
        }
        for span in group["spans"].list() {
            assert_eq!(span["points"].list()[0]["index"], span["first_index"]);
            for point in span["points"].list() {
                let record = &records[&point["offset"].size()];
                assert_eq!(
                    [&record["group"], &record["term"], &record["index"]],
                    [&group["group"], &span["term"], &point["index"]]
                );
                assert!(point["index"].int() <= span["last_index"].int());
            }
        }
    }
}

fn check_vote(vote: &Value) {
    let vote: serde_json::Value = serde_json::from_slice(vote.bytes()).unwrap();
    assert!(vote["leader_id"]["term"].is_u64() && vote["committed"].is_boolean(), "{vote}");
}
