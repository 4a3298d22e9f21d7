//! The JSON gateway, as curl and browsers use it.
//!
//! With GATEWAY=HOST:PORT the tests run against that server, such as an etcd. Each test needs a fresh one.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::{Message, client::IntoClientRequest as _};

use crate::common::{block_on, exchange, served, soon};

fn with_gateway(test: impl AsyncFnOnce(SocketAddr)) {
    match std::env::var("GATEWAY") {
        Ok(address) => block_on(test(address.parse().expect("HOST:PORT"))),
        Err(_) => served(async |running| test(running.client).await),
    }
}

async fn ask(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: impl http_body::Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
) -> http::Response<Incoming> {
    let stream = TcpStream::connect(address).await.expect("it listens");
    soon(exchange(stream, method, path, &[&[("host", "localhost")], headers].concat(), body)).await
}

/// Posts `body`. Returns the status and the JSON response, without the response headers that vary between
/// runs.
async fn post(address: SocketAddr, path: &str, body: impl ToString) -> (u16, Value) {
    let answer = ask(address, "POST", path, &[], Full::new(Bytes::from(body.to_string()))).await;
    let status = answer.status().as_u16();
    assert_eq!(answer.headers()["content-type"], "application/json");
    let text = soon(answer.into_body().collect()).await.expect("a body").to_bytes();
    let mut value: Value = serde_json::from_slice(&text).unwrap_or_else(|_| panic!("{path}: {text:?}"));
    without_header(&mut value);
    (status, value)
}

/// The status and the body as text, which may be nested too deeply to parse.
pub(crate) async fn post_text(address: SocketAddr, path: &str, body: String) -> (u16, String) {
    let response = ask(address, "POST", path, &[], Full::new(Bytes::from(body))).await;
    let status = response.status().as_u16();
    let text = soon(response.into_body().collect()).await.expect("a body").to_bytes();
    (status, String::from_utf8_lossy(&text).into_owned())
}

fn without_header(value: &mut Value) {
    if let Some(header) = value.as_object_mut().and_then(|fields| fields.remove("header")) {
        assert!(header["revision"].is_string() || header["cluster_id"].is_string(), "{header}");
    }
}

/// The next line of a stream.
async fn line(body: &mut Incoming) -> Value {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        let frame = soon(body.frame()).await.expect("it goes on").expect("a frame");
        line.extend_from_slice(&frame.into_data().expect("data"));
    }
    let mut line: Value = serde_json::from_slice(&line).expect("a line of JSON");
    without_header(&mut line["result"]);
    line
}

#[test]
fn requests_and_answers_are_json() {
    with_gateway(async |address| {
        let long = "x".repeat(1000);
        for (path, body, status, want) in [
            ("kv/put", json!({"key": "Zm9v", "value": "YmFy"}), 200, json!({})),
            (
                "kv/range",
                json!({"key": "Zm9v", "no_such_field": [{}]}),
                200,
                json!({"kvs": [{"key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"}], "count": "1"}),
            ),
            (
                "kv/range",
                json!({"key": "AA==", "rangeEnd": "AA==", "count_only": true}),
                200,
                json!({"count": "1"}),
            ),
            (
                "kv/txn",
                json!({
                    "compare": [{"key": "Zm9v", "target": "VERSION", "result": "EQUAL", "version": 1}],
                    "success": [{"request_put": {"key": "Zm9v", "value": "Yg==", "prev_kv": true}}],
                }),
                200,
                json!({"succeeded": true, "responses": [{"response_put": {
                    "header": {"revision": "3"},
                    "prev_kv": {"key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"},
                }}]}),
            ),
            (
                "kv/range",
                json!({"key": "Zm9v", "revision": "99"}),
                400,
                json!({"code": 11, "message": "etcdserver: mvcc: required revision is a future revision"}),
            ),
            ("kv/put", json!({}), 400, json!({"code": 3, "message": "etcdserver: key is not provided"})),
            ("lease/grant", json!({"ID": "7", "TTL": 100}), 200, json!({"ID": "7", "TTL": "100"})),
            (
                "lease/grant",
                json!({"ID": "7", "TTL": 100}),
                400,
                json!({"code": 9, "message": "etcdserver: lease already exists"}),
            ),
            ("kv/lease/leases", json!({}), 200, json!({"leases": [{"ID": "7"}]})),
            (
                "kv/lease/revoke",
                json!({"ID": 8}),
                404,
                json!({"code": 5, "message": "etcdserver: requested lease not found"}),
            ),
            ("maintenance/alarm", json!({"action": "GET", "alarm": "NONE"}), 200, json!({})),
            ("auth/status", json!({}), 200, json!({"authRevision": "1"})),
            (
                "auth/user/add",
                json!({"name": ""}),
                400,
                json!({"code": 3, "message": "etcdserver: user name is empty"}),
            ),
            ("kv/compaction", json!({"revision": long}), 400, json!({"code": 3})),
            ("no/such/path", json!({}), 404, json!({"code": 5, "message": "Not Found"})),
        ] {
            let (got, mut answer) = post(address, &format!("/v3/{path}"), &body).await;
            // etcd and Keelson word the error for an invalid number differently.
            if want == json!({"code": 3}) {
                answer.as_object_mut().expect("fields").remove("message");
            }
            assert_eq!((got, answer), (status, want), "{path} {body}");
        }
        let get = ask(address, "GET", "/v3/kv/range", &[], Full::new(Bytes::new())).await;
        assert_eq!(get.status(), 501);
        let text = get.into_body().collect().await.expect("a body").to_bytes();
        let refused: Value = serde_json::from_slice(&text).expect("JSON");
        assert_eq!(refused, json!({"code": 12, "message": "Method Not Allowed"}));
        for (body, message) in [("{\"key\":", "unexpected EOF"), ("", "etcdserver: key is not provided")] {
            let refused = post(address, "/v3beta/kv/put", body).await;
            assert_eq!(refused, (400, json!({"code": 3, "message": message})), "{body:?}");
        }
        let broken = post(address, "/v3/kv/put", "{]").await;
        assert_eq!((broken.0, &broken.1["code"]), (400, &json!(3)));
    });
}

#[test]
fn base64_and_paths_are_read_as_in_go() {
    with_gateway(async |address| {
        for (value, want, why) in [
            ("YWJj\nZGVm\r\n", Some("YWJjZGVm"), "line breaks"),
            ("YWJj\neA", Some("YWJjeA=="), "a line break and no padding"),
            ("YWJj\r\neA==\r\n", Some("YWJjeA=="), "padding at a length of twelve"),
            ("eA==\n", None, "padding at a length of five"),
            ("eA\r\n", None, "no padding at a length of four"),
            ("eA=", None, "incomplete padding"),
            ("YWJj ZGVm", None, "a space"),
        ] {
            let (status, _) = post(address, "/v3/kv/put", json!({"key": "aw==", "value": value})).await;
            assert_eq!(status, if want.is_some() { 200 } else { 400 }, "{why}");
            let (_, got) = post(address, "/v3/kv/range", json!({"key": "aw=="})).await;
            assert!(want.is_none_or(|want| got["kvs"][0]["value"] == want), "{why}: {got}");
        }
        for (path, want) in [
            ("/v3//kv/range", Some("/v3/kv/range")),
            ("//v3/kv/range?a=b", Some("/v3/kv/range?a=b")),
            ("/v3/./lease/../kv/range//", Some("/v3/kv/range/")),
            ("/v3/../..//example.test", Some("/example.test")),
            ("/v3/kv/range/", None),
        ] {
            let response = ask(address, "POST", path, &[], Full::new(Bytes::new())).await;
            let location = response.headers().get("location").map(|it| it.to_str().expect("text"));
            let status = if want.is_some() { 307 } else { 404 };
            assert_eq!((response.status().as_u16(), location), (status, want), "{path}");
        }
    });
}

#[test]
fn a_stream_is_a_line_for_each_message() {
    with_gateway(async |address| {
        let create = json!({"create_request": {"key": "dw==", "range_end": "eA=="}}).to_string();
        let watch = ask(address, "POST", "/v3/watch", &[], Full::new(Bytes::from(create))).await;
        assert_eq!(watch.status(), 200);
        let mut watch = watch.into_body();
        assert_eq!(line(&mut watch).await, json!({"result": {"created": true}}));
        post(address, "/v3/kv/put", json!({"key": "dzE="})).await;
        post(address, "/v3/kv/deleterange", json!({"key": "dzE="})).await;
        let put = line(&mut watch).await;
        assert_eq!(put["result"]["events"][0]["kv"]["key"], "dzE=", "{put}");
        assert_eq!(put["result"]["events"][0]["type"], Value::Null, "a put is what is not said");
        assert_eq!(line(&mut watch).await["result"]["events"][0]["type"], "DELETE");

        // Several requests, split across frames at arbitrary points.
        post(address, "/v3/lease/grant", json!({"ID": "9", "TTL": "60"})).await;
        let pieces = ["{\"ID\":", "9}", "{\"ID\":9}\n {\"ID\"", ":\"9\"}"];
        let frames = pieces.map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
        let requests = StreamBody::new(futures_util::stream::iter(frames));
        let mut renewals = ask(address, "POST", "/v3/lease/keepalive", &[], requests).await.into_body();
        for _ in 0..3 {
            assert_eq!(line(&mut renewals).await, json!({"result": {"ID": "9", "TTL": "60"}}));
        }
        assert!(soon(renewals.frame()).await.is_none(), "it ends with the requests");
    });
}

#[test]
fn a_web_page_has_a_socket() {
    with_gateway(async |address| {
        let request = format!("ws://{address}/v3/watch").into_client_request().expect("a URL");
        let stream = TcpStream::connect(address).await.expect("it listens");
        let (mut socket, _) =
            soon(tokio_tungstenite::client_async(request, stream)).await.expect("it upgrades");
        let create = json!({"create_request": {"key": "cw==", "range_end": "dA=="}}).to_string();
        socket.send(Message::text(create)).await.expect("sent");
        let next = async |socket: &mut tokio_tungstenite::WebSocketStream<TcpStream>| -> Value {
            let message = soon(socket.next()).await.expect("it is open").expect("a message");
            serde_json::from_str(message.to_text().expect("text")).expect("JSON")
        };
        assert_eq!(next(&mut socket).await["result"]["created"], true);
        post(address, "/v3/kv/put", json!({"key": "czE="})).await;
        assert_eq!(next(&mut socket).await["result"]["events"][0]["kv"]["key"], "czE=");
        socket.close(None).await.expect("closed");
    });
}

#[test]
fn long_answers_come_and_long_requests_do_not() {
    with_gateway(async |address| {
        let value = "eHh4".repeat(300_000);
        for n in 0..6 {
            let key = format!("bG9uZ{n}==").replace('=', "A");
            let put = post(address, "/v3/kv/put", json!({"key": key, "value": value})).await;
            assert_eq!(put, (200, json!({})));
        }
        let (status, all) = post(address, "/v3/kv/range", json!({"key": "bG8=", "range_end": "bHA="})).await;
        assert_eq!((status, all["kvs"].as_array().expect("keys").len()), (200, 6));
        assert_eq!(all["kvs"][5]["value"].as_str().map(str::len), Some(value.len()));
        let refused = post(address, "/v3/kv/put", json!({"key": "eA==", "value": value.repeat(3)})).await;
        assert_eq!((refused.0, &refused.1["code"]), (429, &json!(8)));
    });
}

#[test]
fn a_time_for_the_call_is_a_number_and_a_unit() {
    with_gateway(async |address| {
        for (timeout, status, want) in [
            ("5S", 200, ""),
            ("soon", 400, "invalid grpc-timeout: soon"),
            ("5", 400, "invalid grpc-timeout: 5"),
        ] {
            let body = Full::new(Bytes::from(r#"{"key": "Zm9v"}"#));
            let answer = ask(address, "POST", "/v3/kv/range", &[("grpc-timeout", timeout)], body).await;
            assert_eq!(answer.status(), status, "{timeout}");
            let text = soon(answer.into_body().collect()).await.expect("a body").to_bytes();
            assert!(String::from_utf8_lossy(&text).contains(want), "{timeout}: {text:?}");
        }
    });
}

#[test]
fn a_token_goes_where_http_has_it() {
    with_gateway(async |address| {
        for (path, body) in [
            ("user/add", json!({"name": "root", "password": "r"})),
            ("role/add", json!({"name": "root"})),
            ("user/grant", json!({"user": "root", "role": "root"})),
            ("enable", json!({})),
        ] {
            assert_eq!(post(address, &format!("/v3/auth/{path}"), body).await, (200, json!({})), "{path}");
        }
        let refused = post(address, "/v3/kv/range", json!({"key": "YQ=="})).await;
        assert_eq!(refused, (400, json!({"code": 3, "message": "etcdserver: user name is empty"})));
        let (_, login) =
            post(address, "/v3/auth/authenticate", json!({"name": "root", "password": "r"})).await;
        let token = login["token"].as_str().expect("a token");
        let body = || Full::new(Bytes::from(json!({"key": "YQ=="}).to_string()));
        for (token, status) in [(token, 200), ("wrong", 401)] {
            let answer = ask(address, "POST", "/v3/kv/range", &[("authorization", token)], body()).await;
            assert_eq!(answer.status(), status, "{token}");
        }
        let off = ask(address, "POST", "/v3/auth/disable", &[("authorization", token)], body()).await;
        assert_eq!(off.status(), 200);
    });
}

/// Some clients send a request's body after its headers.
#[test]
fn a_connection_goes_on_after_a_body_that_nobody_read() {
    with_gateway(async |address| {
        let stream = TcpStream::connect(address).await.expect("it listens");
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1");
        tokio::spawn(connection);
        let long = json!({"key": "eA==", "value": "eHh4".repeat(3 << 20)}).to_string();
        for (method, path, body, status) in [
            ("POST", "/v3/nope", "{}", 404),
            ("PUT", "/v3/kv/range", "{}", 501),
            ("POST", "/health", "{}", 405),
            ("POST", "/v3/kv/put", long.as_str(), 429),
            ("GET", "/version", "", 200),
        ] {
            let request = http::Request::builder().method(method).uri(path).header("host", "localhost");
            let request = request.header("content-length", body.len());
            let body = Bytes::from(body.to_owned());
            let late = futures_util::stream::once(async {
                tokio::time::sleep(Duration::from_millis(50)).await;
                Ok::<_, Infallible>(Frame::data(body))
            });
            let request = request.body(StreamBody::new(late.boxed())).expect("a request");
            soon(sender.ready()).await.expect("it is open");
            let answer = soon(sender.send_request(request)).await.expect(path);
            assert_eq!(
                (answer.status().as_u16(), answer.headers().get("connection")),
                (status, None),
                "{path}"
            );
            soon(answer.into_body().collect()).await.expect("a body");
        }
        let never = StreamBody::new(futures_util::stream::pending::<Result<Frame<Bytes>, Infallible>>());
        let answer = ask(address, "POST", "/v3/nope", &[("content-length", "1000000000")], never).await;
        assert_eq!(
            (answer.status().as_u16(), &answer.headers()["connection"]),
            (404, &"close".parse().expect("text"))
        );
    });
}

#[test]
#[ignore = "slow"]
fn a_long_response_is_the_same_json_as_its_parts() {
    with_gateway(async |address| {
        let key = |n: usize| base64::Engine::encode(&base64::prelude::BASE64_STANDARD, format!("k/{n:04}"));
        let mut rows = Vec::new();
        // Short rows, and some that exceed a chunk.
        for n in 0..300 {
            let value = "dmFs".repeat(if n % 100 == 7 { 150_000 } else { 400 });
            assert_eq!(post(address, "/v3/kv/put", json!({"key": key(n), "value": value})).await.0, 200);
            rows.push(post(address, "/v3/kv/range", json!({"key": key(n)})).await.1["kvs"][0].take());
            assert_eq!(rows[n]["value"], value);
        }
        let mut range = json!({"key": key(0), "range_end": key(300)});
        assert!(post(address, "/v3/kv/range", &range).await.1 == json!({"kvs": rows, "count": "300"}));
        range["limit"] = 250.into();
        let want = json!({"kvs": rows[..250], "more": true, "count": "300"});
        assert!(post(address, "/v3/kv/range", &range).await.1 == want);
        range["prev_kv"] = true.into();
        let want = json!({"deleted": "300", "prev_kvs": rows});
        assert!(post(address, "/v3/kv/deleterange", &range).await.1 == want);
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_client_gets_its_whole_list_despite_a_compaction() {
    with_gateway(async |address| {
        let encode = |text: String| base64::Engine::encode(&base64::prelude::BASE64_STANDARD, text);
        // More than the socket buffers hold.
        let old = "b2xk".repeat(100_000);
        for n in 0..80 {
            let key = encode(format!("{}/{n}", ["a", "k", "z"][n % 3]));
            assert_eq!(post(address, "/v3/kv/put", json!({"key": key, "value": old})).await.0, 200);
        }
        let all = json!({"key": "AA==", "range_end": "AA=="});
        let list = ask(address, "POST", "/v3/kv/range", &[], Full::new(Bytes::from(all.to_string()))).await;
        for (path, body) in [
            ("kv/deleterange", all),
            ("kv/compaction", json!({"revision": 82, "physical": true})),
            ("maintenance/defragment", json!({})),
        ] {
            assert_eq!(post(address, &format!("/v3/{path}"), body).await.0, 200, "{path}");
        }
        let text = soon(list.into_body().collect()).await.expect("the whole body").to_bytes();
        let list: Value = serde_json::from_slice(&text).expect("JSON");
        let rows = list["kvs"].as_array().expect("rows");
        assert_eq!(rows.iter().filter(|row| row["value"] == old).count(), 80);
    });
}
