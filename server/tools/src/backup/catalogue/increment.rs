//! Defines an *increment*: a file with a part of the cluster's log, which extends a backup.
//!
//! LAYOUT
//! * The name has all metadata, so a listing tells how far a location reaches:
//!   `log-CHAIN-AFTER-INDEX-MARK-REVISION-MADE-MEMBER-WALL-LEASE`, and `.age` if it is encrypted.
//! * The content is a row of frames, each with one page of the log, which is encrypted by itself. So increments
//!   are merged by joining them, without a key. Little-endian; the CRC-32 covers the index and the page as stored.
//!
//!   | length of the page u32 | crc u32 | raft index reached u64 | page |

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes};
use raft::{Clocks, LogPosition};
use serde::{Deserialize, Serialize};

use super::super::names::{AGE, INCREMENT};
use super::super::storage::corrupt;

/// The metadata of an increment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in super::super) struct Increment {
    /// Identifies the log that it is a part of; see [`LogStart`](super::super::entry::LogStart).
    pub(in super::super) chain: u64,
    /// The raft index of the home entry before its first.
    pub(in super::super) after: u64,
    /// Its last home entry.
    pub(in super::super) end: LogPosition,
    /// The revision after that entry.
    pub(in super::super) revision: i64,
    /// The log has every write that was acknowledged before this time of the follower's host, in Unix milliseconds.
    pub(in super::super) made_ms: u64,
    /// The member's clock just after that time.
    pub(in super::super) member_ms: u64,
    /// The leader's clocks at the last batch.
    pub(in super::super) clocks: Clocks,
    pub(in super::super) is_encrypted: bool,
}

impl Increment {
    pub(in super::super) fn name(&self) -> String {
        let Increment {
            chain, after, end: LogPosition { index, mark }, revision, made_ms, member_ms, ..
        } = self;
        let (Clocks { wall_ms, lease_ms }, age) = (self.clocks, if self.is_encrypted { AGE } else { "" });
        format!(
            "{INCREMENT}{chain}-{after:012}-{index:012}-{mark}-{revision}-{made_ms}-{member_ms}-{wall_ms}-{lease_ms}{age}"
        )
    }

    /// The inverse of [`Increment::name`].
    pub(in super::super) fn parse(name: &str) -> Option<Increment> {
        let plain = name.strip_suffix(AGE);
        let numbers = plain.unwrap_or(name).strip_prefix(INCREMENT)?.split('-').map(|it| it.parse().ok());
        let numbers: [u64; 9] = numbers.collect::<Option<Vec<_>>>()?.try_into().ok()?;
        let [chain, after, index, mark, revision, made_ms, member_ms, wall_ms, lease_ms] = numbers;
        let increment = Increment {
            chain,
            after,
            end: LogPosition { index, mark: mark.try_into().ok()? },
            revision: revision.try_into().ok()?,
            made_ms,
            member_ms,
            clocks: Clocks { wall_ms, lease_ms },
            is_encrypted: plain.is_some(),
        };
        (after < index && increment.name() == name).then_some(increment)
    }

    /// Verifies the increment's `content`, and returns its pages as they are stored.
    pub(super) fn pages(&self, mut content: Bytes) -> io::Result<Vec<Bytes>> {
        let (mut pages, mut reached) = (Vec::new(), self.after);
        while content.len() >= 16 {
            let (len, crc) = (content.get_u32_le() as usize, content.get_u32_le());
            if content.get(..8 + len).is_none_or(|covered| crc32fast::hash(covered) != crc) {
                return Err(corrupt("checksum mismatch"));
            }
            reached = content.get_u64_le();
            pages.push(content.split_to(len));
        }
        if content.is_empty() && reached == self.end.index {
            Ok(pages)
        } else {
            Err(corrupt("it is truncated"))
        }
    }
}

/// Appends a frame to `out`. With its `page`, the log is complete up to the home entry `reached`.
pub(in super::super) fn add_frame(out: &mut Vec<u8>, reached: u64, page: &[u8]) {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&reached.to_le_bytes());
    crc.update(page);
    out.put_u32_le(u32::try_from(page.len()).expect("a gRPC message is shorter than 4 GiB"));
    out.put_u32_le(crc.finalize());
    out.put_u64_le(reached);
    out.put_slice(page);
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// An increment of chain 1, in which each entry takes one revision and one second.
    pub(in super::super) fn increment(after: u64, index: u64) -> Increment {
        Increment {
            chain: 1,
            after,
            end: LogPosition { index, mark: 7 },
            revision: index.cast_signed(),
            made_ms: index * 1000,
            member_ms: index * 1000,
            clocks: Clocks { wall_ms: index * 1000, lease_ms: 0 },
            is_encrypted: false,
        }
    }

    #[test]
    fn only_an_exact_name_is_that_of_an_increment() {
        for increment in [increment(3, 5), Increment { is_encrypted: true, ..increment(3, 5) }] {
            assert_eq!(Increment::parse(&increment.name()), Some(increment));
            assert_eq!(Increment::parse(&(increment.name() + ".part")), None);
        }
        for name in ["log-", "log-notes", "log-1-3-5-7-5-5000-5000-5000-0", &increment(5, 5).name()] {
            assert_eq!(Increment::parse(name), None, "{name}");
        }
    }

    #[test]
    fn every_changed_or_missing_byte_is_found() {
        let mut content = Vec::new();
        add_frame(&mut content, 4, b"first");
        add_frame(&mut content, 5, b"second");
        let pages = |content: &[u8]| increment(3, 5).pages(Bytes::copy_from_slice(content));
        assert_eq!(pages(&content).unwrap(), ["first", "second"]);
        for at in 0..content.len() {
            let mut changed = content.clone();
            changed[at] ^= 1;
            assert!(pages(&changed).is_err() && pages(&content[..at]).is_err(), "byte {at}");
        }
    }
}
