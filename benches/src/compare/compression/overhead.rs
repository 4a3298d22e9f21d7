//! The case `overhead`: what compression adds to the CPU time of a put whose value does not compress.
//!
//! A few percent drown in the drift of a machine over seconds. So two servers run at once, and take turns at
//! bursts of some tens of milliseconds, in the order ABBA. Both get the same keys and values.
//!
//! The median ratio of neighbouring bursts has the least noise, but misses occasional background work. The
//! total is all CPU time from idle to idle. One pair is noisy: with `--off-flag=--value-compression=true`,
//! identical clusters of three members differ by up to 9 %, and the median of four pairs by up to 4 %.

use super::pods::{KEY_BYTES, PREFIX};
use super::server::{CALLERS_64, Server, TRAINING_PAUSE, drive};
use super::{Contender, Figures, Options};
use crate::client::Failure;
use crate::compare::samples::Spread;
use crate::load::driver::{self, Limit};
use crate::load::payload::{Keys, Values, slot_random};
use crate::load::work::Put;

pub(super) const PAIRED: &str = "CPU on / off, median of bursts";
pub(super) const TOTAL: &str = "CPU on / off, in total";
const LOAD: &str = "puts of 1 KiB, on and off in turn";
const KEYS: u64 = 100_000;
const VALUE_BYTES: usize = 1024;
const BURSTS: u64 = 60;
const PUTS_BY_BURST: u64 = 1000;
/// The warm-up writes more than the 32 MiB after which a new store writes its first spare segments.
const WARM_UP_PUTS: u64 = 32_000;

/// Measures one fresh pair of servers.
pub(super) async fn run(options: &Options, pair: u32) -> Result<[(Contender, Figures); 2], Failure> {
    let (keys, values) = (Keys::new(PREFIX, KEY_BYTES, KEYS)?, Values::unlearnable(VALUE_BYTES, 1));
    let put = |seed, slot| Put::new(&keys, &values, slot_random(seed, slot));
    // The two contenders take turns to start first and to get the lower ports.
    let on = pair as usize % 2;
    let mut sides = Vec::new();
    for place in 0..2 {
        let contender = if place == on { Contender::On } else { Contender::Off };
        let server = Server::start(options, contender, place as u16).await?;
        let plan = server.plan(CALLERS_64, Limit::Operations(WARM_UP_PUTS));
        let connections = driver::connect(&plan).await?;
        drive(&plan, &connections, |slot| put(BURSTS, slot)).await?;
        sides.push((server, connections));
    }
    tokio::time::sleep(TRAINING_PAUSE).await;

    let before = [sides[0].0.settled().await?, sides[1].0.settled().await?];
    let mut ratios = Vec::new();
    for burst in 0..BURSTS {
        let mut nanos = [0.0; 2];
        for place in if burst.is_multiple_of(2) { [0, 1] } else { [1, 0] } {
            let (server, connections) = &sides[place];
            let (plan, start) =
                (server.plan(CALLERS_64, Limit::Operations(PUTS_BY_BURST)), server.cpu_nanos()?);
            drive(&plan, connections, |slot| put(burst, slot)).await?;
            nanos[place] = server.cpu_nanos()? - start;
        }
        ratios.push(nanos[on] / nanos[1 - on]);
    }
    let after = [sides[0].0.settled().await?, sides[1].0.settled().await?];
    sides.into_iter().try_for_each(|(server, _)| server.remove())?;

    let puts = (BURSTS * PUTS_BY_BURST) as f64;
    let micros = |place: usize| (after[place].cpu_nanos - before[place].cpu_nanos) / 1e3 / puts;
    let cpu = |place| (LOAD, "server CPU µs/put", micros(place));
    let paired = Spread::of(ratios).expect("there are bursts").median;
    Ok([
        (Contender::On, vec![cpu(on), (LOAD, PAIRED, paired), (LOAD, TOTAL, micros(on) / micros(1 - on))]),
        (Contender::Off, vec![cpu(1 - on)]),
    ])
}
