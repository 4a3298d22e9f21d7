//! Writes files of etcd's write-ahead log, as etcd does. Also for the unit tests of the crate.

#![allow(dead_code, unreachable_pub, missing_docs, reason = "each test uses a part of it")]

use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub struct Record {
    #[prost(int64, optional, tag = "1")]
    pub kind: Option<i64>,
    #[prost(uint32, optional, tag = "2")]
    pub crc: Option<u32>,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub data: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(int32, optional, tag = "1")]
    pub kind: Option<i32>,
    #[prost(uint64, optional, tag = "2")]
    pub term: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub index: Option<u64>,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub data: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct HardState {
    #[prost(uint64, optional, tag = "1")]
    term: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    vote: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    commit: Option<u64>,
}

/// A file that is being written.
pub struct WalFile {
    pub bytes: Vec<u8>,
    crc: u32,
}

impl WalFile {
    /// Starts a file that follows one whose final checksum was `crc`.
    pub fn after(crc: u32) -> WalFile {
        let mut file = WalFile::empty(crc);
        file.record(4, None);
        file.record(1, Some(b"whose".to_vec()));
        file
    }

    /// Like `after`, but without etcd's initial records.
    pub fn empty(crc: u32) -> WalFile {
        WalFile { bytes: Vec::new(), crc }
    }

    pub fn record(&mut self, kind: i64, data: Option<Vec<u8>>) -> &mut Self {
        self.crc = crc32c::crc32c_append(self.crc, data.as_deref().unwrap_or_default());
        let record = Record { kind: Some(kind), crc: Some(self.crc), data }.encode_to_vec();
        let padding = (8 - record.len() % 8) % 8;
        let flags = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        self.bytes.extend_from_slice(&(record.len() as u64 | flags << 56).to_le_bytes());
        self.bytes.extend_from_slice(&record);
        self.bytes.resize(self.bytes.len() + padding, 0);
        self
    }

    pub fn entry(&mut self, term: u64, index: u64, data: &[u8]) -> &mut Self {
        self.entry_of(0, term, index, data)
    }

    pub fn entry_of(&mut self, kind: i32, term: u64, index: u64, data: &[u8]) -> &mut Self {
        let data = (!data.is_empty()).then(|| data.to_vec());
        let entry = Entry { kind: Some(kind), term: Some(term), index: Some(index), data };
        self.record(2, Some(entry.encode_to_vec()))
    }

    pub fn state(&mut self, term: u64, commit: u64) -> &mut Self {
        let state = HardState { term: Some(term), vote: Some(1), commit: Some(commit) };
        self.record(3, Some(state.encode_to_vec()))
    }

    /// The checksum that the next file begins with.
    pub fn crc(&self) -> u32 {
        self.crc
    }

    /// The file padded with zeros, like etcd's preallocated last file.
    pub fn allocated(&self) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        bytes.resize(bytes.len() + 20_000, 0);
        bytes
    }
}

/// The name of file `number`, whose first entry is `first`.
pub fn name(number: u64, first: u64) -> String {
    format!("{number:016x}-{first:016x}.wal")
}
