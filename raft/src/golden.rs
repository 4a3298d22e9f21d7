//! Pins the bytes of every note, peer message and stored JSON document, against `tests/golden/version-N.txt`.
//!
//! LAYOUT of a line: `TYPE BYTES VALUE`. `VALUE` is the value as JSON, which names its fields and variants. `BYTES` is hexadecimal, `-` for
//! none, or `=` if the encoding is the JSON text itself. The value must encode to the bytes, and the bytes must decode to the value.
//!
//! Every variant of every listed enum, and every kind of request, needs a line. A new one belongs in the file of the format version
//! that introduces it: write `?` for its bytes, and the failing test prints them. The file of a released version never changes, except
//! to follow a rename in `VALUE`.

use std::collections::BTreeSet;

use engine::log::GroupId;
use serde::Serialize;
use serde::de::{self, DeserializeOwned};
use serde_json::Value;

use crate::auth::{Access, AuthChange, Caller};
use crate::disk_guard::DiskReport;
use crate::error::{Error, Result};
use crate::eval::{Ask, Write, WriteAnswer};
use crate::group::StoredState;
use crate::install::{Piece, Want};
use crate::note::Note;
use crate::request::{
    AlarmKind, At, CompareResult, CompareTarget, LeaseStatus, MemberChange, RangeChange, SortOrder,
    SortTarget, TxnOp, TxnOpAnswer,
};
use crate::route::Reach;
use crate::version::{Announcement, FormatVersion};
use crate::{Identity, group, peer, wire};

/// One for each format version.
const FILES: &[&str] =
    &[include_str!("../tests/golden/version-2.txt"), include_str!("../tests/golden/version-3.txt")];

/// The sources that define kinds of frames, each as `const NAME: u8`.
const KIND_SOURCES: [&str; 3] =
    [include_str!("wire.rs"), include_str!("group/wire.rs"), include_str!("peer/port.rs")];

/// Gives the encoding of a value in JSON, and whether some bytes decode to that value.
type Check = dyn Fn(&str, &[u8]) -> (Vec<u8>, bool);

/// How one type is encoded and decoded.
pub(crate) struct Codec {
    name: &'static str,
    /// Empty unless it is an enum.
    variants: &'static [&'static str],
    check: Box<Check>,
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
        Codec::new::<T>(name, |value| wire::encode(&value).into(), wire::decode)
    }

    fn json<T: Serialize + DeserializeOwned + 'static>(name: &'static str) -> Codec {
        let encode = |value: T| serde_json::to_vec(&value).expect("plain data");
        Codec::new::<T>(name, encode, |bytes| serde_json::from_slice(bytes).ok())
    }
}

fn codecs() -> Vec<Codec> {
    let own = [
        Codec::new::<Note>("Note", |note| note.encode(), |bytes| Note::decode(bytes).ok()),
        Codec::new::<StoredState>(
            "StoredState",
            |state| state.encode().into(),
            |bytes| StoredState::open(Some(bytes)).ok(),
        ),
        Codec::json::<Identity>("Identity"),
        Codec::postcard::<Ask>("ASK"),
        Codec::postcard::<(Result<At<WriteAnswer>>, u64)>("ASK.response"),
        Codec::postcard::<(GroupId, Ask)>("ASK_GROUP"),
        Codec::postcard::<(Result<At<WriteAnswer>>, u64)>("ASK_GROUP.response"),
        Codec::postcard::<u64>("CONFIRM"),
        Codec::postcard::<Result<(u64, u64)>>("CONFIRM.response"),
        Codec::postcard::<(i64, bool)>("TIME_TO_LIVE"),
        Codec::postcard::<(Result<At<LeaseStatus>>, u64)>("TIME_TO_LIVE.response"),
        Codec::postcard::<Want>("IMAGE"),
        Codec::postcard::<Result<Piece>>("IMAGE.response"),
        Codec::postcard::<()>("REACH"),
        Codec::postcard::<Reach>("REACH.response"),
        Codec::postcard::<()>("DISK"),
        Codec::postcard::<DiskReport>("DISK.response"),
        Codec::postcard::<FormatVersion>("PREPARE_VERSION"),
        Codec::postcard::<Result<()>>("PREPARE_VERSION.response"),
        Codec::postcard::<Announcement>("Announcement"),
        // Enums within the above.
        Codec::postcard::<Access>("Access"),
        Codec::postcard::<AlarmKind>("AlarmKind"),
        Codec::postcard::<AuthChange>("AuthChange"),
        Codec::postcard::<Caller>("Caller"),
        Codec::postcard::<CompareResult>("CompareResult"),
        Codec::postcard::<CompareTarget>("CompareTarget"),
        Codec::postcard::<Error>("Error"),
        Codec::postcard::<MemberChange>("MemberChange"),
        Codec::postcard::<Piece>("Piece"),
        Codec::postcard::<RangeChange>("RangeChange"),
        Codec::postcard::<SortOrder>("SortOrder"),
        Codec::postcard::<SortTarget>("SortTarget"),
        Codec::postcard::<TxnOp>("TxnOp"),
        Codec::postcard::<TxnOpAnswer>("TxnOpAnswer"),
        Codec::postcard::<Write>("Write"),
        Codec::postcard::<WriteAnswer>("WriteAnswer"),
        Codec::new::<String>(
            "Kind",
            |name| kinds().filter(|(known, _)| *known == name).map(|(_, kind)| kind).collect(),
            |bytes| kinds().find(|(_, kind)| [*kind] == bytes).map(|(name, _)| name.to_owned()),
        ),
    ];
    own.into_iter().chain(group::golden::codecs()).chain(peer::golden::codecs()).collect()
}

/// Name and number of every kind of frame.
fn kinds() -> impl Iterator<Item = (&'static str, u8)> {
    KIND_SOURCES.iter().flat_map(|source| source.lines()).filter_map(|line| {
        let (name, number) = line.split_once("const ")?.1.strip_suffix(';')?.split_once(": u8 = ")?;
        let number = match number {
            "FIRST_KIND" => wire::FIRST_KIND,
            "u8::MAX" => u8::MAX,
            number => number.parse().expect("a kind is a literal"),
        };
        (name != "FIRST_KIND").then_some((name, number))
    })
}

/// Type, bytes and value of every line.
fn lines() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = FILES.iter().flat_map(|file| file.lines());
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let fields: Vec<&str> = line.splitn(3, ' ').collect();
        fields.try_into().unwrap_or_else(|_| panic!("not three fields: {line}"))
    })
}

/// The bytes of the first line of a type.
pub(crate) fn bytes_of(name: &str) -> Vec<u8> {
    let [_, bytes, json] = lines().find(|[known, ..]| *known == name).expect("the type has a line");
    parse_bytes(bytes, json)
}

fn parse_bytes(field: &str, json: &str) -> Vec<u8> {
    match field {
        "=" => json.into(),
        "-" | "?" => Vec::new(),
        hex => {
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
            (0..hex.len()).step_by(2).map(byte).collect()
        }
    }
}

/// What has no line among `lines`.
fn missing(lines: &[[&str; 3]]) -> Vec<String> {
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
    let mut needed = Vec::new();
    for Codec { name, variants, .. } in codecs() {
        needed.push(name.to_owned());
        needed.extend(variants.iter().map(|variant| format!("{name}::{variant}")));
    }
    for (name, _) in kinds() {
        needed.push(format!("Kind::{name}"));
        // The only frame without a body or a response.
        if name != "ALIVE" {
            needed.extend([name.to_owned(), format!("{name}.response")]);
        }
    }
    needed.retain(|needed| !present.contains(needed));
    needed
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

#[test]
fn golden_values_and_bytes_match_in_both_directions() {
    let (codecs, mut wrong) = (codecs(), Vec::new());
    for [name, field, json] in lines() {
        let codec =
            codecs.iter().find(|codec| codec.name == name).unwrap_or_else(|| panic!("no type {name}"));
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

#[test]
fn every_variant_and_request_kind_has_golden_bytes() {
    let missing = missing(&lines().collect::<Vec<_>>());
    assert!(missing.is_empty(), "gate these on a new format version, and add golden lines: {missing:?}");
}

#[test]
fn a_variant_or_kind_without_golden_bytes_is_reported() {
    for (name, value, want) in [
        ("Note", "\"Mark\"", "Note::Mark"),
        ("Error", "\"LeaderChanged\"", "Error::LeaderChanged"),
        ("Kind", "\"GONE\"", "Kind::GONE"),
    ] {
        let others: Vec<_> = lines().filter(|line| (line[0], line[2]) != (name, value)).collect();
        assert_eq!(missing(&others), [want]);
    }
}
