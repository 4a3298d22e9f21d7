//! A fair queue with three levels. Request classes share the service in proportion to their weights. Within a
//! class, the sources (users or hosts) get equal shares, and so do the connections within a source. The items
//! of one connection and class keep their order.
//!
//! Each level uses self-clocked fair queueing. Each child (a class, source or connection) has a TAG, the
//! virtual time at which its next item is due. Each item advances the tag by the item's cost divided by the
//! child's weight. The child with the lowest tag is served, and its tag becomes the level's virtual time. A
//! child that was idle restarts from that time, so it earns no credit while idle. Virtual time always
//! advances, so no child starves.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::types::policy::{Class, WEIGHT_MAX};

/// Limits the idle children that a node keeps to remember their excess usage: they are pruned once all
/// children outnumber twice the busy children by more than this.
const DEBTORS_MAX: usize = 1024;

/// The class, source and connection that an item belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Flow {
    pub(super) class: Class,
    pub(super) weight: u32,
    pub(super) source: u64,
    pub(super) connection: u64,
}

/// A weighted fair queue over classes, sources and connections.
pub(super) struct FairQueue<T>(Node<T>);

/// A flow's path through the queue's tree: a child key and a weight for each level.
type Path = [(u64, u32)];

struct Node<T> {
    /// Total cost of the items in this subtree.
    cost: u64,
    len: usize,
    /// The node's virtual time: the tag of the child that was served last.
    now: u64,
    children: BTreeMap<u64, Child<T>>,
    /// The virtual due time (tag) and the key of each child that has queued items.
    busy: BTreeSet<(u64, u64)>,
    /// In a leaf: its items with their costs, oldest first.
    items: VecDeque<(u64, T)>,
}

struct Child<T> {
    tag: u64,
    weight: u32,
    node: Node<T>,
}

impl Flow {
    fn path(&self) -> [(u64, u32); 3] {
        [(self.class as u64, self.weight), (self.source, WEIGHT_MAX), (self.connection, WEIGHT_MAX)]
    }
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue(Node::new())
    }
}

impl<T> FairQueue<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.len == 0
    }

    /// The number and the total cost of a class's items.
    pub(super) fn load(&self, class: Class) -> (usize, u64) {
        self.0.children.get(&(class as u64)).map_or((0, 0), |child| (child.node.len, child.node.cost))
    }

    pub(super) fn push(&mut self, flow: &Flow, cost: u64, item: T) {
        self.0.push(&flow.path(), cost, item);
    }

    /// Removes the next item in fair order, and returns it with its cost.
    pub(super) fn pop(&mut self) -> Option<(u64, T)> {
        let next = self.0.pop()?;
        if self.is_empty() {
            // Debts matter only while there is contention.
            self.0 = Node::new();
        }
        Some(next)
    }

    /// Charges a flow for work that cost more than its estimate.
    pub(super) fn charge(&mut self, flow: &Flow, cost: u64) {
        self.0.charge(&flow.path(), cost);
    }

    /// Evicts an item of `class`: picks the source with the highest queued cost, then its connection with the
    /// highest queued cost, and removes that connection's newest item.
    pub(super) fn evict(&mut self, class: Class) -> Option<T> {
        self.0.evict_from(class as u64).map(|(_, item)| item)
    }
}

impl<T> Child<T> {
    fn advance(&mut self, from: u64, cost: u64) {
        self.tag = self
            .tag
            .max(from)
            .saturating_add(cost.max(1).saturating_mul(WEIGHT_MAX.into()) / u64::from(self.weight.max(1)));
    }
}

impl<T> Node<T> {
    fn new() -> Self {
        Node {
            cost: 0,
            len: 0,
            now: 0,
            children: BTreeMap::new(),
            busy: BTreeSet::new(),
            items: VecDeque::new(),
        }
    }

    fn push(&mut self, path: &Path, cost: u64, item: T) {
        (self.cost, self.len) = (self.cost + cost, self.len + 1);
        let Some((&(key, weight), rest)) = path.split_first() else {
            return self.items.push_back((cost, item));
        };
        let child = self.children.entry(key).or_insert_with(|| Child { tag: 0, weight, node: Node::new() });
        child.weight = weight;
        if child.node.len == 0 {
            child.advance(self.now, cost);
            self.busy.insert((child.tag, key));
        }
        child.node.push(rest, cost, item);
    }

    fn pop(&mut self) -> Option<(u64, T)> {
        let Some((tag, key)) = self.busy.pop_first() else {
            return self.items.pop_front().map(|item| self.removed(item));
        };
        self.now = tag;
        let child = self.children.get_mut(&key).expect("a busy child exists");
        let item = child.node.pop().expect("a busy child has an item");
        if child.node.len == 0 {
            self.children.remove(&key);
        } else {
            child.advance(tag, item.0);
            self.busy.insert((child.tag, key));
        }
        Some(self.removed(item))
    }

    fn charge(&mut self, path: &Path, cost: u64) {
        let Some((&(key, weight), rest)) = path.split_first() else { return };
        if self.children.len() > 2 * self.busy.len() + DEBTORS_MAX {
            self.children.retain(|_, child| child.node.len > 0);
        }
        let child = self.children.entry(key).or_insert_with(|| Child { tag: 0, weight, node: Node::new() });
        let is_busy = self.busy.remove(&(child.tag, key));
        child.advance(self.now, cost);
        if is_busy {
            self.busy.insert((child.tag, key));
        }
        child.node.charge(rest, cost);
    }

    fn evict_from(&mut self, key: u64) -> Option<(u64, T)> {
        let child = self.children.get_mut(&key)?;
        let node = &mut child.node;
        let costliest = node.busy.iter().map(|(_, key)| *key).max_by_key(|key| node.children[key].node.cost);
        let item = match costliest {
            Some(costliest) => node.evict_from(costliest)?,
            None => node.items.pop_back().map(|item| node.removed(item))?,
        };
        if child.node.len == 0 {
            self.busy.remove(&(child.tag, key));
            self.children.remove(&key);
        }
        Some(self.removed(item))
    }

    /// Accounts for an item that has left this node.
    fn removed(&mut self, item: (u64, T)) -> (u64, T) {
        (self.cost, self.len) = (self.cost - item.0, self.len - 1);
        item
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn flow(class: Class, weight: u32, source: u64, connection: u64) -> Flow {
        Flow { class, weight, source, connection }
    }

    /// Each flow keeps `depth` items of its cost queued. Returns each one's percentage of the cost that was
    /// served.
    fn shares(flows: &[(Flow, u64)], depth: usize) -> Vec<u64> {
        let (mut queue, mut served) = (FairQueue::default(), vec![0; flows.len()]);
        for (index, (flow, cost)) in flows.iter().enumerate() {
            (0..depth).for_each(|_| queue.push(flow, *cost, index));
        }
        for _ in 0..100_000 {
            let (cost, index) = queue.pop().expect("flows are backlogged");
            served[index] += cost;
            queue.push(&flows[index].0, cost, index);
        }
        let total: u64 = served.iter().sum();
        served.iter().map(|cost| (cost * 100 + total / 2) / total).collect()
    }

    #[test]
    fn cost_is_shared_by_weight_then_by_source_then_by_connection() {
        let default = |source, connection| flow(Class::Default, 3, source, connection);
        let bulk = flow(Class::Bulk, 1, 1, 1);
        for (flows, want, why) in [
            (vec![(default(1, 1), 100), (bulk, 100)], vec![75, 25], "by weight"),
            (vec![(default(1, 1), 10), (bulk, 1000)], vec![75, 25], "whatever the size of an item"),
            (vec![(default(1, 1), 10), (default(2, 1), 1000)], vec![50, 50], "sources equally"),
            (
                vec![(default(1, 1), 50), (default(1, 2), 50), (default(2, 3), 50)],
                vec![25, 25, 50],
                "connections buy nothing",
            ),
        ] {
            for depth in [1, 20] {
                assert_eq!(shares(&flows, depth), want, "{why}, {depth} deep");
            }
        }
    }

    #[test]
    fn new_connections_starve_no_old_one() {
        let mut queue = FairQueue::default();
        queue.push(&flow(Class::Default, 1, 1, 0), 1000, 0);
        let served = (1..200).find(|connection| {
            queue.push(&flow(Class::Default, 1, 1, *connection), 10, *connection);
            queue.pop().is_some_and(|(_, item)| item == 0)
        });
        assert!(served.is_some_and(|after| after <= 101), "{served:?}");
    }

    #[test]
    fn a_charge_delays_its_flow() {
        let (costly, other) = (flow(Class::Default, 1, 1, 1), flow(Class::Default, 1, 2, 1));
        let mut queue = FairQueue::default();
        (0..5).for_each(|_| queue.push(&other, 10, "other"));
        queue.charge(&costly, 25);
        queue.push(&costly, 10, "costly");
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).map(|(_, item)| item).collect();
        assert_eq!(order, ["other", "other", "other", "costly", "other", "other"]);
    }

    #[test]
    fn the_connection_that_queues_most_is_shed_newest_first() {
        let mut queue = FairQueue::default();
        for (class, connection, cost, item) in [
            (Class::Default, 1, 60, "old"),
            (Class::Default, 1, 60, "new"),
            (Class::Default, 2, 50, "modest"),
            (Class::Bulk, 1, 999, "bulk"),
        ] {
            queue.push(&flow(class, 1, 1, connection), cost, item);
        }
        let evicted: Vec<_> = std::iter::from_fn(|| queue.evict(Class::Default)).collect();
        assert_eq!((evicted, queue.load(Class::Bulk)), (vec!["new", "old", "modest"], (1, 999)));
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn every_item_leaves_once_and_a_flow_keeps_its_order(steps in proptest::collection::vec((0u8..5, 0usize..2, 0u64..2, 0u64..3, 0u64..500), 0..200)) {
            let mut queue = FairQueue::default();
            let mut model: BTreeMap<(usize, u64, u64), VecDeque<(usize, u64)>> = BTreeMap::new();
            for (number, (step, class, source, connection, cost)) in steps.into_iter().enumerate() {
                let (key, flow) = ((class, source, connection), flow(Class::ALL[class], 2, source, connection));
                match step {
                    0 | 1 => {
                        queue.push(&flow, cost, (key, number));
                        model.entry(key).or_default().push_back((number, cost));
                    }
                    2 => match queue.pop() {
                        Some((cost, (key, number))) => prop_assert_eq!(model.entry(key).or_default().pop_front(), Some((number, cost))),
                        None => prop_assert!(model.values().all(VecDeque::is_empty)),
                    },
                    3 => queue.charge(&flow, cost),
                    _ => if let Some((key, number)) = queue.evict(flow.class) {
                        prop_assert_eq!(model.entry(key).or_default().pop_back().map(|item| item.0), Some(number));
                    },
                }
                let costs: Vec<u64> = model.iter().filter(|(key, _)| key.0 == class).flat_map(|(_, items)| items).map(|item| item.1).collect();
                prop_assert_eq!(queue.load(flow.class), (costs.len(), costs.iter().sum()));
            }
        }
    }
}
