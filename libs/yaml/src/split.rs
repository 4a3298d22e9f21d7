//! Splits a text into its documents with serde-saphyr's event parser, without expanding aliases.
//!
//! serde-saphyr's own iterator is unsuitable because it skips empty documents: etcd reads the first document
//! even if it is empty, and error messages identify a document by its number.
//!
//! Two kinds of scalars are rewritten so that they parse as in Go's libraries, since serde-saphyr has no
//! option for that:
//! * `12e4567`, usually a hash, is text and not infinity.
//! * A block scalar that ends the file without a newline does not get one.

use std::borrow::Cow;

use serde_saphyr::granit_parser::{ErrorKind, Event, Marker, Options, Parser, ScalarStyle, ScanError};

use crate::legacy::{self, REPARSED_BYTES_MAX};

pub(crate) struct Document {
    pub(crate) text: String,
    pub(crate) lines_before: usize,
}

pub(crate) struct Documents<'a> {
    text: Cow<'a, str>,
    /// The byte offset in `text` of the next document. `lines` counts the lines before it.
    start: usize,
    lines: usize,
    /// The remaining budget, in bytes, for parsing text again after `legacy::repair` fixes a syntax error.
    reparse_bytes: usize,
}

impl<'a> Documents<'a> {
    pub(crate) fn new(text: &'a str) -> Documents<'a> {
        Documents {
            text: legacy::normalize(text),
            start: 0,
            lines: 0,
            reparse_bytes: text.len() + REPARSED_BYTES_MAX,
        }
    }
}

impl Iterator for Documents<'_> {
    type Item = Result<Document, String>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let rest = &self.text[self.start..];
            let error = match first_document(rest).transpose()? {
                Ok((text, len)) => {
                    let lines_before = self.lines;
                    self.lines += rest[..len].matches('\n').count();
                    self.start += len;
                    return Some(Ok(Document { text, lines_before }));
                }
                Err(error) => error,
            };
            let Some((range, replacement)) =
                legacy::repair(rest, &error).filter(|_| rest.len() <= self.reparse_bytes)
            else {
                let (line, column) = (self.lines + error.marker().line(), error.marker().col() + 1);
                return Some(Err(match error.kind() {
                    ErrorKind::RecursionLimitExceeded => crate::too_deep(line),
                    cause => format!("{cause} at line {line}, column {column}"),
                }));
            };
            self.reparse_bytes -= rest.len();
            self.text.to_mut().replace_range(self.start + range.start..self.start + range.end, replacement);
        }
    }
}

/// The first document of `text`, and its length in `text`. Scalars that the parser would misread are
/// rewritten as quoted strings.
fn first_document(text: &str) -> Result<Option<(String, usize)>, ScanError> {
    let mut options = Options::default();
    options.emit_comments = false;
    options.bom_inside_document_as_content = true;
    options.block_scalar_eof_without_line_feed = true;
    let offset = |marker: Marker| marker.byte_offset().expect("the input is a string");
    let (mut document, mut copied, mut previous_end) = (String::new(), 0, 0);
    for event in Parser::new_from_str_with_options(text, options) {
        let (event, span) = event?;
        let (start, end) = (offset(span.start).max(copied), offset(span.end).max(copied));
        let respelled = match event {
            Event::Scalar(value, ScalarStyle::Plain, ..) if overflows(&value) => Some((start, value)),
            Event::Scalar(value, ScalarStyle::Literal | ScalarStyle::Folded, ..)
                if end == text.len() && !value.ends_with('\n') =>
            {
                block_indicator(&text[previous_end..]).map(|at| (previous_end + at, value))
            }
            Event::DocumentEnd => return Ok(Some((document + &text[copied..end], end))),
            _ => None,
        };
        if let Some((start, value)) = respelled {
            document.extend([&text[copied..start], &quoted(&value)]);
            copied = end;
        }
        previous_end = end;
    }
    Ok(None)
}

fn overflows(scalar: &str) -> bool {
    scalar.parse().is_ok_and(f64::is_infinite)
}

/// The offset of the first `|` or `>` outside comments.
fn block_indicator(text: &str) -> Option<usize> {
    let mut is_comment = false;
    text.bytes().position(|byte| {
        is_comment = byte == b'#' || is_comment && !matches!(byte, b'\n' | b'\r');
        !is_comment && matches!(byte, b'|' | b'>')
    })
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}
