//! Decodes the fields of stored Kubernetes objects that a restore needs.
//!
//! Built-in resources are `k8s\0` and a `runtime.Unknown` in protobuf; custom resources are JSON. Tags are
//! those of Kubernetes' `generated.proto` files.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use sorted::VecMap;

pub(super) const PROTOBUF: &[u8] = b"k8s\0";
pub(super) const ENCRYPTED: &[u8] = b"k8s:enc:";

/// Whether a value starts with a magic prefix that only kube-apiserver writes.
pub(crate) fn has_magic(value: &[u8]) -> bool {
    value.starts_with(PROTOBUF) || value.starts_with(ENCRYPTED)
}

/// Whether a value is an object that cannot be read here: encrypted at rest, or in CBOR.
pub(crate) fn is_opaque(value: &[u8]) -> bool {
    value.starts_with(ENCRYPTED) || value.starts_with(b"\xd9\xd9\xf7")
}

/// An object's metadata.
#[derive(Clone, Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Object {
    #[prost(string, tag = "5")]
    pub(crate) uid: String,
    #[prost(message, optional, tag = "9")]
    #[serde(deserialize_with = "presence")]
    deletion_timestamp: Option<()>,
    #[prost(message, repeated, tag = "13")]
    pub(crate) owner_references: Vec<Reference>,
    #[prost(string, repeated, tag = "14")]
    pub(super) finalizers: Vec<String>,
}

impl Object {
    /// Decodes an object's metadata; `None` if the value is opaque, or is not a Kubernetes object.
    pub(crate) fn parse(value: &Bytes) -> Option<Object> {
        section(value, "metadata", |it: WithMetadata| it.metadata).filter(|it: &Object| !it.uid.is_empty())
    }

    pub(crate) fn is_terminating(&self) -> bool {
        self.deletion_timestamp.is_some()
    }
}

/// An `OwnerReference` or an `ObjectReference`.
#[derive(Clone, Message, Deserialize)]
#[serde(default)]
pub(crate) struct Reference {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "3")]
    pub(crate) name: String,
    #[prost(string, tag = "4")]
    pub(crate) uid: String,
}

/// The kind and the name, as printable text.
impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.as_bytes().escape_ascii(), self.name.as_bytes().escape_ascii())
    }
}

#[derive(Clone, Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ClaimSpec {
    #[prost(string, tag = "3")]
    pub(crate) volume_name: String,
}

#[derive(Clone, Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct VolumeSpec {
    #[prost(message, optional, tag = "4")]
    pub(crate) claim_ref: Option<Reference>,
    #[prost(string, tag = "5")]
    pub(crate) persistent_volume_reclaim_policy: String,
}

#[derive(Clone, Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ServiceSpec {
    #[prost(message, repeated, tag = "1")]
    ports: Vec<ServicePort>,
    #[prost(string, tag = "3")]
    #[serde(rename = "clusterIP")]
    cluster_ip: String,
    #[prost(string, tag = "4")]
    pub(crate) r#type: String,
    #[prost(int32, tag = "12")]
    health_check_node_port: i32,
    #[prost(string, repeated, tag = "18")]
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
}

impl ServiceSpec {
    /// The cluster IPs and node ports that are allocated exclusively to this Service, as text. May contain
    /// duplicates.
    pub(crate) fn allocations(&self) -> impl Iterator<Item = String> {
        let ips = self.cluster_ips.iter().chain([&self.cluster_ip]);
        let ports = self.ports.iter().map(|port| port.node_port).chain([self.health_check_node_port]);
        let ips = ips.filter(|ip| !matches!(ip.as_str(), "" | "None")).map(|ip| format!("address {ip}"));
        ips.chain(ports.filter(|port| *port != 0).map(|port| format!("node port {port}")))
    }
}

#[derive(Clone, Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServicePort {
    #[prost(int32, tag = "5")]
    node_port: i32,
}

/// Decodes an object's `spec` as `T`. The caller must know the object's resource type.
pub(crate) fn spec<T: Message + Default + DeserializeOwned>(value: &Bytes) -> Option<T> {
    section(value, "spec", |it: WithSpec| it.spec)
}

#[derive(Message)]
struct Unknown {
    #[prost(bytes = "bytes", tag = "2")]
    raw: Bytes,
}

#[derive(Message)]
struct WithMetadata {
    #[prost(bytes = "bytes", tag = "1")]
    metadata: Bytes,
}

/// An object's encoded `spec`. It is decoded separately from the metadata, because field 2 is a number in
/// some resources.
#[derive(Message)]
struct WithSpec {
    #[prost(bytes = "bytes", tag = "2")]
    spec: Bytes,
}

/// Decodes a top-level field of a Kubernetes object. `name` is its name in JSON; `pick` extracts it from the
/// protobuf message.
fn section<Outer: Message + Default, T: Message + Default + DeserializeOwned>(
    value: &Bytes,
    name: &str,
    pick: fn(Outer) -> Bytes,
) -> Option<T> {
    if value.starts_with(PROTOBUF) {
        let raw = Unknown::decode(value.slice(PROTOBUF.len()..)).ok()?.raw;
        return T::decode(pick(Outer::decode(raw).ok()?)).ok();
    }
    let fields: VecMap<String, &RawValue> = serde_json::from_slice(value).ok()?;
    serde_json::from_str(fields.get(name)?.get()).ok()
}

fn presence<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Option<()>, D::Error> {
    Ok(Option::<IgnoredAny>::deserialize(field)?.map(|_| ()))
}
