//! The client protocol: messages, status codes and limits. It has no handlers and no connections.
//!
//! * [`pb`] has the protobuf messages and service traits. [`codec`] encodes and decodes the messages, and
//!   `traffic` counts their bytes.
//! * [`error`] maps all errors to gRPC status codes and messages.
//! * `limits` defines the request limits that Keelson adds to etcd's.
//! * `version` defines the etcd versions that Keelson reports.
//! * `members` serializes cluster members in etcd's JSON format.
//! * [`space`] converts reports of space usage to protobuf and JSON.

pub mod codec;
pub mod error;
pub(crate) mod limits;
pub(crate) mod members;
pub mod pb;
pub mod space;
pub(crate) mod traffic;
pub(crate) mod version;

/// The gRPC metadata key with which `Sets.SetMemberAdd` adds a standby. Released messages cannot get a field.
pub(crate) const STANDBY_KEY: &str = "keelson-standby";

/// The request metadata with the newest cluster version whose admission policies the client can decode.
pub(crate) const POLICY_VERSION_KEY: &str = "keelson-policy-version";
