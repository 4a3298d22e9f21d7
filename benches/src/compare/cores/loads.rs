//! The four loads and their keys.
//!
//! The keys are in three parts, whatever the number of groups. With three groups, group N owns part N. No
//! prefix is that of Kubernetes' leases or events, to which admission gives other priorities.

use std::rc::Rc;

use super::cluster::Cluster;
use super::sample::Figures;
use super::window::Clients;
use crate::cli::CoresArgs;
use crate::client::Failure;
use crate::compare::members::wait_for;
use crate::compare::samples::Side;
use crate::load::driver::Limit;
use crate::load::known::KnownRevisions;
use crate::load::payload::{Keys, Values, slot_random};
use crate::load::work::{Fill, Get, Put, Update};

/// Calls in flight, in every load.
pub(crate) const CALLS: usize = 864;
const CONNECTIONS: usize = 27;
const MEMBERS: usize = 3;
const PARTS: usize = 3;
/// The part that the API servers write. With several groups it is outside the home group.
const WATCHED_PART: usize = 1;
const KEY_BYTES: usize = 64;
const SMALL_VALUE_BYTES: usize = 100;
const FILL_KEYS_PER_TXN: u64 = 50;
const SEED: u64 = 1;

/// A closed loop at all members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Load {
    /// Updates of pods under three prefixes, on 27 connections.
    Pods,
    /// Updates of pods under one prefix, on three connections that also watch it with `prev_kv`.
    Apiservers,
    /// Puts of 100 bytes.
    Puts,
    /// Linearizable gets of pods.
    Gets,
}

impl Load {
    pub(super) fn title(self) -> &'static str {
        match self {
            Load::Pods => "Updates of pods on many connections",
            Load::Apiservers => "Updates of pods from three API servers, with watches",
            Load::Puts => "Small puts",
            Load::Gets => "Linearizable gets",
        }
    }

    /// Measures it on a cluster that [`fill`] has filled.
    pub(super) async fn measure(self, args: &CoresArgs, cluster: &Cluster) -> Result<Figures, Failure> {
        let keys = keys(args, if self == Load::Puts { "small" } else { "pods" })?;
        let keys_of = |slot| &keys[place(slot).0];
        // The measurement does not repeat the requests of its warm-up.
        let mut drawn = 0;
        let mut random = || {
            drawn += 1;
            slot_random(SEED + self as u64, drawn)
        };
        match self {
            Load::Puts => {
                let values = Values::new(SMALL_VALUE_BYTES, SEED);
                let put = |slot| Put::new(keys_of(slot), &values, random());
                self.connect(cluster).await?.measure(args, cluster, put).await
            }
            Load::Gets => {
                let get = |slot| Get::new(keys_of(slot), random(), false);
                let figures = self.connect(cluster).await?.measure(args, cluster, get).await?;
                Ok(Figures { writes_per_entry: None, writes_per_sync: None, ..figures })
            }
            Load::Pods | Load::Apiservers => {
                let (mut known, values) = (Vec::new(), Values::pods(SEED));
                for keys in &keys {
                    known.push(KnownRevisions::read(&cluster.endpoint(), keys).await?);
                }
                let update = |slot| {
                    let ((part, slot), slots) = if self == Load::Pods {
                        (place(slot), CALLS / PARTS)
                    } else {
                        ((WATCHED_PART, slot), CALLS)
                    };
                    Update::new(&known[part], &values, random(), slot, slots)
                };
                let figures = self.connect(cluster).await?.measure(args, cluster, update).await?;
                match known.iter().map(|known| known.compares_failed()).sum::<i64>() {
                    0 => Ok(figures),
                    failed => Err(Failure::Transport(format!("{failed} updates failed their compare"))),
                }
            }
        }
    }

    async fn connect(self, cluster: &Cluster) -> Result<Clients, Failure> {
        if self != Load::Apiservers {
            return Clients::connect(cluster, CONNECTIONS, CALLS).await;
        }
        let mut clients = Clients::connect(cluster, MEMBERS, CALLS).await?;
        clients.watch(&prefix(WATCHED_PART, "pods")).await?;
        Ok(clients)
    }
}

/// The value of `--raft-boundaries` that separates the parts.
pub(super) fn boundaries() -> String {
    Vec::from_iter((1..PARTS).map(|part| format!("/registry/{part}"))).join(",")
}

/// Creates the pods. Waits until every member of Keelson has as many dictionaries as there are parts.
pub(super) async fn fill(args: &CoresArgs, cluster: &Cluster) -> Result<(), Failure> {
    let (mut clients, values) = (Clients::connect(cluster, MEMBERS, MEMBERS).await?, Values::pods(SEED));
    for (part, keys) in keys(args, "pods")?.into_iter().enumerate() {
        let next = Rc::default();
        let fill = |slot| Fill::new(&keys, &values, slot_random(SEED, slot), FILL_KEYS_PER_TXN, &next);
        clients.run(Limit::Operations(keys.count.div_ceil(FILL_KEYS_PER_TXN)), fill).await?;
        let compresses = cluster.side == Side::Keelson
            && cluster.metric("keelson_compression_original_bytes_total")?.iter().any(|bytes| *bytes > 0.0);
        if compresses {
            let is_trained = async || {
                Ok(cluster
                    .metric("keelson_compression_dictionaries")?
                    .iter()
                    .all(|count| *count > part as f64))
            };
            wait_for("a compression dictionary", is_trained).await?;
        }
    }
    Ok(())
}

fn prefix(part: usize, resource: &str) -> String {
    format!("/registry/{part}-{resource}/")
}

/// The keys of a resource, by part.
fn keys(args: &CoresArgs, resource: &str) -> Result<Vec<Keys>, Failure> {
    (0..PARTS).map(|part| Keys::new(&prefix(part, resource), KEY_BYTES, args.keys)).collect()
}

/// A slot's part, and its number among that part's slots. Consecutive slots go to different members.
fn place(slot: usize) -> (usize, usize) {
    (slot / MEMBERS % PARTS, slot / (MEMBERS * PARTS) * MEMBERS + slot % MEMBERS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_has_distinct_slots_evenly_at_all_members() {
        for part in 0..PARTS {
            let slots = Vec::from_iter((0..CALLS).filter(|slot| place(*slot).0 == part));
            assert!(slots.iter().map(|slot| place(*slot).1).eq(0..CALLS / PARTS));
            for member in 0..MEMBERS {
                let at_member = slots.iter().filter(|slot| **slot % CONNECTIONS % MEMBERS == member);
                assert_eq!(at_member.count(), CALLS / PARTS / MEMBERS);
            }
        }
    }

    #[test]
    fn the_boundaries_separate_the_parts() {
        for part in 0..PARTS {
            let prefix = prefix(part, "pods");
            assert_eq!(boundaries().split(',').filter(|boundary| *boundary <= prefix.as_str()).count(), part);
        }
    }
}
