//! The golden files, and how a type is checked against them. Each floor lists its own types; `crate::golden`
//! runs the tests.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec;

use serde::de;

/// The golden files: one for each format version, and one for variants that never leave a member.
const FILES: &[&str] = &[
    include_str!("../../tests/golden/version-2.txt"),
    include_str!("../../tests/golden/version-3.txt"),
    include_str!("../../tests/golden/version-4.txt"),
    include_str!("../../tests/golden/version-6.txt"),
    include_str!("../../tests/golden/version-7.txt"),
    include_str!("../../tests/golden/version-8.txt"),
    include_str!("../../tests/golden/version-9.txt"),
    include_str!("../../tests/golden/unsent.txt"),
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

    pub(crate) fn json<T: Serialize + DeserializeOwned + 'static>(name: &'static str) -> Codec {
        let encode = |value: T| serde_json::to_vec(&value).expect("plain data");
        Codec::new::<T>(name, encode, |bytes| serde_json::from_slice(bytes).ok())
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

/// The encoded bytes of the first golden example of the type `name`.
pub(crate) fn bytes_of(name: &str) -> Vec<u8> {
    let [_, bytes, json] = lines().find(|[known, ..]| *known == name).expect("the type has a line");
    parse_bytes(bytes, json)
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
