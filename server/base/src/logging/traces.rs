//! Exports traces of gRPC calls to an OpenTelemetry collector, for etcd's `--enable-distributed-tracing`.
//!
//! A call follows its client's sampling decision if there is one, and is otherwise sampled at random. A
//! background thread exports spans in batches, so a slow or unavailable collector loses spans but never
//! affects calls.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{SpanKind, TraceContextExt as _, Tracer as _, TracerProvider as _};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, Span};
use tokio::runtime::{Builder, Runtime};

/// The instrumentation scope, as in etcd.
const SCOPE: &str = "go.etcd.io/etcd";

/// How long shutdown waits for the last spans to be exported.
const LAST_SPANS_TIMEOUT: Duration = Duration::from_secs(5);

/// The trace collector, the sampling rate, and this member's identity in traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TraceSettings {
    /// Host and port of the collector, which takes OTLP over gRPC.
    pub(crate) collector: String,
    /// The `service.name` attribute.
    pub(crate) service_name: String,
    /// The `service.instance.id` attribute; empty for none.
    pub(crate) instance_id: String,
    /// Calls per million that are sampled if the client made no sampling decision.
    pub(crate) sampled_per_million: u32,
}

/// Creates and exports the spans of calls.
#[derive(Debug)]
pub struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    parents: TraceContextPropagator,
    /// Runs the connection to the collector.
    _runtime: Runtime,
}

impl Traces {
    /// Starts the exporter. It connects to the collector lazily.
    ///
    /// # Errors
    /// If the address is invalid, or the exporter's thread cannot start.
    pub(crate) fn open(settings: &TraceSettings) -> Result<Arc<Traces>, String> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("keelson-traces").enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let _inside = runtime.enter();
        let endpoint = format!("http://{}", settings.collector);
        let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build();
        let exporter = exporter.map_err(|error| format!("{}: {error}", settings.collector))?;
        let instance = (!settings.instance_id.is_empty())
            .then(|| KeyValue::new("service.instance.id", settings.instance_id.clone()));
        let resource = Resource::builder_empty().with_service_name(settings.service_name.clone());
        let sampler = match settings.sampled_per_million {
            0 => Sampler::AlwaysOff,
            rate => Sampler::TraceIdRatioBased(f64::from(rate) / 1e6),
        };
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource.with_attributes(instance).build())
            .with_sampler(Sampler::ParentBased(Box::new(sampler)))
            .build();
        let tracer = provider.tracer(SCOPE);
        drop(_inside);
        Ok(Arc::new(Traces { provider, tracer, parents: TraceContextPropagator::new(), _runtime: runtime }))
    }

    /// Starts the span of a call that has just arrived; `None` if it is not sampled.
    pub fn begin(&self, path: &str, headers: &HeaderMap) -> Option<Context> {
        let method = path.trim_start_matches('/').to_owned();
        let parent = self.parents.extract_with_context(&Context::new(), &Headers(headers));
        let attributes =
            [KeyValue::new("rpc.method", method.clone()), KeyValue::new("rpc.system.name", "grpc")];
        let span = self.tracer.span_builder(method).with_kind(SpanKind::Server).with_attributes(attributes);
        let call = parent.with_span(span.start_with_context(&self.tracer, &parent));
        call.span().is_recording().then_some(call)
    }

    /// Starts a child span of `call`, backdated to `began`.
    pub fn step(
        &self,
        call: &Context,
        name: &'static str,
        attributes: Vec<KeyValue>,
        began: std::time::SystemTime,
    ) -> Span {
        let span = self.tracer.span_builder(name).with_start_time(began).with_attributes(attributes);
        span.start_with_context(&self.tracer, call)
    }

    /// Exports the remaining spans. Blocks for a few seconds at most.
    pub fn close(&self) {
        if let Err(error) = self.provider.shutdown_with_timeout(LAST_SPANS_TIMEOUT) {
            tracing::warn!(%error, "failed to flush traces at shutdown");
        }
    }
}

/// Extracts the client's trace context from the request headers.
struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}
