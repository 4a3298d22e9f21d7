//! Models of protocols, which explore more orders of events than a test of the real code can. Each has the
//! server's rules and none of its code. The crate contains only tests.
//!
//! EXHAUSTIVE MODELS
//! * `read_index`: linearizable reads.
//! * `placement`: leaders in a partial partition.
//! * `founding`: `--auto-join`.
//! * `switch`: choosing the etcd log that `--import-etcd-data` imports.
//! * `forks`: the peers that a member admits after `--force-new-cluster`.
//! * `versions` and `oldest_version`: raising the cluster version.
//! * `dictionaries`: retiring a compression dictionary.
//!
//! SEEDED MODELS
//! * `repair`: rebuilding a corrupt store.
//! * `claims` and `overlap`: cross-group transactions that share keys. Both use `set`.

#![cfg(test)]

mod claims;
mod dictionaries;
mod forks;
mod founding;
mod oldest_version;
mod overlap;
mod placement;
mod read_index;
mod repair;
mod set;
mod switch;
mod versions;
