//! Distributed tracing, and the profile endpoint of a binary without the profiler.
//!
//! With TRACED=HOST:PORT the test checks that server's traces, such as those of an etcd with
//! `--enable-distributed-tracing`. The server must export them to 127.0.0.1:4317.

use std::net::SocketAddr;

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use server_base::protocol::pb::etcdserverpb::{PutRequest, RangeRequest};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use crate::common::kv::range;
use crate::common::single::Single;
use crate::common::{Connection, soon};

/// An OTLP collector that forwards spans to a channel.
#[derive(Clone)]
struct Collector(mpsc::UnboundedSender<Span>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for resource in request.into_inner().resource_spans {
            for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let _ = self.0.send(span);
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// Starts a collector at `address`. Returns its bound address and the received spans.
async fn collector(address: &str) -> (SocketAddr, mpsc::UnboundedReceiver<Span>) {
    let (sender, spans) = mpsc::unbounded_channel();
    let listener = TcpListener::bind(address).await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = TowerToHyperService::new(TraceServiceServer::new(Collector(sender.clone())));
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
        }
    });
    (address, spans)
}

/// Name and attributes of a span, as text.
fn text(span: &Span) -> String {
    let value = |value: &Value| match value {
        Value::StringValue(text) => text.clone(),
        Value::BoolValue(on) => on.to_string(),
        Value::IntValue(number) => number.to_string(),
        other => format!("{other:?}"),
    };
    let mut attributes: Vec<String> = span
        .attributes
        .iter()
        // The server's address differs between runs.
        .filter(|attribute| !attribute.key.starts_with("server."))
        .map(|attribute| {
            let known = attribute.value.as_ref().and_then(|known| known.value.as_ref());
            format!("{}={}", attribute.key, known.map(value).unwrap_or_default())
        })
        .collect();
    attributes.sort();
    format!("{} {}", span.name, attributes.join(" "))
}

async fn is_traced(server: SocketAddr, mut spans: mpsc::UnboundedReceiver<Span>) {
    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    let mut kv = Connection::new(server).await.kv();
    let traced = |message: RangeRequest, flags: &str| {
        let mut request = Request::new(message);
        let parent = format!("00-{TRACE}-b7ad6b7169203331-{flags}");
        request.metadata_mut().insert("traceparent", parent.parse().expect("text"));
        request
    };
    // This request's sampled flag is off, so it must not be traced.
    soon(kv.range(traced(range("no", ""), "00"))).await.expect("read");
    soon(kv.range(traced(RangeRequest { limit: 5, ..range("k", "") }, "01"))).await.expect("read");
    let mut put = Request::new(PutRequest { lease: 9, key: "k".into(), ..PutRequest::default() });
    let parent = format!("00-{TRACE}-b7ad6b7169203331-01");
    put.metadata_mut().insert("traceparent", parent.parse().expect("text"));
    soon(kv.put(put)).await.expect_err("there is no such lease");

    let mut found = Vec::new();
    for _ in 0..4 {
        let span = soon(spans.recv()).await.expect("the collector is there");
        assert_eq!(span.trace_id, u128::from_str_radix(TRACE, 16).expect("hexadecimal").to_be_bytes());
        assert!(span.end_time_unix_nano >= span.start_time_unix_nano);
        found.push(text(&span));
    }
    found.sort();
    assert_eq!(
        found,
        [
            "etcdserverpb.KV/Put rpc.method=etcdserverpb.KV/Put rpc.response.status_code=NOT_FOUND rpc.system.name=grpc",
            "etcdserverpb.KV/Range rpc.method=etcdserverpb.KV/Range rpc.response.status_code=OK rpc.system.name=grpc",
            "put key=k",
            "range count_only=false keys_only=false limit=5 range_begin=k range_end= rev=0",
        ]
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_are_traced_where_their_clients_are() {
    if let Ok(server) = std::env::var("TRACED") {
        let (_, spans) = collector("127.0.0.1:4317").await;
        return is_traced(server.parse().expect("HOST:PORT"), spans).await;
    }
    let (collector, spans) = collector("127.0.0.1:0").await;
    let member =
        Single::start(&format!("--enable-distributed-tracing --distributed-tracing-address={collector}"));
    is_traced(member.address, spans).await;
    member.process.end("TERM");
}

#[cfg(not(feature = "pprof"))]
#[tokio::test]
async fn a_binary_without_the_profiler_names_the_feature() {
    let member = Single::start("--enable-pprof");
    let page = crate::common::page(member.address, "GET", "/debug/pprof/profile").await;
    assert_eq!((page.status, page.text.contains("--features pprof")), (501, true), "{}", page.text);
}
