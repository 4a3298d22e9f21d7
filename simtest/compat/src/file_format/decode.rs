//! Decodes bytes by the tables of the pages. Knows the notation, and no structure.
//!
//! It verifies what a table states by itself: offsets, magic numbers, fixed values, and the CRC of a
//! structure's preceding bytes.

use std::ops::Index;

use bytes::Bytes;

use super::pages::{Field, Pages, Type};

/// A decoded value. The accessors panic if it has another type.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Integer(i128),
    Bytes(Bytes),
    Json(String),
    List(Vec<Value>),
    /// An empty option.
    Absent,
    /// A structure, or a variant of a union, by its name.
    Fields(String, Vec<(String, Value)>),
}

impl Value {
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        let Value::Fields(_, fields) = self else { panic!("{self:?} has no fields") };
        find(fields, name)
    }

    pub(super) fn name(&self) -> &str {
        let Value::Fields(name, _) = self else { panic!("{self:?} has no name") };
        name
    }

    pub(super) fn int(&self) -> i128 {
        let Value::Integer(number) = self else { panic!("{self:?} is not an integer") };
        *number
    }

    pub(super) fn size(&self) -> usize {
        usize::try_from(self.int()).expect("a size is not negative")
    }

    pub(super) fn bytes(&self) -> &Bytes {
        let Value::Bytes(bytes) = self else { panic!("{self:?} is not bytes") };
        bytes
    }

    pub(super) fn list(&self) -> &[Value] {
        let Value::List(items) = self else { panic!("{self:?} is not a list") };
        items
    }
}

impl Index<&str> for Value {
    type Output = Value;

    fn index(&self, name: &str) -> &Value {
        self.get(name).unwrap_or_else(|| panic!("{} has no field {name}", self.name()))
    }
}

pub(super) fn crc(bytes: &[u8]) -> i128 {
    crc32fast::hash(bytes).into()
}

/// Decodes a structure that fills `bytes` exactly.
pub(super) fn decode(pages: &Pages, name: &str, bytes: &Bytes) -> Value {
    let mut cursor = Cursor::new(pages, bytes, 0);
    let value = cursor.read(name);
    assert!(cursor.is_at_end(), "{name} ends at byte {} of {}", cursor.at, bytes.len());
    value
}

/// A position in a buffer.
pub(super) struct Cursor<'a> {
    pages: &'a Pages,
    bytes: &'a Bytes,
    pub(super) at: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(pages: &'a Pages, bytes: &'a Bytes, at: usize) -> Self {
        Cursor { pages, bytes, at }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.at == self.bytes.len()
    }

    /// Decodes a structure that must be there.
    pub(super) fn read(&mut self, name: &str) -> Value {
        self.try_read(name).unwrap_or_else(|error| panic!("{error}"))
    }

    /// # Errors
    /// The field that does not match the bytes, and why.
    pub(super) fn try_read(&mut self, name: &str) -> Result<Value, String> {
        let pages = self.pages;
        if let Some(fields) = pages.structures.get(name) {
            return self.fields(name, fields);
        }
        let variants = pages.unions.get(name).ok_or_else(|| format!("the pages do not define {name}"))?;
        let tag = self.take(1)?[0];
        let variant = variants.iter().find(|variant| variant.tag == tag);
        let variant = variant.ok_or_else(|| format!("{name} has no tag {tag}"))?;
        self.fields(&variant.name, &variant.fields)
    }

    fn fields(&mut self, name: &str, fields: &[Field]) -> Result<Value, String> {
        let (start, mut values) = (self.at, Vec::new());
        for field in fields {
            let value = self
                .field(field, start, &values)
                .map_err(|error| format!("{name}.{}: {error}", field.name))?;
            values.extend(value.map(|value| (field.name.clone(), value)));
        }
        Ok(Value::Fields(name.to_owned(), values))
    }

    /// `None` if its condition does not hold. `start` is the position of its structure.
    fn field(
        &mut self,
        field: &Field,
        start: usize,
        earlier: &[(String, Value)],
    ) -> Result<Option<Value>, String> {
        if let Some(condition) = &field.condition
            && (integer(earlier, &condition.field)? & condition.mask == condition.value) != condition.is_equal
        {
            return Ok(None);
        }
        let at = self.at;
        if field.offset.is_some_and(|offset| start + offset != at) {
            return Err(format!("the preceding fields end at offset {}", at - start));
        }
        let value = self.value(&field.kind, earlier)?;
        if field.is_own_crc
            && self.bytes[at..self.at] != crc32fast::hash(&self.bytes[start..at]).to_le_bytes()
        {
            return Err("CRC mismatch".to_owned());
        }
        Ok(Some(value))
    }

    fn value(&mut self, kind: &Type, earlier: &[(String, Value)]) -> Result<Value, String> {
        Ok(match kind {
            Type::Integer { width, is_signed, fixed } => {
                let raw =
                    self.take(*width as i128)?.iter().rev().fold(0, |sum, byte| sum << 8 | i128::from(*byte));
                let unused = 128 - 8 * width;
                let number = if *is_signed { raw << unused >> unused } else { raw };
                if fixed.is_some_and(|fixed| fixed != number) {
                    return Err(format!("found {number}"));
                }
                Value::Integer(number)
            }
            Type::Magic(magic) => match self.take(magic.len() as i128)? {
                found if found == *magic => Value::Bytes(found),
                found => return Err(format!("found {found:?}")),
            },
            Type::Varint => Value::Integer(self.varint()?),
            Type::Zigzag => Value::Integer(self.varint().map(|raw| (raw >> 1) ^ -(raw & 1))?),
            Type::String => Value::Bytes(self.varint().and_then(|len| self.take(len))?),
            Type::Bytes(Some(len)) => Value::Bytes(self.take(integer(earlier, len)?)?),
            Type::Bytes(None) => Value::Bytes(self.rest()?),
            Type::Json => {
                let text = self.rest()?;
                serde_json::from_slice::<serde_json::Value>(&text).map_err(|error| error.to_string())?;
                Value::Json(String::from_utf8_lossy(&text).into_owned())
            }
            Type::Array(item, count) => self.items(item, integer(earlier, count)?)?,
            Type::List(item) => self.varint().and_then(|count| self.items(item, count))?,
            Type::Option(item) => match self.take(1)?[0] {
                0 => Value::Absent,
                1 => self.value(item, earlier)?,
                other => return Err(format!("an option starts with {other}")),
            },
            Type::Named(name) => self.try_read(name)?,
        })
    }

    fn items(&mut self, item: &Type, count: i128) -> Result<Value, String> {
        (0..count).map(|_| self.value(item, &[])).collect::<Result<_, _>>().map(Value::List)
    }

    fn varint(&mut self) -> Result<i128, String> {
        let mut number = 0;
        for shift in (0..70).step_by(7) {
            let byte = self.take(1)?[0];
            number |= i128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err("a varint of more than 10 bytes".to_owned())
    }

    fn rest(&mut self) -> Result<Bytes, String> {
        self.take(self.bytes.len() as i128 - self.at as i128)
    }

    fn take(&mut self, len: i128) -> Result<Bytes, String> {
        if len < 0 || self.at as i128 + len > self.bytes.len() as i128 {
            return Err(format!("{len} bytes at {} exceed the {} that exist", self.at, self.bytes.len()));
        }
        let start = self.at;
        self.at += len as usize;
        Ok(self.bytes.slice(start..self.at))
    }
}

fn find<'a>(fields: &'a [(String, Value)], name: &str) -> Option<&'a Value> {
    fields.iter().find(|(found, _)| found == name).map(|(_, value)| value)
}

fn integer(earlier: &[(String, Value)], name: &str) -> Result<i128, String> {
    find(earlier, name).map(Value::int).ok_or_else(|| format!("no earlier field {name}"))
}
