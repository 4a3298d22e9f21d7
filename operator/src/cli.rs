//! The subcommands, flags and help texts of `keelson-operator`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use jiff::Timestamp;
use operator::api::{Share, Span};

/// Drains and recycles the nodes of a Kubernetes cluster according to policies.
#[derive(Parser)]
#[command(
    name = "keelson-operator",
    version,
    after_help = "\
Start with these read-only commands:
  keelson-operator lint                  disruption budgets that would block drains
  keelson-operator plan NODE             what would happen if NODE were drained now
  keelson-operator plan --policies FILE  what policies would do before you apply them

Exit codes: 0 success, 1 error, 2 usage error, 4 a drain is blocked."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Shows which nodes would be drained and when, and what blocks the others; read-only
    #[command(after_help = "\
Each node is shown as `now`, `next` (waiting for a budget), a time (when it is due and a window is open), `blocked` (a pod,
a local volume or an opt-out prevents the drain) or `stays`. Pods that cannot be evicted yet follow, with the reason:
  waiting        other replicas must become healthy first; no action is needed
  stuck          other replicas are failing to become healthy
  never          its PodDisruptionBudget allows no eviction even if all replicas are healthy; the node is attempted last
  misconfigured  the PodDisruptionBudget cannot be evaluated, or more than one matches
  opt-out, unmanaged, emptyDir
                 the policy's `drain` settings forbid evicting such pods

Examples:
  keelson-operator plan
  keelson-operator plan node-7 node-8 --pods
  keelson-operator plan --policies policies.yaml --at 2026-12-24T22:00:00Z
  kubectl get nodes,pods,pdb,pv -A -o json | keelson-operator plan -f - node-7")]
    Plan {
        /// Nodes to drain manually, regardless of policies; if omitted, policies select the nodes
        #[arg(value_name = "NODE")]
        by_hand: Vec<String>,
        /// Read policies and migrations from these files instead of the cluster
        #[arg(long, value_name = "PATH")]
        policies: Vec<PathBuf>,
        /// Maximum number or percentage of unavailable nodes in the whole cluster
        #[arg(long, value_name = "N|N%", default_value = "10%")]
        max_unavailable: Share,
        /// List every pod
        #[arg(long)]
        pods: bool,
        #[command(flatten)]
        inspect: InspectArgs,
    },
    /// Reports disruption budgets that can never allow an eviction, and replicated workloads without one
    #[command(after_help = "\
Also works on manifests that have not been applied, for example in CI:
  keelson-operator lint -f deploy/

Exits with 4 if something blocks drains.")]
    Lint {
        #[command(flatten)]
        inspect: InspectArgs,
    },
    /// Drains a node by evicting its pods, and reports what blocks the drain
    #[command(after_help = "\
Cordons and marks the node, evicts its pods (kube-system last), and exits once they are gone. If a pod is `misconfigured`,
`opt-out`, `unmanaged` or `emptyDir`, or the node has data in a local PersistentVolume, nothing is changed (exit code 4). Evictions
that a PodDisruptionBudget never allows are retried for the policy's `drain.tryBlocked` (10m). A drain that misses its deadline is
rolled back, and the node is uncordoned. Policy budgets and windows are ignored; `plan NODE` shows them.

After Ctrl-C the node stays locked: run `drain` again to resume, or `undrain` to cancel.")]
    Drain {
        /// Node name
        node: String,
        /// Drain timeout; defaults to that of the node's policy, or 2h
        #[arg(long, value_name = "TIME")]
        deadline: Option<Span>,
        /// At the deadline, delete the remaining pods regardless of disruption budgets instead of rolling
        /// back
        #[arg(long)]
        force: bool,
        /// kubeconfig context to use
        #[arg(long)]
        context: Option<String>,
    },
    /// Reverts `drain` and makes the node schedulable again
    Undrain {
        /// Node name
        node: String,
        /// kubeconfig context to use
        #[arg(long)]
        context: Option<String>,
    },
    /// Runs the controller for policies, migrations and drains until it is terminated
    #[command(after_help = "\
Runs in the cluster; the Helm chart starts two replicas, of which one is active. It serves /livez, /readyz and
/metrics over HTTP. For a dry run:
  keelson-operator run --observe-only")]
    Run {
        /// Cluster-wide settings file, in YAML: maxUnavailable, force, providers
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Listen address for health probes and metrics
        #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:8080")]
        listen: std::net::SocketAddr,
        /// Report intended changes without making them
        #[arg(long)]
        observe_only: bool,
        /// The name of this replica
        #[arg(long, env = "POD_NAME", default_value = "keelson-operator")]
        name: String,
        /// kubeconfig context to use
        #[arg(long)]
        context: Option<String>,
    },
    /// Prints or creates NodeMigrations, from flags or from Clusterman's manifests
    #[command(after_help = "\
The condition describes the desired nodes; nodes that do not match are replaced. Examples:
  keelson-operator migrate --pool web --trait kernel --operator ge --target 6.8.0-101 | keelson-operator plan --policies -
  keelson-operator migrate --pool web --trait kernel --operator ge --target 6.8.0-101 --create
  keelson-operator migrate --from clusterman.yaml | kubectl apply -f -")]
    Migrate(Migrate),
    /// Prints all CustomResourceDefinitions, for `kubectl apply -f -`
    Crds,
}

/// The arguments of `migrate`.
#[derive(Args)]
pub(crate) struct Migrate {
    /// Manifest files or directories, `-` for standard input
    #[arg(long, value_name = "PATH", required_unless_present = "pool", conflicts_with = "FromFlags")]
    pub(crate) from: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) flags: Option<FromFlags>,
    /// The label that names the pool of a node
    #[arg(long, value_name = "KEY", default_value = operator::source::clusterman::POOL)]
    pub(crate) pool_label: String,
    /// Create the migrations in the cluster instead of printing them
    #[arg(long)]
    pub(crate) create: bool,
    /// kubeconfig context to use
    #[arg(long, requires = "create")]
    pub(crate) context: Option<String>,
}

/// One migration, described by flags.
#[derive(Args)]
#[group(requires_all = ["pool", "subject", "operator", "target"])]
pub(crate) struct FromFlags {
    /// The pool to migrate: the value of the pool label
    #[arg(long, required = false, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) pool: String,
    /// What to compare: kernel, lsbrelease, instance_type, uptime, or any trait of a NodeMigration
    #[arg(long = "trait", alias = "condition-trait", value_name = "TRAIT", required = false)]
    pub(crate) subject: String,
    /// How to compare: eq, ne, lt, le, gt, ge, in or notin
    #[arg(long, alias = "condition-operator", required = false)]
    pub(crate) operator: String,
    /// The value to compare with; for in and notin, a comma-separated list
    #[arg(long, alias = "condition-target", required = false)]
    pub(crate) target: String,
    /// Only nodes that also match this condition, such as zone=a; may be repeated
    #[arg(long, value_name = "SELECTOR")]
    pub(crate) label_selector: Vec<String>,
    /// The name of the migration; by default the pool and the current time
    #[arg(long)]
    pub(crate) name: Option<String>,
}

/// Flags that select the cluster to inspect and the output format.
#[derive(Args)]
pub(crate) struct InspectArgs {
    /// Read the cluster state from manifest files or directories (`-` for standard input) instead of the API
    /// server
    #[arg(short = 'f', long = "manifests", value_name = "PATH")]
    pub(crate) manifests: Vec<PathBuf>,
    /// kubeconfig context to use
    #[arg(long, conflicts_with = "manifests")]
    pub(crate) context: Option<String>,
    /// Time to evaluate at, such as 2026-12-24T22:00:00Z; defaults to now
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<Timestamp>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Text,
    Json,
}
