//! Keeps credentials out of errors. Servers repeat parts of a rejected request in the response, which
//! `object_store` puts into its error.

use object_store::client::HttpRequest;
use reqwest::Url;

use super::variables::Variables;
use crate::util::redact::MASK;

/// A word is masked if it shares this many consecutive bytes with a secret. That also catches escaped and
/// truncated copies.
const SHARED_BYTES: usize = 8;
/// Minimum length of a secret that is masked. A shorter one would match ordinary words.
const SECRET_BYTES_MIN: usize = 4;
/// Maximum number of a response's characters that an error quotes.
const SHOWN_MAX: usize = 500;
const HEADERS: [&str; 4] =
    ["authorization", "x-amz-security-token", "x-amz-s3session-token", "x-aws-ec2-metadata-token"];

/// Credentials that are masked in error messages.
#[derive(Clone)]
pub(super) struct Secrets(Vec<String>);

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(MASK)
    }
}

impl Secrets {
    /// Collects the configured secrets, and removes the passwords from endpoints: requests are signed, and
    /// never use them.
    pub(super) fn extract(variables: &mut Variables) -> Secrets {
        let mut secrets = Vec::new();
        for (name, value) in variables.iter_mut().filter(|(name, _)| name.starts_with("AWS_")) {
            if ["_SECRET_ACCESS_KEY", "_TOKEN", "_KEY_BASE64"].iter().any(|end| name.ends_with(end)) {
                secrets.push(value.clone());
            } else if let Ok(mut url) = Url::parse(value)
                && let Some(password) = url.password()
            {
                secrets.push(password.to_owned());
                if name.contains("ENDPOINT") && url.set_password(None).and(url.set_username("")).is_ok() {
                    *value = url.as_str().trim_end_matches('/').to_owned();
                }
            }
        }
        Secrets(secrets)
    }

    /// A copy that also masks the credentials in `request`, which may have been fetched since the start.
    pub(super) fn with_request(&self, request: &HttpRequest) -> Secrets {
        let headers = HEADERS.iter().filter_map(|name| request.headers().get(*name)?.to_str().ok());
        let headers =
            headers.map(|value| value.rsplit_once("Signature=").map_or(value, |(_, signature)| signature));
        let query = request.uri().query().unwrap_or_default().split('&');
        let sent = headers.chain(query.filter_map(|pair| pair.strip_prefix("WebIdentityToken=")));
        Secrets(self.0.iter().cloned().chain(sent.map(str::to_owned)).collect())
    }

    /// The part of an error response that is safe to show, with secrets masked. From S3's XML only the code
    /// and the message are kept, since other elements may contain the request in hexadecimal.
    pub(super) fn summary(&self, body: &str) -> String {
        let element = |name: &str| body.split_once(&format!("<{name}>"))?.1.split('<').next();
        let text = match (element("Code"), element("Message")) {
            (Some(code), Some(message)) => &format!("{code}: {message}"),
            (Some(code), None) => code,
            (None, _) => body,
        };
        let shown: String = text.chars().take(SHOWN_MAX).collect();
        let words = shown.split_whitespace().map(|word| if self.occur_in(word) { MASK } else { word });
        words.collect::<Vec<_>>().join(" ")
    }

    fn occur_in(&self, word: &str) -> bool {
        let secrets = self
            .0
            .iter()
            .flat_map(|secret| secret.split_whitespace())
            .filter(|secret| secret.len() >= SECRET_BYTES_MIN);
        let mut fragments =
            secrets.flat_map(|secret| secret.as_bytes().windows(SHARED_BYTES.min(secret.len())));
        fragments.any(|fragment| word.as_bytes().windows(fragment.len()).any(|part| part == fragment))
    }
}
