//! Sends Kubernetes events through kube's recorder, which turns repetitions into a series on one event.
//!
//! The recorder ignores an event's message (its `note` field) when it looks for repetitions, so it would drop
//! the message about a second pod that blocks the same node. Each distinct message therefore has a recorder
//! of its own.

use std::collections::VecDeque;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use tokio::time::timeout;

use crate::error::with_sources;
use crate::hands::MANAGER;

/// Maximum size of an event's note, as the API server enforces it.
const NOTE_BYTES_MAX: usize = 1024;

/// Maximum number of cached event recorders, one per note. A note that recurs after its recorder was evicted
/// becomes a new event.
const RECORDERS_MAX: usize = 64;

const TIMEOUT: Duration = Duration::from_secs(10);

/// An event that has not been sent yet.
pub(crate) struct Pending {
    pub(crate) regarding: ObjectReference,
    pub(crate) is_warning: bool,
    pub(crate) reason: String,
    pub(crate) note: String,
}

pub(crate) struct Sender {
    client: Client,
    reporter: Reporter,
    /// One recorder per event note, least recently used first.
    recorders: VecDeque<(String, Recorder)>,
}

impl Sender {
    pub(crate) fn new(client: &Client, instance: &str) -> Self {
        let reporter = Reporter {
            controller: format!("ops.keelson.dev/{MANAGER}"),
            instance: Some(instance.to_owned()),
        };
        Self { client: client.clone(), reporter, recorders: VecDeque::new() }
    }

    pub(crate) async fn send(&mut self, pending: &Pending) -> Result<(), String> {
        let note = &pending.note[..pending.note.floor_char_boundary(NOTE_BYTES_MAX)];
        let event = Event {
            type_: if pending.is_warning { EventType::Warning } else { EventType::Normal },
            reason: pending.reason.clone(),
            note: Some(note.to_owned()),
            action: "Drain".to_owned(),
            secondary: None,
        };
        let known = self.recorders.iter().position(|(known, _)| known == note);
        let known = known.and_then(|place| self.recorders.remove(place)).map(|(_, recorder)| recorder);
        let recorder = match known {
            Some(recorder) if publish(&recorder, &event, &pending.regarding).await.is_ok() => recorder,
            // A series cannot be continued if its event has been deleted, or if the role predates the `patch`
            // verb.
            _ => {
                let recorder = Recorder::new(self.client.clone(), self.reporter.clone());
                publish(&recorder, &event, &pending.regarding).await?;
                recorder
            }
        };
        if self.recorders.len() == RECORDERS_MAX {
            self.recorders.pop_front();
        }
        self.recorders.push_back((note.to_owned(), recorder));
        Ok(())
    }
}

async fn publish(recorder: &Recorder, event: &Event, regarding: &ObjectReference) -> Result<(), String> {
    let sent = timeout(TIMEOUT, recorder.publish(event, regarding)).await.map_err(|_| "no response")?;
    sent.map_err(|error| with_sources(&error))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::{Arc, Mutex};

    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test]
    async fn repetitions_form_a_series_and_distinct_notes_are_kept() {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&requests);
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let log = Arc::clone(&log);
            async move {
                let (head, body) = request.into_parts();
                assert!(head.uri.path().starts_with("/apis/events.k8s.io/v1/namespaces/default/events"));
                let body = body.collect_bytes().await.expect("in memory");
                let event: Value = serde_json::from_slice(&body).expect("JSON");
                let (note, count) = (event["note"].as_str().expect("a note"), &event["series"]["count"]);
                log.lock().expect("no panic").push(format!("{} {note} {count}", head.method));
                let deleted = json!({ "kind": "Status", "status": "Failure", "code": 404 });
                let (code, body) = if *count == 3 { (404, &deleted) } else { (200, &event) };
                let body = Body::from(body.to_string().into_bytes());
                Ok::<_, Infallible>(http::Response::builder().status(code).body(body).expect("valid"))
            }
        });
        let mut sender = Sender::new(&Client::new(service, "default"), "replica");
        let regarding = ObjectReference { name: Some("node-a".to_owned()), ..ObjectReference::default() };
        for note in ["one", "two", "one", "one", &"€".repeat(1000)] {
            let (reason, note) = ("EvictionBlocked".to_owned(), note.to_owned());
            let pending = Pending { regarding: regarding.clone(), is_warning: true, reason, note };
            sender.send(&pending).await.expect("sent");
        }
        let cut = format!("POST {} null", "€".repeat(341));
        assert_eq!(
            *requests.lock().expect("no panic"),
            ["POST one null", "POST two null", "PATCH one 2", "PATCH one 3", "POST one null", &cut]
        );
    }
}
