//! A transfer between two accounts, as an optimistic transaction: one request reads both, and a second writes
//! both if they are unchanged.
//!
//! After a conflict it backs off as `keelson-client` does, and begins again.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::Rng as _;
use rand::rngs::StdRng;

use super::work::Work;
use crate::client::wire::{self, Compare, RequestOp, TxnOutcome, TxnRequest, path};
use crate::client::{Connection, Failure};
use crate::clock;

/// The keys at which the accounts are divided into three equal parts.
pub(crate) const BOUNDARIES: &str = "/transfers/1/,/transfers/2/";
const PREFIX: &str = "/transfers/";
/// A key that the transfers read but never write, like that of a held lock.
const GUARD: &str = "/transfers/0/guard";
const OPENING_BALANCE: i64 = 1000;

/// One caller's transfers.
pub(crate) struct Transfer {
    /// The number of accounts, which must be at least 2.
    pub(crate) accounts: u32,
    /// Each transfer also reads and compares one key that all share.
    pub(crate) is_guarded: bool,
    pub(crate) random: StdRng,
    /// The end of the measurement. Later commits are not counted, and later conflicts are not retried.
    pub(crate) until: Instant,
    pub(crate) committed: Rc<Cell<u64>>,
}

impl Work for Transfer {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let from = self.random.random_range(0..self.accounts);
        let to = (from + self.random.random_range(1..self.accounts)) % self.accounts;
        let mut keys = vec![account(from), account(to)];
        keys.extend(self.is_guarded.then(|| GUARD.into()));
        let mut retries = 0;
        while clock::now() < self.until {
            if attempt(connection, &keys).await? {
                self.committed.set(self.committed.get() + u64::from(clock::now() < self.until));
                break;
            }
            let pause_max = Duration::from_millis(4 << retries.min(6));
            tokio::time::sleep(self.random.random_range(Duration::ZERO..=pause_max)).await;
            retries += 1;
        }
        Ok(0)
    }
}

/// Creates the accounts and the guard.
///
/// # Errors
/// The first failed request's.
pub(crate) async fn open_accounts(connection: &mut Connection, accounts: u32) -> Result<(), Failure> {
    let balances = (0..accounts).map(|index| put(account(index), OPENING_BALANCE));
    let puts: Vec<_> = balances.chain([put(GUARD.into(), 0)]).collect();
    for puts in puts.chunks(128) {
        txn(connection, Vec::new(), puts.to_vec()).await?;
    }
    Ok(())
}

/// Checks that the transfers have kept the sum of the balances.
///
/// # Errors
/// If they have not, or the request fails.
pub(crate) async fn check_sum(connection: &mut Connection, accounts: u32) -> Result<(), Failure> {
    let all: wire::RangeResponse = connection.call(path::RANGE, &wire::get_prefix(PREFIX)).await?;
    let sum = all.kvs.iter().map(balance).sum::<Result<i64, _>>()?;
    let want = OPENING_BALANCE * i64::from(accounts);
    if sum == want {
        Ok(())
    } else {
        Err(Failure::Transport(format!("the balances add up to {sum}, not {want}")))
    }
}

/// Moves 1 from the first key to the second, if all `keys` stay unchanged. Returns whether it committed.
async fn attempt(connection: &mut Connection, keys: &[Bytes]) -> Result<bool, Failure> {
    let read = txn(connection, Vec::new(), keys.iter().cloned().map(wire::get_op).collect()).await?;
    let pairs: Vec<_> = read.responses.into_iter().filter_map(|response| response.range?.kvs.pop()).collect();
    if pairs.len() != keys.len() {
        return Err(Failure::Transport("an account is missing".to_owned()));
    }
    let unchanged = |pair: &wire::KeyValue| wire::mod_revision_is(pair.key.clone(), pair.mod_revision);
    let puts =
        vec![put(keys[0].clone(), balance(&pairs[0])? - 1), put(keys[1].clone(), balance(&pairs[1])? + 1)];
    Ok(txn(connection, pairs.iter().map(unchanged).collect(), puts).await?.succeeded)
}

async fn txn(
    connection: &mut Connection,
    compare: Vec<Compare>,
    success: Vec<RequestOp>,
) -> Result<TxnOutcome, Failure> {
    let request = TxnRequest { compare, success, failure: Vec::new() };
    connection.call(path::TXN, &request).await
}

fn account(index: u32) -> Bytes {
    format!("{PREFIX}{}/{index:05}", index % 3).into()
}

fn put(key: Bytes, balance: i64) -> RequestOp {
    wire::put_op(key, balance.to_string().into(), 0)
}

fn balance(pair: &wire::KeyValue) -> Result<i64, Failure> {
    let number = str::from_utf8(&pair.value).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| Failure::Transport(format!("{:?} holds no balance", pair.key)))
}
