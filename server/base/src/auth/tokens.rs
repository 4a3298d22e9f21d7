//! Generates and parses auth tokens in etcd's simple token format: sixteen letters, a dot and a log index.
//!
//! The letters are the secret. A member must have applied the log up to that index to know the session.

use raft::auth::SessionId;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};

const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const SECRET_LETTERS: usize = 16;

/// Generates a token's secret: random letters with 91 bits of entropy.
pub(super) fn secret() -> String {
    let chance = SystemRandom::new();
    let mut secret = String::with_capacity(SECRET_LETTERS);
    while secret.len() < SECRET_LETTERS {
        let mut bytes = [0; SECRET_LETTERS];
        chance.fill(&mut bytes).expect("the system gives random bytes");
        // 208 is four times the 52 letters. Larger bytes are discarded to avoid modulo bias.
        let letters = bytes.iter().filter(|byte| **byte < 208);
        let wanted = SECRET_LETTERS - secret.len();
        secret
            .extend(letters.take(wanted).map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()])));
    }
    secret
}

pub(super) fn token(secret: &str, index: u64) -> String {
    format!("{secret}.{index}")
}

/// Splits a token into its secret and log index; `None` if it is malformed.
pub(super) fn parts(token: &str) -> Option<(&str, u64)> {
    let (secret, index) = token.split_once('.')?;
    Some((secret, index.parse().ok()?))
}

/// The session ID under which the store knows a token: the SHA-256 of its secret.
pub(super) fn id(secret: &str) -> SessionId {
    let sum = digest(&SHA256, secret.as_bytes());
    SessionId(sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_letters_a_dot_and_a_number() {
        let (one, other) = (secret(), secret());
        assert_ne!(one, other);
        assert_eq!(one.len(), 16);
        assert!(one.bytes().all(|letter| letter.is_ascii_alphabetic()), "{one}");
        let whole = token(&one, 7);
        assert_eq!(parts(&whole), Some((&one[..], 7)));
        assert_eq!(id(&one).0.len(), 64);
        for (broken, why) in [
            ("", "nothing"),
            ("abc", "no number"),
            ("abc.", "an empty one"),
            ("abc.-1", "a negative one"),
            ("abc.99999999999999999999", "too large a one"),
            ("a.b.1", "another dot"),
        ] {
            assert_eq!(parts(broken), None, "{why}");
        }
    }
}
