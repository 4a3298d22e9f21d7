//! Compiles only while the store's futures stay `Send` and `Sync`. `api.rs` cannot record that, since these
//! traits follow from a function's body and not from its signature.

fn is_send_and_sync(_: impl Future + Send + Sync) {}

fn _store(store: &raft::Store) {
    is_send_and_sync(store.put(Default::default()));
    is_send_and_sync(store.range(Default::default()));
    is_send_and_sync(store.leases());
    is_send_and_sync(store.member_states());
    is_send_and_sync(store.defragment());
    is_send_and_sync(store.shutdown());
}
