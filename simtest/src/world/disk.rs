//! The disk of a simulated member: a [`MemoryDisk`] that outlives its processes, with faults at chosen
//! operations.
//!
//! FAULTS
//! * A *power cut* at any mutating operation. Each unsynced sector is lost or kept, and some unsynced
//!   directory changes are lost. All further I/O of the process fails.
//! * A *kill* at any mutating operation. The process's writes stay in the page cache, unsynced.
//! * A read, a write or a sync fails.
//! * Bits flip, and are restored later.
//! * The disk fills up.
//! * Syncs report success but do nothing.
//!
//! Latency is not simulated here: the task that runs an engine step sleeps before it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, IoSlice};
use std::sync::Arc;

use engine::disk::{Disk, File, MemoryDisk};
use parking_lot::Mutex;

use super::dice::Dice;
use super::network::{Host, Network};
use super::trace::Trace;

/// The kind of crash that is injected at a disk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cut {
    /// The machine loses power, and may lose unsynced writes.
    Power,
    /// The process is killed. Unsynced writes stay in the page cache.
    Kill,
}

/// A scheduled crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ordered {
    /// Number of mutating disk operations before the crash.
    pub(super) after: u64,
    /// Whether to count only operations during a flush or merge.
    pub(super) in_table: bool,
    /// Whether the crash then waits for an unsynced frame that can tear.
    pub(super) in_frame: bool,
    pub(super) cut: Cut,
    /// The downtime after the crash.
    pub(super) down_ms: u64,
}

impl Ordered {
    /// A crash `after` so many mutating operations of any kind.
    pub(super) fn new(cut: Cut, after: u64, down_ms: u64) -> Ordered {
        Ordered { after, in_table: false, in_frame: false, cut, down_ms }
    }
}

/// The effect of a power cut on unsynced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Damage {
    /// Bytes that were written and not synced.
    pub(super) unsynced_bytes: u64,
    /// Whether a write to the log survived only in part.
    pub(super) torn_frame: bool,
}

/// The world's handle to a disk, through which it injects faults.
#[derive(Debug)]
pub(super) struct Machine {
    memory: MemoryDisk,
    control: Arc<Mutex<Control>>,
    /// Used to disconnect a process at the moment it crashes.
    network: Network,
    host: Host,
    trace: Trace,
}

#[derive(Debug, Default)]
struct Control {
    /// The process that may use the disk; handles of others get errors.
    process: u64,
    /// The scheduled crashes, in order. Only the first counts down. The rest apply to later processes, which
    /// may thus crash during recovery.
    cuts: VecDeque<Ordered>,
    /// How the process ended, once it has.
    ended: Option<Ordered>,
    /// Number of writes, syncs and reads before an injected failure of each.
    fail_write_after: Option<u64>,
    fail_sync_after: Option<u64>,
    fail_read_after: Option<u64>,
    /// Where the last writes to each file went: offset and length, newest last.
    last_writes: BTreeMap<String, Vec<(u64, u64)>>,
    /// The segment that was written to last.
    newest_segment: Option<String>,
    /// The writes to segments that have not been synced.
    unsynced: Vec<Unsynced>,
    /// Whether a table is there that no manifest names yet.
    making_table: bool,
    /// Whether the process has written [`LOG_END`].
    is_log_open: bool,
    /// Whether the pending power cut has waited for a frame to tear.
    ended_in_frame: bool,
    /// Operations that failed since the process began.
    failures: u64,
    /// Whether a full-disk fault is active.
    is_full: bool,
    /// Whether syncs report success without doing anything.
    lies: bool,
    /// The file and offset of each corrupted byte.
    rotten: BTreeSet<(String, u64)>,
    /// Number of reads that returned a corrupted byte.
    rotten_reads: u64,
    /// The file, offset and length of the latest reads, newest last.
    last_reads: VecDeque<(String, u64, u64)>,
}

/// A write to a segment that a power cut may tear.
#[derive(Debug)]
struct Unsynced {
    file: String,
    offset: u64,
    before: Vec<u8>,
    bytes: Vec<u8>,
}

impl Unsynced {
    fn can_tear(&self) -> bool {
        // Only changed bytes count: the log pads some short frames with zeros to the end of a page.
        let pairs = || self.bytes.iter().zip(&self.before);
        let sector = |at: usize| (self.offset + at as u64) / SECTOR_BYTES;
        let first = pairs().position(|(new, old)| new != old);
        let last = pairs().rposition(|(new, old)| new != old);
        first.map(sector) != last.map(sector)
    }

    /// Whether `image` contains only part of this write.
    fn is_torn_in(&self, image: &MemoryDisk) -> bool {
        let mut found = vec![0; self.bytes.len()];
        let read = image.open(&self.file).and_then(|file| file.read_at(self.offset, &mut found));
        read.is_ok() && found != self.bytes && found != self.before
    }
}

/// The number of bytes that a [`MemoryDisk`] writes atomically.
const SECTOR_BYTES: u64 = 512;
/// Number of random crash outcomes to try in search of a torn frame.
const TEAR_TRIES: usize = 16;
/// An open log rereads this file at every maintenance step, and ignores errors. Those reads would absorb the
/// faults aimed at reads.
const LOG_END: &str = "LOG-END";
/// Maximum number of entries for each file in `Control::last_writes`.
const WRITES_REMEMBERED: usize = 3;
/// Maximum length of `Control::last_reads`.
const READS_REMEMBERED: usize = 64;

/// A file, and the start and the end of a range of its bytes.
pub(super) type Extent = (String, u64, u64);

/// A byte in which bits were flipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rot {
    pub(super) file: String,
    pub(super) offset: u64,
    /// The byte and its neighbours before the flip.
    before: Vec<u8>,
    /// The same bytes after the flip.
    after: Vec<u8>,
}

/// Whether a store does not open without the file `name`.
pub(super) fn is_needed_to_open(name: &str) -> bool {
    ["IDENTITY", "CURRENT", "MANIFEST"].iter().any(|start| name.starts_with(start))
}

/// Number of random offsets to try in search of a nonzero byte.
const TRIES: usize = 8;

/// Bytes of context saved on each side of a flip, to detect later that it was overwritten.
const AROUND: u64 = 32;

/// The part of `bytes` within `AROUND` of `offset`.
fn around(bytes: &[u8], offset: u64) -> &[u8] {
    let at = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
    &bytes[at(offset.saturating_sub(AROUND))..at(offset + AROUND)]
}

impl Machine {
    pub(super) fn new(network: Network, host: Host, trace: Trace) -> Machine {
        Machine { memory: MemoryDisk::new(), control: Arc::default(), network, host, trace }
    }

    /// Mounts the disk for a new process, and invalidates the handles of earlier ones.
    pub(super) fn mount(&self) -> Arc<dyn Disk> {
        let mut control = self.control.lock();
        control.process += 1;
        control.ended = None;
        control.fail_write_after = None;
        control.fail_sync_after = None;
        control.fail_read_after = None;
        control.failures = 0;
        control.is_log_open = false;
        let seat = Seat {
            control: Arc::clone(&self.control),
            process: control.process,
            network: self.network.clone(),
            host: self.host,
            trace: self.trace.clone(),
        };
        Arc::new(Mounted { memory: self.memory.clone(), seat: Arc::new(seat) })
    }

    /// Schedules a crash. If one is already pending, this one hits a later process.
    pub(super) fn order(&self, end: Ordered) {
        self.control.lock().cuts.push_back(end);
    }

    /// Schedules a crash ahead of the pending ones.
    pub(super) fn order_first(&self, end: Ordered) {
        self.control.lock().cuts.push_front(end);
    }

    /// Cancels the crash that was ordered as `end`, and returns whether it was still pending.
    pub(super) fn withdraw(&self, end: Ordered) -> bool {
        let cuts = &mut self.control.lock().cuts;
        let place = cuts.iter().position(|it| Ordered { after: end.after, ..*it } == end);
        place.and_then(|place| cuts.remove(place)).is_some()
    }

    /// How the process ended at an operation of the disk, if it did.
    pub(super) fn ended(&self) -> Option<Ordered> {
        self.control.lock().ended
    }

    /// Cancels all pending crashes and I/O errors.
    pub(super) fn calm(&self) {
        let mut control = self.control.lock();
        control.cuts.clear();
        (control.fail_write_after, control.fail_sync_after, control.fail_read_after) = (None, None, None);
    }

    /// Invalidates the handles of the current process, so that its leftover tasks cannot write.
    pub(super) fn unmount(&self) {
        let mut control = self.control.lock();
        control.process += 1;
        control.ended = None;
    }

    /// The machine loses its power. The process must be unmounted.
    ///
    /// Only a write that spans sectors can be torn, and most outcomes keep or lose it whole. So a power cut
    /// that waited for such a write, and two in three of the others, choose an outcome with a torn frame, if
    /// they find one.
    pub(super) fn crash(&mut self, seed: u64) -> Damage {
        let unsynced_bytes = self.memory.unsynced_bytes();
        let free = self.memory.free_bytes().unwrap_or(0);
        let unsynced = std::mem::take(&mut self.control.lock().unsynced);
        let is_torn = |image: &MemoryDisk| unsynced.iter().any(|write| write.is_torn_in(image));
        let mut dice = Dice::new(seed);
        let is_aimed = std::mem::take(&mut self.control.lock().ended_in_frame);
        let tries = if !unsynced.iter().any(Unsynced::can_tear) || (!is_aimed && dice.one_in(3)) {
            0
        } else {
            TEAR_TRIES
        };
        let torn = (0..tries).map(|_| self.memory.crash(dice.draw())).find(is_torn);
        self.memory = torn.unwrap_or_else(|| self.memory.crash(seed));
        if self.control.lock().is_full {
            self.memory.set_room(free);
        }
        Damage { unsynced_bytes, torn_frame: is_torn(&self.memory) }
    }

    /// Fails one write, after `writes` more have succeeded.
    pub(super) fn fail_write_after(&self, writes: u64) {
        self.control.lock().fail_write_after = Some(writes);
    }

    /// Fails one sync, after `syncs` more have succeeded.
    pub(super) fn fail_sync_after(&self, syncs: u64) {
        self.control.lock().fail_sync_after = Some(syncs);
    }

    /// Fails one read, after `reads` more have succeeded.
    pub(super) fn fail_read_after(&self, reads: u64) {
        self.control.lock().fail_read_after = Some(reads);
    }

    /// Limits the free space to `room_bytes`. `None` removes the limit.
    pub(super) fn set_room(&self, room_bytes: Option<u64>) {
        self.control.lock().is_full = room_bytes.is_some();
        match room_bytes {
            Some(bytes) => self.memory.set_room(bytes),
            None => self.memory.set_free_bytes(None),
        }
    }

    /// Sets whether syncs report success without doing anything.
    pub(super) fn set_lying(&self, lies: bool) {
        self.control.lock().lies = lies;
    }

    /// Operations that failed since the process began.
    pub(super) fn failures(&self) -> u64 {
        self.control.lock().failures
    }

    /// Whether a table is there that no manifest names yet: a flush or a merge is under way.
    pub(super) fn is_making_table(&self) -> bool {
        self.control.lock().making_table
    }

    /// Direct access to the files, bypassing fault injection.
    pub(super) fn contents(&self) -> Arc<dyn Disk> {
        Arc::new(self.memory.clone())
    }

    /// Flips bits in one file, if there is a suitable one. Avoids the tail of the log, where corruption is
    /// indistinguishable from a torn write.
    ///
    /// Half the time it picks recently read bytes. Those are likely to be read again, and corruption that is
    /// never read tests nothing. `is_fatal` picks a file without which a store does not open.
    pub(super) fn rot(&self, bits: u64, is_fatal: bool, dice: &mut Dice) -> Vec<Rot> {
        let control = self.control.lock();
        let mut places: Vec<Extent> = Vec::new();
        for name in self.memory.list().unwrap_or_default() {
            let len = self.memory.file_bytes(&name).map_or(0, |bytes| bytes.len() as u64);
            let is_newest = control.newest_segment.as_ref() == Some(&name);
            // Skip the last writes of an append-only file, where corruption would look like a torn write.
            let grows = is_newest || name.starts_with("MANIFEST");
            let end = match control.last_writes.get(&name) {
                Some(writes) if grows => {
                    writes.iter().map(|(offset, _)| *offset).min().unwrap_or(len).min(len)
                }
                _ => len,
            };
            if end > 0 {
                places.push((name, 0, end));
            }
        }
        let is_there = |(file, offset, len): &&(String, u64, u64)| {
            places.iter().any(|(name, _, end)| name == file && offset + len <= *end)
        };
        let read: Vec<_> = control.last_reads.iter().filter(is_there).cloned().collect();
        if is_fatal {
            places.retain(|(name, ..)| is_needed_to_open(name));
        } else if !read.is_empty() && dice.one_in(2) {
            places = read.into_iter().map(|(file, offset, len)| (file, offset, offset + len)).collect();
        }
        drop(control);
        self.rot_in(places, bits, dice)
    }

    /// Flips bits in one of `places`; none if there is no place.
    pub(super) fn rot_in(&self, mut places: Vec<Extent>, bits: u64, dice: &mut Dice) -> Vec<Rot> {
        if places.is_empty() {
            return Vec::new();
        }
        let place = dice.between(0, places.len() as u64 - 1) as usize;
        let (file, start, end) = places.swap_remove(place);
        let Some(before) = self.memory.file_bytes(&file) else { return Vec::new() };
        let flip = |_| {
            // Prefer a nonzero byte, since zeros are mostly unused space.
            let draws = (0..TRIES).map(|_| dice.between(start, end - 1));
            let offset =
                draws.reduce(|found, next| if before[found as usize] == 0 { next } else { found })?;
            let bit = dice.between(0, 7) as u8;
            self.memory.flip_bit(&file, offset, bit);
            Some(offset)
        };
        let flipped: BTreeSet<u64> = (0..bits).filter_map(flip).collect();
        let Some(after) = self.memory.file_bytes(&file) else { return Vec::new() };
        let rot = |offset| Rot {
            file: file.clone(),
            offset,
            before: around(&before, offset).to_vec(),
            after: around(&after, offset).to_vec(),
        };
        let rots: Vec<Rot> = flipped.into_iter().map(rot).collect();
        self.control.lock().rotten.extend(rots.iter().map(|rot| (rot.file.clone(), rot.offset)));
        rots
    }

    /// Returns and resets the number of reads that hit a corrupted byte, including those during recovery.
    pub(super) fn rotten_reads(&self) -> u64 {
        std::mem::take(&mut self.control.lock().rotten_reads)
    }

    /// Restores a flipped byte, unless it was overwritten. The member may already have repaired some
    /// neighbouring bytes, or moved the end of the file. The machine must be off, with nothing unsynced.
    pub(super) fn mend(&self, rot: &Rot) {
        self.control.lock().rotten.remove(&(rot.file.clone(), rot.offset));
        let Some(bytes) = self.memory.file_bytes(&rot.file) else { return };
        let found = around(&bytes, rot.offset);
        let mut places = found.iter().zip(rot.before.iter().zip(&rot.after));
        let at = rot.offset.min(AROUND) as usize;
        if at < found.len() && places.all(|(found, (before, after))| found == before || found == after) {
            let wrong = found[at] ^ rot.before[at];
            (0..8)
                .filter(|bit| wrong & (1 << bit) != 0)
                .for_each(|bit| self.memory.flip_bit(&rot.file, rot.offset, bit));
        }
    }
}

/// One process's handle to the disk, with fault injection.
#[derive(Debug)]
struct Mounted {
    memory: MemoryDisk,
    seat: Arc<Seat>,
}

/// A process's right to use the disk.
#[derive(Debug)]
struct Seat {
    control: Arc<Mutex<Control>>,
    process: u64,
    network: Network,
    host: Host,
    trace: Trace,
}

/// One process's handle to a file, with fault injection.
#[derive(Debug)]
struct Handle {
    name: String,
    file: Arc<dyn File>,
    memory: MemoryDisk,
    seat: Arc<Seat>,
}

/// The process may not use the disk any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gone {
    /// The process ended before this operation.
    Before,
    /// The process crashes at this operation.
    Now,
}

impl From<Gone> for io::Error {
    fn from(_: Gone) -> io::Error {
        io::Error::other("the process is gone")
    }
}

impl Seat {
    /// Fails if the process has ended.
    fn reading(&self) -> Result<(), Gone> {
        let control = self.control.lock();
        if control.process == self.process && control.ended.is_none() { Ok(()) } else { Err(Gone::Before) }
    }

    /// Like `reading`, for a mutating operation. Also counts down to the next scheduled crash, and triggers
    /// it.
    fn changing(&self, what: &str, name: &str) -> Result<(), Gone> {
        self.reading()?;
        self.trace.line("disk", format_args!("{what} {name}"));
        let mut control = self.control.lock();
        let making_table = control.making_table;
        let Some(next) = control.cuts.front_mut() else { return Ok(()) };
        if next.in_table && !making_table {
            return Ok(());
        }
        if next.after > 0 {
            next.after -= 1;
            return Ok(());
        }
        if next.in_frame && !control.unsynced.iter().any(Unsynced::can_tear) {
            return Ok(());
        }
        control.ended = control.cuts.pop_front();
        control.ended_in_frame = control.ended.is_some_and(|end| end.in_frame);
        let cut = control.ended.map(|end| end.cut);
        drop(control);
        // Disconnect now, so that the crashed process sends nothing during the rest of this tick.
        self.network.kill(self.host, cut == Some(Cut::Power));
        Err(Gone::Now)
    }

    /// Counts down to an injected I/O error, and returns whether this operation gets it.
    fn fails(&self, due: impl Fn(&mut Control) -> &mut Option<u64>) -> bool {
        let mut control = self.control.lock();
        let left = due(&mut control);
        match *left {
            None => return false,
            Some(0) => *left = None,
            Some(more) => {
                *left = Some(more - 1);
                return false;
            }
        }
        control.failures += 1;
        true
    }
}

impl Mounted {
    fn handle(&self, name: &str, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(Handle {
            name: name.to_owned(),
            file,
            memory: self.memory.clone(),
            seat: Arc::clone(&self.seat),
        })
    }
}

impl Disk for Mounted {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.seat.changing("create", name)?;
        if name.ends_with(".tab") {
            self.seat.control.lock().making_table = true;
        }
        self.memory.create(name).map(|file| self.handle(name, file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.seat.reading()?;
        self.memory.open(name).map(|file| self.handle(name, file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.seat.changing("rename", from)?;
        self.memory.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.seat.changing("remove", name)?;
        self.seat.control.lock().last_writes.remove(name);
        self.memory.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.seat.reading()?;
        self.memory.list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.seat.changing("sync", "directory")?;
        if self.seat.control.lock().lies {
            return Ok(());
        }
        if self.seat.fails(|control| &mut control.fail_sync_after) {
            self.memory.fail_next_sync();
        }
        self.memory.sync_dir()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.seat.reading()?;
        self.memory.free_bytes()
    }
}

/// The prefix of `parts` that an interrupted write leaves behind; half the time, all `len` bytes.
fn beginning<'a>(parts: &'a [IoSlice<'_>], len: u64, chance: u32) -> Vec<IoSlice<'a>> {
    let mut room = if chance.is_multiple_of(2) { len } else { u64::from(chance) % (len + 1) } as usize;
    let mut kept = Vec::with_capacity(parts.len());
    for part in parts {
        let taken = part.len().min(room);
        kept.push(IoSlice::new(&part[..taken]));
        room -= taken;
    }
    kept
}

impl Handle {
    fn note_unsynced(&self, offset: u64, parts: &[IoSlice<'_>]) {
        if !self.name.ends_with(".seg") {
            return;
        }
        let bytes = parts.iter().map(|part| &**part).collect::<Vec<&[u8]>>().concat();
        let mut before = vec![0; bytes.len()];
        // The read fails if this write extends the file. The old contents then count as zeros.
        let _ = self.file.read_at(offset, &mut before);
        let write = Unsynced { file: self.name.clone(), offset, before, bytes };
        self.seat.control.lock().unsynced.push(write);
    }
}

impl File for Handle {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.seat.reading()?;
        if self.name == LOG_END && self.seat.control.lock().is_log_open {
            return self.file.read_at(offset, buf);
        }
        if self.seat.fails(|control| &mut control.fail_read_after) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "injected failure of a read"));
        }
        {
            let mut control = self.seat.control.lock();
            let from = (self.name.clone(), offset);
            let to = (self.name.clone(), offset + buf.len() as u64);
            let is_rotten = !control.rotten.is_empty() && control.rotten.range(from..to).next().is_some();
            control.rotten_reads += u64::from(is_rotten);
            if !buf.is_empty() {
                if control.last_reads.len() == READS_REMEMBERED {
                    control.last_reads.pop_front();
                }
                control.last_reads.push_back((self.name.clone(), offset, buf.len() as u64));
            }
        }
        self.file.read_at(offset, buf)
    }

    /// Every fourth page is never in the page cache.
    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
        if offset / 4096 % 4 == 1 { Ok(false) } else { self.read_at(offset, buf).map(|()| true) }
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.seat.control.lock().is_log_open |= self.name == LOG_END;
        let mut crc = crc32fast::Hasher::new();
        parts.iter().for_each(|part| crc.update(part));
        let (len, crc) = (parts.iter().map(|part| part.len() as u64).sum::<u64>(), crc.finalize());
        if let Err(gone) = self.seat.changing(&format!("write {offset} {len} {crc:08x}"), &self.name) {
            if gone == Gone::Now {
                // The crash interrupts this write.
                self.note_unsynced(offset, parts);
                self.file.write_at(offset, &beginning(parts, len, crc))?;
            }
            return Err(gone.into());
        }
        {
            let mut control = self.seat.control.lock();
            let writes = control.last_writes.entry(self.name.clone()).or_default();
            writes.push((offset, len));
            let old = writes.len().saturating_sub(WRITES_REMEMBERED);
            writes.drain(..old);
            if self.name.ends_with(".seg") {
                control.newest_segment = Some(self.name.clone());
            }
            control.making_table &= !self.name.starts_with("MANIFEST");
        }
        self.note_unsynced(offset, parts);
        if self.seat.fails(|control| &mut control.fail_write_after) {
            self.file.write_at(offset, &beginning(parts, len, crc))?;
            return Err(io::Error::other("injected failure of a write"));
        }
        self.file.write_at(offset, parts)
    }

    fn sync(&self) -> io::Result<()> {
        self.seat.changing("sync", &self.name)?;
        if self.seat.control.lock().lies {
            return Ok(());
        }
        if self.seat.fails(|control| &mut control.fail_sync_after) {
            self.memory.fail_next_sync();
        }
        self.seat.control.lock().unsynced.retain(|write| write.file != self.name);
        self.file.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.seat.reading()?;
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.seat.changing(&format!("length {len}"), &self.name)?;
        self.file.set_len(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Delays;

    fn machine(seed: u64) -> Machine {
        let (trace, delays) = (Trace::new(None), Delays { min_ms: 1, max_ms: 1, lost_one_in: 0 });
        Machine::new(Network::new(Dice::new(seed), delays, trace.clone()), 1, trace)
    }

    #[test]
    fn a_flip_is_undone_after_its_file_has_grown_or_shrunk() {
        for len in [80, 90, 91, 100, 101, 200] {
            let machine = machine(1);
            machine.memory.put_file("MANIFEST", vec![1; 100]);
            let rots = machine.rot_in(vec![("MANIFEST".to_owned(), 90, 91)], 1, &mut Dice::new(1));
            let mut bytes = machine.memory.file_bytes("MANIFEST").unwrap();
            assert_ne!(bytes[90], 1);
            bytes.resize(len, 1);
            machine.memory.put_file("MANIFEST", bytes);
            machine.mend(&rots[0]);
            assert_eq!(machine.memory.file_bytes("MANIFEST").unwrap(), vec![1; len]);
        }
    }

    /// Whether the power cut of `seed` tears an unsynced frame of `len` bytes.
    fn tears(len: usize, seed: u64) -> bool {
        let mut machine = machine(seed);
        machine.memory.put_file("1.seg", vec![0; 4096]);
        machine.mount().open("1.seg").unwrap().write_at(0, &[IoSlice::new(&vec![1; len])]).unwrap();
        machine.unmount();
        let damage = machine.crash(seed);
        let found = &machine.memory.file_bytes("1.seg").unwrap()[..len];
        assert_eq!(damage.torn_frame, found.contains(&0) && found.contains(&1), "seed {seed}");
        damage.torn_frame
    }

    #[test]
    fn most_power_cuts_tear_a_frame_that_spans_sectors() {
        for (len, percent, why) in [
            (512, 0..1, "a sector is atomic"),
            (1024, 45..85, "two sectors"),
            (4096, 60..85, "some are still kept or lost whole"),
        ] {
            let torn = (0..300).filter(|seed| tears(len, *seed)).count() / 3;
            assert!(percent.contains(&torn), "{why}: {torn} % are torn");
        }
    }
}
