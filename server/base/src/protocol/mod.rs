//! The client protocol: messages, status codes and limits. It has no handlers and no connections.
//!
//! * [`pb`] has the protobuf messages. [`codec`] encodes and decodes them, and
//!   `traffic` counts their bytes.
//! * `nested` decodes nested transactions, and `translate` converts between messages and the store's types.
//! * `checkpoints` has the metadata keys of backups, and `stored` the records in etcd's database.
//! * [`error`] maps all errors to gRPC status codes and messages.
//! * `limits` defines the request limits that Keelson adds to etcd's.
//! * `version` defines the etcd versions that Keelson reports.
//! * `members` serializes cluster members in etcd's JSON format.
//! * [`space`] converts reports of space usage to protobuf and JSON.

pub mod checkpoints;
pub mod codec;
pub mod error;
pub mod limits;
pub mod members;
pub mod nested;
pub mod space;
pub mod stored;
pub mod traffic;
pub mod translate;
pub mod version;

pub use keelson_proto as pb;

/// The gRPC metadata key with which `Sets.SetMemberAdd` adds a standby. The members and tools of 0.2.0 know no field for that.
pub const STANDBY_KEY: &str = "keelson-standby";
