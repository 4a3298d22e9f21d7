//! Watchers of the same changes share their encoding.

use std::cell::Cell;

use engine::disk::MemoryDisk;
use futures_util::future::join_all;
use raft::Events;

use crate::harness::{Server, next, watch};

#[tokio::test(start_paused = true)]
async fn each_response_of_a_long_batch_is_encoded_once_in_one_buffer() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut streams = [(); 3].map(|()| server.store.watch_stream());
    for stream in &mut streams {
        stream.create(watch("k", "l", 0));
        assert!(next(stream).await.created);
    }
    let value = "v".repeat(6000);
    join_all((0..40).map(|_| server.put("k", &value))).await;
    let encoded = Cell::new(0);
    for stream in &mut streams {
        let mut revisions = Vec::new();
        while revisions.len() < 40 {
            let Events::Shared(events) = next(stream).await.events else { panic!("not shared") };
            let buffers = events.encodings(|event, out| {
                encoded.set(encoded.get() + 1);
                out.push(u8::try_from(event.kv.mod_revision).unwrap());
            });
            assert_eq!(buffers.len(), 1);
            revisions.extend_from_slice(buffers[0]);
        }
        assert_eq!(revisions, Vec::from_iter(2..42u8));
    }
    assert_eq!(encoded.get(), 40);
}
