//! Reads the log of format 1: finds its segments and its end, and returns the entries that were not flushed
//! to tables.
//!
//! A frame that is not intact is treated as a write torn by a crash, and ends the log. It is corruption
//! instead if there is proof that it was once durable. The proof may be in a later frame header, the next
//! segment, the manifest's checkpoint, or the file `LOG-END`. These are the rules of release c6e6d92.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::disk::Disk;
use engine::{Error, Result};
use sorted::DynSort as _;

use super::fields::{Extent, Fields, OldFile, corrupt};
use super::manifest::Manifest;
use super::segment::{FIRST_FRAME, Record, Segment};

const LOG_END: &str = "LOG-END";
const KIND_ENTRY: u8 = 1;
const KIND_VOTE: u8 = 3;
const KIND_TRUNCATE: u8 = 4;

/// The log of a format 1 store.
#[derive(Debug)]
pub(super) struct Log {
    /// The log's segments, by uid.
    segments: BTreeMap<u32, Segment>,
    /// The entries after the last flush, in order, with their segment's uid.
    pub(super) tail: Vec<(u32, Record)>,
}

impl Log {
    /// Reads every frame of every live segment. `applied` is the raft index up to which the tables hold the
    /// entries.
    pub(super) fn read(disk: &dyn Disk, manifest: &Manifest, applied: u64) -> Result<Log> {
        let checkpoint = match &manifest.log {
            None => Checkpoint { next_uid: 1, ..Checkpoint::default() },
            Some(bytes) => Checkpoint::decode(Fields(bytes.clone()))
                .ok_or_else(|| corrupt(&manifest.name, 0, "failed to decode log checkpoint"))?,
        };
        let known = LogEnd::read(disk)?;
        let (segments, torn) = survey(disk, &checkpoint, &known)?;
        let mut tail: Vec<(u32, Record)> = Vec::new();
        let truncate = |tail: &mut Vec<(u32, Record)>, index: u64| {
            tail.truncate(tail.partition_point(|(_, entry)| entry.index < index));
        };
        let mut cuts = checkpoint.cuts.iter().peekable();
        for (&uid, segment) in &segments {
            while let Some((_, index)) = cuts.next_if(|(cut_uid, _)| *cut_uid <= uid) {
                truncate(&mut tail, *index);
            }
            let mut unknown = None;
            let end = segment.scan(u64::MAX, |record| match record.kind {
                KIND_ENTRY | KIND_TRUNCATE => {
                    truncate(&mut tail, record.index);
                    if record.kind == KIND_ENTRY && record.index > applied {
                        tail.push((uid, record));
                    }
                }
                KIND_VOTE => {}
                _ => unknown = Some(record.body.offset),
            })?;
            if let Some(offset) = unknown {
                return Err(segment.file.corrupt(offset, "unknown record type"));
            }
            let is_newest = segments.keys().next_back() == Some(&uid);
            let next = uid.checked_add(1).and_then(|next| segments.get(&next));
            let successor = if is_newest { torn.as_ref() } else { next };
            let durable_seq = checkpoint
                .last_seq(uid)
                .max(successor.map_or(0, |successor| successor.first_seq - 1))
                .max(if is_newest { known.durable_seq } else { 0 });
            if end.next_seq <= durable_seq || is_newest && segment.proves_durable(end.offset, end.next_seq)? {
                return Err(segment.file.corrupt(end.offset, "frame checksum mismatch"));
            }
            if next.is_some_and(|next| next.first_seq != end.next_seq) {
                return Err(segment
                    .file
                    .corrupt(end.offset, "frame sequence does not continue in the next segment"));
            }
            // A footer is written only once the next segment has a durable frame.
            if is_newest && end.is_footer {
                return Err(match &torn {
                    Some(torn) => torn.file.corrupt(0, "segment header or first frame checksum mismatch"),
                    None => segment.file.corrupt(0, "next segment is missing"),
                });
            }
        }
        if let Some(((uid, entry), _)) =
            tail.iter().zip(applied + 1..).find(|((_, it), want)| it.index != *want)
        {
            return Err(segments[uid].file.corrupt(entry.body.offset, "preceding entries are missing"));
        }
        Ok(Log { segments, tail })
    }

    pub(super) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// The file of a live segment.
    pub(super) fn file(&self, uid: u32) -> Option<&OldFile> {
        self.segments.get(&uid).map(|segment| &segment.file)
    }

    /// Reads the body of an entry of [`Log::tail`].
    pub(super) fn body(&self, uid: u32, body: Extent) -> Result<(&OldFile, Bytes)> {
        let file = &self.segments[&uid].file;
        Ok((file, file.verified(body, "entry checksum mismatch")?))
    }
}

/// Finds the live segments, and the following segment if its first write was torn.
fn survey(
    disk: &dyn Disk,
    checkpoint: &Checkpoint,
    known: &LogEnd,
) -> Result<(BTreeMap<u32, Segment>, Option<Segment>)> {
    for &(slot, len) in &known.files {
        let file = OldFile::open(disk, &file_name(slot))?;
        if file.len < len {
            return Err(file.corrupt(file.len, "file is truncated"));
        }
    }
    let mut live = BTreeMap::new();
    for listed in &checkpoint.segments {
        let file = OldFile::open(disk, &file_name(listed.slot))?;
        let is_listed =
            |it: &Segment| it.has_header && (it.uid, it.incarnation) == (listed.uid, listed.incarnation);
        let segment = Segment::of(&file)?.into_iter().find(is_listed);
        live.insert(listed.uid, segment.ok_or_else(|| file.corrupt(0, "segment header checksum mismatch"))?);
    }
    let mut newer = Vec::new();
    for name in disk.list().map_err(|error| Error::io("data directory", &error))? {
        let slot = name.strip_suffix(".seg").and_then(|slot| slot.parse().ok());
        if slot.is_some_and(|slot| file_name(slot) == name) {
            let uses = Segment::of(&OldFile::open(disk, &name)?)?;
            newer.extend(uses.into_iter().filter(|segment| segment.uid >= checkpoint.next_uid));
        }
    }
    newer.dyn_sort_by_key(|segment| (segment.uid, segment.first_seq));
    let (mut next_uid, mut torn) = (checkpoint.next_uid, None::<Segment>);
    for segment in newer {
        let Segment { file, uid, first_seq, has_header, .. } = &segment;
        if *uid > next_uid {
            return Err(match torn.filter(|torn| torn.uid == next_uid) {
                Some(torn) => torn.file.corrupt(0, "segment header or first frame checksum mismatch"),
                None => file.corrupt(0, "previous segment is missing"),
            });
        }
        // The header and the first frame are written and synced together.
        if *has_header && segment.scan(1, |_| {})?.next_seq > *first_seq {
            if *uid < next_uid {
                return Err(file.corrupt(0, "two files have the same segment number"));
            }
            next_uid = next_uid.saturating_add(1);
            live.insert(*uid, segment);
        } else if segment.proves_durable(FIRST_FRAME, *first_seq)? {
            let offset = if *has_header { FIRST_FRAME } else { 0 };
            return Err(file.corrupt(offset, "segment header or first frame checksum mismatch"));
        } else {
            torn = Some(segment);
        }
    }
    if known.newest_uid >= next_uid {
        let name = file_name(known.newest_slot);
        return Err(corrupt(&name, 0, "segment header or first frame checksum mismatch"));
    }
    Ok((live, torn.filter(|torn| torn.uid == next_uid)))
}

fn file_name(slot: u32) -> String {
    format!("{slot:08}.seg")
}

/// The manifest's record of the log.
#[derive(Debug, Default)]
struct Checkpoint {
    /// Segments from this uid on were started after the checkpoint.
    next_uid: u32,
    durable_seq: u64,
    segments: Vec<Listed>,
    /// The log's truncations, sorted. Each is the uid of the segment that recorded it, and the first raft
    /// index that it removed.
    cuts: Vec<(u32, u64)>,
}

#[derive(Debug)]
struct Listed {
    uid: u32,
    slot: u32,
    incarnation: u64,
    /// Sequence number of the segment's last frame; 0 if the segment was not full.
    last_seq: u64,
}

impl Checkpoint {
    fn decode(mut it: Fields) -> Option<Checkpoint> {
        it.u32().filter(|format| *format == 1)?;
        let mut checkpoint =
            Checkpoint { next_uid: it.u32()?, durable_seq: it.u64()?, ..Checkpoint::default() };
        let (segments, groups, cuts) = (it.u32()?, it.u32()?, it.u32()?);
        for _ in 0..segments {
            let listed =
                Listed { uid: it.u32()?, slot: it.u32()?, incarnation: it.u64()?, last_seq: it.u64()? };
            checkpoint.segments.push(listed);
        }
        for _ in 0..groups {
            let (_group, vote_len, _purged) = (it.u32()?, it.u32()?, it.take(16)?);
            it.take(if vote_len == u32::MAX { 0 } else { vote_len.into() })?;
        }
        for _ in 0..cuts {
            let (uid, _group, index) = (it.u32()?, it.u32()?, it.u64()?);
            checkpoint.cuts.push((uid, index));
        }
        checkpoint.cuts.dyn_sort();
        it.0.is_empty().then_some(checkpoint)
    }

    /// The sequence number of the last frame known to be in segment `uid`; 0 if none is known.
    fn last_seq(&self, uid: u32) -> u64 {
        if uid.checked_add(1) == Some(self.next_uid) {
            return self.durable_seq;
        }
        self.segments.iter().find(|listed| listed.uid == uid).map_or(0, |listed| listed.last_seq)
    }
}

/// The newest record of `LOG-END`: a lower bound on the end of the log.
#[derive(Debug)]
struct LogEnd {
    generation: u64,
    durable_seq: u64,
    /// The uid of the segment with the last recorded frame; 0 if there is none.
    newest_uid: u32,
    newest_slot: u32,
    /// Slot and minimum length of the files that must exist.
    files: Vec<(u32, u64)>,
}

impl LogEnd {
    fn read(disk: &dyn Disk) -> Result<LogEnd> {
        let file = OldFile::open(disk, LOG_END)?;
        let records = [file.read(0, 512)?, file.read(4096, 512)?];
        let newest = records.iter().filter_map(LogEnd::decode).max_by_key(|record| record.generation);
        newest.ok_or_else(|| file.corrupt(0, "has no intact record of format 1"))
    }

    fn decode(bytes: &Bytes) -> Option<LogEnd> {
        let count = usize::from(*bytes.get(40)?);
        let mut it = Fields::sealed(bytes, b"KEOL", 48 + 16 * count)?;
        it.u32().filter(|format| *format == 1)?;
        let (generation, durable_seq, newest_uid) = (it.u64()?, it.u64()?, it.u32()?);
        let newest = (it.u32()?, it.u64()?);
        let mut files = Vec::from_iter((newest_uid > 0).then_some(newest));
        for _ in 0..it.u32()? {
            let (slot, _zero, len) = (it.u32()?, it.u32()?, it.u64()?);
            files.push((slot, len));
        }
        Some(LogEnd { generation, durable_seq, newest_uid, newest_slot: newest.0, files })
    }
}
