//! A block: the unit in which a table is read, checked and cached.
//!
//! Entries of one space, keys ascending and revisions descending, in intervals: the first entry of an
//! interval stands for itself, the others share a prefix with the key before and state their revision as a
//! difference. The offsets of the intervals end the block, so that a search can begin in the middle; with each
//! stands the weight of all entries before it, so that a count can too.
//!
//! LAYOUT (`varint` is LEB128, `zigzag` a varint of the zig-zag form)
//! ```text
//! | entry ... | interval: offset u32, weight before i32 ... | n_intervals u32 |
//! entry: | shared varint | rest_len varint | rest of the key | flags u8 | main zigzag | sub varint, if flagged |
//!        | main - origin's main zigzag, origin's sub varint, if flagged |
//!        | main - create zigzag | version varint | lease zigzag, if flagged | weight zigzag, if flagged |
//!        | inline value: len varint, bytes; or pointer: file, offset, len varint, crc u32 |
//!        | original length, dictionary varint, if flagged |
//! flags: bit 0 tombstone, 1 inline value, 2 sub, 3 lease, 4-5 weight: 0, +1, -1, or 3: stated, 6 origin, 7 compressed
//! ```
//! `main` is the difference to the entry before, or itself in the first entry of an interval.
//! The decoder takes any bytes without panicking.

use std::cmp::Ordering;

use bytes::{BufMut, Bytes};

use super::Version;
use super::key::{common, head, prefetch};
use crate::batch::{put_varint, zigzag};
use crate::encoding::fields::{Fields, Reason};
use crate::types::{FileId, Pointer, Revision, Value};

/// Entries per restart interval of the key prefix compression.
const INTERVAL_ENTRIES: usize = 16;
/// Size of one element of the restart point array at the end of a block, bytes.
const INTERVAL_BYTES: usize = 8;

const TOMBSTONE: u8 = 1;
const INLINE: u8 = 1 << 1;
const SUB: u8 = 1 << 2;
const LEASE: u8 = 1 << 3;
const WEIGHT_SHIFT: u8 = 4;
const ORIGIN: u8 = 1 << 6;
const COMPRESSED: u8 = 1 << 7;

/// The order of entries: key ascending, then revision descending.
#[inline]
pub(crate) fn order(a: (&[u8], Revision), b: (&[u8], Revision)) -> Ordering {
    head(a.0).cmp(&head(b.0)).then_with(|| a.0.cmp(b.0)).then_with(|| b.1.cmp(&a.1))
}

/// Collects entries into a block's bytes.
#[derive(Debug, Default)]
pub(crate) struct Builder {
    bytes: Vec<u8>,
    /// For each restart interval, its offset and the sum of the weights (net change in key count) of the entries before it.
    intervals: Vec<(u32, i32)>,
    weight: i32,
    last_key: Vec<u8>,
    last_main: i64,
    entries: usize,
}

impl Builder {
    /// Appends an entry. The caller must add entries in sorted order.
    pub(crate) fn add(&mut self, key: &[u8], version: &Version) {
        let bytes = &mut self.bytes;
        if self.entries.is_multiple_of(INTERVAL_ENTRIES) {
            self.intervals
                .push((u32::try_from(bytes.len()).expect("a block is far below 4 GiB"), self.weight));
            self.last_key.clear();
            self.last_main = 0;
        }
        self.entries += 1;
        self.weight += version.weight;
        let shared = common(&self.last_key, key);
        put_varint(bytes, shared as u64);
        put_varint(bytes, (key.len() - shared) as u64);
        bytes.put_slice(&key[shared..]);
        put_version(bytes, version, self.last_main);
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&key[shared..]);
        self.last_main = version.main;
    }

    /// The block's encoded size if it were finished now, bytes.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + INTERVAL_BYTES * self.intervals.len() + 4
    }

    pub(crate) fn entries(&self) -> usize {
        self.entries
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// The block's bytes; the builder is empty afterwards.
    pub(crate) fn finish(&mut self) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.bytes);
        for (offset, weight) in &self.intervals {
            bytes.put_u32_le(*offset);
            bytes.put_i32_le(*weight);
        }
        bytes.put_u32_le(u32::try_from(self.intervals.len()).expect("fewer than bytes"));
        *self = Builder { bytes: Vec::with_capacity(bytes.capacity()), ..Builder::default() };
        bytes
    }
}

fn put_version(bytes: &mut Vec<u8>, version: &Version, last_main: i64) {
    let weight_code = match version.weight {
        0 => 0,
        1 => 1,
        -1 => 2,
        _ => 3,
    };
    let kind = match &version.value {
        None => TOMBSTONE,
        Some(Value::Inline(_)) => INLINE,
        Some(Value::Pointer(pointer)) if pointer.compression.is_some() => COMPRESSED,
        Some(Value::Pointer(_)) => 0,
    };
    let sub = if version.sub == 0 { 0 } else { SUB };
    let lease = if version.lease == 0 { 0 } else { LEASE };
    let origin = if version.origin.is_none() { 0 } else { ORIGIN };
    bytes.put_u8(kind | sub | lease | origin | weight_code << WEIGHT_SHIFT);
    put_varint(bytes, zigzag(version.main.wrapping_sub(last_main)));
    if sub != 0 {
        put_varint(bytes, u64::from(version.sub));
    }
    if let Some(origin) = &version.origin {
        put_varint(bytes, zigzag(version.main.wrapping_sub(origin.main)));
        put_varint(bytes, u64::from(origin.sub));
    }
    put_varint(bytes, zigzag(version.main.wrapping_sub(version.create)));
    put_varint(bytes, version.version.cast_unsigned());
    if lease != 0 {
        put_varint(bytes, zigzag(version.lease));
    }
    if weight_code == 3 {
        put_varint(bytes, zigzag(i64::from(version.weight)));
    }
    match &version.value {
        None => {}
        Some(Value::Inline(value)) => {
            put_varint(bytes, value.len() as u64);
            bytes.put_slice(value);
        }
        Some(Value::Pointer(pointer)) => {
            put_varint(bytes, u64::from(pointer.file.encode()));
            put_varint(bytes, u64::from(pointer.offset));
            put_varint(bytes, u64::from(pointer.len));
            bytes.put_u32_le(pointer.crc);
            if let Some(compression) = pointer.compression {
                put_varint(bytes, compression.original_len().into());
                put_varint(bytes, compression.dictionary().into());
            }
        }
    }
}

/// A block whose checksum was verified.
#[derive(Debug, Clone)]
pub(crate) struct Block {
    bytes: Bytes,
    /// Offset at which the entries end and the array of restart points begins.
    entries_end: usize,
    n_intervals: usize,
}

/// The decoded entries of one restart interval.
#[derive(Debug, Default)]
pub(crate) struct Interval {
    /// The keys' bytes, one after the other.
    keys: Vec<u8>,
    entries: Vec<((usize, usize), Version)>,
}

impl Interval {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Key and version at `at`; an inline value is a slice of the block.
    pub(crate) fn entry(&self, at: usize) -> (&[u8], &Version) {
        let ((from, to), version) = &self.entries[at];
        (&self.keys[*from..*to], version)
    }

    /// Number of entries with a key below `key`.
    pub(crate) fn below(&self, key: &[u8]) -> usize {
        self.entries.partition_point(|((from, to), _)| &self.keys[*from..*to] < key)
    }

    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.entries.clear();
    }
}

impl Block {
    /// Validates the block's restart points. Entries are decoded lazily.
    pub(crate) fn new(bytes: Bytes) -> Result<Self, Reason> {
        let n_at = bytes.len().checked_sub(4).ok_or("block has no intervals")?;
        let n_intervals = Fields::new(&bytes, n_at).u32()? as usize;
        let table = n_intervals.checked_mul(INTERVAL_BYTES).ok_or("too many intervals in a block")?;
        let entries_end = n_at.checked_sub(table).ok_or("too many intervals in a block")?;
        let block = Block { bytes, entries_end, n_intervals };
        let ascending = (1..n_intervals).all(|at| block.offset(at - 1) < block.offset(at));
        if n_intervals == 0 || block.offset(0) != 0 || !ascending {
            return Err("block intervals out of order");
        }
        if block.offset(n_intervals - 1) >= entries_end {
            return Err("interval offset is outside the block");
        }
        Ok(block)
    }

    pub(crate) fn n_intervals(&self) -> usize {
        self.n_intervals
    }

    /// The encoded block.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Bytes of the block.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Decodes interval `at` into `out`.
    pub(crate) fn interval(&self, at: usize, out: &mut Interval) -> Result<(), Reason> {
        out.clear();
        out.entries.reserve(INTERVAL_ENTRIES);
        let mut fields = Fields::new(&self.bytes[..self.end(at)], self.offset(at));
        let mut last_main = 0i64;
        let mut last_key = (0, 0);
        while fields.left() > 0 {
            last_key = key(&mut fields, last_key, &mut out.keys)?;
            let version = version(&mut fields, last_main, |fields| fields.shared_string(&self.bytes))?;
            last_main = version.main;
            out.entries.push((last_key, version));
        }
        Ok(())
    }

    /// Index of the last restart interval that begins at or before `target`; 0 if none does.
    pub(crate) fn seek(&self, target: (&[u8], Revision)) -> Result<usize, Reason> {
        // A short block's search visits most intervals, so their cache misses may as well overlap.
        if self.n_intervals <= 8 {
            std::hint::black_box((0..self.n_intervals).fold(0, |sum, at| sum ^ self.bytes[self.offset(at)]));
        }
        let (mut low, mut high) = (0, self.n_intervals);
        while high - low > 1 {
            let middle = low.midpoint(high);
            if order(self.first(middle)?, target) == Ordering::Greater {
                high = middle;
            } else {
                low = middle;
            }
        }
        Ok(low)
    }

    /// Sum of the weights of the entries with a key below `key`. This decodes one restart interval. With `upto`, only versions at or below
    /// that revision count, so all earlier intervals are decoded too.
    pub(crate) fn weight_below(&self, key: &[u8], upto: Option<i64>) -> Result<i64, Reason> {
        let last = self.seek((key, Revision { main: i64::MAX, sub: u32::MAX }))?;
        let first = if upto.is_some() { 0 } else { last };
        let (mut sum, mut interval) = (self.weight_before(first), Interval::default());
        for at in first..=last {
            self.interval(at, &mut interval)?;
            let below = interval.entries[..interval.below(key)].iter().map(|(_, version)| version);
            let counted = below.filter(|version| upto.is_none_or(|main| version.main <= main));
            sum += counted.map(|version| i64::from(version.weight)).sum::<i64>();
        }
        Ok(sum)
    }

    /// Sum of the weights of the entries before an interval.
    pub(crate) fn weight_before(&self, interval: usize) -> i64 {
        let at = self.entries_end + INTERVAL_BYTES * interval + 4;
        i32::from_le_bytes(self.bytes[at..at + 4].try_into().expect("4 bytes")).into()
    }

    /// Key and revision of the first entry of interval `at`.
    fn first(&self, at: usize) -> Result<(&[u8], Revision), Reason> {
        let mut fields = Fields::new(&self.bytes[..self.entries_end], self.offset(at));
        if fields.varint()? != 0 {
            return Err("an interval begins with a shared prefix");
        }
        let key = fields.string()?;
        let flags = fields.u8()?;
        let main = fields.zigzag()?;
        let sub = if flags & SUB != 0 { fields.varint32()? } else { 0 };
        Ok((key, Revision { main, sub }))
    }

    fn offset(&self, interval: usize) -> usize {
        let at = self.entries_end + INTERVAL_BYTES * interval;
        u32::from_le_bytes(self.bytes[at..at + 4].try_into().expect("4 bytes")) as usize
    }

    fn end(&self, interval: usize) -> usize {
        if interval + 1 < self.n_intervals { self.offset(interval + 1) } else { self.entries_end }
    }
}

/// Decodes a block's entries one at a time, forward: a lookup or a short scan needs a fraction of an [`Interval`].
#[derive(Debug)]
pub(crate) struct Cursor {
    block: Block,
    interval: usize,
    /// Offset of the next field.
    at: usize,
    /// Offset of the interval's end.
    end: usize,
    key: Vec<u8>,
    /// Whether the current entry's key has been decoded, but its version not yet.
    is_after_key: bool,
    last_main: i64,
}

impl Cursor {
    /// Starts before the first entry.
    pub(crate) fn new(block: Block) -> Self {
        Cursor {
            end: block.end(0),
            block,
            interval: 0,
            at: 0,
            key: Vec::new(),
            is_after_key: false,
            last_main: 0,
        }
    }

    /// Skips all smaller keys, and stops less than one restart interval before `(key, revision)`.
    pub(crate) fn seek(&mut self, key: &[u8], revision: Revision) -> Result<(), Reason> {
        self.enter(self.block.seek((key, revision))?);
        // Loads the interval's cache lines at once. Decoding would miss them one after the other.
        self.block.bytes[self.at..self.end].chunks(256).take(4).for_each(prefetch);
        // The skipped keys are not put together. The last one has `last_len` bytes, of which the first `matched` are those of `key`.
        let (mut last_len, mut matched) = (0, 0);
        loop {
            if self.at == self.end {
                if self.interval + 1 == self.block.n_intervals {
                    return Ok(());
                }
                self.enter(self.interval + 1);
                (last_len, matched) = (0, 0);
            }
            let mut fields = Fields::new(&self.block.bytes[..self.end], self.at);
            let shared = shared_len(&mut fields, last_len)?;
            let rest = fields.string()?;
            // A key that shares more than that with the skipped one is smaller for the same reason.
            if shared <= matched {
                let same = common(rest, &key[shared..]);
                matched = shared + same;
                if rest.get(same) >= key.get(matched) {
                    self.key.reserve(shared + rest.len());
                    self.key.extend_from_slice(&key[..shared]);
                    self.key.extend_from_slice(rest);
                    (self.at, self.is_after_key) = (self.end - fields.left(), true);
                    return Ok(());
                }
            }
            last_len = shared + rest.len();
            self.last_main =
                version(&mut fields, self.last_main, |fields| fields.string().map(|_| Bytes::new()))?.main;
            self.at = self.end - fields.left();
        }
    }

    /// Skips the restart intervals that hold only versions of the current key above `revision`. Call it after [`Cursor::next`].
    #[cold]
    pub(crate) fn skip_versions(&mut self, revision: Revision) -> Result<(), Reason> {
        let (target, next) = ((&self.key[..], revision), self.interval + 1);
        if next < self.block.n_intervals && order(self.block.first(next)?, target).is_le() {
            self.enter(self.block.seek(target)?.max(next));
        }
        Ok(())
    }

    /// The next entry's version; `None` at the end. An inline value is copied, so the version does not keep the block in memory.
    #[inline(always)] // Spares a scan one copy of each version.
    pub(crate) fn next(&mut self) -> Result<Option<Version>, Reason> {
        if !self.is_after_key && !self.next_key()? {
            return Ok(None);
        }
        let mut fields = Fields::new(&self.block.bytes[..self.end], self.at);
        let version =
            version(&mut fields, self.last_main, |fields| fields.string().map(Bytes::copy_from_slice))?;
        (self.at, self.is_after_key, self.last_main) = (self.end - fields.left(), false, version.main);
        Ok(Some(version))
    }

    /// The key that was decoded last; empty if a seek has skipped all keys.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    fn enter(&mut self, interval: usize) {
        (self.interval, self.at, self.end) =
            (interval, self.block.offset(interval), self.block.end(interval));
        self.last_main = 0;
        self.key.clear();
    }

    #[inline(always)]
    fn next_key(&mut self) -> Result<bool, Reason> {
        if self.at == self.end {
            if self.interval + 1 == self.block.n_intervals {
                return Ok(false);
            }
            self.enter(self.interval + 1);
        }
        let mut fields = Fields::new(&self.block.bytes[..self.end], self.at);
        self.key.truncate(shared_len(&mut fields, self.key.len())?);
        self.key.extend_from_slice(fields.string()?);
        (self.at, self.is_after_key) = (self.end - fields.left(), true);
        Ok(true)
    }
}

/// Decodes an entry's version, which follows its key. `inline` reads an inline value.
#[inline(always)] // A seek then computes only what it needs to skip the entry.
fn version(
    fields: &mut Fields<'_>,
    last_main: i64,
    inline: impl FnOnce(&mut Fields<'_>) -> Result<Bytes, Reason>,
) -> Result<Version, Reason> {
    let flags = fields.u8()?;
    if !matches!(flags & (TOMBSTONE | INLINE | COMPRESSED), 0 | TOMBSTONE | INLINE | COMPRESSED) {
        return Err("unknown entry flags");
    }
    let main = fields.zigzag()?.wrapping_add(last_main);
    let sub = if flags & SUB != 0 { fields.varint32()? } else { 0 };
    let origin = if flags & ORIGIN != 0 {
        Some(Box::new(Revision { main: main.wrapping_sub(fields.zigzag()?), sub: fields.varint32()? }))
    } else {
        None
    };
    let create = main.wrapping_sub(fields.zigzag()?);
    let version = fields.varint()?.cast_signed();
    let lease = if flags & LEASE != 0 { fields.zigzag()? } else { 0 };
    let weight = match (flags >> WEIGHT_SHIFT) & 3 {
        0 => 0,
        1 => 1,
        2 => -1,
        _ => i32::try_from(fields.zigzag()?).map_err(|_| "weight out of range")?,
    };
    let value = if flags & TOMBSTONE != 0 {
        None
    } else if flags & INLINE != 0 {
        Some(Value::Inline(inline(fields)?))
    } else {
        let file = FileId::decode(fields.varint32()?);
        let (offset, len) = (fields.varint32()?, fields.varint32()?);
        let pointer = Pointer::new(file, offset, len, fields.u32()?);
        let compression = if flags & COMPRESSED != 0 { Some(fields.compression()?) } else { None };
        Some(Value::Pointer(pointer.with_compression(compression)))
    };
    Ok(Version { main, sub, origin, create, version, lease, weight, value })
}

/// Decodes the length of the prefix that a key shares with the previous key, which is `last_len` bytes long.
#[inline]
fn shared_len(fields: &mut Fields<'_>, last_len: usize) -> Result<usize, Reason> {
    let shared = usize::try_from(fields.varint()?).ok().filter(|shared| *shared <= last_len);
    shared.ok_or("shared prefix is longer than the previous key")
}

/// Decodes a prefix-compressed key, and appends it to `keys`. `last` locates the previous key in `keys`.
fn key(fields: &mut Fields<'_>, last: (usize, usize), keys: &mut Vec<u8>) -> Result<(usize, usize), Reason> {
    let shared = shared_len(fields, last.1 - last.0)?;
    let rest = fields.string()?;
    if rest.is_empty() && shared == last.1 - last.0 && shared > 0 {
        return Ok(last);
    }
    let from = keys.len();
    keys.extend_from_within(last.0..last.0 + shared);
    keys.extend_from_slice(rest);
    Ok((from, keys.len()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;

    pub(crate) fn any_version() -> impl Strategy<Value = Version> {
        let value = prop_oneof![
            Just(None),
            proptest::collection::vec(any::<u8>(), 0..64).prop_map(|v| Some(Value::Inline(v.into()))),
            any::<(u32, u32, u32, u32, u32)>().prop_map(|(file, offset, len, crc, original)| Some(
                Value::Pointer(
                    Pointer::new(FileId::decode(file), offset, len, crc)
                        .with_compression(crate::types::Compression::new(original.into(), crc % 3))
                )
            )),
        ];
        let sub = prop_oneof![Just(0u32), any::<u32>()];
        (any::<(i64, i64, i64, i64)>(), sub, any::<Option<(i64, u32)>>(), -3i32..4, value).prop_map(
            |((main, create, version, lease), sub, origin, weight, value)| Version {
                main,
                sub,
                origin: origin.map(|(main, sub)| Box::new(Revision { main, sub })),
                create,
                version,
                lease: lease % 3,
                weight,
                value,
            },
        )
    }

    fn any_entries() -> impl Strategy<Value = Vec<(Vec<u8>, Version)>> {
        let key = proptest::collection::vec(0u8..3, 0..6);
        proptest::collection::vec((key, any_version()), 1..100).prop_map(|mut entries| {
            entries.sort_by(|a, b| order((&a.0, a.1.revision()), (&b.0, b.1.revision())));
            entries.dedup_by(|a, b| a.0 == b.0 && a.1.revision() == b.1.revision());
            entries
        })
    }

    fn build(entries: &[(Vec<u8>, Version)]) -> Vec<u8> {
        let mut builder = Builder::default();
        for (key, version) in entries {
            builder.add(key, version);
        }
        let size = builder.size();
        let bytes = builder.finish();
        assert_eq!(bytes.len(), size);
        assert!(builder.is_empty());
        bytes
    }

    fn walk(block: &Block, from: &[u8]) -> Result<Vec<(Vec<u8>, Version)>, Reason> {
        let (mut cursor, mut entries) = (Cursor::new(block.clone()), Vec::new());
        cursor.seek(from, Revision { main: i64::MAX, sub: u32::MAX })?;
        while let Some(version) = cursor.next()? {
            entries.push((cursor.key().to_vec(), version));
        }
        Ok(entries)
    }

    /// Reads `bytes` in every way, and ignores the errors.
    fn read_all(bytes: Vec<u8>) {
        let Ok(block) = Block::new(bytes.into()) else { return };
        let mut interval = Interval::default();
        let _ = (walk(&block, b""), walk(&block, b"a"));
        for at in 0..block.n_intervals() {
            let _ = block.interval(at, &mut interval);
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn entries_come_back_and_are_found(entries in any_entries()) {
            let block = Block::new(build(&entries).into()).unwrap();
            let mut interval = Interval::default();
            let mut got = Vec::new();
            for at in 0..block.n_intervals() {
                block.interval(at, &mut interval).unwrap();
                got.extend((0..interval.len()).map(|at| {
                    let (key, version) = interval.entry(at);
                    (key.to_vec(), version.clone())
                }));
            }
            prop_assert_eq!(&got, &entries);
            for (position, (key, version)) in entries.iter().enumerate() {
                prop_assert_eq!(block.seek((key, version.revision())).unwrap(), position / INTERVAL_ENTRIES);
            }
            prop_assert_eq!(&walk(&block, b"").unwrap(), &entries);
            let key = &entries[entries.len() / 2].0;
            prop_assert_eq!(&walk(&block, key).unwrap(), &entries[entries.partition_point(|entry| entry.0 < *key)..]);
        }

        #[test]
        fn a_seek_skips_exactly_the_smaller_keys(entries in any_entries(), key in proptest::collection::vec(0u8..4, 0..7)) {
            let block = Block::new(build(&entries).into()).unwrap();
            prop_assert_eq!(&walk(&block, &key).unwrap(), &entries[entries.partition_point(|entry| entry.0 < key)..]);
        }

        #[test]
        fn any_bytes_are_refused_or_read_without_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            n in 0u32..6,
        ) {
            let mut framed = bytes.clone();
            framed.put_u64_le(0);
            framed.put_u32_le(1);
            let mut counted = bytes.clone();
            counted.put_u32_le(n);
            for bytes in [bytes, framed, counted] {
                read_all(bytes);
            }
        }

        #[test]
        fn a_flipped_bit_never_panics(entries in any_entries(), at in any::<proptest::sample::Index>(), bit in 0u8..8) {
            let mut bytes = build(&entries);
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            read_all(bytes);
        }
    }
}
