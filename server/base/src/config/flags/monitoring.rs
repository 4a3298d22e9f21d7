//! Section Monitoring: metrics, profiles, traces.

use crate::values::url::UrlList;
use crate::values::{Signed, Switch};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Monitoring")]
pub(crate) struct MonitoringFlags {
    /// Serve CPU profiles in pprof format under /debug/pprof/.
    #[arg(long, default_value = "false")]
    pub(crate) enable_pprof: Switch,
    /// Level of detail of metrics: 'basic', or 'extensive' to add a latency histogram per gRPC method.
    #[arg(long, default_value = "basic")]
    pub(crate) metrics: String,
    /// URLs to listen on for /metrics, /health, /livez and /readyz.
    #[arg(long, default_value = "")]
    pub(crate) listen_metrics_urls: UrlList,
    /// Export traces to an OpenTelemetry collector.
    #[arg(long, default_value = "false")]
    pub(crate) enable_distributed_tracing: Switch,
    /// Address of the OpenTelemetry collector.
    #[arg(long, default_value = "localhost:4317")]
    pub(crate) distributed_tracing_address: String,
    /// Service name in traces.
    #[arg(long, default_value = "etcd")]
    pub(crate) distributed_tracing_service_name: String,
    /// Instance ID in traces.
    #[arg(long, default_value = "")]
    pub(crate) distributed_tracing_instance_id: String,
    /// Number of traces to sample per million.
    #[arg(long, default_value = "0")]
    pub(crate) distributed_tracing_sampling_rate: Signed,
}
