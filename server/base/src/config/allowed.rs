//! Who may call over HTTP: origins of browsers (`--cors`) and host names of requests (`--host-whitelist`).

use std::str::FromStr;

use sorted::DynSort as _;

use crate::values::ValueError;
use crate::values::url::Url;

/// A set of names, or all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Allowed {
    /// Everything, as `*` says.
    All,
    /// Only these, sorted.
    Only(Vec<String>),
}

impl Allowed {
    /// Whether `name` is in the set.
    pub fn contains(&self, name: &str) -> bool {
        match self {
            Allowed::All => true,
            Allowed::Only(names) => names.iter().any(|allowed| allowed == name),
        }
    }

    /// The set of the names in `text`, separated by commas.
    pub(crate) fn from_names(text: &str) -> Allowed {
        let mut names: Vec<String> =
            text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
        names.dyn_sort();
        names.dedup();
        if names.iter().any(|name| name == "*") { Allowed::All } else { Allowed::Only(names) }
    }
}

/// Origins: `*`, or URLs in the form that browsers send, which has no default port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origins(pub Allowed);

impl FromStr for Origins {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.is_empty() || text == "*" {
            return Ok(Origins(Allowed::from_names(text)));
        }
        let origin = |text: &str| match reqwest::Url::parse(text) {
            Ok(url) if matches!(url.scheme(), "http" | "https") && url.path() == "/" => {
                Ok(url.origin().ascii_serialization())
            }
            _ => text.parse::<Url>().map(|url| url.to_string()),
        };
        Ok(Origins(Allowed::Only(text.split(',').map(origin).collect::<Result<_, _>>()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_urls_or_everything() {
        for (text, want, why) in [
            ("*", Some(true), "everything"),
            ("", Some(false), "empty is nothing"),
            ("http://a:1,http://b:2", Some(true), "listed"),
            ("http://b:2", Some(false), "not listed"),
            ("a", None, "not a URL"),
            ("http://a:1,*", None, "the star stands alone"),
        ] {
            let origins = text.parse::<Origins>().ok();
            assert_eq!(origins.map(|origins| origins.0.contains("http://a:1")), want, "{text:?}: {why}");
        }
    }

    #[test]
    fn origins_have_the_form_that_browsers_send() {
        for text in ["https://a.example", "https://a.example:443", "https://A.example/"] {
            let want = Origins(Allowed::Only(vec!["https://a.example".to_owned()]));
            assert_eq!(text.parse(), Ok(want), "{text}");
        }
    }

    #[test]
    fn host_names_are_words_or_everything() {
        for (text, want, why) in [
            ("*", true, "everything"),
            ("", false, "empty is nothing"),
            ("b,a", true, "listed"),
            ("b,*", true, "the star anywhere is everything"),
            ("b", false, "not listed"),
        ] {
            assert_eq!(Allowed::from_names(text).contains("a"), want, "{text:?}: {why}");
        }
    }
}
