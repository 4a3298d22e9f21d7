//! The API server: objects, versions, preconditions, finalizers, evictions, and the history that watches
//! read.

use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::World;

/// The address of an object in the API.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) kind: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    part: String,
}

impl Id {
    pub(crate) fn new(kind: &str, namespace: &str, name: &str) -> Self {
        let [kind, namespace, name] = [kind, namespace, name].map(str::to_owned);
        Self { kind, namespace, name, part: String::new() }
    }

    pub(super) fn parse(path: &str) -> Self {
        let mut parts = path.trim_matches('/').split('/');
        // "api/v1" or "apis/GROUP/VERSION"
        let skip = if parts.next() == Some("api") { 1 } else { 2 };
        let parts: Vec<&str> = parts.skip(skip).collect();
        let (namespace, parts) = match parts.as_slice() {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            rest => ("", rest),
        };
        let part = |place: usize| parts.get(place).copied().unwrap_or_default().to_owned();
        Self { kind: part(0), namespace: namespace.to_owned(), name: part(1), part: part(2) }
    }

    fn object(&self) -> Self {
        Self { part: String::new(), ..self.clone() }
    }
}

pub(crate) fn failure(code: u16, reason: &str, message: &str) -> Value {
    json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message,
    })
}

/// Applies a JSON merge patch (RFC 7386).
pub(crate) fn merge(into: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else {
        *into = patch.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    for (key, change) in changes {
        if change.is_null() {
            into.as_object_mut().expect("it is one").remove(key);
        } else {
            merge(&mut into[key], change);
        }
    }
}

fn gone() -> (u16, Value) {
    (404, failure(404, "NotFound", "there is no such object"))
}

fn conflict(message: &str) -> (u16, Value) {
    (409, failure(409, "Conflict", message))
}

fn failed_precondition(wanted: &Value) -> (u16, Value) {
    conflict(&format!("the precondition ({wanted}) does not hold"))
}

impl World {
    /// Stores an object, and records a watch event.
    pub(crate) fn put(&mut self, id: &Id, mut object: Value) {
        self.version += 1;
        let happened = if self.objects.contains_key(id) { "MODIFIED" } else { "ADDED" };
        if object["metadata"]["uid"].is_null() {
            self.created += 1;
            object["metadata"]["uid"] = format!("00000000-0000-4000-8000-{:012}", self.created).into();
            object["metadata"]["creationTimestamp"] = self.now().to_string().into();
        }
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        object["metadata"]["name"] = id.name.as_str().into();
        if !id.namespace.is_empty() {
            object["metadata"]["namespace"] = id.namespace.as_str().into();
        }
        self.history.push((self.version, happened, id.clone(), object.clone()));
        self.objects.insert(id.clone(), object);
    }

    pub(crate) fn take(&mut self, id: &Id) {
        if let Some(mut object) = self.objects.remove(id) {
            self.version += 1;
            object["metadata"]["resourceVersion"] = self.version.to_string().into();
            self.history.push((self.version, "DELETED", id.clone(), object));
        }
    }

    /// Restores the objects of an earlier resource version. The versions after it will be reused.
    pub(crate) fn restore(&mut self, version: u64) {
        self.version = version;
        self.history.retain(|(at, ..)| *at <= version);
        self.objects.clear();
        for (_, happened, id, object) in &self.history {
            match *happened {
                "DELETED" => self.objects.remove(id),
                _ => self.objects.insert(id.clone(), object.clone()),
            };
        }
    }

    /// Returns the watch events after `from` as JSON lines, and the resource version that they reach. As in
    /// kube-apiserver, a `from` in the future is no error.
    pub(super) fn since(&self, kind: &str, from: u64) -> (String, u64) {
        let start = self.history.partition_point(|(version, ..)| *version <= from);
        let news = self.history[start..].iter().filter(|(_, _, id, _)| id.kind == kind);
        let lines = news
            .map(|(_, happened, _, object)| format!("{}\n", json!({ "type": happened, "object": object })));
        (lines.collect(), self.version.max(from))
    }

    pub(super) fn answer(&mut self, method: &Method, id: &Id, body: &Value) -> (u16, Value) {
        let object = id.object();
        match (method.as_str(), id.part.as_str()) {
            ("GET", _) if id.name.is_empty() => {
                let items: Vec<&Value> = self
                    .objects
                    .iter()
                    .filter(|(other, _)| other.kind == id.kind)
                    .map(|(_, object)| object)
                    .collect();
                let meta = json!({ "resourceVersion": self.version.to_string() });
                (200, json!({ "kind": "List", "apiVersion": "v1", "metadata": meta, "items": items }))
            }
            ("GET", _) => self.objects.get(&object).map_or_else(gone, |object| (200, object.clone())),
            ("POST", "eviction") => self.evict(&object, body),
            ("POST", _) => {
                let name = body["metadata"]["name"].as_str().map(str::to_owned);
                let name = name.unwrap_or_else(|| format!("generated-{}", self.version));
                let object = Id { name, ..object };
                if self.objects.contains_key(&object) {
                    return conflict("it exists already");
                }
                let mut new = body.clone();
                // The status can only be written through its subresource.
                new.as_object_mut().expect("an object").remove("status");
                self.put(&object, new);
                (201, self.objects[&object].clone())
            }
            ("DELETE", _) => self.delete(&object, body),
            (_, part) => {
                let Some(old) = self.objects.get(&object) else { return gone() };
                let version = &body["metadata"]["resourceVersion"];
                if !version.is_null() && *version != old["metadata"]["resourceVersion"] {
                    return conflict("the object has been modified");
                }
                let mut new = old.clone();
                match (method.as_str(), part) {
                    ("PUT", "status") => new["status"] = body["status"].clone(),
                    ("PUT", _) => new["spec"] = body["spec"].clone(),
                    _ => merge(&mut new, body),
                }
                self.check(&object, old, &new);
                let is_over = !new["metadata"]["deletionTimestamp"].is_null()
                    && new["metadata"]["finalizers"].as_array().is_none_or(Vec::is_empty);
                if is_over && id.kind != "pods" {
                    self.take(&object);
                    return (200, new);
                }
                self.put(&object, new);
                (200, self.objects[&object].clone())
            }
        }
    }

    /// Panics if the operator makes a forbidden change to a node.
    fn check(&self, id: &Id, old: &Value, new: &Value) {
        if id.kind == "nodes" {
            let theirs = |node: &Value| {
                let taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
                taints.into_iter().filter(|taint| taint["key"] == "example.com/theirs").count()
            };
            assert_eq!(theirs(old), theirs(new), "the taint of somebody else is lost: {new}");
        }
    }

    fn delete(&mut self, id: &Id, body: &Value) -> (u16, Value) {
        let Some(old) = self.objects.get(id).cloned() else { return gone() };
        for (wanted, is) in [("uid", "uid"), ("resourceVersion", "resourceVersion")] {
            let wanted = &body["preconditions"][wanted];
            if !wanted.is_null() && *wanted != old["metadata"][is] {
                return failed_precondition(wanted);
            }
        }
        if id.kind == "pods" {
            assert!(body["preconditions"]["uid"].is_string(), "a pod is deleted, whoever it is");
            let grace = body["gracePeriodSeconds"].as_u64().expect("a grace period");
            let node = Id::new("nodes", "", old["spec"]["nodeName"].as_str().unwrap_or_default());
            let machine = self.objects.get(&node).and_then(|node| node["spec"]["providerID"].as_str());
            let is_gone = machine.is_none_or(|machine| {
                self.terminated.values().any(|gone| gone == machine) && !self.ends.contains_key(machine)
            });
            assert!(grace > 0 || is_gone, "a pod is forgotten while it may still run");
            self.deleted_by_force.insert(id.name.clone());
            self.end(id, grace);
            return (200, old);
        }
        if id.kind == "nodes" {
            let machine = old["spec"]["providerID"].as_str().expect("all have one").to_owned();
            let lives = self.objects.values().any(|other| {
                other["spec"]["providerID"] == machine.as_str()
                    && other["metadata"]["uid"] == old["metadata"]["uid"]
            }) && !self.terminated.values().any(|gone| *gone == machine);
            assert!(!lives, "a node is deleted before its machine is gone: {id:?}");
        }
        if old["metadata"]["finalizers"].as_array().is_none_or(Vec::is_empty) {
            self.take(id);
        } else if old["metadata"]["deletionTimestamp"].is_null() {
            let mut old = old.clone();
            old["metadata"]["deletionTimestamp"] = self.now().to_string().into();
            self.put(id, old);
        }
        (200, old)
    }

    /// Starts a pod's termination, with a grace period in seconds.
    fn end(&mut self, id: &Id, grace: u64) {
        let mut pod = self.objects[id].clone();
        if pod["metadata"]["deletionTimestamp"].is_null() {
            let gone_by: Timestamp =
                self.now() + jiff::SignedDuration::from_secs(i64::try_from(grace).expect("not that long"));
            pod["metadata"]["deletionTimestamp"] = gone_by.to_string().into();
            self.put(id, pod);
        }
    }

    fn evict(&mut self, id: &Id, body: &Value) -> (u16, Value) {
        let uid = &body["deleteOptions"]["preconditions"]["uid"];
        assert!(uid.is_string(), "a pod is evicted, whoever it is: {body}");
        let Some(pod) = self.objects.get(id).cloned() else { return gone() };
        if *uid != pod["metadata"]["uid"] {
            return failed_precondition(uid);
        }
        let node = Id::new("nodes", "", pod["spec"]["nodeName"].as_str().expect("it runs somewhere"));
        let lock = &self.objects[&node]["metadata"]["annotations"]["ops.keelson.dev/drain"];
        assert!(lock.is_string(), "a pod is evicted from a node that is not locked");
        let app = pod["metadata"]["labels"]["app"].as_str().expect("all have one").to_owned();
        if app == self.denied {
            let words = "admission webhook \"guard.example.com\" denied the request: not this one";
            return (self.denied_with.0, failure(self.denied_with.0, "", words));
        }
        let budget = Id::new("poddisruptionbudgets", &id.namespace, &app);
        if let Some(mut pdb) = self.objects.get(&budget).cloned() {
            let allowed = pdb["status"]["disruptionsAllowed"].as_u64().unwrap_or(0);
            if allowed == 0 {
                let mut status = failure(429, "TooManyRequests", "Cannot evict pod.");
                status["details"] =
                    json!({ "causes": [{ "reason": "DisruptionBudget", "message": "not now" }] });
                return (429, status);
            }
            pdb["status"]["disruptionsAllowed"] = (allowed - 1).into();
            self.put(&budget, pdb);
        }
        self.end(id, 30);
        (201, json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" }))
    }
}
