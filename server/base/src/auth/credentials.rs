//! Extracts a request's credentials: the auth token, and the common name of the client certificate.

use http::HeaderMap;

use crate::tls::Session;

/// Metadata fields that may carry a token, in order of precedence.
const TOKEN_FIELDS: [&str; 2] = ["token", "authorization"];
/// The metadata field that a gateway sets on forwarded requests. The connection's certificate is then the
/// gateway's, not the caller's.
const GATEWAY_FIELD: &str = "grpcgateway-accept";

/// The unverified token and the client certificate name of a request.
#[derive(Clone, Default)]
pub struct Credentials {
    pub(super) token: Option<String>,
    /// The client certificate's common name, used as the user name if there is no token.
    pub(super) common_name: Option<String>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("common_name", &self.common_name).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Extracts the credentials from a request's `headers` and its connection's TLS `session`.
    #[inline]
    pub fn of(headers: &HeaderMap, session: Option<&Session>) -> Self {
        let token = TOKEN_FIELDS.iter().find_map(|field| headers.get(*field));
        let token = token.map(|token| {
            let token = String::from_utf8_lossy(token.as_bytes());
            token.strip_prefix("Bearer ").unwrap_or(&token).to_owned()
        });
        let client = session.and_then(|session| session.client.as_deref());
        let name = client.map(|names| &names.common_name).filter(|name| !name.is_empty());
        let common_name = name.filter(|_| !headers.contains_key(GATEWAY_FIELD)).cloned();
        Credentials { token, common_name }
    }

    /// The user that the client certificate names.
    pub fn certified(&self) -> Option<&str> {
        self.common_name.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::{HeaderName, HeaderValue};

    use super::*;
    use crate::tls::Names;

    #[test]
    fn a_token_or_the_name_of_a_certificate() {
        let session = |name: &str| {
            let names = Names { common_name: name.to_owned(), ..Names::default() };
            Session { client: Some(Arc::new(names)) }
        };
        for (fields, session, token, name, why) in [
            (&[][..], None, None, None, "nothing"),
            (&[("token", "a.1")], None, Some("a.1"), None, "etcd's field"),
            (&[("authorization", "Bearer a.1")], None, Some("a.1"), None, "everybody's"),
            (&[("authorization", "a.1")], None, Some("a.1"), None, "as etcd's gateway passes it on"),
            (&[("authorization", "b"), ("token", "a")], None, Some("a"), None, "both"),
            (&[("token", "")], None, Some(""), None, "an empty token is a wrong one"),
            (&[], Some(session("bob")), None, Some("bob"), "a certificate"),
            (&[], Some(session("")), None, None, "one without a name"),
            (&[("grpcgateway-accept", "*")], Some(session("bob")), None, None, "a gateway's"),
            (&[("token", "a")], Some(session("bob")), Some("a"), Some("bob"), "a token and a certificate"),
        ] {
            let fields = fields
                .iter()
                .map(|(field, value)| (HeaderName::from_static(field), HeaderValue::from_static(value)));
            let found = Credentials::of(&fields.collect(), session.as_ref());
            assert_eq!((found.token.as_deref(), found.common_name.as_deref()), (token, name), "{why}");
            assert!(!format!("{found:?}").contains("a.1"), "a token is not shown");
        }
    }
}
