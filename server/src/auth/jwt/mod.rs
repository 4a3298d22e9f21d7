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

/// Tokens whose signatures are remembered as good: looking at one again costs less than a request.
const REMEMBERED_MAX: usize = 4096;

/// What an operator chose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtSettings {
    /// The method of signing.
    pub method: SignMethod,
    /// A file with a public key or a certificate, in PEM.
    pub public_key: Option<PathBuf>,
    /// A file with a private key in PEM, or the secret for HS256 and its kind.
    pub private_key: Option<PathBuf>,
    /// How long a new token is good.
    pub ttl: Duration,
}

/// A method of signing.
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

/// Why there can be no tokens, in etcd's words where it has any.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// A method of signing that there is not.
    #[error("{0}")]
    Method(&'static str),
    /// No key is named that the method could use.
    #[error("auth: missing key data")]
    MissingKey,
    /// Two keys that are not a pair.
    #[error("auth: public and private keys don't match")]
    KeyMismatch,
    /// A file that has no key for the method.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
}

/// What a token says. To Go every number is a float.
#[derive(Debug, Deserialize)]
struct Claims {
    username: String,
    revision: f64,
    /// Seconds since 1970 at which it ends.
    exp: Option<f64>,
    /// The same, at which it begins.
    nbf: Option<f64>,
}

/// What a new token says.
#[derive(Debug, Serialize)]
struct NewClaims {
    username: String,
    revision: u64,
    exp: u64,
}

/// See the module's text.
pub struct Jwt {
    method: Method,
    keys: Keys,
    ttl: Duration,
    /// Those whose signatures are good, by their text.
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

    /// Who shows `token` at `now_ms` of the calendar, and the auth revision at which it was given; `None` if it is not good.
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

    /// What `token` says, if its signature is good.
    fn decode(&self, token: &str) -> Option<Claims> {
        let (algorithm, keys) = match &self.keys {
            Keys::Ring(algorithm, keys) => (*algorithm, keys),
            Keys::Es512(keys) => return keys.decode(token),
        };
        let mut validation = Validation::new(algorithm);
        // Its times are compared with the member's calendar, by whoever asks.
        validation.validate_exp = false;
        validation.required_spec_claims.clear();
        // Whom else it is for is not etcd's business.
        validation.validate_aud = false;
        match jsonwebtoken::decode(token, &keys.verifying, &validation) {
            Ok(data) => Some(data.claims),
            Err(error) => {
                tracing::debug!(%error, "failed to parse a JWT token");
                None
            }
        }
    }

    /// A token for `user`, who has proved at `now_ms` and `revision` who it is.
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
