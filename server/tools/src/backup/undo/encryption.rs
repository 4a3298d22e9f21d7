//! Checks that kube-apiserver can still decrypt the values of a restore. One object that it cannot read fails
//! every list of its resource, and cannot be deleted through the API.
//!
//! The encryption configuration is not in the store, so the evidence is a live object with the same key. Keys
//! are configured by resource. Plain text counts as a key too: it needs the `identity` provider.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::comparison::Comparison;
use super::options::Options;
use super::view::View;
use crate::backup::Result;
use crate::kube::{Layout, encryption_key};
use crate::scan::{Scan, prefix_range};

/// Returns warnings and objections about the encryption keys of the restored values. `is_recent`: the values
/// come from the cluster's own history, whereas a backup may predate any number of key rotations.
///
/// Reads each resource only until all of its encryption keys are found.
pub(super) async fn check_keys(
    comparison: &mut Comparison,
    layout: &Layout,
    now: &View<'_>,
    options: Options,
    is_recent: bool,
) -> Result<(Vec<String>, Vec<String>)> {
    let mut needed = BTreeMap::<Bytes, BTreeSet<Option<String>>>::new();
    for step in
        comparison.writes.iter().filter(|it| it.is_kubernetes && (it.is_opaque || it.object.is_some()))
    {
        let key = step.change.key();
        let prefix = match layout.resource(key) {
            Some(resource) => layout.key(resource, ""),
            None => key.slice(..key.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)),
        };
        let change = step.is_opaque.then(|| comparison.values.load(step)).transpose()?;
        needed.entry(prefix).or_default().insert(change.and_then(|it| encryption_key(&it.after()?.value)));
    }
    let (mut warnings, mut objections) = (Vec::new(), Vec::new());
    for (prefix, mut keys) in needed {
        let (mut objects, mut is_empty, mut is_denied) =
            (Scan::new(now, &[prefix_range(&prefix)]), true, false);
        while !keys.is_empty() {
            match objects.next().await {
                Ok(Some(pair)) => {
                    keys.remove(&encryption_key(&pair.value));
                    is_empty = false;
                }
                Ok(None) => break,
                Err(error) if super::view::is_denied(&error) => {
                    is_denied = true;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        let prefix = prefix.escape_ascii();
        for key in keys {
            let finding = match key {
                None if is_empty => continue,
                None => format!("restored values under {prefix} are not encrypted, but all live ones are"),
                Some(key) if is_denied => {
                    format!(
                        "this user may not read {prefix} to check that the encryption key {key} is still in use"
                    )
                }
                Some(key) => format!("no live object under {prefix} uses the encryption key {key}"),
            };
            let message = format!(
                "{finding}; if kube-apiserver cannot read a restored value, every list of that resource fails"
            );
            // A resource without live objects leaves no evidence either way.
            if options.allows_unused_keys || is_empty && !is_denied && is_recent {
                warnings.push(message);
            } else {
                objections.push(format!(
                    "{message}. Make sure that its encryption configuration can read them, and pass --allow-unused-encryption-keys"
                ));
            }
        }
    }
    Ok((warnings, objections))
}
