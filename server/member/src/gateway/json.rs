//! Converts protobuf messages to and from JSON: names as in the `.proto` files, 64-bit numbers as strings,
//! bytes in base64, empty fields omitted.
//!
//! Transactions may be nested deeper than serde_json and prost allow by themselves, so the recursion into
//! messages is done here.

use std::sync::LazyLock;

use bytes::{Buf as _, Bytes};
use prost::encoding::{self, DecodeContext};
use prost::{DecodeError, Message as _};
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor,
    ReflectMessage as _, SerializeOptions, Value as FieldValue,
};
use serde::Deserialize as _;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Number, Value};
use tonic::Status;

use crate::metrics::grpc::Method;
use crate::protocol::limits::{Exceeded, TXN_DEPTH_MAX};
use crate::protocol::pb::DESCRIPTORS;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("they were built with the program"));

const READING: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Maximum JSON nesting depth of a message. Each nested transaction adds three levels: list, `RequestOp`,
/// request.
const DEPTH_MAX: usize = 3 * (TXN_DEPTH_MAX + 1);
/// Number of JSON nesting levels after which parsing continues with a new parser, since serde_json stops
/// at 128.
const PARSER_DEPTH: usize = 100;

/// The protobuf descriptor of a method.
pub(super) fn method(method: Method) -> prost_reflect::MethodDescriptor {
    let (service, name) = method.path()[1..].rsplit_once('/').expect("a service and a name");
    let service = POOL.get_service_by_name(service).expect("it is served");
    service.methods().find(|method| method.name() == name).expect("it is served")
}

/// The length of the first JSON value in `text` including leading whitespace; `None` if it is incomplete.
///
/// # Errors
/// [`tonic::Code::InvalidArgument`]: the text is not valid JSON.
pub(super) fn first_value(text: &[u8]) -> Result<Option<usize>, Status> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    match values.next() {
        Some(Ok(_)) => Ok(Some(values.byte_offset())),
        Some(Err(error)) if !error.is_eof() => Err(Status::invalid_argument(error.to_string())),
        _ => Ok(None),
    }
}

/// Converts a JSON value to an encoded protobuf message of type `kind`.
///
/// # Errors
/// [`tonic::Code::InvalidArgument`]: a field has an invalid value.
pub(super) fn read(kind: &MessageDescriptor, value: &[u8]) -> Result<Vec<u8>, Status> {
    let value = Fitting { kind: &Kind::Message(kind.clone()), depth: 0 }
        .deserialize(&mut serde_json::Deserializer::from_slice(value));
    let message =
        value.and_then(|value| DynamicMessage::deserialize_with_options(kind.clone(), value, &READING));
    let message = message.map_err(|error| Status::invalid_argument(format!("proto: {error}")))?;
    Ok(encode(message))
}

/// Encodes a message bottom-up. prost would recompute the length of a nested message once for every enclosing
/// message.
fn encode(mut message: DynamicMessage) -> Vec<u8> {
    let mut encoded = Vec::new();
    for field in message.descriptor().fields().filter(has_messages) {
        let values = match message.take_field(&field) {
            Some(FieldValue::List(values)) => values,
            value => Vec::from_iter(value),
        };
        for value in values {
            let FieldValue::Message(inner) = value else { unreachable!("{} has messages", field.name()) };
            encoding::bytes::encode(field.number(), &encode(inner), &mut encoded);
        }
    }
    message.encode_raw(&mut encoded);
    encoded
}

/// Decodes a response of this server, which is nested no deeper than its request.
fn decode(kind: &MessageDescriptor, mut encoded: Bytes) -> Result<DynamicMessage, DecodeError> {
    let mut message = DynamicMessage::new(kind.clone());
    while encoded.has_remaining() {
        let (number, wire_type) = encoding::decode_key(&mut encoded)?;
        let Some(field) = kind.get_field(number).filter(has_messages) else {
            message.merge_field(number, wire_type, &mut encoded, DecodeContext::default())?;
            continue;
        };
        let mut inner = Bytes::new();
        encoding::bytes::merge(wire_type, &mut inner, &mut encoded, DecodeContext::default())?;
        let inner = FieldValue::Message(decode(field.kind().as_message().expect("it has messages"), inner)?);
        if field.is_list() {
            message.get_field_mut(&field).as_list_mut().expect("it is a list").push(inner);
        } else {
            message.set_field(&field, inner);
        }
    }
    Ok(message)
}

/// Whether a field is a message or a list of them.
fn has_messages(field: &FieldDescriptor) -> bool {
    matches!(field.kind(), Kind::Message(_)) && !field.is_map()
}

/// Deserializes the JSON value of a protobuf field of type `kind`, single or repeated. Applies the protobuf
/// JSON rules that the libraries omit: no field may occur twice, under either of its names, a quoted
/// number may use any JSON number syntax, and base64 may have line breaks.
struct Fitting<'a> {
    kind: &'a Kind,
    /// The value's JSON nesting depth.
    depth: usize,
}

impl<'de> DeserializeSeed<'de> for Fitting<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<Value, D::Error> {
        match self.kind {
            Kind::Message(_) if self.depth > DEPTH_MAX => Err(Error::custom(Exceeded::TxnDepth)),
            Kind::Message(_) if self.depth % PARSER_DEPTH == PARSER_DEPTH - 1 => {
                // Finding the end of a raw value takes no recursion.
                let text = <&RawValue>::deserialize(value)?.get();
                serde_json::Deserializer::from_str(text).deserialize_any(self).map_err(Error::custom)
            }
            Kind::Message(_) => value.deserialize_any(self),
            Kind::String | Kind::Enum(_) => Value::deserialize(value),
            Kind::Bytes => match Value::deserialize(value)? {
                Value::String(text) => unwrap_base64(text)
                    .map(Value::String)
                    .ok_or_else(|| Error::custom("invalid base64 padding")),
                other => Ok(other),
            },
            _ => Ok(match Value::deserialize(value)? {
                Value::String(text) => {
                    let number = text.parse::<Number>();
                    number.map_or(Value::String(text), Value::Number)
                }
                other => other,
            }),
        }
    }
}

impl<'de> Visitor<'de> for Fitting<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a message")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = list.next_element_seed(Fitting { depth: self.depth + 1, ..self })? {
            values.push(value);
        }
        Ok(Value::Array(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let kind = self.kind.as_message().expect("others are not visited");
        let mut fields = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            let field = kind.get_field_by_json_name(&name).or_else(|| kind.get_field_by_name(&name));
            let Some(field) = field else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if fields.contains_key(field.name()) {
                return Err(Error::custom(format_args!("duplicate field {name:?}")));
            }
            let value = map.next_value_seed(Fitting { kind: &field.kind(), depth: self.depth + 1 })?;
            fields.insert(field.name().to_owned(), value);
        }
        Ok(Value::Object(fields))
    }
}

/// Removes the line breaks from base64; `None` if etcd rejects its padding. Go's protojson expects padding if
/// and only if the length is a multiple of four, line breaks included.
fn unwrap_base64(mut text: String) -> Option<String> {
    let expects_padding = text.len().is_multiple_of(4);
    if text.contains('\n') || text.contains('\r') {
        text.retain(|letter| !matches!(letter, '\n' | '\r'));
    }
    let is_valid = if expects_padding { text.len().is_multiple_of(4) } else { !text.ends_with('=') };
    is_valid.then_some(text)
}

/// Appends a message of `kind` to `text`.
///
/// # Errors
/// [`tonic::Code::Internal`]: the message does not decode.
pub(super) fn write(kind: &MessageDescriptor, message: Bytes, text: &mut Vec<u8>) -> Result<(), Status> {
    let message = decode(kind, message).map_err(|error| Status::internal(error.to_string()))?;
    let written = message.serialize_with_options(&mut serde_json::Serializer::new(text), &WRITING);
    written.map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_written_as_etcd_writes_them() {
        let put = method(Method::KvPut).input();
        for (given, want, why) in [
            (r#"{"key":"Zm9v","value":"YmFy"}"#, r#"{"key":"Zm9v","value":"YmFy"}"#, "base64"),
            (r#"{"lease":"7"}"#, r#"{"lease":"7"}"#, "a number as a string"),
            (r#"{"lease":7}"#, r#"{"lease":"7"}"#, "a number"),
            (r#"{"lease":"1e3"}"#, r#"{"lease":"1000"}"#, "a number in another way"),
            (r#"{"lease":"9223372036854775807"}"#, r#"{"lease":"9223372036854775807"}"#, "the largest"),
            (r#"{"lease":null}"#, "{}", "no value"),
            (r#"{"prevKv":true}"#, r#"{"prev_kv":true}"#, "the other name"),
            (r#"{"prev_kv":false,"key":"","x":{"y":[1]}}"#, "{}", "empty, or not known"),
        ] {
            let message = read(&put, given.as_bytes()).expect(why);
            let mut text = Vec::new();
            write(&put, message.into(), &mut text).expect(why);
            assert_eq!(String::from_utf8_lossy(&text), want, "{why}");
        }
        let range = method(Method::KvRange).input();
        let orders = [r#"{"sort_order":"DESCEND"}"#, r#"{"sort_order":2}"#];
        assert_eq!(
            read(&range, orders[0].as_bytes()).expect("by name"),
            read(&range, orders[1].as_bytes()).expect("by number")
        );
        for wrong in [r#"{"key":"?"}"#, r#"{"lease":"x"}"#, r#"{"key":[]}"#, "[]", "7"] {
            assert!(read(&put, wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_field_comes_once() {
        for (method, wrong, field) in [
            (Method::KvPut, r#"{"key":"azE=","key":"azI="}"#, "key"),
            (Method::KvPut, r#"{"ignore_value":true,"ignoreValue":false}"#, "ignoreValue"),
            (Method::KvTxn, r#"{"success":[{"request_put":{"lease":1,"lease":1}}]}"#, "lease"),
        ] {
            let refused = read(&super::method(method).input(), wrong.as_bytes()).expect_err(wrong);
            assert!(refused.message().contains(&format!("duplicate field {field:?}")), "{refused:?}");
        }
        read(&method(Method::KvPut).input(), br#"{"x":1,"x":2}"#).expect("nobody knows it");
    }

    #[test]
    fn a_value_ends_where_it_ends() {
        for (text, want, why) in [
            ("", Ok(None), "nothing"),
            (" \n", Ok(None), "blanks"),
            (r#"{"a":"}"#, Ok(None), "cut off"),
            (r#" {"a":"}"}{"#, Ok(Some(10)), "the next one follows"),
            ("{a", Err(()), "no JSON"),
        ] {
            assert_eq!(first_value(text.as_bytes()).map_err(|_| ()), want, "{why}");
        }
    }
}
