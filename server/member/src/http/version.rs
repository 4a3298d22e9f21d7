//! `/version`: reports the version of etcd's API, which clients act on, and Keelson's own.

use axum::extract::State;
use axum::http::{HeaderValue, Method, header};
use axum::response::{IntoResponse as _, Response};
use serde_json::Value;

use super::View;
use crate::protocol::version::{CLUSTER, ETCD, STORAGE};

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
