//! The command line, and what it teaches.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use jiff::Timestamp;
use operator::api::{Share, Span};

/// Drains and recycles the nodes of a Kubernetes cluster, by policies.
#[derive(Parser)]
#[command(
    name = "keelson-operator",
    version,
    after_help = "\
Begin with a look at your cluster; these change nothing:
  keelson-operator lint                  disruption budgets that would block drains
  keelson-operator plan NODE             what would happen if NODE were drained now
  keelson-operator plan --policies FILE  what policies would do before you apply them

Exit codes: 0 done, 1 error, 2 wrong usage, 4 something blocks a drain."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Says which nodes would be drained, when, and why not; changes nothing
    #[command(after_help = "\
For each node: `now`, `next` (a budget has no room yet), a time (it is due then, and a window is open), `blocked` (a pod
or an opt-out prevents the drain) or `stays`. Then its pods, if something holds them:
  waiting        others must be healthy first; it goes by itself
  stuck          others should be healthy, and don't get there
  never          its PodDisruptionBudget lets none go, however healthy all are; the node is drained last, on trial
  misconfigured  the budget can't be worked out, or there are two
  opt-out, unmanaged, emptyDir
                 the policy's `drain` says that such pods stay

Examples:
  keelson-operator plan
  keelson-operator plan node-7 node-8 --pods
  keelson-operator plan --policies policies.yaml --at 2026-12-24T22:00:00Z
  kubectl get nodes,pods,pdb -A -o json | keelson-operator plan -f - node-7")]
    Plan {
        /// Nodes to drain by hand, whatever policies say; without any, policies decide
        #[arg(value_name = "NODE")]
        by_hand: Vec<String>,
        /// Take policies and migrations from these files, in place of the cluster's
        #[arg(long, value_name = "PATH")]
        policies: Vec<PathBuf>,
        /// Nodes of the whole cluster that may be away at once: a number or a share
        #[arg(long, value_name = "N|N%", default_value = "10%")]
        max_unavailable: Share,
        /// Name every pod
        #[arg(long)]
        pods: bool,
        #[command(flatten)]
        look: Look,
    },
    /// Names disruption budgets that can never allow an eviction, and replicated workloads without one
    #[command(after_help = "\
Works on manifests that no cluster has seen yet, so it can guard a repository:
  keelson-operator lint -f deploy/

Exits with 4 if something blocks drains.")]
    Lint {
        #[command(flatten)]
        look: Look,
    },
    /// Empties a node by evictions, and says what holds it
    #[command(after_help = "\
The node is cordoned and marked; then its pods are evicted, those of kube-system last, and it ends once they are gone. If a pod
is `misconfigured`, `opt-out`, `unmanaged` or `emptyDir`, nothing is touched (exit code 4). A PodDisruptionBudget that allows no
eviction is tried for the policy's `drain.tryBlocked` (10m). What is not empty in time is undone: the node takes pods again. Budgets
and windows of policies are not asked; `plan NODE` tells of them.

Ended by ^C it leaves the node locked: call it again to go on, or `undrain` to give up.")]
    Drain {
        /// The node
        node: String,
        /// How long it may take; without it, what the node's policy says, or 2h
        #[arg(long, value_name = "TIME")]
        deadline: Option<Span>,
        /// At the deadline delete what is left, whatever disruption budgets say, instead of undoing
        #[arg(long)]
        force: bool,
        /// The context of the kubeconfig to use
        #[arg(long)]
        context: Option<String>,
    },
    /// Lets a node take pods again: takes back what `drain` did to it
    Undrain {
        /// The node
        node: String,
        /// The context of the kubeconfig to use
        #[arg(long)]
        context: Option<String>,
    },
    /// Carries out policies, migrations and drains, until it is told to end
    #[command(after_help = "\
Runs in the cluster; the Helm chart starts two replicas, of which one works. Its HTTP server answers /livez, /readyz and
/metrics. To see what it would do before it may do anything:
  keelson-operator run --observe-only")]
    Run {
        /// Settings for the whole cluster, in YAML: maxUnavailable, force, providers
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Where to answer probes and Prometheus
        #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:8080")]
        listen: std::net::SocketAddr,
        /// Change nothing, and say what would be changed
        #[arg(long)]
        observe_only: bool,
        /// The name of this replica
        #[arg(long, env = "POD_NAME", default_value = "keelson-operator")]
        name: String,
        /// The context of the kubeconfig to use
        #[arg(long)]
        context: Option<String>,
    },
    /// Prints or creates NodeMigrations, from flags or from Clusterman's manifests
    #[command(after_help = "\
The condition says what nodes shall be; those that are not are replaced. Examples:
  keelson-operator migrate --pool web --trait kernel --operator ge --target 6.8.0-101 | keelson-operator plan --policies -
  keelson-operator migrate --pool web --trait kernel --operator ge --target 6.8.0-101 --create
  keelson-operator migrate --from clusterman.yaml | kubectl apply -f -")]
    Migrate(Migrate),
    /// Prints the definitions of all kinds, for `kubectl apply -f -`
    Crds,
}

/// Where migrations come from, and where they go.
#[derive(Args)]
pub(crate) struct Migrate {
    /// Files or folders with manifests, `-` for standard input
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
    /// The context of the kubeconfig to use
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

/// What to look at, and how to tell it.
#[derive(Args)]
pub(crate) struct Look {
    /// Read the cluster from files or folders of manifests, `-` for standard input, and ask no API server
    #[arg(short = 'f', long = "manifests", value_name = "PATH")]
    pub(crate) manifests: Vec<PathBuf>,
    /// The context of the kubeconfig to use
    #[arg(long, conflicts_with = "manifests")]
    pub(crate) context: Option<String>,
    /// The time that is meant, as 2026-12-24T22:00:00Z; without it: now
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<Timestamp>,
    /// How to print
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Text,
    Json,
}
