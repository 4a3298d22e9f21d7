//! Reads `CURRENT` and the manifest of format 1, which hold the live tables and segments, and the state at
//! the last flush.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::Result;
use engine::disk::Disk;

use super::fields::{Fields, OldFile};

const HEADER_LEN: usize = 20;
const EDIT_HEADER_LEN: usize = 24;
const SEAL_LEN: usize = 16;
const HAS_LOG: u8 = 1;
const HAS_STATE: u8 = 2;
/// An upper bound on the size of `CURRENT`, in bytes.
const CURRENT_BYTES_MAX: u64 = 4096;

/// The result of applying all edits of a manifest.
#[derive(Debug, Default)]
pub(super) struct Manifest {
    pub(super) name: String,
    /// Each table's length and trailer checksum, by uid. The reader sorts by revision, so the order of tables
    /// is not kept.
    pub(super) tables: BTreeMap<u64, (u64, u32)>,
    /// The highest compaction revision that a table was written with.
    pub(super) compacted: i64,
    /// The log's checkpoint.
    pub(super) log: Option<Bytes>,
    /// The replicated state that the tables correspond to, as JSON.
    pub(super) state: Option<Bytes>,
}

impl Manifest {
    /// Reads the manifest that `CURRENT` names. A last edit that was torn is ignored.
    pub(super) fn read(disk: &dyn Disk) -> Result<Manifest> {
        let current = OldFile::open(disk, "CURRENT")?;
        let number = parse_current(&current.read(0, CURRENT_BYTES_MAX)?);
        let number = number.ok_or_else(|| current.corrupt(0, "checksum mismatch"))?;
        let file = OldFile::open(disk, &format!("MANIFEST-{number:08}"))?;
        let bytes = file.read(0, file.len)?;
        let header = Fields::sealed(&bytes, b"KMAN", HEADER_LEN);
        if header.and_then(|mut header| header.u32().zip(header.u64())) != Some((1, number)) {
            return Err(file.corrupt(0, "invalid format 1 manifest header"));
        }
        let mut manifest = Manifest { name: file.name.clone(), ..Manifest::default() };
        let mut at = HEADER_LEN;
        for seq in 1.. {
            // `CURRENT` names a manifest only once its first edit is sealed.
            let Some(body) = edit_body(&bytes, at, seq) else {
                if seq == 1 || was_durable(&bytes, at, seq) {
                    return Err(file.corrupt(at as u64, "manifest edit checksum mismatch"));
                }
                break;
            };
            let end = at + EDIT_HEADER_LEN + body.len();
            manifest
                .apply(Fields(body))
                .ok_or_else(|| file.corrupt(at as u64, "failed to decode manifest edit"))?;
            if seal_seq(&bytes, end) != Some(seq) {
                if seq == 1 || was_durable(&bytes, end, seq + 1) {
                    return Err(file.corrupt(end as u64, "manifest seal checksum mismatch"));
                }
                break;
            }
            at = end + SEAL_LEN;
        }
        Ok(manifest)
    }

    fn apply(&mut self, mut edit: Fields) -> Option<()> {
        let flags = edit.u8().filter(|flags| *flags <= HAS_LOG | HAS_STATE)?;
        let _next_uid = edit.varint()?;
        self.compacted = self.compacted.max(edit.zigzag()?);
        for _ in 0..edit.varint()? {
            self.tables.remove(&edit.varint()?);
        }
        for _ in 0..edit.varint()? {
            self.tables.insert(edit.varint()?, (edit.varint()?, edit.u32()?));
        }
        if flags & HAS_LOG != 0 {
            self.log = Some(edit.string()?);
        }
        if flags & HAS_STATE != 0 {
            // The state repeats the revision and the raft index.
            let _revision = edit.zigzag()?;
            for _ in 0..edit.varint()? {
                let _group_and_index = (edit.varint()?, edit.varint()?);
            }
            self.state = Some(edit.string()?);
        }
        edit.0.is_empty().then_some(())
    }
}

fn parse_current(bytes: &[u8]) -> Option<u64> {
    let (text, crc) = std::str::from_utf8(bytes).ok()?.rsplit_once(' ')?;
    let number = text.strip_prefix("keelson MANIFEST-")?.parse().ok()?;
    (crc == format!("{:08x}\n", crc32fast::hash(text.as_bytes()))).then_some(number)
}

/// Length, seq and checksum of the edit at `at`.
fn edit_header(bytes: &Bytes, at: usize) -> Option<(u32, u64, u32)> {
    let mut header = Fields::sealed(&bytes.slice(at..), b"EDIT", EDIT_HEADER_LEN)?;
    Some((header.u32()?, header.u64()?, header.u32()?))
}

fn edit_body(bytes: &Bytes, at: usize, seq: u64) -> Option<Bytes> {
    let (len, found, crc) = edit_header(bytes, at)?;
    let body = Fields(bytes.slice(at + EDIT_HEADER_LEN..)).take(len.into())?;
    (found == seq && crc32fast::hash(&body) == crc).then_some(body)
}

fn seal_seq(bytes: &Bytes, at: usize) -> Option<u64> {
    Fields::sealed(&bytes.slice(at..), b"SEAL", SEAL_LEN)?.u64()
}

/// Whether edit `seq` was durable: its seal, or any later record, appears at or after offset `from`.
fn was_durable(bytes: &Bytes, from: usize, seq: u64) -> bool {
    (from..bytes.len()).any(|at| {
        seal_seq(bytes, at).is_some_and(|found| found >= seq)
            || edit_header(bytes, at).is_some_and(|(_, found, _)| found > seq)
    })
}
