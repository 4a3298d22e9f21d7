//! Versions: of etcd's API, which clients act on, and `/version`, which shows them beside Keelson's own.

use axum::extract::State;
use axum::http::{HeaderValue, Method, header};
use axum::response::{IntoResponse as _, Response};
use serde_json::Value;

use super::View;

/// The version of etcd whose API this is.
pub const ETCD: &str = "3.7.3";
/// The version that all members of the cluster speak.
pub const CLUSTER: &str = "3.7.0";
/// [`CLUSTER`] as `Downgrade` and a metric show it.
pub const CLUSTER_SHORT: &str = "3.7";
/// The version of what is stored, in etcd's count.
pub const STORAGE: &str = "3.7.0";

pub(super) async fn answer(State(view): State<View>, method: Method) -> Response {
    if let Some(refused) = super::refuse_method(&method) {
        return refused;
    }
    let (build, cluster) = (view.store.build(), view.store.cluster_version());
    let (release, commit) = (Value::from(build.release()), Value::from(build.commit()));
    // All are strings, since some clients decode the object as a map of strings.
    let own = format!(r#""keelson":{release},"keelsoncommit":{commit},"keelsoncluster":"{cluster}""#);
    let versions =
        format!(r#"{{"etcdserver":"{ETCD}","etcdcluster":"{CLUSTER}","storage":"{STORAGE}",{own}}}"#);
    ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], versions).into_response()
}
