//! Keeps one kind of objects up to date in the store, from kube's watcher.
//!
//! The store takes the place of kube's reflector, which would keep whole objects and cannot take the operator's own writes.
//!
//! The watcher resumes after errors by itself. Added here: backoff, a timeout for lists, and a new list whenever the API server
//! rejects the resource version; the watcher does that only for a 410 inside the stream.

use std::pin::pin;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource as _};
use tokio::time::{Instant, sleep, timeout};

use super::Key;
use super::store::{Kept, Store};
use crate::error::with_sources;

/// Objects per page. A page is in memory untrimmed, so this sets the peak: about 80 kB for each ordinary pod.
const PAGE: u32 = 50;

/// The API server ends a watch after this many seconds; the watcher drops a connection that is silent for slightly longer.
const WATCH_SECONDS: u32 = 145;

const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Pauses after the first failure and after many.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Never ends. `wake` gets the keys of what depends on a change, `fail` what went wrong.
pub(super) async fn follow<T: Kept>(
    client: &Client,
    store: &Store,
    wake: impl Fn(Vec<Key>),
    fail: impl Fn(&str),
) {
    let mut backoff = Backoff { pause: PAUSE, resumed_at: Instant::now() };
    loop {
        let mut events = pin!(events::<T>(client));
        match list::<T>(&mut events, &fail).await {
            Ok(all) => wake(store.replace(all)),
            Err(reason) => {
                fail(&reason);
                backoff.wait().await;
                continue;
            }
        }
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Apply(object)) => wake(match T::keep(object) {
                    Ok(object) => store.put(object),
                    Err(odd) => {
                        fail(&odd.reason);
                        store.remove::<T>(&odd.metadata)
                    }
                }),
                Ok(Event::Delete(object)) => wake(store.remove::<T>(object.meta())),
                Ok(Event::Init | Event::InitApply(_) | Event::InitDone) => break,
                Err(error) => {
                    let code = status_code(&error);
                    // An expired version is routine.
                    if code != Some(410) {
                        fail(&with_sources(&error));
                    }
                    backoff.wait().await;
                    // 504: the version is ahead of the server's, as after a restore from a backup.
                    if matches!(code, Some(410 | 504)) || matches!(error, watcher::Error::WatchError(_)) {
                        break;
                    }
                }
            }
        }
    }
}

/// All objects that can be read.
pub(super) async fn read<T: Kept>(client: &Client, fail: &impl Fn(&str)) -> Result<Vec<T>, String> {
    list(&mut pin!(events::<T>(client)), fail).await
}

fn events<T: Kept>(client: &Client) -> impl Stream<Item = watcher::Result<Event<T::Object>>> {
    watcher(Api::all(client.clone()), watcher::Config::default().page_size(PAGE).timeout(WATCH_SECONDS))
}

/// Takes the initial list from a new watcher, and trims each object as it arrives.
async fn list<T: Kept>(
    events: &mut (impl Stream<Item = watcher::Result<Event<T::Object>>> + Unpin),
    fail: &impl Fn(&str),
) -> Result<Vec<T>, String> {
    let mut all = Vec::new();
    loop {
        let event = timeout(PAGE_TIMEOUT, events.next()).await.map_err(|_| "the list request timed out")?;
        match event.ok_or("the watcher has stopped")?.map_err(|error| with_sources(&error))? {
            Event::InitApply(object) => all.extend(T::keep(object).map_err(|odd| fail(&odd.reason))),
            Event::InitDone => return Ok(all),
            Event::Init | Event::Apply(_) | Event::Delete(_) => {}
        }
    }
}

fn status_code(error: &watcher::Error) -> Option<u16> {
    use watcher::Error::{WatchError, WatchFailed, WatchStartFailed};
    match error {
        WatchError(status)
        | WatchFailed(kube::Error::Api(status))
        | WatchStartFailed(kube::Error::Api(status)) => Some(status.code),
        _ => None,
    }
}

/// Doubles the pause while failures follow each other. Unlike kube's it has no jitter, so a simulation repeats from its seed.
struct Backoff {
    pause: Duration,
    resumed_at: Instant,
}

impl Backoff {
    async fn wait(&mut self) {
        if self.resumed_at.elapsed() > PAUSE_MAX {
            self.pause = PAUSE;
        }
        sleep(self.pause).await;
        *self = Self { pause: (self.pause * 2).min(PAUSE_MAX), resumed_at: Instant::now() };
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;
    use std::sync::{Arc, Mutex};

    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::Node;

    fn node(name: &str) -> Value {
        json!({ "metadata": { "name": name, "resourceVersion": "9" } })
    }

    fn page(name: &str, next: &str) -> Option<(u16, Value)> {
        Some((
            200,
            json!({ "metadata": { "resourceVersion": "7", "continue": next }, "items": [node(name)] }),
        ))
    }

    fn status(code: u16) -> Value {
        json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": "R", "message": "m" })
    }

    /// Follows a server with these responses; `None`, and any request after them, hangs. Returns the requests and the nodes.
    async fn follow_script(responses: Vec<Option<(u16, Value)>>) -> (String, String) {
        let script = Arc::new(Mutex::new((VecDeque::from(responses), Vec::new())));
        let shared = Arc::clone(&script);
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let (responses, requests) = &mut *shared.lock().expect("no panic");
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            requests.push(if is_watch { "watch" } else { "list" });
            let response = responses.pop_front().flatten();
            async move {
                let Some((code, body)) = response else { return std::future::pending().await };
                let body = Body::from(format!("{body}\n").into_bytes());
                Ok::<_, Infallible>(http::Response::builder().status(code).body(body).expect("valid"))
            }
        });
        let (client, store) = (Client::new(service, "default"), Store::default());
        let follow = follow::<Node>(&client, &store, drop, |_| {});
        timeout(Duration::from_secs(100), follow).await.expect_err("it never ends");
        let names: Vec<String> = store.look().nodes.iter().map(|node| node.name.clone()).collect();
        (script.lock().expect("no panic").1.join(" "), names.join(" "))
    }

    #[tokio::test(start_paused = true)]
    async fn lists_again_only_when_it_cannot_resume() {
        let event = |kind: &str, object: Value| Some((200, json!({ "type": kind, "object": object })));
        let (a, b) = (page("a", ""), page("b", ""));
        for (responses, requests, nodes, why) in [
            (vec![page("a", "more"), b.clone()], "list list watch", "a b", "two pages"),
            (vec![None, a.clone()], "list list watch", "a", "a list that hangs"),
            (
                vec![page("a", "more"), Some((410, status(410))), b.clone()],
                "list list list watch",
                "b",
                "half a list",
            ),
            (
                vec![
                    a.clone(),
                    Some((500, status(500))),
                    event("ADDED", node("b")),
                    event("DELETED", node("a")),
                ],
                "list watch watch watch watch",
                "b",
                "a transient error",
            ),
            (
                vec![a.clone(), event("ERROR", status(410)), b.clone()],
                "list watch list watch",
                "b",
                "410 as an event",
            ),
            (
                vec![a.clone(), Some((410, status(410))), b.clone()],
                "list watch list watch",
                "b",
                "410 as a response",
            ),
            (
                vec![a.clone(), event("ERROR", status(504)), b.clone()],
                "list watch list watch",
                "b",
                "a restored store",
            ),
        ] {
            assert_eq!(follow_script(responses).await, (requests.to_owned(), nodes.to_owned()), "{why}");
        }
    }
}
