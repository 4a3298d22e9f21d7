//! Reads and rewrites a `coordination.k8s.io` Lease, the record of a leader election, in protobuf or JSON.

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use serde_json::{Value, json};

use super::object::PROTOBUF;

#[derive(Debug, Clone)]
pub(crate) struct Lease {
    /// The holder's identity; empty if the lease is free. A Kubernetes component has a new identity in each
    /// process.
    pub(crate) holder: String,
    /// How long candidates wait after the last renewal that they saw.
    pub(crate) duration_seconds: i32,
    stored: Stored,
}

impl Lease {
    /// Decodes a Lease; `None` if the value is opaque, or is not a Lease with a duration.
    pub(crate) fn parse(value: &Bytes) -> Option<Lease> {
        let lease = if value.starts_with(PROTOBUF) {
            let envelope = Envelope::decode(value.slice(PROTOBUF.len()..)).ok()?;
            let spec = envelope.lease.as_ref()?.spec.clone()?;
            Lease {
                holder: spec.holder,
                duration_seconds: spec.duration_seconds,
                stored: Stored::Protobuf(envelope),
            }
        } else {
            let object: Value = serde_json::from_slice(value).ok()?;
            let holder = object["spec"]["holderIdentity"].as_str().unwrap_or_default().to_owned();
            let duration_seconds = object["spec"]["leaseDurationSeconds"].as_i64()?.try_into().ok()?;
            Lease { holder, duration_seconds, stored: Stored::Json(object) }
        };
        (lease.duration_seconds > 0).then_some(lease)
    }

    /// The value to store, renewed at `now`. Other fields are as they were read.
    pub(crate) fn encode(self, now: Timestamp) -> Bytes {
        match self.stored {
            Stored::Protobuf(mut envelope) => {
                let spec = envelope.lease.get_or_insert_default().spec.get_or_insert_default();
                (spec.holder, spec.duration_seconds) = (self.holder, self.duration_seconds);
                spec.renew_time =
                    Some(Time { seconds: now.as_second(), nanos: now.subsec_microsecond() * 1000 });
                [PROTOBUF, &envelope.encode_to_vec()].concat().into()
            }
            Stored::Json(mut object) => {
                object["spec"]["holderIdentity"] = json!(self.holder);
                object["spec"]["leaseDurationSeconds"] = json!(self.duration_seconds);
                object["spec"]["renewTime"] = json!(format!("{now:.6}"));
                object.to_string().into()
            }
        }
    }
}

#[derive(Debug, Clone)]
enum Stored {
    Protobuf(Envelope),
    Json(Value),
}

/// `runtime.Unknown`.
#[derive(Clone, Message)]
struct Envelope {
    #[prost(bytes = "bytes", tag = "1")]
    type_meta: Bytes,
    #[prost(message, optional, boxed, tag = "2")]
    lease: Option<Box<Content>>,
}

#[derive(Clone, Message)]
struct Content {
    #[prost(bytes = "bytes", tag = "1")]
    metadata: Bytes,
    #[prost(message, optional, tag = "2")]
    spec: Option<Spec>,
}

#[derive(Clone, Message)]
struct Spec {
    #[prost(string, tag = "1")]
    holder: String,
    #[prost(int32, tag = "2")]
    duration_seconds: i32,
    #[prost(message, optional, tag = "3")]
    acquire_time: Option<Time>,
    #[prost(message, optional, tag = "4")]
    renew_time: Option<Time>,
    #[prost(int32, optional, tag = "5")]
    transitions: Option<i32>,
    #[prost(string, optional, tag = "6")]
    strategy: Option<String>,
    #[prost(string, optional, tag = "7")]
    preferred_holder: Option<String>,
}

#[derive(Clone, Message)]
struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}
