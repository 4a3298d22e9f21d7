//! Checks that `docs/reference/file-format.md` and `file-format-index.md` are true, with a reader that takes
//! every offset, width, tag and magic number from their tables. It uses no code of the engine or of raft.
//!
//! READING ORDER: `pages` parses the tables, and `decode` applies one to bytes. `manifest`, `log` and `table`
//! follow the pages' prose from one structure to the next. `history` compares the result with the `fixture`;
//! `golden` covers the notes that no fixture has, and `compressed` the engine's store with a dictionary.

mod compressed;
mod decode;
mod fixture;
mod golden;
mod history;
mod log;
mod manifest;
mod pages;
mod table;

use std::panic::{AssertUnwindSafe, catch_unwind};

use fixture::Fixture;
use history::History;
use pages::Pages;

const TEXT: &str = concat!(
    include_str!("../../../../docs/reference/file-format.md"),
    include_str!("../../../../docs/reference/file-format-index.md"),
);

/// Structures that occur in no fixture; only their offsets are checked.
const NOT_IN_FIXTURES: [&str; 3] = ["Checkpoint truncation", "Added run", "Run header"];

#[test]
fn the_pages_decode_a_single_member() {
    let fixture = Fixture::load("one-member");
    History::recover(&Pages::parse(TEXT), &fixture).check(&fixture);
}

#[test]
fn the_pages_decode_a_member_with_three_groups() {
    let fixture = Fixture::load("three-members");
    History::recover(&Pages::parse(TEXT), &fixture).check(&fixture);
}

#[test]
fn the_pages_decode_a_table_with_transfers() {
    let file = include_bytes!("../../../../keelson-engine/tests/golden/transfers.tab");
    assert_eq!(
        table::transfers(&Pages::parse(TEXT), &bytes::Bytes::from_static(file)),
        [
            r#"1 a at 9 weight -1 origin None put None"#,
            r#"1 b at 9 weight 1 origin Some((4, 2)) put Some((3, b"value"))"#,
            r#"2 \x00\x00\x00\x00\x00\x00\x00\x07a at 9 weight -1 origin None put None"#,
        ]
    );
}

#[test]
fn the_pages_decode_compressed_values() {
    compressed::check(&Pages::parse(TEXT));
}

#[test]
fn the_pages_decode_every_golden_note() {
    golden::check(&Pages::parse(TEXT), &golden::load());
}

#[test]
fn offsets_follow_from_widths() {
    for (name, fields) in &Pages::parse(TEXT).structures {
        for pair in fields.windows(2) {
            if let (Some(offset), Some(next), Some(width)) =
                (pair[0].offset, pair[1].offset, pair[0].kind.width())
            {
                assert_eq!(offset + width, next, "{name}.{}", pair[1].name);
            }
        }
    }
}

#[test]
fn the_pages_list_every_file_and_every_key_of_the_stored_state() {
    let rows = pages::rows(TEXT);
    let listed = |heading: &str, column: &str, name: &str| {
        let mut rows = rows.iter().filter(|row| row.heading == heading);
        assert!(
            rows.any(|row| row.cells[column].contains(&format!("`{name}`"))),
            "\"{heading}\" lacks {name}"
        );
    };
    for name in Fixture::load("three-members").files.keys() {
        listed("Files", "Name", &name.replace(|letter: char| letter.is_ascii_digit(), "N"));
    }
    for json in golden::load().lines().filter_map(|line| line.strip_prefix("StoredState = ")) {
        let state: serde_json::Value = serde_json::from_str(json).unwrap();
        let home = state["home"].as_object().unwrap().keys().map(|key| format!("home.{key}"));
        for key in state.as_object().unwrap().keys().filter(|key| *key != "home").cloned().chain(home) {
            listed("Stored state", "Key", &key);
        }
    }
}

#[test]
fn any_wrong_width_is_detected() {
    const WRONG: [(&str, &str); 6] =
        [("u8", "u16"), ("u16", "u32"), ("u32", "u64"), ("u64", "u32"), ("i32", "i64"), ("i64", "i32")];
    let (fixture, golden) = (Fixture::load("one-member"), golden::load());
    let passes = |text: &str| {
        let check = || {
            let pages = Pages::parse(text);
            golden::check(&pages, &golden);
            compressed::check(&pages);
            History::recover(&pages, &fixture).check(&fixture);
        };
        catch_unwind(AssertUnwindSafe(check)).is_ok()
    };
    assert!(passes(TEXT));
    let lines: Vec<&str> = TEXT.lines().collect();
    let (mut tried, mut undetected) = (0, Vec::new());
    for row in pages::rows(TEXT) {
        let is_layout = row.cells.contains_key("Field") || row.cells.contains_key("Tag");
        if !is_layout || NOT_IN_FIXTURES.contains(&row.heading) {
            continue;
        }
        for (right, wrong) in WRONG {
            for (at, _) in lines[row.line].match_indices(right) {
                let mut line = lines[row.line].to_owned();
                line.replace_range(at..at + right.len(), wrong);
                let mut changed = lines.clone();
                changed[row.line] = &line;
                tried += 1;
                if passes(&changed.join("\n")) {
                    undetected.push(format!("{}: {line}", row.heading));
                }
            }
        }
    }
    assert!(tried > 100 && undetected.is_empty(), "of {tried} wrong widths, these pass: {undetected:#?}");
}
