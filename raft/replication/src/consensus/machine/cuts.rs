//! Applies cuts in the home state machine. A cut is a record in the home log that assigns revisions to
//! entries which other groups have committed.
//!
//! Those entries are read from this member's copies of the groups' logs. If an entry has not arrived yet, the
//! state machine makes everything before the cut visible, and waits. The wait may never end, so it still
//! serves flush requests meanwhile.

use std::io;

use bytes::Bytes;
use engine::batch::{Decoder, Item};
use openraft::EntryPayload;

use super::home::{Home, Missing, malformed_entry};
use super::publish::Gathered;
use crate::consensus::types::{StoredMembership, log_id, payload_of};
use crate::state::{Cut, Note, Numbering, number};
use crate::types::request::At;
use crate::types::{Response, Settled};

impl Home {
    /// Waits until the entries covered by the cuts in `body` are durable on this member. Returns `false`, without waiting, if an entry has
    /// not arrived and `missing` is `Missing::Stop`.
    pub(super) async fn until_cuts_arrive(
        &mut self,
        body: &Bytes,
        gathered: &mut Gathered,
        missing: Missing,
    ) -> io::Result<bool> {
        for cut in cuts_in(body).unwrap_or_default() {
            let Some(log) = self.others.get(&cut.group) else { continue };
            if cut.to.index > cut.from.index && !log.has(cut.to).await? {
                if missing == Missing::Stop {
                    return Ok(false);
                }
                self.publish_so_far(gathered);
                self.out.publisher.availability.note_blocked(self.out.state.reader().index());
                let mut arrived = std::pin::pin!(log.until_at(cut.to, &self.lifecycle));
                loop {
                    tokio::select! {
                        biased;
                        arrived = &mut arrived => break arrived?,
                        () = self.flushes.wanted.notified() => self.freeze(),
                    }
                }
            }
            self.until_durable(cut.group, cut.to.index, gathered).await?;
        }
        Ok(true)
    }

    /// Applies the other groups' entries that a batch's cuts cover, and gathers the responses that were waiting for those entries'
    /// revisions.
    pub(super) async fn apply_cuts(
        &mut self,
        numbering: Numbering,
        gathered: &mut Gathered,
    ) -> io::Result<()> {
        for mut cursor in numbering.cursors() {
            let Cut { group, to, .. } = cursor.cut;
            self.other_groups.reports.forget(&cursor.cut);
            let Some(log) = self.others.get_mut(&group) else {
                assert!(!self.out.state.lock().is_local(group), "group {group} is not open");
                continue;
            };
            // The log has the cut's last entry, so by log matching a mismatch is a bug.
            while let Some(index) = cursor.next_index().unwrap_or_else(|error| panic!("{error}: {cursor:?}"))
            {
                for entry in log.next(index - 1, to).await? {
                    let (first, effects) = (cursor.revision + 1, &mut gathered.effects);
                    let is_valid =
                        self.out.state.lock().number(&mut cursor, &entry, gathered.want_events, effects);
                    if !is_valid.map_err(|error| malformed_entry(group, entry.index, error))? {
                        if let EntryPayload::Membership(members) = payload_of(entry.body, None, entry.index)?
                        {
                            let id = Some(log_id(entry.term, entry.index));
                            self.out.memberships.set(group, StoredMembership::new(id, members));
                        }
                        continue;
                    }
                    let order = cursor.place.order;
                    let proposed = log.progress.pending.lock().pop_front_if(|oldest| oldest.order == order);
                    let Some(mut proposed) = proposed else { continue };
                    proposed.originals.iter_mut().for_each(|(revision, _)| revision.main += first);
                    gathered.effects.use_originals(&proposed.originals);
                    gathered.replies.extend(proposed.replies.into_iter().map(|(reply, response, txn)| {
                        (reply, at_revision(response, first + i64::from(txn)))
                    }));
                }
            }
            gathered.numbered.insert(group, to);
        }
        Ok(())
    }
}

/// The cuts at the end of a batch of the home group, if it has any.
fn cuts_in(body: &Bytes) -> Option<Vec<Cut>> {
    let (mut batch, mut ops) = (Decoder::new(body.clone()).ok()?, Vec::new());
    while batch.items_left() > 1 {
        batch.next_stored(&mut ops).ok()?;
    }
    let Ok(Some(Item::Note(bytes))) = batch.next_stored(&mut ops) else { return None };
    match Note::decode(&bytes) {
        Ok(Note::Cuts(cuts)) => Some(cuts),
        _ => None,
    }
}

/// Completes a response, now that its revision is known.
fn at_revision(mut answer: Response, revision: i64) -> Settled {
    if let Response::Op(answer) = &mut answer {
        number(answer, revision);
    }
    Settled { result: Ok(At { revision, answer }), confirm: None }
}
