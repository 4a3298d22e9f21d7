//! `testdata` has keys that are good for nothing else, and the tokens that etcd 3.7.3 gave its user root with
//! them.

use jsonwebtoken::EncodingKey;

use super::*;

const TOKENS: &str = include_str!("testdata/tokens.txt");
/// A time at which they are good, milliseconds.
const NOW_MS: u64 = 1_800_000_000_000;

fn file(name: &str) -> Option<PathBuf> {
    Some(PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/auth/jwt/testdata").join(name))
}

fn open(method: &str, private: Option<&str>, public: Option<&str>) -> Result<Jwt, JwtError> {
    Jwt::open(&JwtSettings {
        method: method.parse()?,
        public_key: public.and_then(file),
        private_key: private.and_then(file),
        ttl: Duration::from_secs(60),
    })
}

/// The private key for a method, and the public one.
fn keys(method: &str) -> (&'static str, Option<&'static str>) {
    match method {
        "ES256" => ("ec256.pem", Some("ec256.pub")),
        "ES384" => ("ec384.pem", Some("ec384.pub")),
        "ES512" => ("ec521.pem", Some("ec521.pub")),
        "EdDSA" => ("ed.pem", Some("ed.pub")),
        _ if method.starts_with("HS") => ("secret", None),
        _ => ("rsa.pem", Some("rsa.pub")),
    }
}

#[test]
fn etcds_tokens_are_good_and_ours_are_alike() {
    let mut count = 0;
    for (method, token) in TOKENS.lines().filter_map(|line| line.split_once(' ')) {
        count += 1;
        let (private, public) = keys(method);
        let giver = open(method, Some(private), public).expect("a pair");
        let (user, revision) = giver.verify(token, NOW_MS).expect(method);
        assert_eq!((&user[..], revision), ("root", 3), "{method}");

        let ours = giver.sign("bob".to_owned(), 7, NOW_MS).expect("a private key");
        let verifier =
            if public.is_some() { open(method, None, public) } else { open(method, Some(private), None) };
        let verifier = verifier.expect("a key");
        assert_eq!(verifier.verify(&ours, NOW_MS), Some(("bob".to_owned(), 7)), "{method}");
        assert_eq!(verifier.verify(&ours, NOW_MS + 59_999), Some(("bob".to_owned(), 7)), "{method}");
        assert_eq!(verifier.verify(&ours, NOW_MS + 60_000), None, "{method}: its time is over");
        if public.is_some() {
            assert_eq!(verifier.sign("bob".to_owned(), 7, NOW_MS), Err(Refusal::VerifyOnly), "{method}");
        }
        for (_, other) in
            TOKENS.lines().filter_map(|line| line.split_once(' ')).filter(|(other, _)| *other != method)
        {
            assert_eq!(verifier.verify(other, NOW_MS), None, "{method}: one signed by another method");
        }
        let (signed, signature) = ours.rsplit_once('.').expect("three parts");
        let (_, others) = token.rsplit_once('.').expect("three parts");
        for broken in
            [format!("{signed}.{others}"), format!("{signed}."), signed.to_owned(), signature.to_owned()]
        {
            assert_eq!(verifier.verify(&broken, NOW_MS), None, "{method}: {broken}");
        }
    }
    assert_eq!(count, 13, "all methods");
}

#[test]
fn what_is_signed_must_be_whole() {
    use serde_json::json;
    let jwt = open("HS256", Some("secret"), None).expect("a secret");
    let key = EncodingKey::from_secret(&std::fs::read(file("secret").expect("named")).expect("there"))
        .expect("one");
    let seconds = NOW_MS / 1000;
    for (claims, want, why) in [
        (json!({"username": "a", "revision": 1}), true, "one that never ends, as in etcd"),
        (json!({"username": "a", "revision": 1, "aud": "b", "iss": "c"}), true, "others' claims"),
        (json!({"username": "a", "revision": 1, "exp": seconds}), false, "one that has ended"),
        (json!({"username": "a", "revision": 1, "exp": "soon"}), false, "an end that is none"),
        (json!({"username": "a", "revision": 1, "nbf": seconds + 1}), false, "one that is not good yet"),
        (json!({"username": "a"}), false, "no revision"),
        (json!({"revision": 1}), false, "no name"),
        (json!({"username": 1, "revision": 1}), false, "a name that is none"),
    ] {
        let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).expect("signed");
        assert_eq!(jwt.verify(&token, NOW_MS).is_some(), want, "{why}");
    }
    // The oldest trick: no signature, and a header that says so.
    let header = "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0";
    let token = TOKENS.lines().next().and_then(|line| line.split('.').nth(1)).expect("claims");
    assert_eq!(jwt.verify(&format!("{header}.{token}."), NOW_MS), None);
}

#[test]
fn keys_must_fit_their_method() {
    for (method, private, public, want) in [
        ("RS256", Some("rsa-pkcs1.pem"), Some("rsa.pub"), None),
        ("RS256", None, None, Some("auth: missing key data")),
        ("HS256", None, Some("secret"), Some("auth: missing key data")),
        ("RS256", Some("ec256.pem"), None, Some("the private key is not valid for RS256")),
        ("ES256", Some("ec384.pem"), None, Some("the private key is not valid for ES256")),
        ("ES384", None, Some("ec256.pub"), Some("the public key is not valid for ES384")),
        ("ES512", Some("ec384.pem"), None, Some("ES512 needs a private key")),
        ("ES512", None, Some("ec256.pub"), Some("ES512 needs a public key")),
        ("EdDSA", None, Some("rsa.pub"), Some("the public key is not valid for EdDSA")),
        ("RS256", None, Some("secret"), Some("no public key found")),
        ("RS256", Some("secret"), None, Some("no private key found")),
        ("RS256", Some("absent"), None, Some("No such file")),
        ("RS256", Some(""), None, Some("not a regular file")),
    ] {
        let error = open(method, private, public).err().map(|error| error.to_string());
        assert_eq!(error.is_some(), want.is_some(), "{method} {private:?} {public:?}: {error:?}");
        assert!(
            error.unwrap_or_default().contains(want.unwrap_or_default()),
            "{method} {private:?} {public:?}"
        );
    }
    let other = tempfile::NamedTempFile::new().expect("a file");
    let pair =
        ring::signature::Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new()).expect("a key");
    let pem = rcgen::KeyPair::try_from(pair.as_ref()).expect("a key").serialize_pem();
    std::fs::write(other.path(), pem).expect("written");
    let settings = JwtSettings {
        method: "EdDSA".parse().expect("a method"),
        public_key: file("ed.pub"),
        private_key: Some(other.path().to_owned()),
        ttl: Duration::from_secs(60),
    };
    assert_eq!(Jwt::open(&settings).expect_err("not a pair"), JwtError::KeyMismatch);
}
