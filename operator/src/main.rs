//! The `keelson-operator` binary: dispatches the subcommands, which print plans and lint findings, drain one
//! node, or run the controller.

mod cli;
mod migrate;

use std::fmt::Display;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use clap::Parser as _;
use jiff::{Timestamp, Unit};
use operator::api::{Deadline, Drain, NodePolicy, definitions};
use operator::cluster::Cluster;
use operator::drain::{Order, Overdue, Phase};
use operator::lint::{Severity, lint};
use operator::plan::{Question, Turn, plan};
use operator::report::{self, Report};
use operator::run::{Replica, Settings};
use operator::source::{manifests, server};
use operator::text::{DrainText, FindingsText, PlanText};
use operator::{Error, drive};
use serde::Serialize;
use tokio::net::TcpListener;

use cli::{Cli, Command, InspectArgs, Output};

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        // SAFETY: no other thread exists yet.
        unsafe { platform::disable_nss_modules() };
    }
    for name in ["NO_PROXY", "no_proxy"] {
        if let Some(valid) = std::env::var(name).ok().as_deref().and_then(without_invalid_entries) {
            // SAFETY: no other thread exists yet.
            unsafe { std::env::set_var(name, valid) };
        }
    }
    match run(Cli::parse().command) {
        Ok(Outcome::Done) => ExitCode::SUCCESS,
        Ok(Outcome::Blocked) => ExitCode::from(4),
        Err(error) => {
            eprintln!("keelson-operator: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Removes from a `NO_PROXY` list the entries that kubectl skips, such as the empty entry after a trailing
/// comma. `None` if the list needs no change.
///
/// kube reads the variable itself, and rejects the whole kubeconfig for such an entry.
fn without_invalid_entries(list: &str) -> Option<String> {
    let is_valid = |entry: &&str| {
        let entry = entry.trim();
        let address = entry.split_once('/').map_or(entry, |(address, _)| address);
        entry == "*"
            || address.parse::<IpAddr>().is_ok()
            || entry.parse::<http::Uri>().is_ok_and(|uri| uri.host().is_some())
    };
    let mut entries: Vec<&str> = list.split(',').filter(is_valid).collect();
    if entries.iter().any(|entry| entry.trim() == "*") {
        entries = vec!["*"];
    }
    Some(entries.join(",")).filter(|valid| valid != list)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Done,
    /// A drain is blocked.
    Blocked,
}

impl Outcome {
    fn blocked_if(blocked: bool) -> Self {
        if blocked { Self::Blocked } else { Self::Done }
    }
}

fn run(command: Command) -> Result<Outcome, Error> {
    match command {
        Command::Plan { by_hand, policies, max_unavailable, pods, inspect } => {
            let mut cluster = read(&inspect)?;
            if !policies.is_empty() {
                let given = manifests::read(&policies)?;
                (cluster.policies, cluster.migrations) = (given.policies, given.migrations);
            }
            if let Some(name) =
                by_hand.iter().find(|name| cluster.nodes.iter().all(|node| node.name != **name))
            {
                return Err(Error::NoSuchNode(name.clone()));
            }
            let plan =
                plan(&cluster, &Question { at: at(&inspect), by_hand, max_unavailable, may_force: true });
            print(inspect.output, &plan, &PlanText { plan: &plan, all_pods: pods });
            Ok(Outcome::blocked_if(plan.nodes.iter().any(|node| node.turn == Turn::Blocked)))
        }
        Command::Lint { inspect } => {
            let findings = lint(&read(&inspect)?, at(&inspect));
            print(inspect.output, &findings, &FindingsText(&findings));
            Ok(Outcome::blocked_if(findings.iter().any(|finding| finding.severity == Severity::Blocks)))
        }
        Command::Drain { node, deadline, force, context } => wait_for(async {
            let client = server::connect(context.as_deref()).await?;
            let Some(found) = server::read_around(&client, &node).await?.nodes.pop() else {
                return Err(Error::NoSuchNode(node));
            };
            let policies = server::read_policies(&client).await?;
            let (drain, usual) = match NodePolicy::governing(&policies, &found.labels) {
                Some(policy) => (policy.spec.drain.clone(), policy.spec.deadline),
                None => (Drain::default(), Deadline::default()),
            };
            let deadline = deadline.unwrap_or(usual.after);
            let order = Order {
                deadline,
                overdue: if force { Overdue::Force } else { Overdue::Undo { backoff: deadline, max: 1 } },
                drain,
                ..Order::by_hand(&format!("{node} by hand"), &node, &found.uid)
            };
            let mut text = DrainText::new(&order.node);
            let last = drive::drain(&client, &order, Timestamp::now(), |news| say(&text.tell(&news))).await?;
            Ok(Outcome::blocked_if(!matches!(last.progress.phase, Phase::Drained | Phase::Done)))
        }),
        Command::Undrain { node, context } => wait_for(async {
            let client = server::connect(context.as_deref()).await?;
            let was_locked = drive::undrain(&client, &node).await?;
            say(&format!("{node} {}\n", if was_locked { "is unlocked" } else { "was not locked" }));
            Ok(Outcome::Done)
        }),
        Command::Run { config, listen, observe_only, name, context } => wait_for(async {
            let settings = config.as_deref().map(Settings::read).transpose()?.unwrap_or_default();
            let client = server::connect(context.as_deref()).await?;
            let clock = report::clock();
            // A restarted process in the same pod must have a different identity.
            let identity = format!("{name}_{:x}", clock().as_microsecond());
            let report = Report::new(Rc::clone(&clock), report::stdout_lines(), &name);
            let namespace = client.default_namespace().to_owned();
            let replica = Replica::new(client, settings, &identity, &namespace, clock, report)?;
            serve(&replica, listen, observe_only).await.map(|()| Outcome::Done)
        }),
        Command::Migrate(arguments) => migrate::run(&arguments).map(|()| Outcome::Done),
        Command::Crds => {
            say(&documents(&definitions()));
            Ok(Outcome::Done)
        }
    }
}

/// Runs a replica until the process receives SIGTERM or SIGINT.
async fn serve(replica: &Replica, listen: SocketAddr, observe_only: bool) -> Result<(), Error> {
    use tokio::signal::unix::{SignalKind, signal};
    let cannot = |error: std::io::Error| Error::Settings(format!("cannot listen on {listen}: {error}"));
    let listener = TcpListener::bind(listen).await.map_err(cannot)?;
    let mut end = signal(SignalKind::terminate()).map_err(cannot)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot)?;
    let work = async { if observe_only { replica.observe().await } else { replica.run().await } };
    tokio::select! {
        _ = end.recv() => {}
        _ = interrupt.recv() => {}
        () = work => {}
        () = replica.serve(&listener) => {}
    }
    if !observe_only {
        let _ = tokio::time::timeout(Duration::from_secs(5), replica.release()).await;
    }
    Ok(())
}

fn documents(objects: &[impl Serialize]) -> String {
    let objects = objects.iter().map(|object| yaml::to_string(object).expect("plain data"));
    objects.collect::<Vec<_>>().join("---\n")
}

fn at(inspect: &InspectArgs) -> Timestamp {
    let now = inspect.at.unwrap_or_else(Timestamp::now);
    now.round(Unit::Second).expect("a second is a unit of time")
}

fn read(inspect: &InspectArgs) -> Result<Cluster, Error> {
    if !inspect.manifests.is_empty() {
        return manifests::read(&inspect.manifests);
    }
    wait_for(async { server::read(&server::connect(inspect.context.as_deref()).await?).await })
}

fn wait_for<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Error::Configuration(error.to_string()))?.block_on(work)
}

fn print(output: Output, value: &impl Serialize, text: &impl Display) {
    match output {
        Output::Text => say(text),
        Output::Json => say(&(serde_json::to_string_pretty(value).expect("plain data") + "\n")),
    }
}

fn say(text: &impl Display) {
    let mut out = std::io::stdout().lock();
    // Errors are ignored: a reader such as `head` may have closed the pipe.
    let _ = write!(out, "{text}").and_then(|()| out.flush());
}
