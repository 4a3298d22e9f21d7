//! Compares the selected keys at the restore point with the cluster, and decides which to write.
//!
//! A key that exists is changed only if the restore reverts to a revision or a time.
//!
//! A Kubernetes object is skipped if Kubernetes would never make the change, or if the garbage collector
//! would delete the result. Unchanged objects are buffered too, so that the comparison can be repeated
//! without the history.

use std::collections::{BTreeSet, HashSet};

use engine::KeyRange;

use super::changes::{Action, Step, Values};
use super::options::Options;
use super::past::{Left, Past};
use super::selection::merged;
use super::view::{Lookup, View};
use super::write::Outcome;
use crate::backup::Result;
use crate::diff::Change;
use crate::kube::{Layout, Object, has_magic, is_opaque, unsafe_change};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::scan::Scan;

#[derive(Debug)]
pub(super) struct Comparison {
    /// The planned writes. They are in key order until the plan reorders them.
    pub(super) writes: Vec<Step>,
    /// The keys that are kept or skipped, and the Kubernetes objects that are unchanged, in key order.
    pub(super) kept: Vec<Step>,
    pub(super) values: Values,
    pub(super) ranges: Vec<KeyRange>,
    /// The sorted, disjoint ranges in which keys that exist may be changed.
    reverted: Vec<KeyRange>,
    pub(super) left: Left,
    layout: Layout,
    options: Options,
}

impl Comparison {
    /// Compares the `selected` ranges, and whatever else `then` covers. With `reverts`, keys that exist in
    /// `selected` may be changed.
    pub(super) async fn read(
        (then, now): (&Past<'_>, &View<'_>),
        (selected, reverts): (Vec<KeyRange>, bool),
        layout: &Layout,
        options: Options,
    ) -> Result<Comparison> {
        let ranges = merged(then.covered().chain(selected.iter().cloned()).collect());
        let (mut past, mut present) = (Scan::new(then, &ranges), Scan::new(now, &ranges));
        let mut this = Comparison {
            writes: Vec::new(),
            kept: Vec::new(),
            values: Values::new(),
            ranges,
            reverted: if reverts { selected } else { Vec::new() },
            left: Left::default(),
            layout: layout.clone(),
            options,
        };
        let mut steps = Vec::new();
        while let (current, old) = present.join(&mut past).await?
            && (current.is_some() || old.is_some())
        {
            // An object that was never deleted may own deleted ones, or be next in line for the garbage collector.
            let is_survivor = |pair: &&KeyValue| then.view_of(&pair.key).is_none() && this.is_object(pair);
            let old = old.or_else(|| current.as_ref().filter(is_survivor).cloned());
            steps.extend(this.step((current, old))?);
        }
        this.divide(steps);
        Ok(this)
    }

    /// Compares the Kubernetes objects again, since controllers may have deleted or changed more of them.
    pub(super) async fn refresh(&mut self, now: &View<'_>) -> Result<()> {
        let mut earlier: Vec<_> = self.writes.drain(..).chain(self.kept.drain(..)).collect();
        earlier.sort_by(|a, b| a.change.key().cmp(b.change.key()));
        let (mut present, mut steps) = (Lookup::new(now, &self.ranges), Vec::new());
        for step in earlier {
            if step.is_kubernetes && step.action != Action::Keep {
                let current = present.get(step.change.key()).await?;
                let old = match &current {
                    Some(pair) if step.action == Action::Unchanged && !self.reverts(&pair.key) => {
                        current.clone()
                    }
                    _ => self.values.load(&step)?.after().cloned(),
                };
                steps.extend(self.step((current, old))?);
            } else {
                steps.push(step);
            }
        }
        self.divide(steps);
        Ok(())
    }

    /// The outcome before anything is written.
    pub(super) fn outcome(&self) -> Outcome {
        let left_deleted = self.left.earlier.len() + self.left.compacted.len();
        let mut outcome = Outcome { left_deleted, uncovered: self.left.lines(), ..Outcome::default() };
        for step in &self.kept {
            outcome.left_deleted += usize::from(step.recreates());
            match &step.action {
                Action::Skip(reason) => outcome.skipped.push((step.change.key().clone(), reason.clone())),
                Action::Keep => outcome.kept.push(step.change.key().clone()),
                Action::Write | Action::Unchanged => {}
            }
        }
        outcome
    }

    /// The UIDs of all selected objects at the restore point.
    pub(super) fn uids(&self) -> HashSet<String> {
        self.writes
            .iter()
            .chain(&self.kept)
            .filter_map(|step| Some(step.object.as_ref()?.uid.clone()))
            .collect()
    }

    /// The layouts of the selected objects: one for each control plane that has some.
    pub(super) fn layouts(&self) -> BTreeSet<Layout> {
        let objects = self.writes.iter().chain(&self.kept).filter(|step| step.is_kubernetes);
        objects.map(|step| self.layout.of_key(step.change.key())).collect()
    }

    fn step(&mut self, (current, old): (Option<KeyValue>, Option<KeyValue>)) -> Result<Option<Step>> {
        let is_kept = current.as_ref().is_some_and(|pair| !self.reverts(&pair.key));
        if old.is_none() && (is_kept || !self.options.deletes_new) {
            return Ok(None);
        }
        let is_kubernetes = current.iter().chain(&old).any(|pair| self.is_object(pair));
        let (live, restored) = (current.as_ref().map(|it| &it.value), old.as_ref().map(|it| &it.value));
        let action = match (live == restored, is_kubernetes) {
            (true, false) => return Ok(None),
            (true, true) => Action::Unchanged,
            (false, _) if is_kept => Action::Keep,
            (false, true) if !self.options.overwrites_objects => {
                unsafe_change(live, restored).map_or(Action::Write, Action::Skip)
            }
            (false, _) => Action::Write,
        };
        let change = match (current, old) {
            (None, None) => return Ok(None),
            (None, Some(old)) => Change::Created(old),
            (Some(current), Some(old)) => Change::Changed(current, old),
            (Some(current), None) => Change::Deleted(current),
        };
        self.values.store(change, action, is_kubernetes).map(Some)
    }

    fn reverts(&self, key: &[u8]) -> bool {
        let after = self.reverted.partition_point(|range| range.start <= key);
        self.reverted[..after].last().is_some_and(|range| range.contains(key))
    }

    /// Whether the value is a Kubernetes object. Other applications store JSON and CBOR too, so those count
    /// only under kube-apiserver's prefix, or under a key of the form of a custom resource's.
    fn is_object(&self, pair: &KeyValue) -> bool {
        let is_custom =
            || self.layout.of_key(&pair.key).resource(&pair.key).is_some_and(|it| it.contains('.'));
        has_magic(&pair.value)
            || (self.layout.resource(&pair.key).is_some() || is_custom())
                && (is_opaque(&pair.value) || Object::parse(&pair.value).is_some())
    }

    fn divide(&mut self, mut steps: Vec<Step>) {
        if !self.options.overwrites_objects {
            skip_superseded(&mut steps, &self.layout);
            skip_dependents(&mut steps);
        }
        (self.writes, self.kept) = steps.into_iter().partition(|step| step.action == Action::Write);
    }
}

/// Skips deleted Pods and Jobs whose owner still exists. Restoring them would repeat their work, and an owner
/// with too many Pods may delete the ones that are really running.
fn skip_superseded(steps: &mut [Step], layout: &Layout) {
    let live: HashSet<_> = steps
        .iter()
        .filter(|step| step.is_live())
        .filter_map(|step| Some(step.object.as_ref()?.uid.clone()))
        .collect();
    for step in steps.iter_mut().filter(|step| step.action == Action::Write && step.recreates()) {
        let owner = step.new_owners().find(|it| live.contains(&it.uid));
        let key = step.change.key();
        if let (Some("pods" | "jobs"), Some(owner)) = (layout.of_key(key).resource(key), owner) {
            step.action = Action::Skip(format!("its owner {owner} still exists, and creates what it needs"));
        }
    }
}

/// Skips the writes that would leave an object with owners that no longer exist.
fn skip_dependents(steps: &mut [Step]) {
    let uid = |step: &Step| step.object.as_ref().map(|it| it.uid.clone());
    let selected: HashSet<_> = steps.iter().filter_map(uid).collect();
    let mut lost = HashSet::new();
    loop {
        lost.extend(steps.iter().filter(|step| step.stays_deleted()).filter_map(uid));
        let mut has_skipped = false;
        for step in steps.iter_mut().filter(|step| step.is_kubernetes && step.action == Action::Write) {
            let owner = if step.recreates() {
                let mut owners = step.new_owners();
                owners
                    .next()
                    .filter(|first| lost.contains(&first.uid) && owners.all(|it| lost.contains(&it.uid)))
            } else {
                // A live object is at stake, so an owner outside the selection is not assumed to exist.
                step.new_owners().find(|it| lost.contains(&it.uid) || !selected.contains(&it.uid))
            };
            if let Some(owner) = owner {
                step.action = Action::Skip(format!(
                    "its former owner {owner} is not restored, so the garbage collector could delete it"
                ));
                has_skipped = true;
            }
        }
        if !has_skipped {
            return;
        }
    }
}
