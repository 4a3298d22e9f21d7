//! kube-apiserver's updates of random keys, by clients at all members, and the puts that create the keys.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;

use super::cluster::{Cluster, VALUE_BYTES};
use crate::client::wire::{self, frame, path};
use crate::client::{Connection, Failure};
use crate::load::driver::{self, Limit, Plan, Tally};
use crate::load::known::KnownRevisions;
use crate::load::payload::{Keys, Values, slot_random};
use crate::load::work::Update;

/// Calls in flight at most, for any cluster. They divide evenly among 3, 6 and 9 members.
const CALLS: usize = 1080;
/// Keys that one transaction creates.
pub(super) const TXN_KEYS: u64 = 100;

/// The clients of one cluster.
pub(super) struct Updates<'a> {
    cluster: &'a Cluster,
    connections: Vec<Connection>,
    known: Rc<KnownRevisions>,
    values: Values,
    /// The number of loads run so far, which makes each load draw different keys.
    loads: u64,
}

impl<'a> Updates<'a> {
    /// Connects, and creates all keys.
    pub(super) async fn prepare(cluster: &'a Cluster) -> Result<Updates<'a>, Failure> {
        let (keys, mut connections) = (&cluster.keys, cluster.members.connect().await?);
        let values = Values::new(VALUE_BYTES, 1);
        create_keys(&mut connections[0], keys, &values).await?;
        let known = KnownRevisions::read(&cluster.members.nth(0), keys).await?;
        Ok(Updates { cluster, connections, known, values, loads: 0 })
    }

    /// Updates for some seconds, `rate` times a second. What is not sent by then is dropped.
    pub(super) async fn run(&mut self, rate: f64, seconds: f64) -> Result<Tally, Failure> {
        self.loads += 1;
        let plan = Plan {
            endpoint: self.cluster.members.nth(0),
            connections: self.connections.len(),
            calls: CALLS / self.connections.len(),
            limit: Limit::Deadline(Duration::from_secs_f64(seconds)),
            rate: Some(rate),
        };
        let update =
            |slot| Update::new(&self.known, &self.values, slot_random(self.loads, slot), slot, CALLS);
        driver::drive(&plan, &self.connections, update).await
    }

    /// The number of updates whose compare failed. A key has one writer, so there are none unless a request
    /// has failed.
    pub(super) fn compares_failed(&self) -> i64 {
        self.known.compares_failed()
    }
}

/// Puts every key once.
async fn create_keys(connection: &mut Connection, keys: &Keys, values: &Values) -> Result<(), Failure> {
    let mut random = slot_random(0, 0);
    for first in (0..keys.count).step_by(TXN_KEYS as usize) {
        put_all(connection, keys, first..(first + TXN_KEYS).min(keys.count), values, &mut random).await?;
    }
    Ok(())
}

/// Puts some keys in one transaction.
pub(super) async fn put_all(
    connection: &mut Connection,
    keys: &Keys,
    indexes: Range<u64>,
    values: &Values,
    random: &mut StdRng,
) -> Result<(), Failure> {
    let put = |index| wire::put_op(keys.key(index), values.pick(random), 0);
    let request = wire::TxnRequest { success: indexes.map(put).collect(), ..Default::default() };
    connection.unary(path::TXN, frame(&request)).await.map(drop)
}
