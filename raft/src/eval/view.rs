//! What a read sees.
//!
//! A [`View`] answers reads at a revision over the user's keys. [`EngineView`] is what is applied;
//! `overlay::Layered` puts changes that are not applied yet on top of another view.

use bytes::{BufMut, Bytes, BytesMut};
use engine::compression::Prepared;
use engine::{Direction, Engine, KeyMeta, KeyRange, Pin, PinTime, Space, Value};

use crate::types::Result;
use crate::types::request::KeyValue;
use crate::types::sets::SentRow;

/// Keys, or values, asked of the engine in one call, so that no call holds its locks for long.
const SCAN_CHUNK: usize = 1024;

/// A key as a view has it; its value may still lie in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) key: Bytes,
    pub(crate) create: i64,
    pub(crate) modified: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) value: RowValue,
}

impl Row {
    /// For its sizes alone.
    pub(crate) fn without_value(row: &SentRow) -> Row {
        Row::sent(row, RowValue::Elsewhere { slot: usize::MAX, len: row.value_bytes })
    }

    pub(super) fn sent(row: &SentRow, value: RowValue) -> Row {
        Row {
            key: row.key.clone(),
            create: row.create,
            modified: row.modified.0,
            version: row.version,
            lease: row.lease,
            value,
        }
    }

    /// Bytes of its key and its original value.
    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.len()
    }

    fn with(self, value: Bytes) -> KeyValue {
        KeyValue {
            key: self.key,
            create_revision: self.create,
            mod_revision: self.modified,
            version: self.version,
            value,
            lease: self.lease,
        }
    }
}

/// Where the value of a [`Row`] is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RowValue {
    /// Where the engine keeps it.
    Stored(Value),
    /// In memory, not applied yet.
    Memory(Bytes),
    /// With its holder, until a `Fetched` view has it.
    Elsewhere { slot: usize, len: u32 },
}

impl RowValue {
    /// Length of the value, bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            RowValue::Stored(value) => value.len(),
            RowValue::Memory(bytes) => bytes.len(),
            RowValue::Elsewhere { len, .. } => *len as usize,
        }
    }
}

/// Reads at a revision; `revision` arguments are at most [`View::revision`].
pub(crate) trait View {
    /// The newest revision it has.
    fn revision(&self) -> i64;

    /// The newest version of `key` at or below `revision`, `None` if there is none or it is deleted.
    fn get(&self, key: &[u8], revision: i64) -> Result<Option<Row>>;

    /// Appends the first `limit` keys of the range in key order.
    fn rows(&self, range: &KeyRange, revision: i64, limit: usize, out: &mut Vec<Row>) -> Result<()>;

    /// How many keys the range has.
    fn count(&self, range: &KeyRange, revision: i64) -> Result<i64>;

    /// Whether a key of the range was put or deleted after revision `since`, which may be above the view's.
    fn has_changed(&self, range: &KeyRange, since: i64) -> Result<bool>;

    /// The bytes of a row's value; at most one read of the log.
    fn load(&self, value: &RowValue) -> Result<Bytes>;

    /// As [`View::load`], with the value's zstd frame if the view has it.
    fn load_with_frame(&self, value: &RowValue) -> Result<(Bytes, Option<Prepared>)> {
        Ok((self.load(value)?, None))
    }

    /// The values of rows, in their order. Those that lie close together are read at once.
    fn load_all(&self, rows: &[Row]) -> Result<Vec<Bytes>>;

    /// A row with its value.
    fn pair(&self, row: &Row) -> Result<KeyValue> {
        Ok(row.clone().with(self.load(&row.value)?))
    }

    /// Appends rows with their values, or the keys alone.
    fn pairs(&self, rows: Vec<Row>, keys_only: bool, out: &mut Vec<KeyValue>) -> Result<()> {
        if keys_only {
            out.extend(rows.into_iter().map(|row| KeyValue { lease: 0, ..row.with(Bytes::new()) }));
            return Ok(());
        }
        let mut values = Vec::with_capacity(rows.len());
        for rows in rows.chunks(SCAN_CHUNK) {
            values.append(&mut self.load_all(rows)?);
        }
        out.extend(rows.into_iter().zip(values).map(|(row, value)| row.with(value)));
        Ok(())
    }
}

/// What is applied. While it lives, the files that its rows point into stay.
#[derive(Debug)]
pub(crate) struct EngineView<'a> {
    engine: &'a Engine,
    revision: i64,
    pin: Pin,
}

impl<'a> EngineView<'a> {
    /// The engine as of its newest applied revision.
    pub(crate) fn latest(engine: &'a Engine) -> Self {
        EngineView { engine, pin: engine.pin(), revision: engine.revision() }
    }

    /// What is read.
    pub(crate) fn engine(&self) -> &'a Engine {
        self.engine
    }

    /// Rows that a view had point right for another of the same time.
    pub(crate) fn time(&self) -> PinTime {
        self.pin.time()
    }
}

impl View for EngineView<'_> {
    fn revision(&self) -> i64 {
        self.revision
    }

    fn get(&self, key: &[u8], revision: i64) -> Result<Option<Row>> {
        Ok(self.engine.get(Space::Kv, key, revision)?.map(Row::from))
    }

    fn rows(&self, range: &KeyRange, revision: i64, limit: usize, out: &mut Vec<Row>) -> Result<()> {
        let mut range = range.clone();
        let mut left = limit;
        let mut chunk = Vec::new();
        while left > 0 {
            let asked = left.min(SCAN_CHUNK);
            self.engine.scan(Space::Kv, &range, revision, Direction::Forward, asked, &mut chunk)?;
            let got = chunk.len();
            if let Some(last) = chunk.last() {
                range.start = after(&last.key);
            }
            out.extend(chunk.drain(..).map(Row::from));
            if got < asked {
                break;
            }
            left -= got;
        }
        Ok(())
    }

    fn count(&self, range: &KeyRange, revision: i64) -> Result<i64> {
        let count = self.engine.count(Space::Kv, range, revision)?;
        Ok(i64::try_from(count).expect("fewer keys than i64 counts"))
    }

    fn has_changed(&self, range: &KeyRange, since: i64) -> Result<bool> {
        Ok(self.engine.has_changed(Space::Kv, range, since, self.revision)?)
    }

    fn load(&self, value: &RowValue) -> Result<Bytes> {
        match value {
            RowValue::Stored(value) => Ok(self.engine.value(value)?),
            RowValue::Memory(bytes) => Ok(bytes.clone()),
            RowValue::Elsewhere { .. } => unreachable!("it is a row of another view"),
        }
    }

    fn load_with_frame(&self, value: &RowValue) -> Result<(Bytes, Option<Prepared>)> {
        let RowValue::Stored(value) = value else { return Ok((self.load(value)?, None)) };
        Ok(self.engine.value_with_frame(value)?)
    }

    fn load_all(&self, rows: &[Row]) -> Result<Vec<Bytes>> {
        let stored = rows.iter().filter_map(|row| match &row.value {
            RowValue::Stored(value) => Some(value),
            RowValue::Memory(_) | RowValue::Elsewhere { .. } => None,
        });
        let mut read = self.engine.values(stored)?.into_iter();
        let value = |row: &Row| match &row.value {
            RowValue::Stored(_) => read.next().expect("one for each that is stored"),
            RowValue::Memory(bytes) => bytes.clone(),
            RowValue::Elsewhere { .. } => unreachable!("it is a row of another view"),
        };
        Ok(rows.iter().map(value).collect())
    }
}

/// The first key after `key`.
pub(crate) fn after(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}

impl From<KeyMeta> for Row {
    fn from(meta: KeyMeta) -> Row {
        Row {
            key: meta.key,
            create: meta.create,
            modified: meta.modified.main,
            version: meta.version,
            lease: meta.lease,
            value: RowValue::Stored(meta.value.expect("reads give live keys only")),
        }
    }
}
