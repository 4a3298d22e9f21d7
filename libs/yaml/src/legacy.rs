//! Rewrites syntax that libyaml accepts but YAML 1.2 does not, so that files which work with etcd and kubectl
//! also parse here.

use std::borrow::Cow;
use std::ops::Range;

use serde_saphyr::Error;
use serde_saphyr::granit_parser::{ErrorKind, ScanError};

/// Budget for parsing text again after syntax repairs, in bytes on top of the text's length. Once it is
/// spent, the syntax error is reported.
pub(crate) const REPARSED_BYTES_MAX: usize = 4 << 20;

/// Characters that are line breaks in YAML 1.1, but not in 1.2.
const BREAKS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];
const BYTE_ORDER_MARK: char = '\u{feff}';

/// `text` with newlines for the [`BREAKS`] outside quotes, and without the byte order marks of concatenated
/// files.
pub(crate) fn normalize(text: &str) -> Cow<'_, str> {
    if !text.contains(|letter| letter == BYTE_ORDER_MARK || BREAKS.contains(&letter)) {
        return text.into();
    }
    let (mut normal, mut quote, mut is_comment, mut previous) = (String::new(), None, false, '\n');
    for letter in text.chars() {
        let letter = if quote.is_none() && BREAKS.contains(&letter) { '\n' } else { letter };
        match (letter, quote) {
            (BYTE_ORDER_MARK, _) if previous == '\n' => continue,
            ('\n', _) => (quote, is_comment) = (None, false),
            ('#', None) => is_comment = true,
            ('"' | '\'', None) if !is_comment && !previous.is_alphanumeric() => quote = Some(letter),
            _ if quote == Some(letter) && previous != '\\' => quote = None,
            _ => {}
        }
        normal.push(letter);
        previous = letter;
    }
    normal.into()
}

/// If `error` is about a key without a value, as when all its entries are commented out, returns `text` with
/// an empty mapping or list inserted there.
pub(crate) fn fill_blank(text: &str, error: &Error) -> Option<String> {
    let (empty, location) = match error {
        Error::Unexpected { expected: "mapping start", location, .. } => ("{}", location),
        Error::Unexpected { expected: "sequence start", location, .. } => ("[]", location),
        _ => return None,
    };
    let (before, after) = text.split_at_checked(location.span().byte_offset()?.try_into().ok()?)?;
    let after = after
        .strip_prefix(':')
        .filter(|rest| rest.chars().next().is_none_or(|next| " \t\r\n,}".contains(next)))?;
    Some(format!("{before}: {empty}{after}"))
}

/// If libyaml accepts the syntax that caused `error`, returns a fix: the byte range of `text` to replace, and
/// its replacement.
pub(crate) fn repair(text: &str, error: &ScanError) -> Option<(Range<usize>, &'static str)> {
    let at = error.marker().byte_offset()?;
    let (before, after) = text.split_at_checked(at)?;
    match error.kind() {
        // `'a'#comment`
        ErrorKind::CommentNotSeparated => Some((at..at, " ")),
        ErrorKind::MissingDocumentEndBeforeDirective => Some((at..at, "...\n")),
        // A surplus brace after JSON belongs to the next document.
        ErrorKind::MisplacedFlowCollectionEnd
            if before.trim_start().starts_with('{') && before.trim_end().ends_with('}') =>
        {
            Some((at..at, "\n--- "))
        }
        // Tabs may indent the lines between brackets.
        ErrorKind::TabInBlockIndentation => {
            let above = before.trim_end_matches([' ', '\t']);
            let mut code = above.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
            let is_in_brackets = code.rfind(|line| !line.is_empty())?.ends_with(['[', '{', ','])
                || after.starts_with([']', '}', ',']);
            is_in_brackets.then_some((above.len()..at, " "))
        }
        _ => None,
    }
}
