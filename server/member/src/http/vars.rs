//! Serves `/debug/vars` with the variables that etcd publishes there: the file descriptor limit and the raft
//! status. Go's `memstats` has no counterpart, and `cmdline` is left out because a command line can hold
//! passwords and this page needs no login.

use axum::extract::State;
use axum::http::{HeaderValue, Method, header};
use axum::response::{IntoResponse as _, Response};
use rustix::process::{Resource, getrlimit};
use serde_json::json;

use super::View;

pub(super) async fn answer(State(view): State<View>, method: Method) -> Response {
    if let Some(refused) = super::refuse_method(&method) {
        return refused;
    }
    let (status, id) = (view.store.status(), view.store.member_id());
    let variables = json!({
        "file_descriptor_limit": getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        "raft.status": {
            "id": format!("{id:x}"),
            "term": status.raft_term,
            "commit": status.raft_index,
            "applied": status.raft_applied_index,
            "lead": format!("{:x}", status.leader),
            "raftState": if status.leader == id { "StateLeader" } else { "StateFollower" },
        },
    });
    let kind = HeaderValue::from_static("application/json; charset=utf-8");
    ([(header::CONTENT_TYPE, kind)], format!("{variables}\n")).into_response()
}
