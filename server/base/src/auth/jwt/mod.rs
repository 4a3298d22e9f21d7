//! JWT authentication. A token is signed by a member or another holder of the private key, and is not
//! recorded in the store.
//!
//! READING ORDER: `keys` loads the key files. `crypto` signs and verifies with the `ring` crate, and `es512`
//! adds the one algorithm that `ring` lacks. [`Jwt`], in this file, verifies and issues tokens.
//!
//! The claims are etcd's: `username`, `revision` (the auth revision at login) and `exp`. So Keelson and etcd
//! can verify each other's tokens. A member with only a public key issues none.
//!
//! INVARIANT: a token is accepted only if it is signed with the configured algorithm.

mod crypto;
mod es512;
mod keys;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::{Algorithm, Header, Validation};
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};

use crate::protocol::error::Refusal;

/// Size of the cache of verified tokens, which avoids a signature check per request.
const REMEMBERED_MAX: usize = 4096;

/// The options of `--auth-token=jwt`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtSettings {
    /// The signing algorithm.
    pub method: SignMethod,
    /// A file with a public key or a certificate, in PEM.
    pub public_key: Option<PathBuf>,
    /// A file with a private key in PEM, or the secret for an HMAC algorithm such as HS256.
    pub private_key: Option<PathBuf>,
    /// Lifetime of a new token.
    pub ttl: Duration,
}

/// A JWT signing algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignMethod(Method);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    Ring(Algorithm),
    Es512,
}

impl std::str::FromStr for SignMethod {
    type Err = JwtError;

    fn from_str(name: &str) -> Result<SignMethod, JwtError> {
        if name == "ES512" {
            return Ok(SignMethod(Method::Es512));
        }
        let method = name.parse().map_err(|_| JwtError::Method("auth: invalid auth signature method"))?;
        Ok(SignMethod(Method::Ring(method)))
    }
}

/// An invalid JWT configuration. Messages are etcd's where it has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// An unknown signing algorithm.
    #[error("{0}")]
    Method(&'static str),
    /// No key that the algorithm can use is configured.
    #[error("auth: missing key data")]
    MissingKey,
    /// The public key does not match the private key.
    #[error("auth: public and private keys don't match")]
    KeyMismatch,
    /// A key file is unreadable, or has no valid key for the algorithm.
    #[error("{}: {reason}", path.display())]
    File {
        /// The path of the key file.
        path: PathBuf,
        /// Why the key file cannot be used.
        reason: String,
    },
}

/// The claims of a received token. Go decodes every JSON number as a float.
#[derive(Debug, Deserialize)]
struct Claims {
    username: String,
    revision: f64,
    /// Expiry time, in Unix seconds.
    exp: Option<f64>,
    /// Start of validity, in Unix seconds.
    nbf: Option<f64>,
}

/// The claims of a token that this member issues.
#[derive(Debug, Serialize)]
struct NewClaims {
    username: String,
    revision: u64,
    exp: u64,
}

/// Issues and verifies JWTs with the configured keys.
pub struct Jwt {
    method: Method,
    keys: Keys,
    ttl: Duration,
    /// The claims of tokens with a verified signature, by token.
    remembered: Cache<String, Arc<Claims>>,
}

enum Keys {
    Ring(Algorithm, keys::Keys),
    Es512(Box<es512::Keys>),
}

impl std::fmt::Debug for Jwt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Jwt").field("method", &self.method).finish_non_exhaustive()
    }
}

impl Jwt {
    /// Reads the keys that `settings` name.
    ///
    /// # Errors
    /// [`JwtError`].
    pub fn open(settings: &JwtSettings) -> Result<Jwt, JwtError> {
        crypto::install();
        let SignMethod(method) = settings.method;
        let keys = match method {
            Method::Ring(algorithm) => Keys::Ring(algorithm, keys::read(settings, algorithm)?),
            Method::Es512 => Keys::Es512(Box::new(es512::Keys::read(settings)?)),
        };
        Ok(Jwt { method, keys, ttl: settings.ttl, remembered: Cache::new(REMEMBERED_MAX) })
    }

    /// The user and auth revision in `token`; `None` if it is not valid at the wall time `now_ms`.
    pub(super) fn verify(&self, token: &str, now_ms: u64) -> Option<(String, u64)> {
        let claims = match self.remembered.get(token) {
            Some(claims) => claims,
            None => {
                let claims = Arc::new(self.decode(token)?);
                self.remembered.insert(token.to_owned(), Arc::clone(&claims));
                claims
            }
        };
        #[allow(clippy::cast_precision_loss, reason = "the time in milliseconds is far below 2^52")]
        let now = now_ms as f64 / 1000.0;
        let is_current =
            claims.exp.is_none_or(|end| now < end) && claims.nbf.is_none_or(|begin| now >= begin);
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "what is no revision is 0, an old one"
        )]
        is_current.then(|| (claims.username.clone(), claims.revision as u64))
    }

    /// The claims of `token`, if its signature is valid.
    fn decode(&self, token: &str) -> Option<Claims> {
        let (algorithm, keys) = match &self.keys {
            Keys::Ring(algorithm, keys) => (*algorithm, keys),
            Keys::Es512(keys) => return keys.decode(token),
        };
        let mut validation = Validation::new(algorithm);
        // The caller checks the validity period against the member's wall clock.
        validation.validate_exp = false;
        validation.required_spec_claims.clear();
        // etcd does not check the audience.
        validation.validate_aud = false;
        match jsonwebtoken::decode(token, &keys.verifying, &validation) {
            Ok(data) => Some(data.claims),
            Err(error) => {
                tracing::debug!(%error, "failed to parse a JWT token");
                None
            }
        }
    }

    /// Issues a token for `user`, who authenticated at `now_ms` and auth revision `revision`.
    ///
    /// # Errors
    /// [`Refusal::VerifyOnly`] without a private key.
    pub(super) fn sign(&self, user: String, revision: u64, now_ms: u64) -> Result<String, Refusal> {
        let claims = NewClaims { username: user, revision, exp: now_ms / 1000 + self.ttl.as_secs() };
        let (algorithm, signing) = match &self.keys {
            Keys::Ring(algorithm, keys) => (*algorithm, keys.signing.as_ref().ok_or(Refusal::VerifyOnly)?),
            Keys::Es512(keys) => return keys.encode(&claims).ok_or(Refusal::VerifyOnly),
        };
        let signed = jsonwebtoken::encode(&Header::new(algorithm), &claims, signing);
        Ok(signed.expect("a key that was tried at the start"))
    }
}

#[cfg(test)]
mod tests;
