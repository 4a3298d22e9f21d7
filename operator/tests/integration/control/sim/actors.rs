//! The simulated controllers, which run once a second. They terminate, recreate and schedule pods, mark them
//! ready, update PDBs, and replace machines.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{Id, World, merge};

fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

pub(crate) fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

pub(crate) fn ready(is: bool) -> Value {
    json!([{ "type": "Ready", "status": if is { "True" } else { "False" } }])
}

impl World {
    /// Adds a node whose machine has just booted.
    pub(crate) fn add_node(&mut self, name: &str, labels: &Value, kernel: &str, machine: &str) {
        let taints = json!([{ "key": "example.com/theirs", "effect": "PreferNoSchedule" }]);
        let node = json!({
            "metadata": { "labels": labels },
            "spec": { "providerID": machine, "taints": taints },
            "status": {
                "nodeInfo": { "bootID": format!("{machine}-boot"), "kernelVersion": kernel },
                "conditions": ready(true),
            },
        });
        self.put(&Id::new("nodes", "", name), node);
    }

    /// Runs `replicas` pods of an app, with a PDB that allows `unavailable` disruptions.
    pub(crate) fn run(&mut self, app: &str, replicas: usize, unavailable: i64) {
        self.replicas.insert(app.to_owned(), replicas);
        let spec = json!({ "maxUnavailable": unavailable, "selector": { "matchLabels": { "app": app } } });
        self.put(
            &Id::new("poddisruptionbudgets", "shop", app),
            json!({ "metadata": { "generation": 1 }, "spec": spec }),
        );
    }

    /// Attaches a volume to each node, as if a pod there used it.
    pub(crate) fn attach_volumes(&mut self) {
        for (node, _) in self.all("nodes") {
            let source = json!({ "persistentVolumeName": format!("volume-of-{}", node.name) });
            let spec = json!({ "attacher": "csi.example.com", "nodeName": node.name, "source": source });
            self.put(&Id::new("volumeattachments", "", &node.name), json!({ "spec": spec }));
        }
    }

    /// Detaches the volumes of nodes without pods, after a random delay.
    fn detach_volumes(&mut self) {
        let pods = self.all("pods");
        for (id, attachment) in self.all("volumeattachments") {
            let is_used =
                pods.iter().any(|(_, pod)| pod["spec"]["nodeName"] == attachment["spec"]["nodeName"]);
            if !is_used && self.chance.u32(0..20) == 0 {
                self.take(&id);
            }
        }
    }

    fn all(&self, kind: &str) -> Vec<(Id, Value)> {
        let all = self.objects.iter().filter(|(id, _)| id.kind == kind);
        all.map(|(id, object)| (id.clone(), object.clone())).collect()
    }

    pub(crate) fn tick(&mut self) {
        self.end_machines();
        self.tick_pods();
        let away = self
            .all("nodes")
            .into_iter()
            .filter(|(_, node)| node["spec"]["unschedulable"] == true || !is_ready(node));
        self.away_most = self.away_most.max(away.count());
    }

    /// Whether no pod is starting or terminating.
    pub(crate) fn pods_are_steady(&self) -> bool {
        let mut pods = self.objects.iter().filter(|(id, _)| id.kind == "pods");
        pods.all(|(_, pod)| is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null())
    }

    pub(crate) fn tick_pods(&mut self) {
        self.end_pods();
        self.detach_volumes();
        self.make_pods();
        self.count_budgets();
    }

    fn end_pods(&mut self) {
        let now = self.now();
        for (id, pod) in self.all("pods") {
            let node = Id::new("nodes", "", pod["spec"]["nodeName"].as_str().unwrap_or_default());
            let gone_by = time(&pod["metadata"]["deletionTimestamp"]);
            let ends = gone_by.is_some_and(|gone_by| {
                now >= gone_by || !self.uses_full_grace && self.chance.u32(0..10) == 0
            });
            let ends = ends && pod["metadata"]["labels"]["app"] != self.never_ends;
            if ends || !node.name.is_empty() && !self.objects.contains_key(&node) {
                self.take(&id);
            }
        }
    }

    fn make_pods(&mut self) {
        let pods = self.all("pods");
        let mut nodes: Vec<(usize, String)> = self
            .all("nodes")
            .into_iter()
            .filter(|(_, node)| node["spec"]["unschedulable"] != true && is_ready(node))
            .map(|(id, _)| {
                (pods.iter().filter(|(_, pod)| pod["spec"]["nodeName"] == id.name.as_str()).count(), id.name)
            })
            .collect();
        for (app, wanted) in self.replicas.clone() {
            let is_there = |pod: &Value| {
                pod["metadata"]["labels"]["app"] == app.as_str()
                    && pod["metadata"]["deletionTimestamp"].is_null()
            };
            let there = pods.iter().filter(|(_, pod)| is_there(pod)).count();
            for _ in there..wanted {
                let Some(least) = nodes.iter_mut().min() else { continue };
                least.0 += 1;
                self.created += 1;
                let owner = json!([{
                    "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true,
                }]);
                let mut pod = json!({
                    "metadata": { "labels": { "app": app }, "ownerReferences": owner },
                    "spec": { "nodeName": least.1, "terminationGracePeriodSeconds": 30, "containers": [] },
                    "status": { "phase": "Running", "conditions": ready(false) },
                });
                merge(&mut pod, self.templates.get(&app).unwrap_or(&json!({})));
                let name = format!("{app}-{}", self.created);
                self.put(&Id::new("pods", "shop", &name), pod);
            }
        }
        for (id, mut pod) in pods {
            if !is_ready(&pod) && pod["metadata"]["deletionTimestamp"].is_null() && self.chance.u32(0..5) == 0
            {
                pod["status"]["conditions"] = ready(true);
                self.put(&id, pod);
            }
        }
    }

    fn count_budgets(&mut self) {
        let pods = self.all("pods");
        for (id, mut pdb) in self.all("poddisruptionbudgets") {
            let of_app = |pod: &&(Id, Value)| pod.1["metadata"]["labels"]["app"] == id.name.as_str();
            let healthy = pods
                .iter()
                .filter(of_app)
                .filter(|(_, pod)| is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null());
            let healthy = i64::try_from(healthy.count()).expect("few");
            let expected = i64::try_from(self.replicas[&id.name]).expect("few");
            let desired = expected - pdb["spec"]["maxUnavailable"].as_i64().expect("it has one");
            let status = json!({
                "currentHealthy": healthy, "desiredHealthy": desired, "expectedPods": expected,
                "disruptionsAllowed": (healthy - desired).max(0), "observedGeneration": 1,
            });
            if pdb["status"] != status {
                pdb["status"] = status;
                self.put(&id, pdb);
            }
        }
    }

    /// Handles a termination request to the provider. Returns the HTTP status.
    pub(super) fn terminate(&mut self, asked: &Value) -> u16 {
        self.provider_asked += 1;
        self.provider_request = asked.clone();
        if self.provider_fails
            || asked["providerID"] == self.undeletable
            || self.chance.u32(0..100) < self.faults
        {
            return 500;
        }
        let text =
            |field: &str| asked[field].as_str().unwrap_or_else(|| panic!("no {field} in {asked}")).to_owned();
        let (key, machine) = (text("idempotencyKey"), text("providerID"));
        let now = self.now();
        if !self.terminated.contains_key(&key) {
            assert!(!self.terminated.values().any(|gone| *gone == machine), "{machine} is turned off twice");
            let left: Vec<String> = self
                .all("pods")
                .into_iter()
                .filter(|(_, pod)| pod["spec"]["nodeName"] == asked["node"])
                .filter(|(_, pod)| pod["metadata"]["labels"]["app"] != self.never_ends)
                .map(|(id, _)| id.name)
                .collect();
            assert!(left.is_empty(), "{machine} is turned off while {left:?} run on it");
            let mut attached = self.all("volumeattachments").into_iter();
            let is_attached = attached.any(|(_, attachment)| attachment["spec"]["nodeName"] == asked["node"]);
            assert!(
                !is_attached || !self.never_ends.is_empty(),
                "{machine} is turned off with a volume attached"
            );
            self.terminated.insert(key, machine.clone());
            let lasts = SignedDuration::from_secs(self.chance.i64(5..60));
            self.ends.insert(machine.clone(), now + lasts);
        }
        if self.ends.contains_key(&machine) { 202 } else { 200 }
    }

    /// Terminates the machines that are due, and replaces them as a node group would.
    pub(crate) fn end_machines(&mut self) {
        let now = self.now();
        let over: Vec<String> =
            self.ends.iter().filter(|(_, at)| **at <= now).map(|(machine, _)| machine.clone()).collect();
        for machine in over {
            self.ends.remove(&machine);
            let of_machine = |(_, node): &(Id, Value)| node["spec"]["providerID"] == machine.as_str();
            let Some((id, mut node)) = self.all("nodes").into_iter().find(of_machine) else { continue };
            self.created += 1;
            let new = format!("machine-{}", self.created);
            if self.reuses_names {
                // The new kubelet takes over the old Node object, including its taints and annotations.
                node["spec"]["providerID"] = new.as_str().into();
                node["status"]["nodeInfo"]["bootID"] = format!("{new}-boot").into();
                node["status"]["nodeInfo"]["kernelVersion"] = self.kernel.into();
                self.put(&id, node);
            } else {
                if self.never_ends.is_empty() && self.chance.bool() {
                    // Sometimes the cloud deletes the Node. Otherwise the operator must.
                    self.take(&id);
                } else {
                    node["status"]["conditions"] = ready(false);
                    self.put(&id, node.clone());
                }
                let (labels, kernel) = (node["metadata"]["labels"].clone(), self.kernel);
                if self.replacements_join {
                    self.add_node(&format!("new-{}", self.created), &labels, kernel, &new);
                }
            }
        }
    }
}
