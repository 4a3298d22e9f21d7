//! Lists and watches one resource kind to keep the controller's cache current, and records whether the cached
//! copy is stale.
//!
//! The `kube` crate's watcher is not used, because it does not report the resource version of a list, a
//! connection that has gone silent, or the recovery from a failure.
//!
//! A watch without events looks the same as a dead connection. So each watch has a short server-side timeout,
//! and the connection is known to be alive when the server ends the watch on time. A kind is stale from any
//! failure until a watch runs to its end.
//!
//! After a restore from a backup, resource versions may be reused. The API server does not report that: a watch
//! from a future version succeeds, and skips every event up to that version. So a kind is listed again after
//! any failure that may be a restart of the API server, and a watch without events is followed by a check of
//! the server's version.

use std::pin::pin;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Key;
use super::kinds::{Kept, number};
use super::store::{Listed, Store};
use crate::error::with_sources;

/// Objects per page of a list request. A page is held with all its fields, so this sets peak memory: about 80
/// kB per ordinary pod.
const PAGE: u32 = 50;

const PAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The duration of one watch request. The first watch after a failure only catches up, and lasts
/// `CATCH_UP_SECONDS`.
const WATCH_SECONDS: u32 = 20;
const CATCH_UP_SECONDS: u32 = 2;

/// A watch that is still open this long after its requested timeout counts as stalled.
const WATCH_MARGIN: Duration = Duration::from_secs(8);

/// The backoff after the first failed list or watch. It grows up to `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// Keeps the cache of one resource kind current; never returns. Calls `wake` with the work queue keys that a
/// change affects, and `fail` with each error.
pub(super) async fn follow<T: Kept>(
    client: &Client,
    store: &Store,
    wake: impl Fn(Vec<Key>),
    fail: impl Fn(&str),
) {
    let mut pause = PAUSE;
    let (mut resume_from, mut seconds) = (None, WATCH_SECONDS);
    loop {
        let result = match &mut resume_from {
            Some(version) => watch::<T>(client, store, version, seconds, &wake, &fail).await,
            None => match refresh::<T>(client, store, &wake, &fail).await {
                Ok(version) => {
                    store.clear_restored::<T>();
                    resume_from = Some(version);
                    continue;
                }
                Err(reason) => Err(Failure::Transient(reason)),
            },
        };
        let Err(failure) = result else {
            wake(store.set_current::<T>());
            (pause, seconds) = (PAUSE, WATCH_SECONDS);
            continue;
        };
        store.set_stale::<T>();
        if let Failure::Transient(reason) | Failure::Invalid(reason) = &failure {
            fail(reason);
        }
        if !matches!(failure, Failure::Transient(_)) {
            resume_from = None;
        }
        // No jitter, so that a simulation repeats from its seed.
        sleep(pause).await;
        (pause, seconds) = ((pause * 2).min(PAUSE_MAX), CATCH_UP_SECONDS);
    }
}

/// Lists a kind into the store. Returns the list's version.
pub(super) async fn refresh<T: Kept>(
    client: &Client,
    store: &Store,
    wake: &impl Fn(Vec<Key>),
    fail: &impl Fn(&str),
) -> Result<String, String> {
    let known = store.newest::<T>();
    let listed = list::<T>(client, fail).await?;
    let version = listed.version.clone();
    wake(store.replace(listed, known));
    Ok(version)
}

/// Lists all objects of a kind, and reduces each page to the cached fields. Objects that cannot be parsed are
/// reported to `fail` and skipped.
pub(super) async fn list<T: Kept>(client: &Client, fail: &impl Fn(&str)) -> Result<Listed<T>, String> {
    let api = Api::<T::Object>::all(client.clone());
    let (mut objects, mut params) = (Vec::new(), ListParams::default().limit(PAGE));
    loop {
        let page =
            timeout(PAGE_TIMEOUT, api.list(&params)).await.map_err(|_| "the list request timed out")?;
        let page = page.map_err(|error| with_sources(&error))?;
        objects.extend(
            page.items.into_iter().flat_map(|object| T::keep(object).map_err(|odd| fail(&odd.reason))),
        );
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            let version = page.metadata.resource_version.ok_or("the list has no resource version")?;
            return Ok(Listed { objects, version });
        }
    }
}

/// Runs one watch to its end, and advances `version` with its events.
async fn watch<T: Kept>(
    client: &Client,
    store: &Store,
    version: &mut String,
    seconds: u32,
    wake: &impl Fn(Vec<Key>),
    fail: &impl Fn(&str),
) -> Result<(), Failure> {
    let (api, params) = (Api::<T::Object>::all(client.clone()), WatchParams::default().timeout(seconds));
    let (start, from) = (Instant::now(), version.clone());
    let end = start + Duration::from_secs(seconds.into()) + WATCH_MARGIN;
    let silent = |_| Failure::Invalid("the watch connection is silent".to_owned());
    let mut events = pin!(timeout_at(end, api.watch(&params, &from)).await.map_err(silent)??);
    while let Some(event) = timeout_at(end, events.try_next()).await.map_err(silent)?? {
        let (object, exists) = match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, true),
            WatchEvent::Deleted(object) => (object, false),
            WatchEvent::Bookmark(bookmark) => {
                *version = bookmark.metadata.resource_version;
                continue;
            }
            WatchEvent::Error(status) if status.code == 410 => return Err(Failure::Expired),
            WatchEvent::Error(status) => return Err(Failure::Invalid(status.message)),
        };
        *version = object
            .resource_version()
            .ok_or_else(|| Failure::Invalid("an event has no resource version".to_owned()))?;
        let at = number(version);
        if !exists {
            wake(store.apply::<T>(at, Err(object.meta())));
            continue;
        }
        wake(match T::keep(object) {
            Ok(object) => store.apply(at, Ok(object)),
            Err(odd) => {
                fail(&odd.reason);
                store.apply::<T>(at, Err(&odd.metadata))
            }
        });
    }
    if *version == from {
        if start.elapsed() < PAUSE {
            return Err(Failure::Transient("the watch was closed immediately".to_owned()));
        }
        let known = store.newest::<T>();
        let page = timeout_at(end, api.list(&ListParams::default().limit(1))).await.map_err(silent)??;
        store.detect_restore::<T>(number(&page.metadata.resource_version.unwrap_or_default()), known);
    }
    if store.is_restored::<T>() {
        return Err(Failure::Invalid("resource versions went back, as after a restore".to_owned()));
    }
    Ok(())
}

enum Failure {
    /// Retry the request.
    Transient(String),
    /// The version is too old, which is routine. List again.
    Expired,
    /// The version may not belong to the server's history any more. List again.
    Invalid(String),
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        match &error {
            kube::Error::Api(status) if status.code == 410 => Self::Expired,
            // The server is up, and a list would only add to its load.
            kube::Error::Api(status) if status.code < 500 => Self::Transient(with_sources(&error)),
            _ => Self::Invalid(with_sources(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;
    use std::sync::{Arc, Mutex};

    use kube::client::Body;
    use serde_json::{Value, json};
    use tokio::sync::Notify;

    use super::*;
    use crate::cluster::Node;

    fn node(name: &str, version: &str) -> Value {
        json!({ "metadata": { "name": name, "resourceVersion": version } })
    }

    fn page(name: &str, version: &str, next: &str) -> Option<(u16, Value)> {
        Some((
            200,
            json!({ "metadata": { "resourceVersion": version, "continue": next }, "items": [node(name, version)] }),
        ))
    }

    fn status(code: u16) -> Value {
        json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": "R", "message": "m" })
    }

    /// Follows a server with these responses, of which `None` hangs, until the first request after them. Returns
    /// the requests and the nodes.
    async fn follow_script(responses: Vec<Option<(u16, Value)>>) -> (String, String) {
        let script = Arc::new(Mutex::new((VecDeque::from(responses), Vec::new())));
        let ended = Arc::new(Notify::new());
        let (shared, end) = (Arc::clone(&script), Arc::clone(&ended));
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let (responses, requests) = &mut *shared.lock().expect("no panic");
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            requests.push(if is_watch { "watch" } else { "list" });
            if responses.is_empty() {
                end.notify_one();
            }
            let response = responses.pop_front().flatten();
            async move {
                let Some((code, body)) = response else { return std::future::pending().await };
                let body = Body::from(format!("{body}\n").into_bytes());
                Ok::<_, Infallible>(http::Response::builder().status(code).body(body).expect("valid"))
            }
        });
        let (client, store) = (Client::new(service, "default"), Store::default());
        tokio::select! {
            () = follow::<Node>(&client, &store, drop, |_| {}) => panic!("it never ends"),
            ended = timeout(Duration::from_secs(25), ended.notified()) => ended.expect("every response is requested"),
        }
        let names: Vec<String> = store.cached().nodes.iter().map(|node| node.name.clone()).collect();
        (script.lock().expect("no panic").1.join(" "), names.join(" "))
    }

    #[tokio::test(start_paused = true)]
    async fn lists_again_only_when_it_cannot_resume() {
        let event = |kind: &str, object: Value| Some((200, json!({ "type": kind, "object": object })));
        let (a, b) = (page("a", "6", ""), page("b", "7", ""));
        for (responses, requests, nodes, why) in [
            (vec![page("a", "7", "more"), b.clone()], "list list watch", "a b", "two pages"),
            (vec![None, a.clone()], "list list watch", "a", "a list that hangs"),
            (
                vec![page("a", "7", "more"), Some((410, status(410))), b.clone()],
                "list list list watch",
                "b",
                "half a list",
            ),
            (
                vec![
                    a.clone(),
                    Some((429, status(429))),
                    event("ADDED", node("b", "8")),
                    event("DELETED", node("a", "9")),
                ],
                "list watch watch watch watch",
                "b",
                "a throttled watch",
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
                vec![a.clone(), Some((503, status(503))), b.clone()],
                "list watch list watch",
                "b",
                "a server that restarts",
            ),
        ] {
            assert_eq!(follow_script(responses).await, (requests.to_owned(), nodes.to_owned()), "{why}");
        }
    }
}
