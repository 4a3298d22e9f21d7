//! Finds the cluster-scoped objects that were deleted along with a namespace's content, such as its
//! ClusterRoleBindings, webhook configurations and snapshot contents. A restore of the namespace only names
//! them.

use std::collections::HashSet;

use super::selection::Selection;
use super::view::View;
use crate::backup::Result;
use crate::diff::{Change, compare};
use crate::kube::Object;
use crate::scan::{Snapshot as _, key_range, prefix_range};

/// Resources that are not reported here: kube-apiserver recreates a Service's IPAddress, and a volume is
/// reported with its claim.
const REPORTED_ELSEWHERE: [&str; 3] = ["ipaddresses", "persistentvolumes", "namespaces"];

/// Returns a warning for each deleted cluster-scoped object that is not selected but refers to the selection:
/// it had an owner among `uids`, or a field whose value is a selected namespace.
pub(super) async fn deleted_outside(
    selection: &Selection,
    [then, now]: [&View<'_>; 2],
    uids: &HashSet<String>,
) -> Result<Vec<String>> {
    let (layout, keys) = (&selection.layout, [then, now].map(|view| view.clone().keys_only()));
    let mut ranges = Vec::new();
    for (resource, first) in selection.resources(&keys[0]).await? {
        if layout.namespace(&first).is_none() && !REPORTED_ELSEWHERE.contains(&resource.as_str()) {
            ranges.push(prefix_range(&layout.key(&resource, "")));
        }
    }
    let (mut deleted, mut lines) = (Vec::new(), Vec::new());
    let mut each = |change: &Change| {
        if matches!(change, Change::Deleted(_))
            && !selection.explicit.iter().any(|it| it.contains(change.key()))
        {
            deleted.push(change.key().clone());
        }
    };
    compare(&keys[0], &keys[1], &ranges, &mut each).await?;
    for key in deleted {
        let Some(pair) = then.first(&key_range(&key)).await? else { continue };
        let owners = Object::parse(&pair.value).map(|it| it.owner_references).unwrap_or_default();
        if owners.iter().any(|it| uids.contains(&it.uid))
            || selection.namespaces.iter().any(|name| has_string(&pair.value, name))
        {
            lines.push(format!(
                "{} refers to the namespace and was deleted too; to restore it, add it with --exact-key",
                String::from_utf8_lossy(&key)
            ));
        }
    }
    Ok(lines)
}

/// Whether a value has `text` as a whole string: quoted as in JSON, or after its length as in protobuf.
fn has_string(value: &[u8], text: &str) -> bool {
    let forms = [format!(":\"{text}\"").into_bytes(), [&[text.len() as u8], text.as_bytes()].concat()];
    forms.iter().any(|form| value.windows(form.len()).any(|window| window == form))
}
