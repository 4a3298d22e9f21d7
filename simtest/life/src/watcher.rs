//! A watch of all keys that resumes after its connection breaks, as kube-apiserver's does: from the revision
//! after the last one that an event or a progress response has covered.

use std::time::Duration;

use keelson_proto::etcdserverpb::WatchResponse;
use tonic::Status;

use super::client::{Endpoint, revision_of};
use super::history::names;
use super::history::record::{Event, Finding};

/// How often [`Watcher::follow`] requests progress.
const PROGRESS_PERIOD: Duration = Duration::from_millis(50);

/// A watch over restarts.
pub(crate) struct Watcher {
    /// The revision it began at.
    pub(crate) from: i64,
    /// The revision to go on from.
    pub(crate) next: i64,
    /// What was told.
    pub(crate) events: Vec<Event>,
    /// What is wrong with an answer in itself.
    pub(crate) findings: Vec<Finding>,
}

impl Watcher {
    /// A watcher of everything from revision `from` on.
    pub(crate) fn new(from: i64) -> Self {
        Watcher { from, next: from, events: Vec::new(), findings: Vec::new() }
    }

    /// Watches until it has everything up to the revision `goal`.
    ///
    /// # Errors
    /// The connection's, when it breaks. The next call resumes the watch.
    pub(crate) async fn follow(&mut self, endpoint: &Endpoint, goal: i64) -> Result<(), Status> {
        let mut watch = endpoint.watch(self.next).await?;
        let mut ticks = tokio::time::interval(PROGRESS_PERIOD);
        while self.next <= goal {
            tokio::select! {
                response = watch.next() => self.take(&response?)?,
                _ = ticks.tick() => watch.request_progress(),
            }
        }
        Ok(())
    }

    /// Records a response of the watch.
    ///
    /// # Errors
    /// `Cancelled` if it cancels the watch.
    pub(crate) fn take(&mut self, answer: &WatchResponse) -> Result<(), Status> {
        let header = revision_of(answer.header.as_ref());
        if answer.canceled {
            let (compacted, reason) = (answer.compact_revision, &answer.cancel_reason);
            let detail = format!("from {}: canceled, compact revision {compacted}, `{reason}`", self.next);
            self.findings.push(Finding::new("canceled", detail.clone()));
            return Err(Status::cancelled(detail));
        }
        if answer.created {
            return Ok(());
        }
        let mut last = self.next - 1;
        for event in &answer.events {
            match names::event(event) {
                Ok(event) => {
                    // A revision told in two answers would be torn by a break between them.
                    if event.revision < self.next {
                        let detail =
                            format!("{} is told after {} in another answer", event.revision, self.next - 1);
                        self.findings.push(Finding::new("torn", detail));
                    }
                    last = last.max(event.revision);
                    self.events.push(event);
                }
                Err(finding) => self.findings.push(finding),
            }
        }
        if answer.events.is_empty() {
            last = last.max(header);
        } else if header < last {
            self.findings.push(Finding::new("header", format!("an answer at {header} tells {last}")));
        }
        self.next = last + 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use keelson_proto::etcdserverpb::ResponseHeader;
    use keelson_proto::mvccpb;

    use super::*;
    use crate::history::names::{key_name, value_of};

    fn answer(header: i64, revisions: &[i64]) -> WatchResponse {
        let event = |revision: &i64| {
            let kv = mvccpb::KeyValue {
                key: key_name(1),
                value: value_of(1, 16),
                mod_revision: *revision,
                ..Default::default()
            };
            mvccpb::Event { kv: Some(kv), ..Default::default() }
        };
        let header = Some(ResponseHeader { revision: header, ..Default::default() });
        WatchResponse { header, events: revisions.iter().map(event).collect(), ..Default::default() }
    }

    #[test]
    fn it_goes_on_after_what_was_told_or_promised() {
        let mut watcher = Watcher::new(5);
        watcher.take(&WatchResponse { created: true, ..answer(9, &[]) }).expect("created");
        assert_eq!(watcher.next, 5, "`created` promises nothing");
        watcher.take(&answer(9, &[5, 6])).expect("events");
        assert_eq!(watcher.next, 7, "the header of events promises nothing");
        watcher.take(&answer(8, &[])).expect("progress");
        assert_eq!(watcher.next, 9, "progress promises its revision");
        assert_eq!(watcher.findings, []);
    }

    #[test]
    fn wrong_answers_are_findings() {
        for (answers, rule, why) in [
            (vec![answer(6, &[5]), answer(6, &[5, 6])], "torn", "a revision in two answers"),
            (vec![answer(9, &[]), answer(9, &[9])], "torn", "progress ran ahead of an event"),
            (vec![answer(4, &[5])], "header", "the header is behind its own events"),
            (vec![WatchResponse { canceled: true, ..answer(0, &[]) }], "canceled", "nobody asked for it"),
        ] {
            let mut watcher = Watcher::new(5);
            for answer in &answers {
                let _ = watcher.take(answer);
            }
            assert_eq!(watcher.findings.first().map(|finding| finding.rule), Some(rule), "{why}");
        }
    }
}
