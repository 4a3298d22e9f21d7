//! Tests of the store's public API, with one or several members, on in-memory disks and in virtual time.
//!
//! They share one binary, because each binary would compile much of raft again.

mod harness;

mod absent;
mod alarms;
mod availability;
mod catch_up;
mod cluster;
mod cold;
mod compression;
mod cuts;
mod deprecated;
mod discard;
mod distance;
mod erasure;
mod group_leases;
mod groups;
mod guards;
mod import_tail;
mod install;
mod joiner;
mod key_history;
mod kv;
mod large_leases;
mod lease;
mod listings;
mod members;
mod messages;
mod ordering;
mod partitions;
mod parts;
mod policy;
mod precompression;
mod quotas;
mod ranges;
mod read;
mod recovery;
mod removal;
mod repair;
mod reports;
mod response_size;
mod retire;
mod reversions;
mod sets;
mod shared_events;
mod slow_members;
mod space;
mod standby;
mod successor;
mod threads;
mod transfers;
mod unchanged;
mod versions;
mod watch;
mod watch_steps;
