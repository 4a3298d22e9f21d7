//! Reads YAML with serde-saphyr, in one dialect and within one set of limits.
//!
//! The dialect is YAML 1.2: `yes`, `010` and `1_000` are text, `<<` is an ordinary key, and repeated keys
//! reach the caller. Each caller interprets these cases as etcd or kubectl would.
//!
//! READING ORDER: `text` decodes a file, `legacy` rewrites older syntax, `split` divides a text into documents, and `node` defines
//! an untyped tree of values. [`documents`] is the entry point.
//!
//! INVARIANT: time and memory are linear in the length of the text, whatever its nesting and aliases.

mod legacy;
mod node;
mod split;
#[cfg(test)]
mod tests;
mod text;

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

pub use node::Node;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{
    Budget, DuplicateKeyPolicy, Error, MergeKeyPolicy, MessageFormatter, NonFiniteFloatPolicy, Options,
    SerializerOptions, UserMessageFormatter,
};
pub use text::{pasted_text_hint, read_lossy, read_text};

/// Deepest nesting of lists and mappings.
const DEPTH_MAX: usize = 128;
/// Limits alias expansion: the number of values may exceed the text's length in bytes by at most this many.
const EXTRA_NODES: usize = 250_000;
/// Limits alias expansion: the total size of the values may exceed twice the text's length by at most this
/// many bytes.
const EXTRA_BYTES: usize = 16 << 20;

/// The documents of `text`, each parsed when it is requested. They end after the first error, which names the
/// field and the line.
pub fn documents<T: DeserializeOwned>(text: &str) -> impl Iterator<Item = Result<T, String>> {
    let mut left = Allowance {
        nodes: text.len() + EXTRA_NODES,
        bytes: 2 * text.len() + EXTRA_BYTES,
        reparse_bytes: text.len() + legacy::REPARSED_BYTES_MAX,
    };
    let (mut documents, mut has_failed) = (split::Documents::new(text), false);
    std::iter::from_fn(move || {
        if has_failed {
            return None;
        }
        let parsed = documents.next()?.and_then(|document| match parse(&document.text, &mut left) {
            // Parse again with padding, so that the error counts lines from the start of the file.
            Err(_) if document.lines_before > 0 => {
                parse(&("\n".repeat(document.lines_before) + &document.text), &mut left)
            }
            parsed => parsed,
        });
        has_failed = parsed.is_err();
        Some(parsed)
    })
}

/// The only document of `text` that is not empty, if there is one.
///
/// # Errors
/// As in [`documents`], and if there are several.
pub fn only_document<T: DeserializeOwned>(text: &str) -> Result<Option<T>, String> {
    let mut found = documents::<Option<T>>(text).filter_map(Result::transpose);
    let first = found.next().transpose()?;
    match found.next().transpose()? {
        Some(_) => Err("it has several YAML documents; merge them into one".to_owned()),
        None => Ok(first),
    }
}

/// Serializes `value` as a YAML document. Long lines are not folded.
///
/// # Errors
/// If `value` fails to serialize.
pub fn to_string(value: &impl Serialize) -> Result<String, String> {
    let mut options = SerializerOptions::default();
    options.folded_wrap_chars = usize::MAX;
    serde_saphyr::to_string_with_options(value, options).map_err(|error| error.to_string())
}

/// The combined limits for the remaining documents of a text.
#[derive(Clone, Copy)]
struct Allowance {
    nodes: usize,
    bytes: usize,
    /// Bytes that may be parsed again after a blank value is filled.
    reparse_bytes: usize,
}

/// Parses one document, and charges it to `left` if that succeeds.
fn parse<T: DeserializeOwned>(text: &str, left: &mut Allowance) -> Result<T, String> {
    let mut text = Cow::Borrowed(text);
    loop {
        let used = Rc::new(Cell::new((0, 0)));
        let reported = Rc::clone(&used);
        let options = options(*left)
            .with_budget_report(move |report| reported.set((report.nodes, report.total_scalar_bytes)));
        let mut track = serde_path_to_error::Track::new();
        let parsed = serde_saphyr::with_deserializer_from_str_with_options(&text, options, |deserializer| {
            T::deserialize(serde_path_to_error::Deserializer::new(deserializer, &mut track))
        });
        let error = match parsed {
            Ok(value) => {
                let (nodes, bytes) = used.get();
                (left.nodes, left.bytes) =
                    (left.nodes.saturating_sub(nodes), left.bytes.saturating_sub(bytes));
                return Ok(value);
            }
            Err(error) => error,
        };
        let filled = legacy::fill_blank(&text, &error).filter(|filled| filled.len() <= left.reparse_bytes);
        text = filled.ok_or_else(|| explain(&error, &track.path().to_string()))?.into();
        left.reparse_bytes -= text.len();
    }
}

fn options(left: Allowance) -> Options {
    let mut budget = Budget::default();
    budget.max_depth = DEPTH_MAX;
    budget.max_nodes = left.nodes;
    budget.max_total_scalar_bytes = left.bytes;
    // The number of nodes bounds these.
    budget.max_events = usize::MAX;
    budget.max_aliases = usize::MAX;
    budget.max_anchors = usize::MAX;
    budget.enforce_alias_anchor_ratio = false;
    let mut options = Options::default();
    options.budget = Some(budget);
    options.emit_comments = false;
    options.with_snippet = false;
    options.bom_inside_document_as_content = true;
    options.duplicate_keys = DuplicateKeyPolicy::PassThrough;
    options.merge_keys = MergeKeyPolicy::AsOrdinary;
    options.strict_booleans = true;
    options.leading_zero_numbers_as_strings = true;
    options.underscored_numbers_as_strings = true;
    options.null_as_string = true;
    options.ignore_binary_tag_for_string = true;
    options.non_finite_float_policy = NonFiniteFloatPolicy::PassThrough;
    options
}

fn explain(error: &Error, field: &str) -> String {
    let mut cause = error;
    while let Error::AliasError { error, .. } = cause {
        cause = error;
    }
    let line = error.location().map_or(1, |location| location.line());
    match cause {
        Error::Budget { breach: BudgetBreach::Depth { .. }, .. } => too_deep(line),
        Error::Budget { .. } | Error::AliasReplayLimitExceeded { .. } => {
            format!("aliases expand to too much data at line {line}; use fewer or smaller anchors")
        }
        _ if field == "." => error.render_with_formatter(&Messages),
        _ => format!("{field}: {}", error.render_with_formatter(&Messages)),
    }
}

/// Rewords the errors that name the parser's events or Rust's types.
struct Messages;

impl MessageFormatter for Messages {
    fn format_message<'a>(&self, error: &'a Error) -> Cow<'a, str> {
        match error {
            Error::Unexpected { expected: "mapping start", .. } => "expected a mapping".into(),
            Error::Unexpected { expected: "sequence start", .. } => "expected a list".into(),
            Error::InvalidScalar { ty: "u32", .. } => {
                format!("expected an integer from 0 to {}", u32::MAX).into()
            }
            Error::InvalidScalar { ty: "u64", .. } => {
                format!("expected an integer from 0 to {}", u64::MAX).into()
            }
            Error::ExpectedMappingEndAfterEnumVariantValue { .. } => {
                "expected a mapping with a single key".into()
            }
            Error::SerdeUnknownVariant { variant, expected, .. } => {
                format!("unknown variant `{variant}`, expected one of `{}`", expected.join("`, `")).into()
            }
            _ => UserMessageFormatter.format_message(error),
        }
    }
}

fn too_deep(line: impl std::fmt::Display) -> String {
    format!("lists and mappings are nested more than {DEPTH_MAX} deep at line {line}")
}
