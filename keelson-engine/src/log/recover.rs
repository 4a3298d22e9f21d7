//! Opening: what is in the segments, and whether anything durable is missing.
//!
//! After the survey (`survey`) two steps; nothing is written before the second:
//! 1. *Replay*, oldest first: footers, or frames where there is none. Each segment must reach as far as what
//!    follows says it did: the next segment's header, the checkpoint, a mark.
//! 2. *Repair.* A segment whose first write was torn is none: its beginning is zeroed. The last frame is
//!    written again, since only the cache may have it, and behind it a mark, over whatever a torn frame left
//!    there: so what was found torn once is never found whole later. `LOG-END` gets a new record.

use super::checkpoint::{Cut, LogCheckpoint};
use super::footer::{self, FooterGroup};
use super::format::{FRAME_HEADER, FrameHeader, HEADER_PAGE, SEAL_AT, Seal, SegmentHeader};
use super::index::{Index, Place, Summary};
use super::intact::IntactRecords;
use super::pool::{Pool, PoolFile};
use super::prepare::{Preparation, write_mark};
use super::reserve::Reserve;
use super::scan::{self, Scanned};
use super::segment::{Sealed, Segment, Segments};
use super::state::{Filling, State, ranges};
use super::survey::{FoundSegment, Survey, corrupt};
use super::trim::is_oversized;
use super::window::Window;
use super::witness::{self, Facts, LOG_END, Witness};
use super::{GroupId, Kind, Log, LogOptions};
use crate::damages::Damages;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::keep::Keeper;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};

/// How far behind an invalid frame header the frame's records are searched, bytes.
const TORN_SEARCH_BYTES: u64 = 16 << 10;

/// The last write of a log, which [`Log::open`] found incomplete or corrupt and discarded. If a crash
/// interrupted it, it was never acknowledged. If it was corrupted after its sync, its records are lost.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TornTail {
    /// Name of the segment file.
    pub file: String,
    /// Offset of the write's frame in the file.
    pub offset: u64,
    /// Length of the frame's records, bytes; `None` if its header is invalid.
    pub bytes: Option<u32>,
}

impl TornTail {
    /// Describes the invalid frame `seq`, which belongs at `offset`.
    fn read(place: &PoolFile, offset: u64, seq: u64) -> Result<TornTail> {
        let mut window = Window::new(place.file.as_ref(), place.len, 0, 0);
        let header = window.get(offset, FRAME_HEADER).map_err(|error| Error::io(&place.name, &error))?;
        let header = header.and_then(FrameHeader::decode).filter(|it| it.flags == 0 && it.seq == seq);
        Ok(TornTail { file: place.name.clone(), offset, bytes: header.map(|it| it.len) })
    }
}

/// What a start finds.
pub(super) struct Judged {
    found: witness::Found,
    /// Segments whose first write was torn.
    torn: Vec<PoolFile>,
    pub(super) free: Vec<PoolFile>,
    pub(super) next_uid: u32,
    pool: Arc<Pool>,
    replay: Replay,
}

impl Judged {
    /// The frame up to which `LOG-END` knows all to be durable.
    pub(super) fn noted_seq(&self) -> u64 {
        self.found.facts.durable_seq
    }

    pub(super) fn into_index(self) -> Index {
        self.replay.finish(self.next_uid).index
    }

    /// The live segments and the index of what is in them.
    pub(super) fn segments(&self) -> (&Segments, &Index) {
        (&self.replay.segments, &self.replay.state.index)
    }
}

/// How far the log on a disk reaches.
pub(crate) struct LogExtent(State);

impl LogExtent {
    /// Reads what [`Log::open`] reads, with the same errors, and changes nothing.
    pub(crate) fn read(disk: &dyn Disk, checkpoint: Option<&LogCheckpoint>) -> Result<Self> {
        Ok(LogExtent(judge(disk, &LogOptions::default(), checkpoint)?.replay.state))
    }

    /// Whether the log knows the group, and its last entry is below `index`.
    pub(crate) fn ends_before_entry(&self, group: GroupId, index: u64) -> bool {
        self.0.index.bounds(group).is_some_and(|bounds| bounds.last.1 < index)
    }

    /// Whether the log knows the group, and lacks its entry `index`.
    pub(crate) fn lacks_entry(&self, group: GroupId, index: u64) -> bool {
        self.0.index.bounds(group).is_some() && self.0.index.run(group, index).is_none()
    }

    /// Whether the log lacks a frame that was durable at `checkpoint`.
    pub(crate) fn ends_before_checkpoint(&self, checkpoint: &LogCheckpoint) -> bool {
        self.0.durable.seq < checkpoint.durable_seq
    }
}

/// Reads everything and judges it; changes nothing.
pub(super) fn judge(
    disk: &dyn Disk,
    options: &LogOptions,
    checkpoint: Option<&LogCheckpoint>,
) -> Result<Judged> {
    let Some(found) = witness::read(disk)? else {
        let reason = "file is missing or has no intact record";
        return Err(Error::Corrupt { file: LOG_END.to_owned(), offset: 0, reason });
    };
    let Survey { live, torn, free, torn_first_seq, next_uid, next_slot } =
        Survey::new(disk, checkpoint, &found.facts)?;
    let pool = Arc::new(Pool::new(u64::from(options.segment_bytes), options.pool_files, next_slot));
    let state = State::new(options.clone(), pool.clone());
    let mut replay = Replay::new(state, checkpoint, found.facts.clone());
    replay.segments(live, torn.first().zip(torn_first_seq))?;
    Ok(Judged { found, torn, free, next_uid, pool, replay })
}

pub(super) fn open(
    disk: Arc<dyn Disk>,
    options: LogOptions,
    checkpoint: Option<&LogCheckpoint>,
) -> Result<Log> {
    let judged = judge(disk.as_ref(), &options, checkpoint)?;
    let Judged { found, torn, free, next_uid, pool, mut replay } = judged;
    let torn_tail = replay.torn_tail(&torn)?;
    if let Some(TornTail { file, offset, .. }) = &torn_tail {
        ::log::warn!("discarding a torn or corrupt write at the end of the log: {file}, offset {offset}");
    }
    if let Some(end) = &replay.end {
        let (file, name) = end.segment.readable()?;
        if file.is_write_protected().map_err(|error| Error::io(name, &error))? {
            // Only this segment needs write access. Without it, fail now instead of at the first commit.
            disk.open(name).map_err(|error| Error::io(name, &error))?;
        }
        end.make_durable(replay.known_durable.max(found.facts.durable_seq))?;
    }
    for place in &torn {
        erase(place)?;
    }
    disk.sync_dir().map_err(|error| Error::io("data directory", &error))?;
    let untrimmed = std::mem::take(&mut replay.untrimmed);
    let state = replay.finish(next_uid);
    for mut place in torn.into_iter().chain(free) {
        place.name_durable = true;
        pool.put(place);
    }
    let (durable_seq, newest) = state.newest();
    let witness = Witness::resume(found, Facts { durable_seq, newest, ..Facts::default() })?;
    let reserve = Reserve::open(Arc::clone(&disk), options.reserve_bytes)?;
    Ok(Log {
        disk,
        reserve,
        options,
        pool,
        preparation: Mutex::new(Preparation::new(state.durable.seq, untrimmed)),
        state: Mutex::new(state),
        released: Keeper::default(),
        committing: Mutex::default(),
        witness: Mutex::new(witness),
        durable: AtomicU64::new(0),
        poison: OnceLock::new(),
        counters: super::Counters::default(),
        damages: Damages::default(),
        torn_tail,
    })
}

/// The index as it grows from segment to segment.
struct Replay {
    state: State,
    checkpoint: Option<LogCheckpoint>,
    /// Highest frame that the checkpoint knows.
    known_durable: u64,
    /// What `LOG-END` knows.
    facts: Facts,
    /// Truncations of the checkpoint that no segment has been reached for, oldest first.
    cuts: Vec<Cut>,
    votes: BTreeMap<GroupId, Bytes>,
    segments: Segments,
    /// Segments whose files go on after their footers.
    untrimmed: VecDeque<Weak<Segment>>,
    end: Option<LogEnd>,
}

/// The newest segment, where appending goes on.
struct LogEnd {
    segment: Arc<Segment>,
    header: SegmentHeader,
    scanned: Scanned,
    summary: Summary,
}

impl Replay {
    fn new(mut state: State, checkpoint: Option<&LogCheckpoint>, facts: Facts) -> Self {
        let mut votes = BTreeMap::new();
        let mut cuts = Vec::new();
        if let Some(checkpoint) = checkpoint {
            for group in &checkpoint.groups {
                state.index.purge(group.group, group.purged.0, group.purged.1);
                votes.extend(group.vote.clone().map(|vote| (group.group, vote)));
            }
            cuts.clone_from(&checkpoint.cuts);
            cuts.sort_by_key(|cut| cut.uid);
        }
        let known_durable = checkpoint.map_or(0, |checkpoint| checkpoint.durable_seq);
        state.durable.seq = known_durable;
        let (checkpoint, segments) = (checkpoint.cloned(), Segments::new());
        Replay {
            state,
            checkpoint,
            known_durable,
            facts,
            cuts,
            votes,
            segments,
            untrimmed: VecDeque::new(),
            end: None,
        }
    }

    /// Replays all segments, oldest first. `torn` is one behind them whose first write was torn, and the
    /// frame that it would have begun with.
    fn segments(&mut self, live: Vec<FoundSegment>, torn: Option<(&PoolFile, u64)>) -> Result<()> {
        let headers: Vec<SegmentHeader> = live.iter().map(|found| found.header).collect();
        for (number, found) in live.into_iter().enumerate() {
            let FoundSegment { place, page, header } = found;
            let newest = number + 1 == headers.len();
            let next = headers.get(number + 1).filter(|next| next.uid == header.uid + 1);
            let begun_seq = if newest { torn.map(|torn| torn.1) } else { next.map(|next| next.first_seq) };
            self.cut_before(header.uid);

            let segment = Arc::new(Segment::new(header.uid, header.incarnation, self.state.pool().clone()));
            segment.bind(place.clone());
            self.segments.insert(header.uid, segment.clone());
            let mut known =
                self.known_last_seq(header.uid).max(begun_seq.map_or(0, |seq| seq.saturating_sub(1)));
            if newest {
                known = known.max(self.facts.durable_seq);
            }
            let (last_seq, sealed) = match read_footer(&place, &page, &header)? {
                Some(footer) => (self.footer(&segment, footer), true),
                None => self.frames(&segment, &place, &header, known, newest)?,
            };
            if sealed && newest {
                // A footer is written only when the next segment has a durable frame.
                return Err(match torn {
                    Some((damaged, _)) => corrupt(damaged, HEADER_PAGE, "invalid frame"),
                    None => corrupt(&place, 0, "next segment is missing"),
                });
            }
            // A torn one may be long out of date, if it was erased in the cache alone and a sync failed.
            if last_seq < known || next.is_some_and(|next| next.first_seq != last_seq + 1) {
                return Err(corrupt(
                    &place,
                    segment.durable_end(),
                    "frame sequence does not continue in the next segment",
                ));
            }
            self.state.durable.seq = last_seq.max(self.state.durable.seq);
            self.state.durable.uid = header.uid;
            let told = self.facts.files().find(|file| file.slot == place.slot);
            self.state.durable.file_len = segment.durable_end().max(told.map_or(0, |file| file.len));
        }
        Ok(())
    }

    /// Applies the truncations that the checkpoint knows of segments up to `uid`, which may be gone.
    fn cut_before(&mut self, uid: u32) {
        let due = self.cuts.partition_point(|cut| cut.uid <= uid);
        for Cut { uid, group, index } in self.cuts.drain(..due) {
            self.state.index.cut(group, index);
            self.state.durable.cut(uid, group, index);
        }
    }

    /// The last frame that the checkpoint says was in the segment `uid`; 0 if it does not know.
    fn known_last_seq(&self, uid: u32) -> u64 {
        let Some(checkpoint) = &self.checkpoint else { return 0 };
        if uid + 1 == checkpoint.next_uid {
            return checkpoint.durable_seq;
        }
        checkpoint.last_seq(uid)
    }

    /// Takes in a footer; returns the segment's last seq.
    fn footer(&mut self, segment: &Arc<Segment>, (offset, last_seq, groups): Footer) -> u64 {
        segment.set_durable_end(offset);
        let len = offset + (FRAME_HEADER + footer::encode(&groups).len()) as u64;
        if segment.place().is_some_and(|place| is_oversized(place.len, len)) {
            self.untrimmed.push_back(Arc::downgrade(segment));
        }
        segment.seal(Sealed { last_seq, len, groups: ranges(&groups) });
        for FooterGroup { group, cut, vote, runs } in groups {
            if let Some(cut) = cut {
                self.state.durable.cut(segment.uid(), group, cut);
            }
            if let Some((seq, vote)) = vote
                && seq > self.known_durable
            {
                self.votes.insert(group, vote);
            }
            self.state.index.restore(group, cut, runs);
        }
        last_seq
    }

    /// Takes in the frames of a segment, which must reach to `known` at least; returns its last seq and
    /// whether a footer follows.
    fn frames(
        &mut self,
        segment: &Arc<Segment>,
        place: &PoolFile,
        header: &SegmentHeader,
        known: u64,
        newest: bool,
    ) -> Result<(u64, bool)> {
        let mut summary = Summary::default();
        let scanned = scan::frames(place, header, |seq, record| {
            let at = Place { segment: header.uid, seq, offset: record.offset };
            let head = record.head;
            let what = (head.kind, head.group, head.term, head.index);
            if let Some(cut) = self.state.index.record(&mut summary, at, what, record.body) {
                self.state.durable.cut(header.uid, head.group, cut);
            }
            if head.kind == Kind::Vote && seq > self.known_durable {
                self.votes.insert(head.group, Bytes::copy_from_slice(record.body));
            }
        })?;
        let last_seq = scanned.next_seq - 1;
        let identity = (header.uid, header.incarnation);
        if last_seq < known || newest && scan::proves_durable(place, identity, scanned.end, scanned.next_seq)?
        {
            return Err(corrupt(place, scanned.end, "invalid frame"));
        }
        let sealed = scanned.footer;
        segment.set_durable_end(scanned.last.map_or(HEADER_PAGE, |(_, end)| end));
        if newest {
            self.end = Some(LogEnd { segment: segment.clone(), header: *header, scanned, summary });
        } else {
            self.state.seal(segment, scanned.end, last_seq, &summary);
        }
        Ok((last_seq, sealed))
    }

    /// The write that follows the last intact frame: in one of the `torn` segments, or in the newest.
    fn torn_tail(&self, torn: &[PoolFile]) -> Result<Option<TornTail>> {
        let seq = self.state.durable.seq + 1;
        if let Some(place) = torn.first() {
            return TornTail::read(place, HEADER_PAGE, seq).map(Some);
        }
        let Some(LogEnd { segment, header, scanned, .. }) = &self.end else { return Ok(None) };
        let Some(place) = segment.place().filter(|_| !scanned.marked) else { return Ok(None) };
        let tail = TornTail::read(place, scanned.end, seq)?;
        // Without a frame header, only a record of this incarnation tells a write from a reused file's old bytes.
        let part = scanned.end..scanned.end + TORN_SEARCH_BYTES;
        let records = IntactRecords::new(place.file.as_ref(), header.incarnation, part);
        let has_record = records.and_then(|mut records| Ok(records.next()?.is_some()));
        let has_record = has_record.map_err(|error| Error::io(&place.name, &error))?;
        Ok((tail.bytes.is_some() || has_record).then_some(tail))
    }

    /// The state that appending goes on from.
    fn finish(self, next_uid: u32) -> State {
        let mut state = self.state;
        for (group, vote) in self.votes {
            state.index.set_vote(group, vote.clone());
            state.durable.votes.insert(group, vote);
        }
        let filling = self.end.map(|end| Filling {
            segment: end.segment,
            end: end.scanned.end,
            summary: end.summary,
            capacity: u64::from(state.options().segment_bytes),
            started: true,
        });
        state.resume(self.segments, next_uid, filling);
        state
    }
}

impl LogEnd {
    /// Makes sure that the end of the log is on the disk, not only in a cache, and that nothing behind it can
    /// ever be taken for a frame.
    fn make_durable(&self, known_durable: u64) -> Result<()> {
        let LogEnd { segment, header, scanned, .. } = self;
        let (file, name) = segment.readable()?;
        let failed = |error| Error::io(name, &error);
        if scanned.marked {
            return Ok(());
        }
        if let Some((start, end)) = scanned.last
            && scanned.next_seq - 1 > known_durable
        {
            let mut frame = vec![0; (end - start) as usize];
            file.read_at(start, &mut frame).map_err(failed)?;
            if start == HEADER_PAGE {
                file.write_at(0, &[IoSlice::new(&header.encode()), IoSlice::new(&frame)]).map_err(failed)?;
            } else {
                file.write_at(start, &[IoSlice::new(&frame)]).map_err(failed)?;
            }
            // On disk before the mark says so.
            file.sync().map_err(failed)?;
        }
        match write_mark(segment, scanned.end, scanned.next_seq - 1) {
            Err(Error::Full(_)) => {
                // No room for the whole mark, so there is no whole header of a torn frame either; what there
                // is of one goes.
                let len = file.len().map_err(failed)?.saturating_sub(scanned.end).min(FRAME_HEADER as u64);
                if len > 0 {
                    let zeros = [0; FRAME_HEADER];
                    file.write_at(scanned.end, &[IoSlice::new(&zeros[..len as usize])]).map_err(failed)?;
                }
            }
            other => other?,
        }
        file.sync().map_err(failed)
    }
}

/// Offset, last seq and content of a footer.
type Footer = (u64, u64, Vec<FooterGroup>);

/// The footer, if the segment's first page leads to a whole one.
pub(super) fn read_footer(place: &PoolFile, page: &[u8], header: &SegmentHeader) -> Result<Option<Footer>> {
    let seal = page.get(SEAL_AT as usize..).and_then(Seal::decode);
    let Some(seal) = seal.filter(|it| (it.uid, it.incarnation) == (header.uid, header.incarnation)) else {
        return Ok(None);
    };
    let Some((frame, bytes)) = scan::footer(place, header, seal.footer_at)? else { return Ok(None) };
    let groups = footer::decode(header.uid, &bytes);
    Ok(groups.map(|groups| (seal.footer_at, frame.seq, groups)))
}

/// Zeroes what a torn first write left of a segment, so that it can never be found whole.
fn erase(place: &PoolFile) -> Result<()> {
    let failed = |error| Error::io(&place.name, &error);
    let zeros = [0; HEADER_PAGE as usize + FRAME_HEADER];
    let len = place.len.min(zeros.len() as u64) as usize;
    place.file.write_at(0, &[IoSlice::new(&zeros[..len])]).map_err(failed)?;
    place.file.sync().map_err(failed)
}
