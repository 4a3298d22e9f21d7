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
//! * `repair`: rebuilding a corrupt store, and copying its keys. Its part on large deletions is exhaustive.

#![cfg(test)]

mod dictionaries;
mod forks;
mod founding;
mod oldest_version;
mod placement;
mod read_index;
mod repair;
mod switch;
mod versions;
