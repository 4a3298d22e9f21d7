//! Tests of the API that the first release exported and the server no longer uses.

#![allow(deprecated, reason = "these tests are about the deprecated items")]

use engine::disk::MemoryDisk;
use raft::request::{At, Range, SortOrder};
use raft::{Error, RangeChunk, WatchCreate};

use crate::harness::{Server, bytes, events, next, put};

#[tokio::test(start_paused = true)]
async fn a_range_stream_returns_growing_chunks_of_one_revision() {
    let server = Server::open(&MemoryDisk::new()).await;
    for n in 0..45 {
        server.put(&format!("k{n:02}"), &"v".repeat(100)).await;
    }
    let all = Range { key: bytes("k"), range_end: bytes("l"), ..Range::default() };
    for (request, lengths) in [
        (all.clone(), vec![10, 20, 15]),
        (Range { limit: 12, keys_only: true, ..all.clone() }, vec![10, 2]),
        (Range { revision: 6, ..all.clone() }, vec![5]),
        (Range { count_only: true, ..all.clone() }, vec![0]),
    ] {
        let want = server.store.range(request.clone()).await.unwrap();
        let mut stream = server.store.range_chunks(request).await.unwrap();
        server.put("k44", "after the stream began").await;
        let chunks: Vec<RangeChunk> = std::iter::from_fn(|| stream.next_chunk().unwrap()).collect();
        assert_eq!(chunks.iter().map(|chunk| chunk.kvs.len()).collect::<Vec<_>>(), lengths);
        let ends: Vec<_> = chunks.iter().filter_map(|chunk| chunk.last.as_ref()).collect();
        assert_eq!(ends, [&At { revision: want.revision, answer: (want.answer.more, want.answer.count) }]);
        assert_eq!(chunks.into_iter().flat_map(|chunk| chunk.kvs).collect::<Vec<_>>(), want.answer.kvs);
    }
    let descending = Range { sort_order: SortOrder::Descend, ..all.clone() };
    assert_eq!(server.store.range_chunks(descending).await.unwrap_err(), Error::StreamSortOrder);
    let mut stream = server.store.range_chunks(all).await.unwrap();
    server.store.compact(server.put("k00", "newer").await).await.unwrap();
    assert_eq!(stream.next_chunk(), Err(Error::Compacted));
}

#[tokio::test(start_paused = true)]
async fn an_event_for_several_watchers_is_encoded_once() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut streams = [(); 2].map(|()| server.store.watch_stream());
    for stream in &mut streams {
        stream.create(WatchCreate { key: bytes("a"), ..WatchCreate::default() });
        assert!(next(stream).await.created);
    }
    server.put("a", "1").await;
    for (stream, own) in streams.iter_mut().zip(["first", "second"]) {
        let (event, encoding) = next(stream).await.events.with_encodings().next().unwrap();
        assert_eq!(event.kv.value, "1");
        assert_eq!(encoding.expect("it is shared").get_or_init(|| bytes(own)), "first");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handle_on_this_shard_gets_responses_and_events() {
    let server = Server::open(&MemoryDisk::new()).await;
    let store = server.store.on_this_shard();
    let mut stream = store.watch_stream();
    stream.create(WatchCreate { key: bytes("a"), ..WatchCreate::default() });
    assert!(next(&mut stream).await.created);
    assert_eq!(store.put(put("a", "1")).await.unwrap().revision, 2);
    assert_eq!(events(&next(&mut stream).await), ["put a=1@2"]);
}
