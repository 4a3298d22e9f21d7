//! Compares what each watch received with what it should have received.
//!
//! This module splits each stream into its watches. Create responses arrive in request order, and a
//! stream-wide progress notification applies to every watch created before it.

pub(crate) mod atomic;
pub(crate) mod bookmarkable;
pub(crate) mod complete;
pub(crate) mod created;
pub(crate) mod headers;
pub(crate) mod ordered;
pub(crate) mod prev_kv;
pub(crate) mod progress;
pub(crate) mod resumable;
pub(crate) mod unique;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::checkers::{Case, Violation, compaction, describe};
use crate::history::{History, Stamp, Stream};
use crate::model::{Model, range};
use crate::op::{Event, WatchCreate, WatchMessage, WatchRequest};

/// One watch on one stream.
pub(crate) struct Watch<'a> {
    /// The index of the stream in the history, and of the create request in the stream; `None` for the
    /// witness.
    pub(crate) place: Option<(usize, usize)>,
    pub(crate) create: &'a WatchCreate,
    /// When the create request was sent.
    pub(crate) asked: Stamp,
    /// The response to the create request.
    pub(crate) created: Option<(Stamp, &'a WatchMessage)>,
    /// The watch ids in use on the stream when the create response arrived.
    pub(crate) in_use: Vec<i64>,
    /// The ids of watches that a compaction had canceled by then. The server may or may not allow their
    /// reuse.
    pub(crate) half_free: Vec<i64>,
    /// Events and progress notifications, in order of arrival.
    pub(crate) messages: Vec<(Stamp, &'a WatchMessage)>,
    /// The response that canceled the watch.
    pub(crate) canceled: Option<(Stamp, &'a WatchMessage)>,
    /// When the client sent a cancel request.
    pub(crate) leaving: Option<Stamp>,
    /// Whether the stream had to deliver all events up to the history's final revision.
    pub(crate) drained: bool,
}

/// A message that belongs to no watch.
pub(crate) struct Stray<'a> {
    pub(crate) stamp: Stamp,
    pub(crate) message: &'a WatchMessage,
}

/// Splits the streams of `history` into watches, and messages that belong to no watch.
pub(crate) fn take_apart(history: &History) -> (Vec<Watch<'_>>, Vec<Stray<'_>>) {
    let (mut watches, mut strays) = (Vec::new(), Vec::new());
    for (number, stream) in history.streams.iter().enumerate() {
        take_stream_apart(stream, Some(number), &mut watches, &mut strays);
    }
    for stream in &history.witness {
        take_stream_apart(stream, None, &mut watches, &mut strays);
    }
    (watches, strays)
}

fn take_stream_apart<'a>(
    stream: &'a Stream,
    number: Option<usize>,
    watches: &mut Vec<Watch<'a>>,
    strays: &mut Vec<Stray<'a>>,
) {
    let first = watches.len();
    let mut creating = VecDeque::new();
    for (request, (asked, sent)) in stream.requests.iter().enumerate() {
        let WatchRequest::Create(create) = sent else { continue };
        creating.push_back(watches.len());
        watches.push(Watch {
            place: number.map(|number| (number, request)),
            create,
            asked: *asked,
            created: None,
            in_use: Vec::new(),
            half_free: Vec::new(),
            messages: Vec::new(),
            canceled: None,
            leaving: None,
            drained: stream.drained,
        });
    }
    let mut ids: BTreeMap<i64, usize> = BTreeMap::new();
    let mut half_free = Vec::new();
    for (stamp, message) in &stream.messages {
        let (stamp, id) = (*stamp, message.watch_id);
        if message.created {
            let Some(at) = creating.pop_front() else {
                strays.push(Stray { stamp, message });
                continue;
            };
            let watch = &mut watches[at];
            watch.created = Some((stamp, message));
            watch.in_use = ids.keys().copied().collect();
            watch.half_free.clone_from(&half_free);
            if !message.canceled {
                ids.insert(id, at);
            }
        } else if message.canceled {
            match ids.remove(&id) {
                Some(at) => watches[at].canceled = Some((stamp, message)),
                // etcd sends a second cancel response if the client cancels a watch that a compaction already
                // canceled.
                None if half_free.contains(&id) && asked_to_end(stream, id, stamp) => {}
                None => strays.push(Stray { stamp, message }),
            }
            if message.compact_revision > 0 {
                half_free.push(id);
            }
        } else if id == -1 && message.events.is_empty() {
            for at in ids.values() {
                watches[*at].messages.push((stamp, message));
            }
        } else if let Some(at) = ids.get(&id) {
            watches[*at].messages.push((stamp, message));
        } else {
            strays.push(Stray { stamp, message });
        }
    }
    for (asked, sent) in &stream.requests {
        let WatchRequest::Cancel { watch_id } = sent else { continue };
        let meant = watches[first..].iter_mut().filter(|watch| watch.id() == Some(*watch_id));
        for watch in meant.filter(|watch| watch.created.is_some_and(|(at, _)| at < *asked)) {
            watch.leaving.get_or_insert(*asked);
        }
    }
}

/// Whether the client sent a cancel request for watch `id` before `at`.
fn asked_to_end(stream: &Stream, id: i64, at: Stamp) -> bool {
    let mut sent = stream.requests.iter();
    sent.any(|(asked, sent)| *asked < at && *sent == WatchRequest::Cancel { watch_id: id })
}

impl<'a> Watch<'a> {
    /// The watch id, if creation succeeded.
    pub(crate) fn id(&self) -> Option<i64> {
        let (_, message) = self.created.as_ref()?;
        (!message.canceled).then_some(message.watch_id)
    }

    /// The start of the watched range. An empty key stands for the smallest key.
    pub(crate) fn first_key(&self) -> Bytes {
        if self.create.key.is_empty() { Bytes::from_static(b"\0") } else { self.create.key.clone() }
    }

    /// The received events, each with its time of arrival.
    pub(crate) fn told(&self) -> impl Iterator<Item = (Stamp, &'a Event)> {
        self.messages.iter().flat_map(|(stamp, message)| message.events.iter().map(|event| (*stamp, event)))
    }

    /// The revision of the last received event; 0 if there is none.
    pub(crate) fn last_told(&self) -> i64 {
        self.told().last().map_or(0, |(_, event)| event.kv.mod_revision)
    }

    /// The time of arrival and the revision of each progress notification.
    pub(crate) fn progress(&self) -> impl Iterator<Item = (Stamp, i64)> {
        let quiet = self.messages.iter().filter(|(_, message)| message.events.is_empty());
        quiet.map(|(stamp, message)| (*stamp, message.revision))
    }

    /// Whether the last message with events was a fragment, so that more of its last revision is due.
    pub(crate) fn is_cut(&self) -> bool {
        let last = self.messages.iter().rev().find(|(_, message)| !message.events.is_empty());
        last.is_some_and(|(_, message)| message.fragment)
    }

    /// The model's events that match this watch, from revision `first` on.
    pub(crate) fn due<'m>(&self, model: &'m Model, first: i64) -> impl Iterator<Item = &'m Event> {
        let (key, end) = (self.first_key(), self.create.range_end.clone());
        let (no_put, no_delete) = (self.create.no_put, self.create.no_delete);
        model.events_from(first).flat_map(|(_, events)| events).filter(move |event| {
            let wanted = if event.deleted { !no_delete } else { !no_put };
            wanted && range::contains(&key, &end, &event.kv.key)
        })
    }

    /// Builds a violation whose context is this watch's messages around the moment `at`.
    pub(crate) fn violation(
        &self,
        guarantee: &'static str,
        message: String,
        revision: Option<i64>,
        at: u64,
    ) -> Violation {
        let mut window = vec![format!(
            "[{}] {:?}, answered {:?}",
            self.asked.order,
            self.create,
            self.created.map(|(_, message)| message)
        )];
        let place = self.messages.partition_point(|(stamp, _)| stamp.order < at);
        let near = &self.messages[place.saturating_sub(3)..self.messages.len().min(place + 3)];
        window.extend(near.iter().map(|(stamp, message)| describe::message(stamp, message)));
        if let Some((stamp, message)) = &self.canceled {
            window.push(describe::message(stamp, message));
        }
        Violation::new(guarantee, message, revision, window)
    }
}

/// Runs all watch checkers.
pub(crate) fn check(case: &Case<'_>, model: &Model, checks_headers: bool) -> Vec<Violation> {
    let (watches, strays) = take_apart(case.history);
    let mut violations = created::strays(&strays);
    for watch in &watches {
        violations.extend(compaction::watched(case, watch));
        violations.extend(created::created(case, watch));
        violations.extend(created::ended(case, model, watch));
        violations.extend(ordered::ordered(case, watch));
        violations.extend(unique::unique(case, watch));
        violations.extend(atomic::atomic(case, watch));
        violations.extend(complete::complete(case, model, watch));
        violations.extend(prev_kv::prev_kv(case, model, watch));
        violations.extend(progress::progress(case, watch));
        violations.extend(checks_headers.then(|| headers::headers(case, model, watch)).flatten());
    }
    violations.extend(resumable::resumable(case, model, &watches));
    violations.extend(bookmarkable::bookmarkable(case, model, &watches));
    violations
}
