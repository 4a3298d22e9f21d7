//! Generates and parses auth tokens in etcd's simple token format: sixteen letters, a dot and a log index.
//!
//! The letters are the secret. A member must have applied the log up to that index to know the session.

use raft::auth::SessionId;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};

const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const SECRET_LETTERS: usize = 16;

/// Letters that nobody can guess: 91 bits.
pub(super) fn secret() -> String {
    let chance = SystemRandom::new();
    let mut secret = String::with_capacity(SECRET_LETTERS);
    while secret.len() < SECRET_LETTERS {
        let mut bytes = [0; SECRET_LETTERS];
        chance.fill(&mut bytes).expect("the system gives random bytes");
        // Four times the letters; what is beyond is drawn again, so that all letters are as likely.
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

/// The secret of a token, and its number; `None` if it is no token.
pub(super) fn parts(token: &str) -> Option<(&str, u64)> {
    let (secret, index) = token.split_once('.')?;
    Some((secret, index.parse().ok()?))
}

/// What the store knows a login by.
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
