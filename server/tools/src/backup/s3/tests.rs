//! The client against a mock that replaces HTTP altogether: no test here can open a socket.

use std::time::Duration;

use futures_util::stream;
use http::{HeaderMap, Method};
use http_body_util::StreamBody;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey as Setting, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientOptions, ObjectStore as _, ObjectStoreExt as _};
use tokio::time::{Instant, sleep};

use super::*;

const KEYS: &str = "ACCESS_KEY_ID=id SECRET_ACCESS_KEY=secret";
const PINNED: &str = "ENDPOINT_URL=http://127.0.0.1:1 EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:2/";
const CREDENTIALS: &str =
    r#"{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Server {
    #[default]
    Plain,
    /// Every other request gets no response.
    Stalls,
    /// Every other response ends after its headers.
    StallsInBody,
    Dead,
    /// Responds with 503 and resets connections in turn, until this time.
    DownUntil(Instant),
    Untrusted,
    Unimplemented,
    /// 30 kB/s for each request.
    Slow,
    ObjectLock,
    WithoutChecksums,
    /// Fails this many requests with a status and an error code.
    Fails(usize, u16, &'static str),
    /// Its bucket is in eu-west-1, which it reports with this status.
    Elsewhere(u16),
    /// Responds with 503 once. The first credentials that it issues expire meanwhile.
    Expiring,
}

#[derive(Debug, Clone, Default)]
struct Mock {
    server: Server,
    requests: Arc<Mutex<Vec<(String, HeaderMap)>>>,
    last_put: Arc<Mutex<String>>,
}

impl HttpConnector for Mock {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[tonic::async_trait]
impl HttpService for Mock {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.requests.lock().push((request.uri().to_string(), request.headers().clone()));
        let is_odd = self.requests.lock().len() % 2 == 1;
        let is_put = request.method() == Method::PUT;
        let has_checksum = request.headers().contains_key("x-amz-checksum-sha256");
        let mut body = HttpResponseBody::from(self.body(&request));
        let mut status = 200;
        match self.server {
            Server::Dead => std::future::pending().await,
            Server::DownUntil(end) if Instant::now() < end && is_odd => status = 503,
            Server::DownUntil(end) if Instant::now() < end => {
                return Err(HttpError::new(HttpErrorKind::Interrupted, io::Error::other("reset")));
            }
            Server::Untrusted => {
                let error = io::Error::other(tokio_rustls::rustls::Error::NoCertificatesPresented);
                return Err(HttpError::new(HttpErrorKind::Connect, io::Error::other(error)));
            }
            Server::Unimplemented => status = 501,
            Server::Expiring => {
                let attempts = self.requests.lock().iter().filter(|(url, _)| url.ends_with("/file")).count();
                match request.headers().get("x-amz-security-token") {
                    None if attempts == 0 => {
                        body = CREDENTIALS.replace("2999", "2001").replace("\"t\"", "\"old\"").into();
                    }
                    Some(_) if attempts == 1 => status = 503,
                    Some(token) if token == "old" => status = 400,
                    _ => {}
                }
            }
            Server::Elsewhere(301) => {
                let response =
                    http::Response::builder().status(301).header("x-amz-bucket-region", "eu-west-1");
                return Ok(response.body(body).unwrap());
            }
            Server::Elsewhere(failure) => {
                let text =
                    "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>";
                (status, body) = (failure, text.to_owned().into());
            }
            Server::Fails(count, failure, code) if self.requests.lock().len() <= count => {
                (status, body) = (failure, format!("<Error><Code>{code}</Code></Error>").into());
            }
            Server::Stalls if is_odd => std::future::pending().await,
            Server::StallsInBody if is_odd => {
                body = HttpResponseBody::new(StreamBody::new(stream::pending()))
            }
            Server::Slow => sleep(Duration::from_millis(request.body().content_length() as u64 / 30)).await,
            Server::ObjectLock if is_put && !has_checksum => status = 400,
            Server::WithoutChecksums if has_checksum => status = 400,
            _ => {}
        }
        let response =
            http::Response::builder().status(status).header("etag", "e").header("content-length", 0);
        Ok(response.header("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT").body(body).unwrap())
    }
}

impl Mock {
    fn new(server: Server) -> Mock {
        Mock { server, ..Mock::default() }
    }

    fn body(&self, request: &HttpRequest) -> String {
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        if path.ends_with("/role") {
            CREDENTIALS.to_owned()
        } else if path.starts_with("/latest/") {
            "role".to_owned()
        } else if query.contains("list-type") {
            let key = self.last_put.lock();
            format!(
                "<R><Contents><Key>{key}</Key><Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents></R>"
            )
        } else if request.method() == Method::POST {
            "<R><UploadId>1</UploadId><ETag>e</ETag></R>".to_owned()
        } else {
            *self.last_put.lock() = path.trim_start_matches("/bucket/").to_owned();
            String::new()
        }
    }

    fn configure(&self, given: &str) -> io::Result<AmazonS3Builder> {
        settings::configure("bucket", &variables(given), |_| Ok(self.clone()))
    }

    fn store(&self, given: &str) -> AmazonS3 {
        self.configure(&format!("{PINNED} {given}")).unwrap().build().unwrap()
    }
}

/// Parses `NAME=value` words, and prefixes each name with `AWS_`.
fn variables(text: &str) -> Variables {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned())).collect()
}

async fn upload_part(store: &AmazonS3) {
    let mut upload = store.put_multipart(&"file".into()).await.unwrap();
    upload.put_part(vec![0; object::PART_BYTES].into()).await.unwrap();
    upload.complete().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn every_stalled_request_is_retried_and_the_lock_is_refreshed_in_time() {
    for server in [Server::Stalls, Server::StallsInBody] {
        let mock = Mock::new(server);
        let (store, key, began) = (mock.store(KEYS), Key::from("file"), Instant::now());
        store.head(&key).await.unwrap();
        store.put(&key, "lock".into()).await.unwrap();
        assert!(2 * began.elapsed() + lock::REFRESH < lock::EXPIRED, "a refresh took {:?}", began.elapsed());
        store.list_with_delimiter(None).await.unwrap();
        store.delete(&key).await.unwrap();
        upload_part(&store).await;
        assert_eq!(mock.requests.lock().len(), 2 * 7, "{server:?}");
    }
    Mock::new(Server::Stalls).store(KEYS).get(&"file".into()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_is_not_cut_and_a_dead_server_is_reported() {
    let slow = Mock::new(Server::Slow);
    upload_part(&slow.store(KEYS)).await;
    assert_eq!(slow.requests.lock().len(), 3);

    for (given, want) in [("", "no response within 15s"), ("TIMEOUT=10m", "no response within 30s")] {
        let store = Mock::new(Server::Dead).store(&format!("{KEYS} {given}"));
        let error = store.head(&"file".into()).await.unwrap_err().to_string();
        assert!(error.contains(want), "{error}");
    }
}

#[test]
fn uploads_have_checksums_unless_the_server_or_the_user_rejects_them() {
    for (server, given, works) in [
        (Server::ObjectLock, "", true),
        (Server::WithoutChecksums, "", true),
        (Server::ObjectLock, "REQUEST_CHECKSUM_CALCULATION=WHEN_REQUIRED", false),
    ] {
        let bucket = Bucket::negotiate(variables(&format!("{PINNED} {KEYS} {given}")), |variables| {
            Bucket::connect(
                settings::configure("bucket", variables, |_| Ok(Mock::new(server)))?,
                "main".into(),
                true,
            )
        });
        assert_eq!(bucket.is_ok(), works, "{server:?} {given}: {bucket:?}");
        let Ok(bucket) = bucket else { continue };
        for len in [10, object::PART_BYTES + 10] {
            let mut upload = bucket.create("file").unwrap();
            upload.write(&vec![0; len]).unwrap();
            upload.finish().unwrap();
        }
    }
}

#[tokio::test]
async fn credentials_come_from_the_configured_endpoint() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "from-file").unwrap();
    let url = "http://127.0.0.1:3/role";
    let container = format!("CONTAINER_CREDENTIALS_FULL_URI={url}");
    let with_token = format!("{container} CONTAINER_AUTHORIZATION_TOKEN=given EC2_METADATA_DISABLED=true");
    let with_file = format!("{with_token} CONTAINER_AUTHORIZATION_TOKEN_FILE={}", file.path().display());
    for (given, want_url, want_token) in [
        ("EC2_METADATA_DISABLED=false", "http://127.0.0.1:2/latest/api/token", None),
        (&container, url, None),
        (&with_token, url, Some("given")),
        (&with_file, url, Some("from-file")),
    ] {
        let mock = Mock::default();
        assert_eq!(mock.store(given).credentials().get_credential().await.unwrap().key_id, "id");
        let (url, headers) = mock.requests.lock().remove(0);
        let token = headers.get("authorization").map(|token| token.to_str().unwrap());
        assert_eq!((&*url, token), (want_url, want_token), "{given}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_attempt_is_signed_with_the_current_credentials() {
    let mock = Mock::new(Server::Expiring);
    let store = mock.store("CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:3/role");
    store.put(&"file".into(), "bytes".into()).await.unwrap();
}

#[tokio::test]
async fn a_renewed_signature_equals_that_of_the_library() {
    let credential = AwsCredential { key_id: "id".to_owned(), secret_key: "secret".to_owned(), token: None };
    let signed = async |given: &str| {
        let mock = Mock::default();
        mock.store(given).put(&"a file".into(), "bytes".into()).await.unwrap();
        let (url, headers) = mock.requests.lock().remove(0);
        let mut request = http::Request::put(url).body(b"bytes".to_vec().into()).unwrap();
        *request.headers_mut() = headers;
        request
    };
    for more in ["REGION=eu-west-1", "UNSIGNED_PAYLOAD=true REQUEST_PAYER=true"] {
        let old = signed(&format!("ACCESS_KEY_ID=o/ld SECRET_ACCESS_KEY=old SESSION_TOKEN=old {more}")).await;
        // Both must be signed within the same second.
        let (renewed, mut want) = loop {
            let pair =
                (signature::renewed(&old, &credential).unwrap(), signed(&format!("{KEYS} {more}")).await);
            if pair.0.headers()["x-amz-date"] == pair.1.headers()["x-amz-date"] {
                break pair;
            }
        };
        assert_eq!(renewed.headers(), want.headers(), "{more}");
        assert!(signature::renewed(&want, &credential).is_none(), "it is recent");
        want.headers_mut().insert("x-amz-date", "20200101T000000Z".parse().unwrap());
        assert!(signature::renewed(&want, &credential).is_some(), "it is old");
    }
}

#[test]
fn an_unusable_setting_is_an_error_and_not_the_role_of_the_node() {
    for given in [
        "EC2_METADATA_DISABLED=TRUE",
        "WEB_IDENTITY_TOKEN_FILE=token",
        "CONTAINER_CREDENTIALS_FULL_URI=localhost/role",
        "CONTAINER_CREDENTIALS_FULL_URI=http://agent.invalid/role",
        "CONTAINER_AUTHORIZATION_TOKEN=a\x01b CONTAINER_CREDENTIALS_FULL_URI=http://[::1]:3/role",
        "EC2_METADATA_SERVICE_ENDPOINT=127.0.0.1:2",
        "EC2_METADATA_SERVICE_ENDPOINT_MODE=6 EC2_METADATA_SERVICE_ENDPOINT=",
        "ENDPOINT_URL=http://127.0.0.1:1/#lab",
        "TIMEOUT=300",
        "MAX_ATTEMPTS=0",
        "S3_ADDRESSING_STYLE=dns",
    ] {
        let error = Mock::default().configure(&format!("{PINNED} {given}")).unwrap_err().to_string();
        assert!(error.contains(given.split_once('=').unwrap().0), "{given}: {error}");
    }
}

#[test]
fn default_endpoints_follow_the_region_and_the_mode() {
    for (given, setting, want) in [
        ("REGION=eu-west-1", Setting::Endpoint, None),
        ("REGION=cn-north-1", Setting::Endpoint, Some("https://s3.cn-north-1.amazonaws.com.cn")),
        ("DEFAULT_REGION=cn-north-1", Setting::StsEndpoint, Some("https://sts.cn-north-1.amazonaws.com.cn")),
        (
            "REGION=eusc-de-east-1 VIRTUAL_HOSTED_STYLE_REQUEST=true",
            Setting::Endpoint,
            Some("https://bucket.s3.eusc-de-east-1.amazonaws.eu"),
        ),
        (
            "REGION=us-gov-west-1 USE_FIPS_ENDPOINT=true",
            Setting::S3Endpoint,
            Some("https://bucket.s3-fips.us-gov-west-1.amazonaws.com"),
        ),
        ("USE_FIPS_ENDPOINT=true", Setting::StsEndpoint, Some("https://sts-fips.us-east-1.amazonaws.com")),
        (
            "REGION=eu-west-1 USE_DUALSTACK_ENDPOINT=true",
            Setting::Endpoint,
            Some("https://s3.dualstack.eu-west-1.amazonaws.com"),
        ),
        ("REGION=cn-hangzhou ENDPOINT=http://127.0.0.1:1", Setting::Endpoint, Some("http://127.0.0.1:1")),
        (
            "EC2_METADATA_SERVICE_ENDPOINT_MODE=IPv6",
            Setting::MetadataEndpoint,
            Some("http://[fd00:ec2::254]"),
        ),
    ] {
        let settings = Mock::default().configure(given).unwrap();
        assert_eq!(settings.get_config_value(&setting).as_deref(), want, "{given}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_minutes_is_outlasted_and_a_permanent_error_is_not_retried() {
    let down = || Server::DownUntil(Instant::now() + Duration::from_secs(9 * 60));
    let key = Key::from("file");
    Mock::new(down()).store(KEYS).get(&key).await.unwrap();
    Mock::new(down()).store(KEYS).delete(&key).await.unwrap();
    upload_part(&Mock::new(down()).store(KEYS)).await;
    for (server, given, attempts, want) in [
        (down(), "MAX_ATTEMPTS=3", 3, "503"),
        (Server::Untrusted, "", 1, "certificate"),
        (Server::Unimplemented, "", 1, "501 Not Implemented"),
    ] {
        let mock = Mock::new(server);
        let error = mock.store(&format!("{KEYS} {given}")).head(&key).await.unwrap_err().to_string();
        assert!(error.contains(want) && mock.requests.lock().len() == attempts, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn error_codes_are_retried_as_in_the_aws_sdks() {
    for (failures, status, code, want) in [
        (9, 400, "RequestTimeout", Ok(10)),
        (9, 400, "ThrottlingException", Ok(10)),
        (9, 403, "RequestLimitExceeded", Ok(10)),
        (9, 200, "ServiceUnavailable", Ok(10)),
        (2, 200, "Unheard", Ok(3)),
        (2, 400, "BadDigest", Ok(3)),
        (9, 400, "BadDigest", Err(3)),
        (1, 400, "InvalidArgument", Err(1)),
        (1, 403, "AccessDenied", Err(1)),
    ] {
        let mock = Mock::new(Server::Fails(failures, status, code));
        let result = mock.store(KEYS).put(&"file".into(), "bytes".into()).await;
        let attempts = mock.requests.lock().len();
        assert_eq!(result.map(|_| attempts).map_err(|_| attempts), want, "{status} {code}");
    }
    // If it lasts, it is an outage, and says nothing about the object or about checksums.
    let store = Mock::new(Server::Fails(9, 400, "RequestTimeout")).store(&format!("{KEYS} MAX_ATTEMPTS=2"));
    let error = client::classify(&store.get(&"file".into()).await.unwrap_err());
    assert!(
        error.kind() == io::ErrorKind::NetworkDown && error.to_string().contains("RequestTimeout"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_region_of_a_bucket_elsewhere_is_named() {
    for (status, region, is_named) in
        [(301, "us-east-1", true), (400, "us-east-1", true), (400, "eu-west-1", false)]
    {
        let mock = Mock::new(Server::Elsewhere(status));
        let store = mock.store(&format!("{KEYS} REGION={region}"));
        let error = client::classify(&store.get(&"file".into()).await.unwrap_err()).to_string();
        assert_eq!(error.contains("set AWS_REGION=eu-west-1"), is_named, "{error}");
        assert_eq!(mock.requests.lock().len(), 1, "{error}");
    }
}

#[tokio::test]
async fn requests_follow_the_services_and_the_addressing_style_of_the_profile() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = "[default]\nendpoint_url = http://all.test\nservices = lab\ns3 =\n  # a comment\n  addressing_style = virtual\n\
                  [services lab]\nsts =\n  endpoint_url = http://sts.test\ns3 =\n  endpoint_url = http://s3.test:9000/\n\
                  ec2 =\n  endpoint_url = http://ec2.test\n[profile typo]\nservices = absent\n";
    std::fs::write(&file, config).unwrap();
    let mock = Mock::default();
    let configure =
        |given: &str| mock.configure(&format!("{KEYS} CONFIG_FILE={} {given}", file.path().display()));
    for (given, want) in [
        ("", "http://bucket.s3.test:9000/file"),
        ("S3_ADDRESSING_STYLE=path", "http://s3.test:9000/bucket/file"),
        ("ENDPOINT_URL=http://127.0.0.1:1", "http://127.0.0.1:1/bucket/file"),
        (
            "ENDPOINT_URL=http://bucket.own.test VIRTUAL_HOSTED_STYLE_REQUEST=true",
            "http://bucket.own.test/file",
        ),
    ] {
        configure(given).unwrap().build().unwrap().head(&"file".into()).await.unwrap();
        assert_eq!(mock.requests.lock().pop().unwrap().0, want, "{given}");
    }
    assert!(configure("PROFILE=typo").unwrap_err().to_string().contains("[services absent] is missing"));
}
