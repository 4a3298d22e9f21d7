//! Extracts a field of a stored object without knowing its type, so that two versions can be compared.

use bytes::{Buf as _, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use serde_json::Value;

use super::object::PROTOBUF;

/// The protobuf tag and the JSON name of a field, at each level.
pub(super) type Path = [(u32, &'static str)];

/// An object, or a part of one. Parts in different encodings are unequal, unless both are absent.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Field {
    Absent,
    /// The payload of each occurrence of a protobuf field.
    Protobuf(Vec<Bytes>),
    Json(Value),
}

impl Field {
    /// The type of an object, such as `batch/Job` or `/Pod`, and its content. `None` if it cannot be read.
    pub(super) fn parse(value: &Bytes) -> Option<(String, Field)> {
        let (types, content) = if value.starts_with(PROTOBUF) {
            let envelope = Field::Protobuf(vec![value.slice(PROTOBUF.len()..)]);
            (envelope.get(&[(1, "typeMeta")]), envelope.get(&[(2, "raw")]))
        } else {
            let object = Field::Json(serde_json::from_slice(value).ok()?);
            (object.clone(), object)
        };
        let (version, kind) = (types.get(&[(1, "apiVersion")]).text(), types.get(&[(2, "kind")]).text());
        Some((format!("{}/{kind}", version.split_once('/').map_or("", |(group, _)| group)), content))
    }

    pub(super) fn get(&self, path: &Path) -> Field {
        let Some(((tag, name), rest)) = path.split_first() else { return self.clone() };
        let child = match self {
            Field::Absent => None,
            Field::Json(value) => value.get(name).filter(|it| !it.is_null()).cloned().map(Field::Json),
            Field::Protobuf(messages) => {
                let found: Vec<_> =
                    messages.iter().filter_map(|it| occurrences(it.clone(), *tag)).flatten().collect();
                (!found.is_empty()).then_some(Field::Protobuf(found))
            }
        };
        child.map_or(Field::Absent, |child| child.get(rest))
    }

    /// The elements of a list.
    pub(super) fn items(&self) -> Vec<Field> {
        match self {
            Field::Protobuf(items) => items.iter().map(|it| Field::Protobuf(vec![it.clone()])).collect(),
            Field::Json(Value::Array(items)) => items.iter().cloned().map(Field::Json).collect(),
            _ => Vec::new(),
        }
    }

    /// The value of a string; empty if it is absent.
    pub(super) fn text(&self) -> String {
        match self {
            Field::Protobuf(items) => String::from_utf8_lossy(&items.concat()).into_owned(),
            Field::Json(Value::String(text)) => text.clone(),
            _ => String::new(),
        }
    }

    pub(super) fn is_true(&self) -> bool {
        *self == Field::Json(Value::Bool(true)) || *self == Field::Protobuf(vec![Bytes::from_static(&[1])])
    }
}

/// Returns the payload of each occurrence of protobuf field `wanted`, except empty ones, which Kubernetes
/// writes for unset strings. `None` if the message is malformed.
fn occurrences(mut message: Bytes, wanted: u32) -> Option<Vec<Bytes>> {
    let mut found = Vec::new();
    while message.has_remaining() {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        let mut payload = message.clone();
        skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
        payload.truncate(payload.len() - message.len());
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut payload).ok()?;
        }
        if tag == wanted && !payload.is_empty() {
            found.push(payload);
        }
    }
    Some(found)
}
