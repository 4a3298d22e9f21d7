//! A bucket in memory for tests, with the location `main`. It replaces HTTP altogether.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::Method;
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::{Mutex, MutexGuard};

use super::client::Client;
use super::settings::configure;

#[derive(Debug, Clone, Default)]
pub(super) struct Fake(Arc<Mutex<State>>);

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Object>,
    pub(super) requests: usize,
    /// Downloads of the objects whose names begin with this are denied.
    pub(super) denied: Option<String>,
    /// If set, listings have at most this many objects, and this in place of a continuation token.
    pub(super) truncated: Option<(usize, &'static str)>,
    /// The next request with this method whose URL contains this text takes effect, but its response is lost.
    pub(super) lost: Option<(Method, &'static str)>,
    /// Advances with each put.
    clock_ms: i64,
    /// The parts of the one multipart upload, by number.
    parts: BTreeMap<String, Vec<u8>>,
}

#[derive(Debug)]
pub(super) struct Object {
    bytes: Vec<u8>,
    modified: jiff::Timestamp,
    pub(super) class: &'static str,
    pub(super) is_readable: bool,
}

impl Fake {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(super) fn client(&self) -> Client {
        self.client_with_attempts(3)
    }

    pub(super) fn client_with_attempts(&self, attempts: u32) -> Client {
        let variables = [
            ("MAX_ATTEMPTS", &*attempts.to_string()),
            ("ENDPOINT_URL", "http://127.0.0.1:1"),
            ("ACCESS_KEY_ID", "id"),
            ("SECRET_ACCESS_KEY", "secret"),
        ]
        .map(|(name, value)| (format!("AWS_{name}"), value.to_owned()))
        .into();
        let store = configure("bucket", &variables, |_| Ok(self.clone())).unwrap().build().unwrap();
        Client::new(store, "main".into()).unwrap()
    }
}

impl State {
    pub(super) fn put(&mut self, name: &str, bytes: impl Into<Vec<u8>>) -> &mut Object {
        self.clock_ms += 1;
        let modified = jiff::Timestamp::from_millisecond(self.clock_ms).unwrap();
        let object = Object { bytes: bytes.into(), modified, class: "STANDARD", is_readable: true };
        self.objects.insert(name.to_owned(), object);
        self.objects.get_mut(name).unwrap()
    }

    fn page(&self, prefix: &str, after: Option<&String>) -> String {
        let wanted = self.objects.iter().filter(|(name, _)| name.starts_with(prefix) && Some(*name) > after);
        let (len, end) = self.truncated.unwrap_or((1000, ""));
        let page: Vec<_> = wanted.take(len).collect();
        let rows = page.iter().map(|(name, Object { bytes, modified, class, .. })| {
            format!(
                "<Contents><Key>main/{name}</Key><Size>{}</Size><LastModified>{modified}</LastModified>\
                 <StorageClass>{class}</StorageClass></Contents>",
                bytes.len()
            )
        });
        let next = page.get(len - 1).map(|(name, _)| match self.truncated {
            None => format!("<NextContinuationToken>{name}</NextContinuationToken>"),
            Some(_) => format!("<IsTruncated>true</IsTruncated>{end}"),
        });
        format!("<R>{}</R>", rows.chain(next).collect::<String>())
    }

    fn respond(&mut self, request: &http::request::Parts, sent: Vec<u8>) -> HttpResponse {
        self.requests += 1;
        let url = reqwest::Url::parse(&request.uri.to_string()).unwrap();
        let query: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
        let name = url.path().trim_start_matches("/bucket/main/");
        let (mut response, mut status, mut body) = (http::Response::builder(), 200, Vec::<u8>::new());
        match request.method {
            Method::PUT => match query.get("partNumber") {
                Some(number) => _ = self.parts.insert(number.clone(), sent),
                None => _ = self.put(name, sent),
            },
            Method::POST | Method::DELETE if query.contains_key("uploadId") && self.parts.is_empty() => {
                (status, body) = (404, "<Error><Code>NoSuchUpload</Code></Error>".into());
            }
            Method::POST => {
                if query.contains_key("uploadId") {
                    let parts = Vec::from_iter(std::mem::take(&mut self.parts).into_values());
                    self.put(name, parts.concat());
                }
                body = "<R><UploadId>1</UploadId><ETag>e</ETag></R>".into();
            }
            Method::DELETE => _ = self.objects.remove(name),
            _ if query.contains_key("list-type") => {
                body = self.page(&query["prefix"]["main/".len()..], query.get("continuation-token")).into();
            }
            _ => match (self.objects.get(name), request.headers.get("range")) {
                (None, _) => status = 404,
                _ if request.method == Method::GET
                    && self.denied.as_ref().is_some_and(|it| name.starts_with(it)) =>
                {
                    (status, body) = (403, "<Error><Code>AccessDenied</Code></Error>".into());
                }
                (Some(object), _) if !object.is_readable && request.method == Method::GET => {
                    (status, body) = (403, "<Error><Code>InvalidObjectState</Code></Error>".into());
                }
                (Some(object), None) => {
                    let modified = object.modified.strftime("%a, %d %b %Y %H:%M:%S GMT");
                    response = response.header("last-modified", modified.to_string());
                    body.clone_from(&object.bytes);
                }
                (Some(Object { bytes, .. }), Some(range)) => {
                    let (first, last) = range.to_str().unwrap()["bytes=".len()..].split_once('-').unwrap();
                    response =
                        response.header("content-range", format!("bytes {first}-{last}/{}", bytes.len()));
                    (status, body) =
                        (206, bytes[first.parse::<usize>().unwrap()..=last.parse().unwrap()].to_vec());
                }
            },
        }
        response
            .status(status)
            .header("etag", "e")
            .header("content-length", body.len())
            .body(body.into())
            .unwrap()
    }
}

impl HttpConnector for Fake {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[tonic::async_trait]
impl HttpService for Fake {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let sent = body.collect().await?.to_bytes().to_vec();
        let mut state = self.state();
        let response = state.respond(&head, sent);
        match state
            .lost
            .take_if(|(method, text)| *method == head.method && head.uri.to_string().contains(*text))
        {
            Some(_) => Err(HttpError::new(HttpErrorKind::Interrupted, std::io::Error::other("reset"))),
            None => Ok(response),
        }
    }
}
