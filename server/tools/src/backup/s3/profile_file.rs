//! Parses the AWS CLI's `config` and `credentials` files. What the settings mean is up to `profile`.
//!
//! ```text
//! [profile "my lab"]             a section, whose name is split as by a shell
//! region = eu-west-1             a setting; `:` may replace `=`
//! s3 =                           a block, which has the settings that are indented below it
//!   addressing_style = virtual   the setting `s3.addressing_style`
//! ```
//!
//! INI libraries ignore the indentation, and so would take another service's `endpoint_url` for that of S3.
//!
//! INVARIANT: an error names a line by its number and never quotes it, since it may hold a secret.

/// A header and the settings below it.
#[derive(Debug)]
pub(super) struct Section {
    /// The text between the brackets.
    pub(super) header: String,
    pub(super) settings: Vec<Setting>,
}

#[derive(Debug)]
pub(super) struct Setting {
    /// In lower case; `BLOCK.KEY` within a block.
    pub(super) key: String,
    /// Never empty.
    pub(super) value: String,
    /// Counted from 1.
    pub(super) line: usize,
}

impl Section {
    /// Whether the header is `kind` followed by `name`, as in `[profile lab]`.
    pub(super) fn is(&self, kind: &str, name: &str) -> bool {
        // A name with spaces or an apostrophe may also lack its quotes.
        shlex::split(&self.header).is_some_and(|words| words == [kind, name])
            || self.header == format!("{kind} {name}")
    }
}

/// Parses a file whose lines end with `\n`.
///
/// # Errors
/// The first malformed line.
pub(super) fn parse(text: &str) -> Result<Vec<Section>, String> {
    let mut sections: Vec<Section> = Vec::new();
    // The last key outside a block: its indentation, and its name if it opens a block.
    let mut parent: Option<(usize, Option<String>)> = None;
    for (line, raw) in (1..).zip(text.lines()) {
        let content = raw.trim();
        if content.is_empty() || is_comment(content) {
            continue;
        }
        let malformed = |reason: &str| format!("line {line}: {reason}");
        if let Some(rest) = content.strip_prefix('[') {
            let (header, _) =
                rest.split_once(']').ok_or_else(|| malformed("the section header lacks its ]"))?;
            sections.push(Section { header: header.trim().to_owned(), settings: Vec::new() });
            parent = None;
            continue;
        }
        let section = sections
            .last_mut()
            .ok_or_else(|| malformed("expected a section header such as [default] first"))?;
        let indent = raw.chars().take_while(|it| it.is_whitespace()).count();
        let is_indented = parent.as_ref().is_some_and(|(outer, _)| indent > *outer);
        let block = parent.as_ref().and_then(|(_, block)| block.as_ref());
        let Some((key, value)) = split_setting(content) else {
            match section.settings.last_mut().filter(|_| is_indented && block.is_none()) {
                Some(continued) => continued.value.extend(["\n", content]),
                None => {
                    return Err(malformed(
                        "expected KEY = VALUE on one line, or a comment that begins with #",
                    ));
                }
            }
            continue;
        };
        let opens_block = value.is_empty() || is_comment(value) && !key.starts_with("aws_");
        // A services section has only blocks, so it needs no indentation.
        let is_nested = is_indented || section.header.starts_with("services") && !opens_block;
        let key = if let Some(block) = block.filter(|_| is_nested) {
            format!("{block}.{key}")
        } else {
            parent = Some((indent, opens_block.then(|| key.clone())));
            key
        };
        if !opens_block && !unquote(value).is_empty() {
            section.settings.push(Setting { key, value: unquote(value).to_owned(), line });
        }
    }
    Ok(sections)
}

fn is_comment(text: &str) -> bool {
    text.starts_with(['#', ';'])
}

/// Splits a line into its key, in lower case, and its value.
fn split_setting(content: &str) -> Option<(String, &str)> {
    let (key, value) = content.split_once(['=', ':'])?;
    // `endpoint_url http://host` lacks its `=`, and `http://host` its key.
    let is_url = content[key.len()..].starts_with("://");
    (!key.is_empty() && !is_url).then(|| (key.trim().to_lowercase(), value.trim()))
}

fn unquote(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}
