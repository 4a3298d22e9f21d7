//! The tables of the Markdown pages, parsed. The grammar is the section "Notation" of `file-format.md`.
//!
//! A table with a column `Field` or `Tag` defines the structure that its heading names; one with a column
//! `Constant` defines numbers.

use std::collections::BTreeMap;

/// Everything that the pages define.
#[derive(Debug, Default)]
pub(super) struct Pages {
    pub(super) structures: BTreeMap<String, Vec<Field>>,
    pub(super) unions: BTreeMap<String, Vec<Variant>>,
    constants: BTreeMap<String, Vec<usize>>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) kind: Type,
    pub(super) offset: Option<usize>,
    pub(super) condition: Option<Condition>,
    /// Whether it is the CRC of the structure's earlier bytes.
    pub(super) is_own_crc: bool,
}

#[derive(Debug)]
pub(super) struct Variant {
    pub(super) tag: u8,
    pub(super) name: String,
    pub(super) fields: Vec<Field>,
}

/// `field & mask = value`, or `!=`.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) field: String,
    pub(super) mask: i128,
    pub(super) value: i128,
    pub(super) is_equal: bool,
}

#[derive(Debug)]
pub(super) enum Type {
    Integer {
        width: usize,
        is_signed: bool,
        fixed: Option<i128>,
    },
    Magic(String),
    Varint,
    Zigzag,
    String,
    /// As many as the named field says, or all that remain.
    Bytes(Option<String>),
    Json,
    Array(Box<Type>, String),
    List(Box<Type>),
    Option(Box<Type>),
    Named(String),
}

impl Pages {
    /// # Panics
    /// If a table does not follow the notation.
    pub(super) fn parse(text: &str) -> Pages {
        let mut pages = Pages::default();
        for row in rows(text) {
            let cell = |column: &str| row.cells.get(column).copied().filter(|cell| !cell.is_empty());
            let code = |column: &str| cell(column).map(|cell| cell.trim_matches('`'));
            if let Some(name) = code("Field") {
                pages.structures.entry(row.heading.to_owned()).or_default().push(Field {
                    offset: cell("Offset").map(number),
                    condition: code("If").map(Condition::parse),
                    is_own_crc: cell("Description") == Some("CRC of the preceding bytes"),
                    ..Field::new(name, code("Type").expect("a field has a type"))
                });
            } else if let Some(tag) = cell("Tag") {
                let fields = cell("Fields").into_iter().flat_map(|fields| fields.split(", ")).map(|field| {
                    let (name, kind) = field.trim_matches('`').split_once(": ").expect("name: type");
                    Field::new(name, kind)
                });
                pages.unions.entry(row.heading.to_owned()).or_default().push(Variant {
                    tag: tag.parse().expect("a tag is one byte"),
                    name: code("Name").expect("a tag has a name").to_owned(),
                    fields: fields.collect(),
                });
            } else if let Some(name) = code("Constant") {
                let values = cell("Value").expect("a constant has a value").split(", ").map(number);
                pages.constants.insert(name.to_owned(), values.collect());
            }
        }
        pages
    }

    pub(super) fn constants(&self, name: &str) -> &[usize] {
        self.constants.get(name).unwrap_or_else(|| panic!("the pages have no constant {name}"))
    }

    pub(super) fn constant(&self, name: &str) -> usize {
        self.constants(name)[0]
    }

    /// Bytes of a structure whose fields all have a fixed width.
    pub(super) fn size(&self, name: &str) -> usize {
        self.structures[name].iter().map(|field| field.kind.width().expect("a fixed width")).sum()
    }
}

impl Field {
    fn new(name: &str, kind: &str) -> Field {
        Field {
            name: name.to_owned(),
            kind: Type::parse(kind),
            offset: None,
            condition: None,
            is_own_crc: false,
        }
    }
}

impl Condition {
    fn parse(text: &str) -> Condition {
        let (field, mask, operator, value) = match text.split(' ').collect::<Vec<_>>()[..] {
            [field, operator @ ("=" | "!="), value] => (field, -1, operator, value),
            [field, "&", mask, operator @ ("=" | "!="), value] => {
                (field, number(mask) as i128, operator, value)
            }
            _ => panic!("not a condition: {text}"),
        };
        Condition { field: field.to_owned(), mask, value: number(value) as i128, is_equal: operator == "=" }
    }
}

impl Type {
    /// Its bytes, if their number is fixed.
    pub(super) fn width(&self) -> Option<usize> {
        match self {
            Type::Integer { width, .. } => Some(*width),
            Type::Magic(text) => Some(text.len()),
            _ => None,
        }
    }

    fn parse(text: &str) -> Type {
        let between = |start: &str, end: &str| text.strip_prefix(start)?.strip_suffix(end);
        if let Some(magic) = between("\"", "\"") {
            return Type::Magic(magic.to_owned());
        }
        if let Some(item) = between("list<", ">") {
            return Type::List(Box::new(Type::parse(item)));
        }
        if let Some(item) = between("option<", ">") {
            return Type::Option(Box::new(Type::parse(item)));
        }
        match text.strip_suffix(']').and_then(|text| text.split_once('[')) {
            Some(("bytes", len)) => return Type::Bytes(Some(len.to_owned())),
            Some((item, count)) => return Type::Array(Box::new(Type::parse(item)), count.to_owned()),
            None => {}
        }
        let (name, fixed) = match text.split_once(" = ") {
            Some((name, value)) => (name, Some(number(value) as i128)),
            None => (text, None),
        };
        match name {
            "u8" | "u16" | "u32" | "u64" | "i32" | "i64" => {
                Type::Integer { width: number(&name[1..]) / 8, is_signed: name.starts_with('i'), fixed }
            }
            "varint" => Type::Varint,
            "zigzag" => Type::Zigzag,
            "string" => Type::String,
            "bytes" => Type::Bytes(None),
            "json" => Type::Json,
            _ => Type::Named(text.to_owned()),
        }
    }
}

/// A row in the body of a table.
pub(super) struct Row<'a> {
    pub(super) heading: &'a str,
    /// Its line in the text, from 0.
    pub(super) line: usize,
    /// By the title of their column.
    pub(super) cells: BTreeMap<&'a str, &'a str>,
}

pub(super) fn rows(text: &str) -> Vec<Row<'_>> {
    let (mut rows, mut heading, mut columns, mut is_code) = (Vec::new(), "", Vec::new(), false);
    for (line, content) in text.lines().enumerate() {
        is_code ^= content.starts_with("```");
        let Some(row) = content.strip_prefix('|').and_then(|row| row.strip_suffix('|')).filter(|_| !is_code)
        else {
            columns.clear();
            if content.starts_with('#') {
                heading = content.trim_start_matches(['#', ' ']);
            }
            continue;
        };
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        if columns.is_empty() {
            columns = cells;
        } else if cells[0] != "---" {
            assert_eq!(cells.len(), columns.len(), "cells in the row {content}");
            rows.push(Row { heading, line, cells: columns.iter().copied().zip(cells).collect() });
        }
    }
    rows
}

fn number(text: &str) -> usize {
    let parsed = text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| usize::from_str_radix(hex, 16));
    parsed.unwrap_or_else(|_| panic!("not a number: {text}"))
}
