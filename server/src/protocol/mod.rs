//! The client protocol: messages, status codes and limits. It has no handlers and no connections.
//!
//! * [`pb`]: the protobuf messages and service traits; [`codec`]: their encoding; `traffic`: counts their
//!   bytes.
//! * [`error`]: the one table of status codes and texts; `limits`: limits on requests that etcd does not
//!   have;
//! * `version`: the versions of etcd's API; `members`: members as etcd's JSON; [`space`]: space usage as
//!   messages and JSON.

pub mod codec;
pub mod error;
pub(crate) mod limits;
pub(crate) mod members;
pub mod pb;
pub mod space;
pub(crate) mod traffic;
pub(crate) mod version;
