//! Authentication: identifies the caller by password, token or client certificate.
//!
//! READING ORDER: `passwords` hashes passwords on a dedicated thread. `tokens` implements etcd's simple
//! tokens, and [`jwt`] signed tokens. `credentials` extracts a request's credentials, and `audit` writes
//! audit log lines. [`Logins`], in this file, resolves credentials to a [`Caller`].
//!
//! Authorization is not done here: the store checks permissions when it executes a request.
//!
//! A SESSION starts with a password login, and expires after 1 to 1.5 times `--auth-token-ttl` without use,
//! because its use is replicated periodically and not on every call. Sessions are replicated, and survive
//! restarts. etcd's are lost on restart, and expire on each member separately.
//!
//! INVARIANT: passwords and tokens are never logged, stored or displayed. The store has only their hashes.

pub mod audit;
mod credentials;
pub mod jwt;
mod passwords;
mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::auth::{AuthChange, AuthStatus, Caller, SessionId};
use raft::request::At;
use raft::{Error, Store};

use crate::protocol::error::Refusal;
use crate::util::task::spawn;
pub use credentials::Credentials;
use jwt::Jwt;
pub use passwords::Passwords;

/// The configuration of password hashing and tokens.
#[derive(Debug, Clone)]
pub struct AuthSettings {
    /// The bcrypt cost, 4 to 31. Each increment doubles the hashing time.
    pub bcrypt_cost: u32,
    /// How long an unused token stays valid.
    pub token_ttl: Duration,
    /// Signs and verifies JWTs. If `None`, simple tokens are used, whose sessions are in the store.
    pub jwt: Option<Arc<Jwt>>,
}

impl Default for AuthSettings {
    /// etcd's defaults.
    fn default() -> Self {
        AuthSettings { bcrypt_cost: 10, token_ttl: Duration::from_secs(300), jwt: None }
    }
}

/// Why a login or the hashing of a password failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The request is rejected, and a retry cannot succeed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// An error from the store, or the password queue is full.
    #[error(transparent)]
    Store(#[from] Error),
}

impl From<LoginError> for tonic::Status {
    fn from(error: LoginError) -> tonic::Status {
        match error {
            LoginError::Refused(refusal) => refusal.into(),
            LoginError::Store(error) => crate::protocol::error::status(&error),
        }
    }
}

/// Logs users in, and resolves the credentials of requests to callers.
#[derive(Debug)]
pub struct Logins {
    passwords: Passwords,
    ttl_ms: u64,
    jwt: Option<Arc<Jwt>>,
    /// Sessions with an extension in flight.
    extending: Arc<Mutex<BTreeSet<SessionId>>>,
}

impl Logins {
    pub fn new(settings: &AuthSettings, passwords: Passwords) -> Self {
        let ttl_ms = u64::try_from(settings.token_ttl.as_millis()).unwrap_or(u64::MAX / 2);
        Logins { passwords, ttl_ms, jwt: settings.jwt.clone(), extending: Arc::default() }
    }

    /// The password hasher.
    pub fn passwords(&self) -> &Passwords {
        &self.passwords
    }

    /// Checks a user's password, and issues a token.
    ///
    /// # Errors
    /// [`Error::AuthFailed`], [`Error::NoPasswordUser`], [`Error::AuthNotEnabled`];
    /// [`Error::TooManyRequests`] if the password queue is full; [`Refusal::VerifyOnly`].
    pub async fn log_in(
        &self,
        store: &Store,
        user: String,
        password: String,
    ) -> Result<At<String>, LoginError> {
        loop {
            // Read the auth revision before checking the password, so that a concurrent password change makes
            // the token stale.
            let At { revision, answer: AuthStatus { revision: auth_revision, .. } } =
                store.auth_status().await?;
            let (hash, since) = store.password_of(&user).await?;
            if !self.passwords.verify(password.clone(), hash).await? {
                tracing::info!("user-name" = user, "invalid password");
                return Err(Error::AuthFailed.into());
            }
            if let Some(jwt) = &self.jwt {
                let answer = jwt.sign(user, auth_revision, store.wall_time_ms())?;
                return Ok(At { revision, answer });
            }
            let secret = tokens::secret();
            let now_ms = store.wall_time_ms();
            let begin = AuthChange::BeginSession {
                id: tokens::id(&secret),
                user: user.clone(),
                since,
                now_ms,
                until_ms: self.until_ms(now_ms),
            };
            match store.auth_change(begin).await {
                Ok(At { revision, .. }) => {
                    let answer = tokens::token(&secret, store.applied_index());
                    return Ok(At { revision, answer });
                }
                // The password was changed meanwhile.
                Err(Error::AuthRevisionOld) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Resolves `credentials` to a caller. If the token is newer than this member's applied index, catches up
    /// first.
    pub async fn caller(&self, credentials: &Credentials, store: &Store) -> Caller {
        let caller = self.caller_now(credentials, store);
        if caller == Caller::Impostor
            && self.jwt.is_none()
            && let Some((_, index)) = credentials.token.as_deref().and_then(tokens::parts)
            && index > store.applied_index()
            // Use a barrier, since the index itself may never be reached: the log of a restored cluster
            // starts over.
            && store.linearizable_barrier().await.is_ok()
        {
            return self.caller_now(credentials, store);
        }
        caller
    }

    /// Resolves `credentials` to a caller from this member's current state, without waiting.
    #[inline]
    pub fn caller_now(&self, credentials: &Credentials, store: &Store) -> Caller {
        let Some(token) = &credentials.token else {
            let name = credentials.common_name.clone();
            return name.map_or(Caller::Nobody, |name| store.certified(name));
        };
        if let Some(jwt) = &self.jwt {
            let verified = jwt.verify(token, store.wall_time_ms());
            return verified.map_or(Caller::Impostor, |(name, revision)| Caller::User { name, revision });
        }
        let Some((secret, _)) = tokens::parts(token) else { return Caller::Impostor };
        let id = tokens::id(secret);
        let Some((caller, until_ms)) = store.session(&id) else { return Caller::Impostor };
        let now_ms = store.wall_time_ms();
        if until_ms.saturating_sub(now_ms) < self.ttl_ms {
            self.extend(id, self.until_ms(now_ms), store);
        }
        caller
    }

    fn until_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_add(self.ttl_ms).saturating_add(self.ttl_ms / 2)
    }

    /// Replicates a session's new expiry time in the background.
    fn extend(&self, id: SessionId, until_ms: u64, store: &Store) {
        if !self.extending.lock().insert(id.clone()) {
            return;
        }
        let (extending, store) = (Arc::clone(&self.extending), store.asked_by(Caller::Member));
        spawn(async move {
            // On failure, the next call that uses the session retries.
            let _ = store.auth_change(AuthChange::ExtendSession { id: id.clone(), until_ms }).await;
            extending.lock().remove(&id);
        });
    }
}
