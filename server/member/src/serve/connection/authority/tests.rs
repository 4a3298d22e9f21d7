//! The filter on bytes alone. `tests/program/connections.rs` has it in front of h2.

use loona_hpack::Encoder;

use super::*;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
}

fn headers(block: &[u8]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, block)
}

/// The field, which is added to the table.
fn authority(value: &str) -> Vec<u8> {
    [&[0x41, value.len() as u8], value.as_bytes()].concat()
}

/// What h2 gets after the preface if `frames` arrive in chunks, and whether the filter is still in place.
/// `None` for an error.
fn filtered(frames: &[u8], chunk_bytes: usize) -> Option<(Vec<u8>, bool)> {
    let mut filter = Repaired::new(Intake::default()).filter.expect("it is new");
    let (input, mut output) = ([PREFACE, frames].concat(), Vec::new());
    let mut chunks = input.chunks(chunk_bytes);
    loop {
        match filter.step().ok()? {
            Step::Output(bytes) => output.extend(bytes),
            Step::NeedsInput => match chunks.next() {
                Some(chunk) => filter.input.extend_from_slice(chunk),
                None => return Some((output.split_off(PREFACE.len()), true)),
            },
            Step::NeedsNoRepair => {
                output.extend(filter.input.iter().chain(chunks.flatten()));
                assert_eq!(output, input, "a connection without repair is unchanged");
                return Some((output.split_off(PREFACE.len()), false));
            }
        }
    }
}

#[test]
fn only_invalid_authorities_change_however_they_are_framed_or_mutated() {
    let (odd, data) = (authority("tmp%2Fs.sock"), frame(0, 0, b"body"));
    let repaired = headers(&Encoder::new().encode([(&b":authority"[..], block::REPLACEMENT)]));
    let padded = [&[2, 0, 0, 0, 0, 9][..], &odd, &[0, 0]].concat();
    let mut seeds = Vec::new();
    for (sent, is_repaired, why) in [
        (headers(&authority("h:1")), false, "valid"),
        (headers(&[0x82]), false, "absent"),
        (headers(&[0xff]), false, "malformed, which h2 reports"),
        (headers(&odd), true, "a path"),
        (headers(&authority("")), true, "empty"),
        (headers(&[0x41, 0x81, 0x63]), true, "a Huffman-coded slash"),
        (headers(&[&[0x3f, 0x45][..], &odd].concat()), true, "after an update of the table's size"),
        (frame(HEADERS, END_HEADERS | PADDED | PRIORITY, &padded), true, "padding and priority"),
        (
            [frame(HEADERS, 0, &odd[..3]), frame(CONTINUATION, END_HEADERS, &odd[3..])].concat(),
            true,
            "continued",
        ),
    ] {
        // The second request takes its authority from the table.
        let sent = [sent, data.clone(), headers(&[0xbe])].concat();
        let want = if is_repaired { [&repaired[..], &data, &repaired].concat() } else { sent.clone() };
        for chunk_bytes in [1, 7, 4096] {
            assert_eq!(filtered(&sent, chunk_bytes), Some((want.clone(), is_repaired)), "{why}");
        }
        seeds.push(sent);
    }
    crate::mutate::run(2000, &seeds, |sent| {
        let whole = filtered(sent, 4096);
        assert_eq!(filtered(sent, 3), whole);
        whole.is_some()
    });
}

#[test]
fn a_block_beyond_a_limit_ends_a_repaired_connection() {
    for (sent, why) in [
        (headers(&[0xbe; 16_000]), "it expands through the table"),
        (headers(&[0x01, 0x80].repeat(1025)), "many Huffman-coded strings"),
        (headers(&[0x3f, 0xff, 0x7f, 0x82]), "a larger table than was allowed"),
        ([frame(HEADERS, 0, &[]), frame(CONTINUATION, 0, &[]).repeat(60_000)].concat(), "it never ends"),
        ([frame(HEADERS, 0, &[]), frame(0, 0, &[])].concat(), "it is interrupted"),
    ] {
        assert_eq!(filtered(&[headers(&authority("/")), sent].concat(), 4096), None, "{why}");
    }
}
