//! The golden files, and how a type is checked against them. The `golden` modules of `raft` and
//! `raft-replication` include this file, and each lists its own types.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::{self, DeserializeOwned};
use serde_json::Value;

use crate::types::codec;

/// The golden files: one for each format version, and one for variants that never leave a member.
const FILES: &[&str] = &[
    include_str!("../../../tests/golden/version-2.txt"),
    include_str!("../../../tests/golden/version-3.txt"),
    include_str!("../../../tests/golden/version-4.txt"),
    include_str!("../../../tests/golden/version-6.txt"),
    include_str!("../../../tests/golden/version-7.txt"),
    include_str!("../../../tests/golden/version-8.txt"),
    include_str!("../../../tests/golden/version-9.txt"),
    include_str!("../../../tests/golden/version-10.txt"),
    include_str!("../../../tests/golden/unsent.txt"),
];

/// The types that `raft-replication` checks. `raft` checks all others.
pub(crate) const REPLICATION_TYPES: &[&str] = &[
    "APPEND",
    "APPEND.response",
    "APPEND.response.idle",
    "AppendError",
    "CANCEL",
    "CANCEL.response",
    "Frame",
    "GONE",
    "GONE.response",
    "HELLO",
    "HELLO.group",
    "HELLO.response",
    "PRE_VOTE",
    "PRE_VOTE.response",
    "Refused",
    "TRANSFER_LEADER",
    "TRANSFER_LEADER.response",
    "TransferError",
    "VOTE",
    "VOTE.response",
    "VoteRecord",
];

/// A function that encodes a value given as JSON, and also returns whether the given bytes decode to that
/// value.
type Check = dyn Fn(&str, &[u8]) -> (Vec<u8>, bool);

/// How one type is encoded and decoded.
pub(crate) struct Codec {
    pub(crate) name: &'static str,
    /// The names of the type's variants; empty unless it is an enum.
    pub(crate) variants: &'static [&'static str],
    pub(crate) check: Box<Check>,
}

impl Codec {
    pub(crate) fn new<T: Serialize + DeserializeOwned + 'static>(
        name: &'static str,
        encode: fn(T) -> Vec<u8>,
        decode: fn(&[u8]) -> Option<T>,
    ) -> Codec {
        let check = move |json: &str, bytes: &[u8]| {
            let value: T =
                serde_json::from_str(json).unwrap_or_else(|error| panic!("{name} {json}: {error}"));
            let as_json = |value: &T| serde_json::to_value(value).expect("plain data");
            let decodes = decode(bytes).is_some_and(|decoded| as_json(&decoded) == as_json(&value));
            (encode(value), decodes)
        };
        let mut variants: &[&str] = &[];
        drop(T::deserialize(Variants(&mut variants)));
        Codec { name, variants, check: Box::new(check) }
    }

    pub(crate) fn postcard<T: Serialize + DeserializeOwned + 'static>(name: &'static str) -> Codec {
        Codec::new::<T>(name, |value| codec::encode(&value).into(), codec::decode)
    }
}

/// The type name, bytes and JSON value of every line in the golden files.
pub(crate) fn lines() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = FILES.iter().flat_map(|file| file.lines());
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let fields: Vec<&str> = line.splitn(3, ' ').collect();
        fields.try_into().unwrap_or_else(|_| panic!("not three fields: {line}"))
    })
}

/// Checks each line of a type in `codecs`: its value must encode to its bytes, and those decode to the value.
pub(crate) fn check_both_directions(codecs: &[Codec]) {
    let mut wrong = Vec::new();
    for [name, field, json] in lines() {
        let Some(codec) = codecs.iter().find(|codec| codec.name == name) else { continue };
        let bytes = parse_bytes(field, json);
        let (encoded, decodes) = (codec.check)(json, &bytes);
        if field == "=" && encoded != bytes {
            wrong.push(format!("{name} = {}", String::from_utf8_lossy(&encoded)));
        } else if field == "?" || encoded != bytes {
            let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
            wrong.push(format!("{name} {} {json}", if hex.is_empty() { "-" } else { &hex }));
        } else {
            assert!(decodes, "{name} {field} does not decode to {json}");
        }
    }
    assert!(
        wrong.is_empty(),
        "this build encodes differently from the golden files:\n{}\n",
        wrong.join("\n")
    );
}

/// The names, of `codecs` with their variants and of `others`, that `lines` do not cover.
pub(crate) fn missing(lines: &[[&str; 3]], codecs: &[Codec], others: Vec<String>) -> Vec<String> {
    let mut present = BTreeSet::new();
    for [name, _, json] in lines {
        present.insert((*name).to_owned());
        match serde_json::from_str(json).expect("JSON") {
            Value::String(variant) => _ = present.insert(format!("{name}::{variant}")),
            Value::Object(fields) => {
                present.extend(fields.keys().map(|variant| format!("{name}::{variant}")))
            }
            _ => {}
        }
    }
    let mut needed = others;
    for Codec { name, variants, .. } in codecs {
        needed.push((*name).to_owned());
        let sent = variants.iter().filter(|variant| !variant.starts_with("Retired"));
        needed.extend(sent.map(|variant| format!("{name}::{variant}")));
    }
    needed.retain(|needed| !present.contains(needed));
    needed
}

pub(crate) fn parse_bytes(field: &str, json: &str) -> Vec<u8> {
    match field {
        "=" => json.into(),
        "-" | "?" => Vec::new(),
        hex => {
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
            (0..hex.len()).step_by(2).map(byte).collect()
        }
    }
}

/// Takes the names of an enum's variants from its derived `Deserialize`.
struct Variants<'a>(&'a mut &'static [&'static str]);

impl<'de> de::Deserializer<'de> for Variants<'_> {
    type Error = de::value::Error;

    fn deserialize_enum<V: de::Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> std::result::Result<V::Value, Self::Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: de::Visitor<'de>>(self, _: V) -> std::result::Result<V::Value, Self::Error> {
        Err(de::Error::custom("there is no value"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq
        tuple tuple_struct map struct identifier ignored_any
    }
}
