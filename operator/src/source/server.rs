//! Reads a cluster from an API server with paginated lists, and keeps only the fields that a plan needs.

use std::collections::BTreeSet;
use std::fmt::Debug;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::api::ListParams;
use kube::config::KubeConfigOptions;
use kube::{Api, Client, Config, Resource};
use serde::de::DeserializeOwned;

use crate::api::{NodeDrain, NodeMigration, NodePolicy};
use crate::cluster::{Cluster, Sums, Workload};
use crate::error::{Error, with_sources};
use crate::proxy::{self, Proxy, process_environment};

/// Objects per page of a list request.
const PAGE: u32 = 500;

/// Connects to the API server that `kubectl` would use, or to the in-cluster one when running in a pod.
///
/// # Errors
/// [`Error::Configuration`].
pub async fn connect(context: Option<&str>) -> Result<Client, Error> {
    let unknown = |reason: &dyn std::error::Error| Error::Configuration(reason.to_string());
    let mut config = match context {
        None => Config::infer().await.map_err(|error| unknown(&error))?,
        Some(context) => {
            let options =
                KubeConfigOptions { context: Some(context.to_owned()), ..KubeConfigOptions::default() };
            Config::from_kubeconfig(&options).await.map_err(|error| unknown(&error))?
        }
    };
    // kube sends loopback through the proxy too, and reads NO_PROXY more narrowly than kubectl. A `proxy-url`
    // stays as it is.
    let from_environment = proxy::configured(&process_environment).and_then(|url| url.parse().ok());
    if config.proxy_url.is_some() && config.proxy_url == from_environment {
        let proxy = Proxy::from_environment(&process_environment).map_err(Error::Configuration)?;
        config.proxy_url = proxy.and_then(|proxy| proxy.for_target(&config.cluster_url));
    }
    // kube would retry a rejected eviction for minutes. Callers decide on retries instead.
    config.default_retry = false;
    Client::try_from(config).map_err(|error| unknown(&error))
}

/// Reads everything that a plan depends on. If the CRDs are not installed, there are no policies.
///
/// # Errors
/// [`Error::Server`].
pub async fn read(client: &Client) -> Result<Cluster, Error> {
    let all = ListParams::default;
    let mut workloads: Vec<Workload> = list(client, all(), |it: Deployment| Some(it.into())).await?;
    workloads.extend(list(client, all(), |it: StatefulSet| Some(it.into())).await?);
    workloads.extend(list(client, all(), |it: ReplicaSet| Workload::from_replica_set(it)).await?);
    Ok(Cluster {
        nodes: list(client, all(), |it: Node| Some(it.into())).await?,
        pods: list(client, all(), |it: Pod| Some(it.into())).await?,
        pdbs: list(client, all(), |it: PodDisruptionBudget| Some(it.into())).await?,
        workloads,
        volumes: list(client, all(), |it: PersistentVolume| Some(it.into())).await?,
        policies: read_policies(client).await?,
        migrations: list(client, all(), |it: NodeMigration| Some(it)).await?,
        drains: list(client, all(), |it: NodeDrain| Some(it)).await?,
        ..Cluster::default()
    })
}

/// Reads the policies; none if the API server does not know their kind.
///
/// # Errors
/// [`Error::Server`].
pub async fn read_policies(client: &Client) -> Result<Vec<NodePolicy>, Error> {
    list(client, ListParams::default(), |it: NodePolicy| Some(it)).await
}

/// Reads what the drain of one node depends on: the node if it is there, its pods and volumes, and the PDBs.
///
/// # Errors
/// [`Error::Server`].
pub async fn read_around(client: &Client, name: &str) -> Result<Cluster, Error> {
    let node = Api::<Node>::all(client.clone()).get_opt(name).await;
    let node = node.map_err(|error| refused("read the node".to_owned(), &error))?;
    let on_node = ListParams::default().fields(&format!("spec.nodeName={name}"));
    let mut cluster = Cluster {
        nodes: node.into_iter().map(Into::into).collect(),
        pods: list(client, on_node, |it: Pod| Some(it.into())).await?,
        pdbs: list(client, ListParams::default(), |it: PodDisruptionBudget| Some(it.into())).await?,
        volumes: list(client, ListParams::default(), |it: PersistentVolume| Some(it.into())).await?,
        attachments: list(client, ListParams::default(), |it: VolumeAttachment| Some(it.into())).await?,
        ..Cluster::default()
    };
    cluster.pdbs.retain(|pdb| cluster.pods.iter().any(|pod| pdb.selects(pod)));
    // Pods on other nodes matter only for a budget that is short of healthy pods.
    let is_short = |sums: &Sums| sums.allowed == 0 && sums.desired < sums.expected;
    let short: BTreeSet<String> = cluster
        .pdbs
        .iter()
        .filter(|pdb| pdb.counted.as_ref().is_none_or(is_short))
        .map(|pdb| pdb.namespace.clone())
        .collect();
    for namespace in short {
        let elsewhere =
            ListParams::default().fields(&format!("metadata.namespace={namespace},spec.nodeName!={name}"));
        cluster.pods.extend(list(client, elsewhere, |it: Pod| Some(it.into())).await?);
    }
    Ok(cluster)
}

fn refused(what: String, error: &kube::Error) -> Error {
    let reason = match error {
        kube::Error::Api(status) => status.message.clone(),
        error => with_sources(error),
    };
    Error::Server { what, reason }
}

async fn list<K, T>(client: &Client, params: ListParams, keep: fn(K) -> Option<T>) -> Result<Vec<T>, Error>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let api = Api::<K>::all(client.clone());
    let mut params = params.limit(PAGE);
    let mut kept = Vec::new();
    loop {
        let page = match api.list(&params).await {
            Ok(page) => page,
            Err(kube::Error::Api(status)) if status.code == 404 && K::group(&()) == "ops.keelson.dev" => {
                return Ok(Vec::new());
            }
            Err(error) => return Err(refused(format!("list {}", K::plural(&())), &error)),
        };
        kept.extend(page.items.into_iter().filter_map(keep));
        match page.metadata.continue_ {
            Some(token) if !token.is_empty() => params = params.continue_token(&token),
            _ => return Ok(kept),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_connection_names_its_cause() {
        let unlistened = tokio::net::TcpSocket::new_v4().unwrap();
        unlistened.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("http://{}", unlistened.local_addr().unwrap());
        let client = Client::try_from(Config::new(url.parse().unwrap())).unwrap();
        let message = read(&client).await.map(drop).unwrap_err().to_string();
        assert!(message.contains("Connection refused"), "{message}");
    }
}
