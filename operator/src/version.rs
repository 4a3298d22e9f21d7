//! Compares versions of kernels, OS releases and kubelets.
//!
//! Semantic versioning does not apply: `5.15.0-1023-aws` is a later build of 5.15.0, not a pre-release. So
//! versions are compared as by package managers: runs of digits as numbers, runs of letters as text, and
//! other characters only as separators. A version sorts after its own prefix, digits sort after letters, and
//! `~` marks a pre-release.

use std::cmp::Ordering;

/// A component of a version. The variants are declared in sort order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Draft,
    End,
    Text(&'a str),
    /// A number's digit count and digits, without leading zeros, so that a longer number sorts higher.
    Number(usize, &'a str),
}

/// Compares two versions, ignoring a leading `v`.
pub(crate) fn compare(one: &str, other: &str) -> Ordering {
    parts(one).cmp(parts(other))
}

/// Whether a text names one version: it begins with a number, and has no wildcard.
pub(crate) fn is_version(text: &str) -> bool {
    without_v(text).starts_with(|c: char| c.is_ascii_digit())
        && !text.contains('*')
        && !text.split('.').any(|part| part.eq_ignore_ascii_case("x"))
}

/// The first version in a text, such as `24.04.1` in `Ubuntu 24.04.1 LTS`.
pub(crate) fn first_in(text: &str) -> Option<&str> {
    text.split_whitespace()
        .map(|word| word.trim_matches(|c: char| !c.is_ascii_alphanumeric()))
        .find(|word| without_v(word).starts_with(|c: char| c.is_ascii_digit()))
}

fn without_v(version: &str) -> &str {
    match version.strip_prefix('v') {
        Some(rest) if rest.starts_with(|c: char| c.is_ascii_digit()) => rest,
        _ => version,
    }
}

fn parts(version: &str) -> impl Iterator<Item = Part<'_>> {
    let mut rest = Some(without_v(version));
    std::iter::from_fn(move || {
        let text = rest?.trim_start_matches(|c: char| !c.is_ascii_alphanumeric() && c != '~');
        let (part, after) = match text.chars().next() {
            None => {
                rest = None;
                return Some(Part::End);
            }
            Some('~') => (Part::Draft, &text[1..]),
            Some(first) if first.is_ascii_digit() => {
                let (digits, after) = run(text, |c| c.is_ascii_digit());
                let number = digits.trim_start_matches('0');
                (Part::Number(number.len(), number), after)
            }
            Some(_) => {
                let (letters, after) = run(text, |c| c.is_ascii_alphabetic());
                (Part::Text(letters), after)
            }
        };
        rest = Some(after);
        Some(part)
    })
}

/// Splits `text` after its leading run of characters that satisfy `belongs`.
fn run(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn versions_in_their_order() {
        let rising: [&[&str]; 5] = [
            // Ubuntu's kernels, and those of its clouds.
            &[
                "5.15.0",
                "5.15.0-48-generic",
                "5.15.0-101-generic",
                "5.15.0-1023-aws",
                "6.8.0-48",
                "6.8.0-48-generic",
                "6.8.0-101-generic",
                "6.11.0-9-generic",
            ],
            // Red Hat's, whose underscore is no separator of anything.
            &[
                "4.18.0-513.5.1.el8_9.x86_64",
                "4.18.0-513.24.1.el8_9.x86_64",
                "5.14.0-427.13.1.el9_4.x86_64",
                "5.14.0-427.13.1.el9_10.x86_64",
            ],
            // Amazon's, Google's, Talos'.
            &["5.10.209-198.812.amzn2.x86_64", "6.1.75", "6.1.112-124.190.amzn2023.x86_64", "6.6.58-talos"],
            // Kubelets.
            &["v1.9.11", "1.30", "v1.30.2", "v1.30.11-eks-473151a", "v1.31.0-rc.1"],
            &["24.04~beta1", "24.04", "24.04.1", "24.10"],
        ];
        for versions in rising {
            for pair in versions.windows(2) {
                assert_eq!(compare(pair[0], pair[1]), Ordering::Less, "{pair:?}");
                assert_eq!(compare(pair[1], pair[0]), Ordering::Greater, "{pair:?}");
            }
        }
        assert_eq!(compare("6.1.75+", "6.1.75"), Ordering::Equal, "a bare + separates from nothing");
        assert_eq!(compare("v1.030.2", "1.30.2"), Ordering::Equal);
    }

    #[test]
    fn the_version_in_the_name_of_a_system() {
        for (image, want) in [
            ("Ubuntu 24.04.1 LTS", Some("24.04.1")),
            ("Debian GNU/Linux 12 (bookworm)", Some("12")),
            ("Talos (v1.8.2)", Some("v1.8.2")),
            ("Bottlerocket OS 1.26.1 (aws-k8s-1.31)", Some("1.26.1")),
            ("Arch Linux", None),
        ] {
            assert_eq!(first_in(image), want, "{image}");
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn the_order_is_total(texts in prop::array::uniform3("[v0-2a.~é-]{0,6}")) {
            let [a, b, c] = texts.each_ref().map(String::as_str);
            prop_assert_eq!(compare(a, b), compare(b, a).reverse());
            if compare(a, b).is_le() && compare(b, c).is_le() {
                prop_assert!(compare(a, c).is_le(), "{a:?} <= {b:?} <= {c:?}");
            }
        }
    }
}
