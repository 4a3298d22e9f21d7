//! The program `keelson`, started as a process and seen from outside.

#[path = "../common/mod.rs"]
mod common;

mod audit;
mod auto_join;
mod backup_faults;
mod backup_of_follower;
mod backup_of_sets;
mod backups;
mod bank;
mod commands;
mod connections;
mod corruption;
mod discovery;
mod encrypted_backups;
mod files;
mod founding;
mod guards;
mod hosting;
mod logs;
mod migrate;
mod mirror;
mod observed;
mod peer_tls;
mod policy;
mod procedures;
mod process;
mod ranges;
mod recovery;
mod reference;
mod releases;
mod restore;
mod rolling_restart;
mod salvage;
mod secrets;
mod sets;
mod shedding;
mod small_quota;
mod space;
mod status_page;
mod surroundings;
mod switch;
mod tls;
mod top;
mod undo;
mod versions;
