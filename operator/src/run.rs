//! One replica of the operator: watches the cluster, and reconciles while it holds the leader Lease.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kube::Client;
use serde::Deserialize;
use tokio::net::TcpListener;

use crate::api::Share;
use crate::control::{Clock, Controller};
use crate::error::Error;
use crate::lease::Elector;
use crate::metrics::Metrics;
use crate::probes;
use crate::provider::{Provider, Providers};
use crate::proxy::process_environment;
use crate::report::Report;
use crate::steer::Limits;

/// The liveness probe fails once the workers have made no progress for this long, since a restart may help.
const HANGS: Duration = Duration::from_secs(300);

/// The replica is unready once the API server has not responded for this long, since its cache may be stale.
const SILENT: Duration = Duration::from_secs(30);

/// Cluster-wide settings, from a YAML file.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Settings {
    /// Maximum unavailable nodes in the whole cluster: a number or a percentage.
    pub max_unavailable: Share,
    /// Whether pods may be deleted at a forced deadline. The operator's role must allow it too.
    pub force: bool,
    /// The providers that terminate machines, by the names that policies use.
    pub providers: BTreeMap<String, Provider>,
    /// Consecutive errors after which requests to the API server or a provider are throttled, until one
    /// succeeds.
    pub error_budget: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_unavailable: Share::Percent(10),
            force: false,
            providers: BTreeMap::new(),
            error_budget: 10,
        }
    }
}

impl Settings {
    /// Reads a file.
    ///
    /// # Errors
    /// [`Error::File`], and [`Error::Manifest`] if the file does not contain valid settings.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let text = std::fs::read(path).and_then(|bytes| crate::source::document::read_text(bytes.as_slice()));
        let text = text.map_err(|source| Error::file(path, source))?;
        Self::parse(&text).map_err(|reason| Error::manifest(path, "settings", reason))
    }

    fn parse(text: &str) -> Result<Self, String> {
        yaml::only_document(text).map(Option::unwrap_or_default)
    }

    fn limits(&self) -> Limits {
        Limits { max_unavailable: self.max_unavailable, may_force: self.force, errors: self.error_budget }
    }
}

/// One replica of the operator. It reconciles while it is the leader.
pub struct Replica {
    client: Client,
    controller: Controller,
    elector: Elector,
    metrics: Rc<Metrics>,
    report: Report,
}

impl Replica {
    /// Creates a replica without starting it. `identity` must be unique per process.
    ///
    /// # Errors
    /// [`Error::Settings`] if a provider's configuration is invalid.
    pub fn new(
        client: Client,
        settings: Settings,
        identity: &str,
        namespace: &str,
        clock: Clock,
        report: Report,
    ) -> Result<Self, Error> {
        let limits = settings.limits();
        let names: Vec<String> = settings.providers.keys().cloned().collect();
        let providers =
            Providers::new(settings.providers, &client, &process_environment).map_err(Error::Settings)?;
        let replica = Self::with(client, limits, providers, identity, namespace, clock, report);
        Ok(Self { controller: replica.controller.with_provider_names(names), ..replica })
    }

    /// Creates a replica with providers that are already built.
    #[must_use]
    pub fn with(
        client: Client,
        limits: Limits,
        providers: Providers,
        identity: &str,
        namespace: &str,
        clock: Clock,
        report: Report,
    ) -> Self {
        let metrics = Rc::new(Metrics::default());
        let elector =
            Elector::new(client.clone(), namespace, "keelson-operator", identity, Rc::clone(&clock));
        let controller =
            Controller::new(client.clone(), clock, limits, providers, report.clone(), Rc::clone(&metrics));
        Self { client, controller, elector, metrics, report }
    }

    /// Watches the cluster, and reconciles whenever this replica leads. Never returns; drop it to stop, and
    /// then [`release`](Self::release) the Lease.
    pub async fn run(&self) {
        tokio::join!(self.controller.watch(), self.report.send(&self.client), self.campaign());
    }

    async fn campaign(&self) {
        loop {
            self.elector.acquire().await;
            self.report.info("this replica works now");
            self.metrics.lead(true);
            tokio::select! {
                // A lost lease ends the work before its next step, and a simulation repeats from its seed.
                biased;
                () = self.elector.keep() => {}
                () = self.controller.lead() => {}
            }
            self.metrics.lead(false);
            self.report.warn("lost leadership", "the lease has expired");
        }
    }

    /// Watches the cluster, and only logs what it would do. Never returns.
    pub async fn observe(&self) {
        tokio::join!(self.controller.watch(), self.controller.observe(), self.elector.look_on());
    }

    /// Releases the Lease, so that another replica can take over at once.
    pub async fn release(&self) {
        self.elector.release().await;
    }

    /// Serves the health probes and metrics. Never returns.
    pub async fn serve(&self, listener: &TcpListener) {
        probes::serve(listener, |path| self.answer(path)).await;
    }

    /// The status code and body for a path of the HTTP server.
    #[must_use]
    pub fn answer(&self, path: &str) -> (u16, String) {
        let well = |trouble: Option<String>| match trouble {
            None => (200, "ok\n".to_owned()),
            Some(trouble) => (503, trouble + "\n"),
        };
        match path {
            "/livez" | "/healthz" => {
                let hangs = self.metrics.leads() && self.controller.stands_still() > HANGS;
                well(hangs.then(|| "no worker has ended its work for minutes".to_owned()))
            }
            "/readyz" => {
                let silent = self.elector.silent_for();
                let silent = (silent > SILENT).then(|| "the API server does not answer".to_owned());
                well(self.controller.trouble().or(silent))
            }
            "/metrics" => (200, self.metrics.text() + &self.controller.metrics()),
            _ => (404, "there are /livez, /readyz and /metrics\n".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_as_they_are_documented() {
        let text = include_str!("../../docs/node-operator/guide.md");
        let (_, text) = text.split_once("```yaml\nproviders:").expect("an example");
        let (text, _) = text.split_once("```").expect("its end");
        let settings = Settings::parse(&format!("providers:{text}")).expect("it is right");
        assert!(settings.providers.len() > 1, "{settings:?}");
        assert!(Settings::parse("").is_ok_and(|settings| settings == Settings::default()), "nothing is said");
        let unknown = Settings::parse("providers: {a: {shout: {}}}").expect_err("there is no such kind");
        assert!(unknown.contains("shout"), "{unknown}");
    }
}
