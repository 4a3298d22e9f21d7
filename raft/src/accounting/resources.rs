//! Keeps running totals of writes by Kubernetes resource, for metrics. The first [`RESOURCES_MAX`] resources
//! are counted by name, and all further ones together as `other`.

use sorted::VecMap;

use super::prefix::resource_of;
use crate::types::activity::{NAME_BYTES_MAX, ResourceWrites};

pub(super) const RESOURCES_MAX: usize = 256;
/// The resource label for keys outside Kubernetes' layout, and for resources beyond the limit.
const OTHER: &str = "other";

/// The number and bytes of writes, by Kubernetes resource.
#[derive(Debug, Default)]
pub(super) struct Resources {
    named: VecMap<String, (u64, u64)>,
    other: (u64, u64),
}

impl Resources {
    /// Counts `writes` requests of `bytes` bytes each.
    pub(super) fn add(&mut self, key: &[u8], writes: u64, bytes: u64) {
        let has_room = |name: &String| self.named.len() < RESOURCES_MAX || self.named.contains_key(name);
        let name =
            resource_of(key).filter(|name| name != OTHER && name.len() <= NAME_BYTES_MAX && has_room(name));
        let total = match name {
            Some(name) => self.named.entry(name).or_default(),
            None => &mut self.other,
        };
        *total = (total.0 + writes, total.1 + writes * bytes);
    }

    pub(super) fn totals(&self) -> Vec<ResourceWrites> {
        let named = self.named.iter().map(|(name, total)| (name.as_str(), *total));
        let all = named.chain([(OTHER, self.other)]);
        all.map(|(name, (writes, bytes))| ResourceWrites { resource: name.to_owned(), writes, bytes })
            .collect()
    }
}
