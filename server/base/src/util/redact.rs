//! Removes credentials from text that is about to be printed or logged.

use std::borrow::Cow;

/// The replacement for a redacted credential.
pub const MASK: &str = "***";

/// Masks the passwords of URLs, web identity tokens in their queries, and age's private keys. If all of
/// `text` is a variable like `ETCD_ROOT_PASSWORD=value`, masks its value.
#[must_use]
pub fn credentials(text: &str) -> Cow<'_, str> {
    if let Some((name, value)) = text.split_once('=')
        && !value.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
        && ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "USER", "CREDENTIAL"]
            .iter()
            .any(|word| name.contains(word))
    {
        return format!("{name}={MASK}").into();
    }
    let mut text = Cow::Borrowed(text);
    if text.contains('@') {
        text = after_each(&text, "://", |rest| {
            let (url, after) = rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
            // A password may have an unescaped delimiter, but `host:2379/a@b` has no password.
            let authority = url.split(['/', ',', '"']).next().unwrap_or(url);
            let is_host = !authority.contains('@')
                && authority.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok());
            if is_host { rest.to_owned() } else { address(url) + after }
        })
        .into();
    }
    for marker in ["WebIdentityToken=", "AGE-SECRET-KEY-"] {
        if text.contains(marker) {
            let is_secret = |letter: char| letter.is_ascii_alphanumeric() || "-_.%+*".contains(letter);
            text = after_each(&text, marker, |rest| format!("{MASK}{}", rest.trim_start_matches(is_secret)))
                .into();
        }
    }
    text
}

/// Masks the password of one address, which may be malformed or lack a scheme.
pub fn address(text: &str) -> String {
    let Some((user, host)) = text.rsplit_once('@') else { return text.to_owned() };
    let start = user.find("://").map_or(0, |at| at + "://".len());
    match user[start..].find(':') {
        Some(colon) => format!("{}:{MASK}@{host}", &user[..start + colon]),
        None => text.to_owned(),
    }
}

/// Rewrites what follows each `marker`, up to the next one.
fn after_each(text: &str, marker: &str, rewrite: impl Fn(&str) -> String) -> String {
    let mut parts = text.split(marker);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |done, part| done + marker + &rewrite(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_are_masked() {
        for (text, want) in [
            ("PUT http://id:pw@h:1/x failed", "PUT http://id:***@h:1/x failed"),
            ("a=http://u:p@ss@h,b=https://u:p/w@h", "a=http://u:***@h,b=https://u:***@h"),
            ("https://sts/?WebIdentityToken=a.b-c&Version=1", "https://sts/?WebIdentityToken=***&Version=1"),
            ("ETCD_ROOT_PASSWORD=a b", "ETCD_ROOT_PASSWORD=***"),
            ("file AGE-SECRET-KEY-1ABC: missing", "file AGE-SECRET-KEY-***: missing"),
        ] {
            assert_eq!(credentials(text), want);
        }
        for text in ["http://h:1/a@b", "http://[::1]:1 by oidc:me@h", "http://me@h:1", "unix:///a:b@c"] {
            assert_eq!(credentials(text), text);
        }
    }
}
