//! A seeded model of copying an image: the rows (key, revision, value) as of a compaction revision.
//!
//! 1. The target lists the index in key order, from the base or, if that cannot read a page, from another
//!    **holder**. Each row has its value's checksum, and its location on the holder that listed it.
//! 2. It sorts the rows by holder and location, and requests the values by location, several at a time. A
//!    value that fails its checksum is fetched by key and revision from any member.
//!
//! A holder has the base's history, and either its compaction revision or a pin of it.
//!
//! A later attempt at the same compaction revision skips the rows that an interrupted one has stored. It
//! discards them all if one is not listed, or is listed differently.
//!
//! Meanwhile members compact, reclaim space, lose their pins, rot and become unreachable. One has diverged.
//! Links break, and the target crashes. Checksums never collide, so a value stands for its own checksum.
//!
//! INVARIANTS: see [`Violation`]. `source` has the members, and `tests` the seeded histories.

mod source;
mod tests;

use std::ops::Range;

use source::{Image, KEYS, Key, Location, Page, Revision, Row, Source, Value};

const IN_FLIGHT_MAX: usize = 3;

/// A protocol rule that a run omits, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A member lists its current index, although it has compacted since.
    IndexOfLaterRevision,
    PagesOnlyFromBase,
    PageFromDivergedMember,
    /// A corrupt entry fails its entire page, instead of ending it early.
    PagesAllOrNothing,
    ChecksumIgnored,
    /// A value that was fetched by key and revision is not verified.
    FallbackUnverified,
    NoFallback,
    /// A member looks a value up by key and revision in its current index alone.
    FallbackIgnoresPin,
    /// Every location is sent to the base, whichever holder has listed it, and nothing is verified.
    LocationSentToBase,
    WholeFiles,
    /// A stored key is skipped without a comparison, even if it is of another compaction revision.
    ResumeByKey,
    /// A stored row is skipped if its revision is the listed one, whatever its checksum.
    ResumeByRevision,
    /// A stored row that is listed differently is overwritten, and the rest is kept.
    DifferingRowOverwritten,
    UnlistedRowsKept,
    /// The last page is compared with the stored rows only up to its last row.
    RowsAfterLastPageKept,
    NoResume,
    RestartAfterBrokenLink,
    RequestsNotResent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    /// A finished copy differs from the image of its last base.
    WrongImage,
    /// A finished copy holds a value that none of its rows refers to.
    CompactedValue,
    /// An attempt has failed, although each row is intact on some reachable holder.
    NeedlessFailure,
    /// A value was requested that the target had stored, and had no reason to discard.
    FetchedAgain,
}

/// The new store.
#[derive(Debug, Clone, Default)]
struct Store {
    compacted: Revision,
    rows: Image,
    /// The contents of its files.
    values: Vec<Value>,
}

/// A row whose value is still to be fetched. The order of the fields is that of the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Listed {
    holder: usize,
    location: Location,
    key: Key,
    row: Row,
}

#[derive(Debug, Default)]
struct Attempt {
    /// The base comes first.
    holders: Vec<usize>,
    /// The first key of the next page. The listing is complete at `KEYS`.
    next_key: Key,
    queue: Vec<Listed>,
    in_flight: Vec<Listed>,
}

#[derive(Debug, Default)]
struct World {
    bug: Option<Bug>,
    sources: Vec<Source>,
    attempt: Option<Attempt>,
    store: Store,
    /// What a crash leaves of `store`.
    flushed: Store,
    is_finished: bool,
    /// For the checker: the rows that the target has no reason to fetch again.
    kept: Image,
    /// The paths that the run has taken.
    events: Vec<&'static str>,
}

impl World {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Starts an attempt at the compaction revision of `base`.
    fn start(&mut self, base: usize) {
        let compacted = self.sources[base].compacted;
        if compacted != self.store.compacted && !self.has(Bug::ResumeByKey) {
            self.discard();
        }
        if self.has(Bug::NoResume) {
            self.store = Store::default();
        }
        self.store.compacted = compacted;
        let may_list = |n: &usize| {
            self.sources[*n].has_diverged == self.sources[base].has_diverged
                || self.has(Bug::PageFromDivergedMember)
        };
        let count = self.sources.len();
        let holders: Vec<_> = (0..count).map(|offset| (base + offset) % count).filter(may_list).collect();
        holders.iter().for_each(|n| self.sources[*n].pin(compacted));
        self.attempt = Some(Attempt { holders, ..Attempt::default() });
    }

    /// Takes the attempt's next step. `choice` selects the response that arrives, if one does.
    fn advance(&mut self, choice: usize) -> Result<(), Violation> {
        let Some(mut attempt) = self.attempt.take() else { return Ok(()) };
        let has_progressed = if attempt.next_key < KEYS {
            self.list(&mut attempt)
        } else if attempt.in_flight.len() < IN_FLIGHT_MAX && !attempt.queue.is_empty() {
            let listed = attempt.queue.remove(0);
            if self.kept.get(&listed.key) == Some(&listed.row) {
                return Err(Violation::FetchedAgain);
            }
            attempt.in_flight.push(listed);
            true
        } else if !attempt.in_flight.is_empty() {
            let listed = attempt.in_flight.remove(choice % attempt.in_flight.len());
            self.receive(listed, attempt.holders[0])
        } else {
            self.is_finished = true;
            return self.check_copy(attempt.holders[0]);
        };
        if !has_progressed {
            self.events.push("failure");
            return self.check_failure(&attempt.holders);
        }
        self.attempt = Some(attempt);
        Ok(())
    }

    /// Loses the requests in flight. They are stateless, so they are simply sent again.
    fn break_link(&mut self) {
        let Some(attempt) = &mut self.attempt else { return };
        let lost = std::mem::take(&mut attempt.in_flight);
        match self.bug {
            Some(Bug::RequestsNotResent) => {}
            Some(Bug::RestartAfterBrokenLink) => {
                (attempt.next_key, attempt.queue) = (0, Vec::new());
                self.store = Store { compacted: self.store.compacted, ..Store::default() };
            }
            _ => attempt.queue = [lost, std::mem::take(&mut attempt.queue)].concat(),
        }
    }

    fn crash(&mut self) {
        (self.attempt, self.store, self.kept) = (None, self.flushed.clone(), self.flushed.rows.clone());
    }

    fn discard(&mut self) {
        self.store = Store { compacted: self.store.compacted, ..Store::default() };
        (self.flushed, self.kept) = (self.store.clone(), Image::new());
    }

    /// Lists one page, and queues the rows that the store lacks. Returns whether any holder could supply it.
    fn list(&mut self, attempt: &mut Attempt) -> bool {
        let holders = if self.has(Bug::PagesOnlyFromBase) { &attempt.holders[..1] } else { &attempt.holders };
        let page =
            |n: &usize| Some((*n, self.sources[*n].page(self.store.compacted, attempt.next_key, self.bug)?));
        let Some((holder, (rows, end))) = holders.iter().find_map(page) else { return false };
        if holder != attempt.holders[0] {
            self.events.push("page from another holder");
        }
        let compared_end = match rows.last_key_value() {
            Some((last, _)) if end == KEYS && self.has(Bug::RowsAfterLastPageKept) => last + 1,
            _ => end,
        };
        if !self.is_resumable(attempt.next_key..compared_end, &rows) {
            self.events.push("discard");
            self.discard();
            (attempt.next_key, attempt.queue) = (0, Vec::new());
            return true;
        }
        for (key, (row, location)) in rows {
            match self.store.rows.get(&key) {
                Some(stored) if *stored == row || !self.has(Bug::DifferingRowOverwritten) => {
                    self.events.push("resume");
                }
                _ => attempt.queue.push(Listed { holder, location, key, row }),
            }
        }
        attempt.queue.sort();
        attempt.next_key = end;
        true
    }

    /// Whether every stored row in `keys` is among `listed`.
    fn is_resumable(&self, keys: Range<Key>, listed: &Page) -> bool {
        self.store.rows.range(keys).all(|(key, stored)| match (listed.get(key), self.bug) {
            (None, _) => self.has(Bug::UnlistedRowsKept),
            (Some(_), Some(Bug::ResumeByKey | Bug::DifferingRowOverwritten)) => true,
            (Some((row, _)), Some(Bug::ResumeByRevision)) => row.revision == stored.revision,
            (Some((row, _)), _) => row == stored,
        })
    }

    /// Stores a row with the response to its request. Returns whether any member had the value.
    fn receive(&mut self, Listed { holder, location, key, row }: Listed, base: usize) -> bool {
        let source = &self.sources[if self.has(Bug::LocationSentToBase) { base } else { holder }];
        let is_trusted =
            self.has(Bug::ChecksumIgnored) || self.has(Bug::LocationSentToBase) && holder != base;
        let mut value = source.value_at(location).filter(|value| *value == row.value || is_trusted);
        if value.is_none() && !self.has(Bug::NoFallback) {
            self.events.push("value by key");
            let mut values =
                self.sources.iter().filter_map(|source| source.value_of(key, row.revision, self.bug));
            value = values.find(|value| *value == row.value || self.has(Bug::FallbackUnverified));
        }
        let Some(value) = value else { return false };
        if self.has(Bug::WholeFiles) {
            self.store.values.extend(source.file(location));
        }
        self.store.values.push(value);
        self.store.rows.insert(key, Row { value, ..row });
        self.kept.insert(key, Row { value, ..row });
        true
    }

    fn check_copy(&self, base: usize) -> Result<(), Violation> {
        let Store { compacted, rows, values } = &self.store;
        if *rows != self.sources[base].image(*compacted) {
            return Err(Violation::WrongImage);
        }
        let is_live = |value: &Value| rows.values().any(|row| row.value == *value);
        if values.iter().all(is_live) { Ok(()) } else { Err(Violation::CompactedValue) }
    }

    fn check_failure(&self, holders: &[usize]) -> Result<(), Violation> {
        let is_intact = |key| holders.iter().any(|n| self.sources[*n].has_intact(self.store.compacted, key));
        if (0..KEYS).all(is_intact) { Err(Violation::NeedlessFailure) } else { Ok(()) }
    }
}
