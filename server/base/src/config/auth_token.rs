//! Parses `--auth-token`: the token type, and the options for JWT. The key files are read later.

use std::path::PathBuf;
use std::time::Duration;

use sorted::VecMap;

use super::given::{Given, broken_rule};
use super::notice::Notice;
use crate::auth::jwt::JwtSettings;
use crate::errors::ConfigError;
use crate::values::GoDuration;

const FLAG: &str = "auth-token";
/// Default lifetime of a token.
const TTL: Duration = Duration::from_secs(300);

/// The JWT settings; `None` for simple tokens.
///
/// # Errors
/// [`ConfigError::Invalid`]. The message quotes no option value, which may be a key that was given in place
/// of its path.
pub(super) fn jwt(
    token: &str,
    given: &[Given],
    notices: &mut Vec<Notice>,
) -> Result<Option<JwtSettings>, ConfigError> {
    let broken = |reason: String| broken_rule(given, FLAG, format!("--{FLAG}: {reason}"));
    let (kind, options) = token.split_once(',').unwrap_or((token, ""));
    let mut known = VecMap::new();
    for option in options.split(',').filter(|_| !options.is_empty()) {
        let mut parts = option.split('=');
        let (Some(name), Some(value), None) = (parts.next(), parts.next(), parts.next()) else {
            return Err(broken(format!("options after {kind:?} must be KEY=VALUE")));
        };
        if known.insert(name, value).is_some() {
            return Err(broken("duplicate option; set each option once".to_owned()));
        }
    }
    match kind {
        "simple" | "" => return Ok(None),
        "jwt" => {}
        _ => return Err(broken(format!("unknown token type {kind:?}: expected simple or jwt"))),
    }
    let mut take = |name| known.remove(name).filter(|value| !value.is_empty());
    let method =
        take("sign-method").unwrap_or_default().parse().map_err(|error| broken(format!("{error}")))?;
    let ttl = match take("ttl").map(str::parse::<GoDuration>) {
        None => TTL,
        Some(Ok(ttl)) if ttl.nanoseconds > 0 => ttl.at_least_zero(),
        Some(_) => return Err(broken("ttl must be a duration like 5m".to_owned())),
    };
    let settings = JwtSettings {
        method,
        public_key: take("pub-key").map(PathBuf::from),
        private_key: take("priv-key").map(PathBuf::from),
        ttl,
    };
    if settings.public_key.is_none() && settings.private_key.is_none() {
        return Err(broken("auth: missing key data".to_owned()));
    }
    if !known.is_empty() {
        let names: Vec<&str> = known.into_keys().collect();
        notices.push(Notice::Warning(format!("unknown JWT options: {}", names.join(", "))));
    }
    Ok(Some(settings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_etcds() {
        let parse = |text: &str| {
            let mut notices = Vec::new();
            let jwt = jwt(text, &[], &mut notices);
            (jwt.map_err(|error| error.to_string()), notices)
        };
        for text in ["", "simple", "simple,a=b"] {
            assert_eq!(parse(text).0, Ok(None), "{text}");
        }
        let (jwt, notices) = parse("jwt,sign-method=RS256,pub-key=/p,priv-key=,ttl=1h,other=1");
        let jwt = jwt.expect("sound").expect("signed");
        assert_eq!((jwt.public_key, jwt.private_key), (Some("/p".into()), None));
        assert_eq!(jwt.ttl, Duration::from_secs(3600));
        assert_eq!(notices.len(), 1, "{notices:?}");
        for (text, want) in [
            ("foo", "unknown token type"),
            ("simple,x", "must be KEY=VALUE"),
            ("jwt,sign-method=HS256,priv-key=a=secret", "must be KEY=VALUE"),
            ("jwt,ttl=1m,ttl=1m", "duplicate option"),
            ("jwt", "auth: invalid auth signature method"),
            ("jwt,sign-method=none,priv-key=/k", "auth: invalid auth signature method"),
            ("jwt,sign-method=RS256", "auth: missing key data"),
            ("jwt,sign-method=RS256,priv-key=/k,ttl=soon", "ttl must be"),
        ] {
            let error = parse(text).0.expect_err(text);
            assert!(error.contains(want) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
