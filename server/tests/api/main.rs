//! Tests of in-process servers over real connections.
//!
//! They share one binary, because each binary would compile the clients again. `lists` and `vanished` measure
//! their process's memory, so they have their own.

#[path = "../common/mod.rs"]
mod common;
#[path = "../differential/etcd.rs"]
mod etcd;

mod auth;
mod backup;
mod backup_life;
mod backup_names;
mod calls;
mod client_failover;
mod cluster;
mod compressed;
mod end_to_end;
mod gateway;
mod import_options;
mod large_transactions;
mod limits;
mod member_folder;
mod metrics;
mod migrate;
mod mutations;
mod nested;
mod pages;
mod proto_fields;
mod quotas;
mod recipes;
mod snapshot;
mod surfaces;
mod transaction_api;
mod transactions;
