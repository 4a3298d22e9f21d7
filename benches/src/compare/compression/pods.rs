//! The case `pods`: a store is filled, read in pages and in whole lists, overwritten by 64 callers, and
//! compacted.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::server::{CALLERS_64, Server, TRAINING_PAUSE, drive};
use super::{Figures, STORED};
use crate::client::Failure;
use crate::client::wire::{RangeRequest, path};
use crate::compare::members::endpoint;
use crate::compare::trial;
use crate::load::driver::{self, Limit, Tally};
use crate::load::pages::{Choice, Pages};
use crate::load::payload::{Keys, Values, slot_random};
use crate::load::report::{Latency, mib};
use crate::load::work::{Fill, List, Put, Work};
use crate::values::Content;

pub(super) const PREFIX: &str = "/registry/pods/";
pub(super) const KEY_BYTES: usize = 60;
/// Bytes of a random value: about the mean of a realistic pod.
const POD_BYTES: usize = 6000;
const PODS_BY_TXN: u64 = 32;
/// Transactions before the pause for training: 2 MB.
const FIRST_TXNS: u64 = 10;
/// How often a pod is overwritten, on average.
const OVERWRITES: u64 = 2;
const PAGE_ROWS: i64 = 500;
const READ_TIME: Duration = Duration::from_secs(1);

pub(super) async fn run(server: &Server, content: Content, pods: u64) -> Result<Figures, Failure> {
    let keys = Keys::new(PREFIX, KEY_BYTES, pods)?;
    let values = match content {
        Content::Realistic => Values::pods(1),
        Content::Random => Values::unlearnable(POD_BYTES, 1),
    };
    let mut figures = fill(server, &keys, &values).await?;

    let all = keys.range();
    let page = RangeRequest { limit: PAGE_ROWS, ..all.clone() };
    let pages = |_| Pages::new(page.clone(), Choice::Walk, keys.clone(), slot_random(1, 0), Rc::default());
    figures.extend(read(server, "a page of 500 pods", pages).await?);
    figures.extend(
        read(server, "a list of all pods", |_| List::new(all.clone(), path::RANGE_STREAM, None)).await?,
    );

    figures.extend(overwrite(server, &keys, &values).await?);
    Ok(figures)
}

async fn fill(server: &Server, keys: &Keys, values: &Values) -> Result<Figures, Failure> {
    let (next, txns) = (Rc::new(Cell::new(0)), keys.count.div_ceil(PODS_BY_TXN));
    let first = FIRST_TXNS.min(txns);
    for (part, txns) in [first, txns - first].into_iter().enumerate() {
        let plan = server.plan((2, 2), Limit::Operations(txns));
        let fill = |slot| Fill::new(keys, values, slot_random(part as u64, slot), PODS_BY_TXN, &next);
        drive(&plan, &driver::connect(&plan).await?, fill).await?;
        if part == 0 {
            tokio::time::sleep(TRAINING_PAUSE).await;
        }
    }
    server.settled().await?;
    let live_bytes = values.taken_bytes() + keys.count * KEY_BYTES as u64;
    let stored = server.stored_bytes().await? / live_bytes as f64;
    Ok(vec![("pods, written once", "user MiB", mib(live_bytes)), ("pods, written once", STORED, stored)])
}

async fn read<W: Work + 'static>(
    server: &Server,
    load: &'static str,
    make: impl FnMut(usize) -> W,
) -> Result<Figures, Failure> {
    let plan = server.plan((1, 1), Limit::Time(READ_TIME));
    let (connections, before) = (driver::connect(&plan).await?, server.cpu_nanos()?);
    let tally = drive(&plan, &connections, make).await?;
    let cpu_ms = (server.cpu_nanos()? - before) / 1e6 / tally.latency.len() as f64;
    Ok(vec![(load, "server CPU ms", cpu_ms), (load, "p50 ms", Latency::of(&tally.latency).p50 / 1e3)])
}

async fn overwrite(server: &Server, keys: &Keys, values: &Values) -> Result<Figures, Failure> {
    const PUTS: &str = "puts by 64 callers";
    const COMPACTED: &str = "those puts and a compaction";
    let (puts, taken_bytes) = (OVERWRITES * keys.count, values.taken_bytes());
    let plan = server.plan(CALLERS_64, Limit::Operations(puts));
    let (connections, before) = (driver::connect(&plan).await?, server.settled().await?);
    let Tally { latency, elapsed, .. } =
        drive(&plan, &connections, |slot| Put::new(keys, values, slot_random(2, slot))).await?;
    let after = server.settled().await?;
    let (user_bytes, latency) =
        (values.taken_bytes() - taken_bytes + puts * KEY_BYTES as u64, Latency::of(&latency));
    let mut figures = vec![
        (PUTS, "puts/s", puts as f64 / elapsed.as_secs_f64()),
        (PUTS, "server CPU µs/put", (after.cpu_nanos - before.cpu_nanos) / 1e3 / puts as f64),
        (PUTS, "p50 ms", latency.p50 / 1e3),
        (PUTS, "p99 ms", latency.p99 / 1e3),
    ];
    figures.extend(server.traffic(PUTS, [before, after], user_bytes));
    figures.push((PUTS, "MiB on disk", mib(server.disk_bytes())));

    trial::compact(&endpoint(server.port)).await?;
    figures.extend(server.traffic(COMPACTED, [before, server.settled().await?], user_bytes).first());
    figures.push((COMPACTED, "db size MiB", mib(server.status().await?.db_size.cast_unsigned())));
    figures.push((COMPACTED, "MiB on disk", mib(server.disk_bytes())));
    Ok(figures)
}
