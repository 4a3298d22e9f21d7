//! Signs a request again before a retry. `object_store` signs it once for all attempts, but temporary credentials
//! may have as little as five minutes left then, and a signature is valid for 15.

use http::header::AUTHORIZATION;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;

use crate::util::clock;

const TOKEN: &str = "x-amz-security-token";
/// The age from which a signature is renewed although its credentials are current.
const AGE_MS_MAX: i64 = 60_000;

/// `request`, signed with `credential`. `None` if it has a recent signature by that, is unsigned, or is signed
/// with the session of a directory bucket.
pub(super) fn renewed(request: &HttpRequest, credential: &AwsCredential) -> Option<HttpRequest> {
    let header = |name: &str| request.headers().get(name)?.to_str().ok();
    // The scope is `KEY/DATE/REGION/SERVICE/aws4_request`, and the key may have slashes.
    let scope = header(AUTHORIZATION.as_str())?.split_once("Credential=")?.1.split(',').next()?;
    let [_, service, region, _, key_id] = Vec::from_iter(scope.rsplitn(5, '/'))[..] else { return None };
    let signed = DateTime::strptime("%Y%m%dT%H%M%SZ", header("x-amz-date")?).ok()?;
    let age_ms =
        clock::wall_time_ms().cast_signed() - Offset::UTC.to_timestamp(signed).ok()?.as_millisecond();
    let is_current = key_id == credential.key_id && header(TOKEN) == credential.token.as_deref();
    if is_current && age_ms < AGE_MS_MAX || header("x-amz-s3session-token").is_some() {
        return None;
    }
    // `None` for `UNSIGNED-PAYLOAD`.
    let hex = header("x-amz-content-sha256")?;
    let byte = |at: usize| u8::from_str_radix(hex.get(2 * at..2 * at + 2)?, 16).ok();
    let digest: Option<Vec<u8>> = (0..32).map(byte).collect();
    let mut renewed = request.clone();
    renewed.headers_mut().remove(TOKEN);
    let authorizer = AwsAuthorizer::new(credential, service, region).with_sign_payload(digest.is_some());
    authorizer.try_authorize(&mut renewed, digest.as_deref()).ok().map(|()| renewed)
}
